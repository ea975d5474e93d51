//! One node with the services of a cloud: stand-ins for AWS on 127.0.0.1, and Azurite.

use super::{BackupCluster, folder_flag};
use crate::support::keepers::{ACCESS_KEY, AWS_KEY, Keeper, SECRET_KEY};
use crate::support::{eventually, eventually_async, files, free_ports, http, key_flag};
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use ring::hmac;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const TOPIC: &str = "arn:aws:sns:eu-west-1:123456789012:pages";
const OUTAGE: Duration = Duration::from_secs(10);

/// Backs up the workspace `default`, restores it beside itself, and forgets the backup.
pub(super) async fn round_trip(site: &BackupCluster) {
    let operator = &site.operator;
    operator.import_history("default").await;
    let backup = operator.job("create");
    operator.job("verify");
    let copy = operator.job("restore --workspace default --as copy");
    let restored = operator.contents(copy["workspaces"][0].as_str().unwrap()).await;
    assert!(restored.len() == 12 && restored == operator.contents("default").await);
    operator.job(&format!("forget {}", backup["id"].as_str().unwrap()));
    assert_eq!(operator.ctl("backup list").unwrap(), json!([]));
}

/// The Pod Identity agent, SNS, and a bucket that demands checksums and is unavailable for [`OUTAGE`] from the first upload.
#[derive(Default)]
struct Aws {
    issued: usize,
    published: Vec<String>,
    objects: BTreeMap<String, Bytes>,
    first_upload: Option<Instant>,
}

type Params = BTreeMap<String, String>;

async fn aws(
    State(aws): State<Arc<Mutex<Aws>>>,
    method: Method,
    uri: Uri,
    query: Query<Params>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut aws = aws.lock();
    let header = |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap());
    match uri.path() {
        "/agent" if header("authorization") == "pod-token" => {
            aws.issued += 1;
            let key =
                json!({"AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Token": "session", "Expiration": "2999-01-01T00:00:00Z"});
            key.to_string().into_response()
        }
        _ if header("x-amz-security-token") != "session" || !header("authorization").contains(ACCESS_KEY) => {
            StatusCode::FORBIDDEN.into_response()
        }
        "/sns" => {
            aws.published.push(String::from_utf8(body.to_vec()).unwrap());
            StatusCode::OK.into_response()
        }
        "/bucket" => aws.list(&query).into_response(),
        _ if method == Method::PUT && header("content-md5").is_empty() => StatusCode::BAD_REQUEST.into_response(),
        path => aws.object(&method, path.strip_prefix("/bucket/").unwrap(), body),
    }
}

impl Aws {
    fn object(&mut self, method: &Method, name: &str, body: Bytes) -> Response {
        let headers = [("etag", "e"), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
        match *method {
            Method::PUT if self.first_upload.get_or_insert_with(Instant::now).elapsed() < OUTAGE => {
                return StatusCode::SERVICE_UNAVAILABLE.into_response();
            }
            Method::PUT => drop(self.objects.insert(name.to_owned(), body)),
            Method::DELETE => drop(self.objects.remove(name)),
            _ => return self.objects.get(name).map(|bytes| (headers, bytes.clone())).ok_or(StatusCode::NOT_FOUND).into_response(),
        }
        headers.into_response()
    }

    fn list(&self, query: &Params) -> String {
        let prefix = query.get("prefix").map_or("", String::as_str);
        let entry = |(name, bytes): (&String, &Bytes)| {
            Some(match name.strip_prefix(prefix)?.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                ),
            })
        };
        format!(
            "<ListBucketResult>{}</ListBucketResult>",
            String::from_iter(self.objects.iter().filter_map(entry).collect::<BTreeSet<_>>())
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_pod_identity_serves_kms_sns_and_a_bucket_that_demands_checksums_and_has_an_outage() {
    let (dir, kms, state) = (tempfile::tempdir().unwrap(), Keeper::kms(), Arc::<Mutex<Aws>>::default());
    let url = http::serve(axum::Router::new().fallback(aws).with_state(Arc::clone(&state))).await;
    let token = dir.path().join("token");
    fs::write(&token, "pod-token").unwrap();
    let flags = [
        "--aws.credentials=pod-identity".to_owned(),
        format!("--aws.pod-identity-endpoint={url}/agent"),
        format!("--aws.pod-identity-token-file={}", token.display()),
        format!("--kms.endpoint={}", kms.url),
        format!("--sns.endpoint={url}/sns"),
        format!("--sns.allow=default={TOPIC}"),
        format!("--backup.endpoint={url}"),
        "--backup.url=s3://bucket".to_owned(),
        key_flag(&dir),
    ];
    let site = BackupCluster::start(1, &flags);
    let operator = &site.operator;
    let created = operator.post("/workspaces", json!({"alias": "team", "kmsKeyArn": AWS_KEY, "clientToken": "t"})).await;
    let team = created["workspaceId"].as_str().unwrap();

    let config = format!(
        "route: {{receiver: sns, group_wait: 0s}}\nreceivers: [{{name: sns, sns_configs: [{{topic_arn: '{TOPIC}', sigv4: {{region: eu-west-1}}}}]}}]"
    );
    let mut warnings = Vec::new();
    for (workspace, alert) in [(team, "Denied"), ("default", "Allowed")] {
        let definition = alerting::alertmanager::definition::wrap(&config, &[]);
        let loaded = operator.succeed(Method::POST, &format!("/workspaces/{workspace}/mimir/api/v1/alerts"), definition).await;
        warnings.push(loaded.json()["warnings"].to_string());
        operator.post(&format!("/workspaces/{workspace}/alertmanager/api/v2/alerts"), json!([{"labels": {"alertname": alert}}])).await;
    }
    assert!(warnings[0].contains(&format!("--sns.allow={team}={TOPIC}")) && warnings[1] == "[]", "{warnings:?}");

    round_trip(&site).await;
    eventually("SNS gets the notification", || state.lock().published.first().cloned());
    let path = format!("/workspaces/{team}/alertmanager/api/v2/history");
    let is_denied = || async { operator.get(&path).await.to_string().contains("the operator has not allowed").then_some(()) };
    eventually_async("the history shows why the other workspace's delivery failed", is_denied).await;
    let state = state.lock();
    assert!(state.published.iter().all(|form| form.contains("Allowed")), "{:?}", state.published);
    assert_eq!((state.issued, state.objects.len()), (1, 0));
}

#[tokio::test]
async fn forget_removes_the_temporary_file_of_a_killed_upload() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let backup = site.operator.job("create");
    fs::write(format!("{}#1", files(store.path())[0].display()), "half an object").unwrap();
    site.operator.job(&format!("forget {}", backup["id"].as_str().unwrap()));
    assert_eq!(files(store.path()), Vec::<std::path::PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn a_workspace_is_restored_from_an_azure_container() {
    #[allow(clippy::disallowed_methods, reason = "the test runner names the program")]
    let program = std::env::var("AZURITE_PROGRAM").unwrap();
    let (dir, port, key) = (tempfile::tempdir().unwrap(), free_ports(1), BASE64_STANDARD.encode("account-key"));
    let _server = tokio::process::Command::new(program)
        .args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string(), "--inMemoryPersistence", "--disableTelemetry", "--silent"])
        .env("AZURITE_ACCOUNTS", format!("account:{key}"))
        .current_dir(dir.path())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (url, version) = (format!("http://127.0.0.1:{port}/account"), "2023-11-03");
    let signed = format!("PUT{}x-ms-version:{version}\n/account/account/backups\nrestype:container", "\n".repeat(12));
    let signature = BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"account-key"), signed.as_bytes()));
    let create = || async {
        let request = http::client().put(format!("{url}/backups?restype=container")).header("x-ms-version", version);
        request.header("authorization", format!("SharedKey account:{signature}")).send().await.ok()
    };
    assert_eq!(eventually_async("Azurite answers", create).await.status(), StatusCode::CREATED);
    let start = |key: &str| {
        let flags =
            format!("--backup.url=az://backups/a/b --backup.endpoint={url} --backup.azure-account=account --backup.azure-key={key}");
        BackupCluster::start(1, &flags.split(' ').map(str::to_owned).collect::<Vec<_>>())
    };
    round_trip(&start(&key)).await;
    let error = start(&BASE64_STANDARD.encode("wrong-key")).operator.ctl("backup list").unwrap_err();
    assert!(error.contains("403 Forbidden: Authorization"), "{error}");
}
