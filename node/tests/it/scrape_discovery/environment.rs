//! The credentials that `flotilla prometheus` takes from its environment.

use super::servers::{SECRET, Servers};
use super::{Listing, job};
use crate::support::scrape::{flag, write};
use crate::support::{Node, eventually, flotilla, free_ports, get, request};
use std::process::Command;

const KEYS: &str = "AWS_ACCESS_KEY_ID=ENV AWS_SECRET_ACCESS_KEY=hunter2hunter2 AWS_SESSION_TOKEN=of-env AWS_REGION=env-1";
const CREDENTIALS: &str = "[keys]\naws_access_key_id = FILE\naws_secret_access_key = s\n";
const PROFILES: &str = r#"
[profile keys]
region = file-1
[profile role]
role_arn = of-profile
source_profile = keys
[profile process]
credential_process = echo '{"Version": 1, "AccessKeyId": "PROCESS", "SecretAccessKey": "s"}'
[profile cycle]
role_arn = r
source_profile = cycle
[profile sso]
sso_session = s
"#;

/// Returns a command with only `variables`, in which `STAND_IN` is the URL of the stand-in. All endpoints of AWS lead there.
fn command(servers: &Servers, variables: &str) -> Command {
    std::fs::create_dir(servers.dir.path().join(".aws")).unwrap();
    for (name, text) in [(".aws/credentials", CREDENTIALS), (".aws/config", PROFILES), ("token", "of-file\n")] {
        write(&servers.dir, name, text);
    }
    let all = format!("AWS_ENDPOINT_URL=STAND_IN AWS_EC2_METADATA_SERVICE_ENDPOINT=STAND_IN AWS_EC2_METADATA_DISABLED=true {variables}");
    let all = all.replace("STAND_IN", &servers.url);
    let mut command = flotilla();
    command.env_clear().env("HOME", servers.dir.path()).envs(all.split_whitespace().filter_map(|pair| pair.split_once('=')));
    command
}

fn start(servers: &Servers, variables: &str, jobs: &str) -> Node {
    write(&servers.dir, "prometheus.yml", &format!("scrape_configs:\n{jobs}"));
    let sts = format!("--aws.sts-endpoint={}", servers.url);
    Node::prometheus_with(&mut command(servers, variables), servers.dir.path(), free_ports(2), &["--auth=off", &sts])
}

fn ec2(servers: &Servers, name: &str, settings: &str) -> String {
    job(name, "ec2", &format!("endpoint: '{}', port: 1, {settings}", servers.url))
}

fn consul(servers: &Servers, name: &str, settings: &str) -> String {
    job(name, "consul", &format!("server: '{}', {settings}", servers.url))
}

/// Waits for a request that contains all `words`.
fn receives(servers: &Servers, words: &str) {
    eventually(words, || (servers.count(&words.split(' ').collect::<Vec<_>>()) > 0).then_some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_of_the_operator_gets_the_credentials_of_the_environment_and_a_tenant_does_not() {
    let servers = Servers::start().await;
    let url = &servers.url;
    write(&servers.dir, "rules.yml", "groups: [{name: a, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]");
    let sections = [
        ec2(&servers, "ec2", ""),
        consul(&servers, "consul", ""),
        consul(&servers, "own", "token: of-entry, namespace: own"),
        ["role", "process", "cycle", "sso", "absent"].map(|name| ec2(&servers, name, &format!("profile: {name}"))).concat(),
        format!(
            "rule_files: [rules.yml]\nremote_write: [{{url: '{url}/write', sigv4: {{}}, queue_config: {{batch_send_deadline: 1s}}}}, \
             {{url: '{url}/keys', sigv4: {{access_key: OWN, secret_key: s}}, queue_config: {{batch_send_deadline: 1s}}}}]\n"
        ),
        format!("alerting: {{alertmanagers: [{{sigv4: {{}}, static_configs: [targets: ['{}']]}}]}}", url.trim_start_matches("http://")),
    ];
    let variables = format!("{KEYS} AWS_PROFILE=keys CONSUL_HTTP_TOKEN={SECRET} CONSUL_NAMESPACE=ns CONSUL_PARTITION=p");
    let node = start(&servers, &variables, &sections.concat());
    for words in [
        "DescribeInstances Credential=ENV/ /env-1/ec2/ of-env",
        "/write Credential=ENV/ /env-1/aps/ of-env",
        "/keys Credential=OWN/ /us-east-1/aps/",
        "/api/v2/alerts Credential=ENV/ /env-1/aps/ of-env",
        "RoleArn=of-profile Credential=FILE/",
        "DescribeInstances Credential=ASSUMED/",
        "DescribeInstances Credential=PROCESS/",
        "/v1/health/service/db?ns=ns&partition=p hunter2",
        "/v1/health/service/db?ns=own of-entry",
    ] {
        receives(&servers, words);
    }
    let errors = ["source_profile leads through", "uses sso_session", "there is no profile [absent]"];
    let listing = Listing::when(node.port, "each profile has its error", |listing| errors.iter().all(|error| listing.has_problem(error)));
    let shown = format!("{:?} {} {}", get(node.port, "/api/v1/status/config"), listing.0, node.log());
    assert!(!shown.contains(SECRET), "{shown}");

    let of_tenant = format!("remote_write: [{{url: '{url}/tenant', sigv4: {{region: r}}}}]");
    let (status, body) = request(node.port, "PUT", "/workspaces/default/forwarding", &of_tenant).unwrap();
    assert!(status == 400 && body.contains("sigv4 with the settings of the server"), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_are_sent_unsigned_if_there_are_no_credentials() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for variables in [String::new(), format!("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://{}/", silent.local_addr().unwrap())] {
        let servers = Servers::start().await;
        write(&servers.dir, "rules.yml", "groups: [{name: a, interval: 1s, rules: [{alert: A, expr: vector(1)}]}]");
        let entry =
            format!("{{sigv4: {{region: r}}, timeout: 4s, static_configs: [targets: ['{}']]}}", servers.url.trim_start_matches("http://"));
        let _node = start(&servers, &variables, &format!("rule_files: [rules.yml]\nalerting: {{alertmanagers: [{entry}]}}"));
        receives(&servers, "/api/v2/alerts");
        assert_eq!(servers.count(&["Credential="]), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn profiles_web_identities_and_containers_supply_credentials() {
    let identity = "AWS_DEFAULT_REGION=r AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN=a AWS_ROLE_SESSION_NAME=n";
    let container = "AWS_REGION=r AWS_CONTAINER_CREDENTIALS_FULL_URI=STAND_IN/container AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=token";
    for (variables, asked, signature) in [
        ("AWS_PROFILE=keys CONSUL_HTTP_TOKEN=other CONSUL_HTTP_TOKEN_FILE=token", "/v1/catalog of-file", "=FILE/ /file-1/ec2/"),
        (identity, "RoleSessionName=n&WebIdentityToken=of-file", "=ASSUMED/ /r/ec2/"),
        (container, "/container of-file", "=INSTANCE/ /r/ec2/"),
    ] {
        let servers = Servers::start().await;
        let _node = start(&servers, variables, &[ec2(&servers, "ec2", ""), consul(&servers, "consul", "")].concat());
        receives(&servers, asked);
        receives(&servers, signature);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_identity_and_the_role_of_a_profile_reach_sts_through_the_service_proxy() {
    let servers = Servers::start().await;
    let jobs = [ec2(&servers, "identity", ""), ec2(&servers, "role", "profile: role")].concat();
    write(&servers.dir, "prometheus.yml", &format!("scrape_configs:\n{jobs}"));
    let mut command = command(&servers, "AWS_REGION=r AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN=a");
    // The stand-in is also the proxy, and only it knows this name.
    let flags = ["--auth=off", "--aws.sts-endpoint=http://sts.test", &format!("--egress.service-proxy={}", servers.url)];
    let _node = Node::prometheus_with(&mut command, servers.dir.path(), free_ports(2), &flags);
    for asked in ["WebIdentityToken=of-file", "RoleArn=of-profile"] {
        receives(&servers, &format!("http://sts.test/ {asked} agent=Flotilla/"));
    }
    receives(&servers, "DescribeInstances Credential=ASSUMED/");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_instance_metadata_service_ends_the_chain() {
    let servers = Servers::start().await;
    let node = start(&servers, "AWS_REGION=r", &ec2(&servers, "ec2", ""));
    Listing::when(node.port, "the cause is reported", |listing| listing.has_problem("the instance metadata service is disabled"));
    assert_eq!(servers.count(&[]), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_ignores_the_credentials_of_the_environment() {
    let servers = Servers::start().await;
    let config = format!("scrape_configs:\n{}{}", ec2(&servers, "ec2", "region: r"), consul(&servers, "consul", ""));
    let file = flag(&write(&servers.dir, "prometheus.yml", &config));
    let mut command = command(&servers, &format!("{KEYS} CONSUL_HTTP_TOKEN=of-env"));
    let flags = ["--bootstrap", &file];
    let node = Node::start_with(&mut command, "127.0.0.1", &servers.dir.path().join("data"), free_ports(2), &flags);
    Listing::when(node.port, "EC2 lacks credentials", |listing| listing.has_problem("there are no credentials"));
    receives(&servers, "/v1/catalog");
    assert_eq!(servers.count(&["of-env"]), 0);
}
