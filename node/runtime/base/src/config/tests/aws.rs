//! The choice of credentials for AWS and the other clouds. Nothing here sends a request.

use super::*;

fn config(flags: &str) -> Config {
    Given { flags: &flags.split(' ').collect::<Vec<_>>(), ..Given::default() }.config()
}

#[test]
fn one_source_serves_s3_kms_and_sns_unless_a_service_has_its_own() {
    let users = "--backup.url=s3://b --sns.allow=default=arn:aws:sns:eu-west-1:123456789012:t";
    let (token_file, endpoint) = (PathBuf::from("/token"), "http://127.0.0.1:1".to_owned());
    let sts_endpoint = "https://sts.cn-north-1.amazonaws.com.cn".to_owned();
    let identity = WebIdentity {
        token_file: token_file.clone(),
        role_arn: "r".into(),
        session_name: "flotilla",
        sts_endpoint,
        ca_file: None,
        proxy: None,
    };
    for (flags, source) in [
        (
            "keys --aws.access-key=AKIA --aws.secret-key=long-secret",
            CredentialSource::Keys("AKIA".into(), SecretText::new("long-secret".into())),
        ),
        ("profile --aws.credentials-file=/f --aws.profile=ops", CredentialSource::Profile { file: "/f".into(), name: "ops".into() }),
        (
            "web-identity --aws.web-identity-token-file=/token --aws.role-arn=r --aws.region=cn-north-1",
            CredentialSource::WebIdentity(identity),
        ),
        (
            "pod-identity --aws.pod-identity-endpoint=http://127.0.0.1:1 --aws.pod-identity-token-file=/token",
            CredentialSource::PodIdentity { endpoint, token_file },
        ),
    ] {
        let sources = |config: Config| {
            [config.backup.store.s3.credentials.unwrap(), config.keys.kms.unwrap().credentials, config.aws.sns.unwrap().credentials]
        };
        assert_eq!(sources(config(&format!("{users} --aws.credentials={flags}"))), [(); 3].map(|()| source.clone()));
        let own = |file: &str| CredentialSource::Profile { file: file.into(), name: "default".into() };
        let overridden = config(&format!("{users} --aws.credentials={flags} --backup.credentials-file=/b --kms.credentials-file=/k"));
        assert_eq!(sources(overridden), [own("/b"), own("/k"), source]);
    }
}

#[test]
fn no_source_is_chosen_by_default_or_by_the_variables_of_aws() {
    let env = [("AWS_ACCESS_KEY_ID", "AKIA"), ("AWS_SECRET_ACCESS_KEY", "long-secret"), ("AWS_PROFILE", "default")];
    let config = Given { env: &env, ..Given::default() }.config();
    assert_eq!((config.aws.credentials, config.aws.sns, config.keys.kms, config.backup.store.s3.credentials), (None, None, None, None));
}

#[test]
fn the_instance_role_follows_the_variables_of_the_metadata_service() {
    let source = |disabled: &str, endpoint: &str| {
        let variables = [("AWS_EC2_METADATA_DISABLED", disabled), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", endpoint)];
        crate::config::aws::instance_role(|name| variables.iter().find(|(known, _)| *known == name).unwrap().1.to_owned())
    };
    assert_eq!(source("false", "http://127.0.0.1:1/"), Some(CredentialSource::InstanceRole { endpoint: "http://127.0.0.1:1".to_owned() }));
    assert_eq!([source("True", "http://127.0.0.1:1"), source("", "127.0.0.1:1")], [None, None]);
}

#[test]
fn incomplete_or_conflicting_cloud_settings_are_refused() {
    for (flags, cause) in [
        ("--aws.credentials=instance", "not one of keys, profile"),
        ("--aws.credentials=keys --aws.access-key=AKIA", "aws.credentials needs aws.access_key and aws.secret_key"),
        ("--aws.credentials=profile", "needs aws.credentials_file"),
        ("--aws.credentials=web-identity --aws.role-arn=r", "needs aws.web_identity_token_file"),
        ("--aws.profile=ops", "aws.profile needs aws.credentials=profile"),
        ("--aws.credentials=profile --aws.credentials-file=/f --aws.role-arn=r", "aws.role_arn needs aws.credentials=web-identity"),
        ("--sns.allow=*=arn:aws:sns:eu-west-1:123456789012:t", "sns.allow needs aws.credentials"),
        ("--backup.url=gs://b", "needs backup.gcs_key_file"),
        ("--backup.url=az://b --backup.azure-account=a", "either backup.azure_key"),
        ("--backup.url=az://b --backup.azure-account=a --backup.azure-token-file=/t --backup.azure-client-id=c", "backup.azure_tenant_id"),
        ("--backup.url=az://b --backup.azure-account=a --backup.azure-key=long-secret --backup.azure-token-file=/t", "either"),
        ("--backup.azure-account=AccountName=a;AccountKey=long-secret", "name of a storage account"),
        ("--backup.url=file:///b --backup.sse-kms-key=k", "needs an s3:// store"),
        ("--backup.virtual-hosted --backup.endpoint=http://127.0.0.1:1", "not an IP address"),
    ] {
        let problems = Given { flags: &flags.split(' ').collect::<Vec<_>>(), ..Given::default() }.problems().join("\n");
        assert!(problems.contains(cause) && !problems.contains("long-secret"), "{flags}: {problems}");
    }
}

#[test]
fn cloud_secrets_are_not_shown() {
    let flags = "--aws.credentials=keys --aws.access-key=AKIA --aws.secret-key=hunter2hunter2 \
                 --backup.url=az://b --backup.azure-account=a --backup.azure-key=hunter2hunter2";
    let (config, effective) = Given { flags: &flags.split(' ').collect::<Vec<_>>(), ..Given::default() }.resolve().unwrap();
    assert!(config.backup.store.azure.is_some() && !format!("{config:?} {effective}").contains("hunter2"));
}

#[test]
fn a_grant_names_a_workspace_and_topics_of_one_account_and_region() {
    let arn = |rest: &str| format!("arn:aws:sns:eu-west-1:123456789012{rest}");
    let (exact, prefix) =
        (TopicGrant::parse(&format!("ws-1={}", arn(":a"))).unwrap(), TopicGrant::parse(&format!("*={}", arn(":a*"))).unwrap());
    assert_eq!([exact.is_for("ws-1"), exact.is_for("ws-10"), prefix.is_for("ws-10")], [true, false, true]);
    let included = [":a", ":ab", ":b"].map(|name| (exact.includes(&arn(name)), prefix.includes(&arn(name))));
    assert_eq!(included, [(true, true), (false, true), (false, false)]);
    for text in [
        arn(":a"),
        format!("={}", arn(":a")),
        format!("w={}", arn("*")),
        format!("w={}", arn(":*a")),
        "w=*".into(),
        "w=arn:aws:sns:*:1:a".into(),
    ] {
        assert_eq!(TopicGrant::parse(&text), Err(ValueError::TopicGrant { text }));
    }
}
