//! Stores in a temporary folder, and at stand-ins on 127.0.0.1.
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

use super::transport::Transport;
use super::*;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base::config::{AzureConfig, AzureCredentials, CredentialSource, S3Config, SecretText};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use object_store::client::{HttpRequestBody, HttpService};
use parking_lot::Mutex;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tokio::time::Instant;

/// A server that records its requests. It ends with the test's runtime.
struct Server {
    url: String,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
}

impl Server {
    /// `respond` gets the number of earlier requests. If it returns `None`, the request is never answered.
    async fn start(respond: fn(usize) -> Option<Response>) -> Self {
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let log = Arc::clone(&requests);
        let handler = move |request: Request<Body>| async move {
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, axum::body::to_bytes(body, usize::MAX).await.unwrap());
            let earlier = log.lock().len();
            log.lock().push(request);
            let Some(response) = respond(earlier) else { return std::future::pending().await };
            response
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        Self { url, requests }
    }

    fn config(&self, timeout_seconds: u64) -> StoreConfig {
        let credentials = Some(CredentialSource::Keys("KEY".to_owned(), SecretText::new("secret".to_owned())));
        StoreConfig {
            name: "backup",
            location: None,
            endpoint: Some(self.url.clone()),
            ca_file: None,
            proxy: None,
            s3: S3Config { region: "r".to_owned(), credentials, is_virtual_hosted: false, sse_kms_key: None },
            gcs_key_file: None,
            azure: None,
            timeout: Duration::from_secs(timeout_seconds),
        }
    }

    fn header(&self, request: usize, name: &str) -> String {
        self.requests.lock()[request].headers()[name].to_str().unwrap().to_owned()
    }

    fn uris(&self) -> Vec<String> {
        self.requests.lock().iter().map(|request| request.uri().to_string()).collect()
    }
}

fn open(service: BucketService, name: &str, config: &StoreConfig) -> Result<Store> {
    let location = BackupLocation::Bucket { service, name: name.to_owned(), prefix: String::new() };
    Store::open_at(&location, config, &Retries::new(config.timeout))
}

fn s3(config: &StoreConfig) -> Store {
    open(BucketService::S3, "bucket", config).unwrap()
}

fn stored() -> Option<Response> {
    Some([("etag", "e")].into_response())
}

fn error(status: u16, code: &str) -> Option<Response> {
    let body = format!("<Error><Code>{code}</Code><Token-0>hunter2</Token-0></Error>");
    Some((StatusCode::from_u16(status).unwrap(), body).into_response())
}

#[tokio::test]
async fn an_upload_has_a_signed_checksum_and_can_name_its_kms_key_and_its_bucket_in_the_host() {
    let server = Server::start(|_| stored()).await;
    let mut config = server.config(60);
    (config.s3.sse_kms_key, config.s3.is_virtual_hosted) = (Some("alias/backups".to_owned()), true);
    // The bucket `127` at the host `0.0.1` needs no name resolution.
    config.endpoint = Some(server.url.replace("127.", ""));
    open(BucketService::S3, "127", &config).unwrap().put("a/b", b"abc".to_vec()).await.unwrap();
    assert_eq!(server.uris(), ["/a/b"]);
    for (name, value) in [
        ("content-md5", "kAFQmDzST7DWlj99KOF/cg=="),
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "alias/backups"),
    ] {
        assert_eq!((server.header(0, name).as_str(), server.header(0, "authorization").contains(name)), (value, true));
    }
}

#[tokio::test]
async fn a_stalled_request_and_transient_errors_are_retried() {
    let respond = |earlier| match earlier {
        0 => None,
        1 => error(400, "RequestTimeout"),
        2 => error(429, "SlowDown"),
        _ => stored(),
    };
    let (server, bytes) = (Server::start(respond).await, (0..200_000u32).map(|n| (n % 251) as u8).collect::<Vec<u8>>());
    s3(&server.config(12)).put("a", bytes.clone()).await.unwrap();
    assert!(server.requests.lock()[3].body() == &bytes);
    assert_ne!(server.header(0, "x-amz-date"), server.header(3, "x-amz-date"), "each attempt is signed again");
}

#[tokio::test]
async fn a_stalled_read_is_repeated_after_the_retry_period_and_an_archived_object_is_no_failure_of_the_store() {
    let server = Server::start(|earlier| if earlier == 0 { None } else { error(403, "InvalidObjectState") }).await;
    let location = BackupLocation::Bucket { service: BucketService::S3, name: "bucket".to_owned(), prefix: String::new() };
    let store = Store::open_at(&location, &server.config(8), &Retries::new(Duration::from_millis(500))).unwrap();
    assert_eq!(store.get("a").await, Err(ObjectError::damaged("a", Fault::Archived)));
}

#[tokio::test]
async fn a_slow_response_is_not_a_stall() {
    let respond = |_| {
        let slow = futures::stream::iter(0..30).then(|_| async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok::<_, std::convert::Infallible>("x")
        });
        Some(
            ([("etag", "e"), ("content-length", "30"), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")], Body::from_stream(slow))
                .into_response(),
        )
    };
    let server = Server::start(respond).await;
    assert_eq!((s3(&server.config(10)).get("a").await.unwrap().len(), server.uris().len()), (30, 1));
}

#[tokio::test]
async fn an_unavailable_store_is_retried_for_the_whole_timeout_and_its_error_is_reported() {
    let (server, start) = (Server::start(|_| error(503, "SlowDown")).await, Instant::now());
    let error = s3(&server.config(4)).delete("a").await.unwrap_err().to_string();
    assert!(start.elapsed() >= Duration::from_secs(4) && error.contains("503 Service Unavailable: SlowDown"), "{error}");
}

#[tokio::test]
async fn permanent_errors_are_not_retried_and_show_no_token() {
    let server = Server::start(|earlier| if earlier == 0 { error(400, "ExpiredToken") } else { error(507, "StorageFull") }).await;
    for code in ["ExpiredToken", "StorageFull"] {
        let error = s3(&server.config(60)).put("a", Vec::new()).await.unwrap_err().to_string();
        assert!(error.contains(code) && !error.contains("hunter2"), "{error}");
    }
    assert_eq!(server.uris().len(), 2);
}

#[tokio::test]
async fn only_the_configured_endpoints_are_contacted() {
    let (own, other) = (Server::start(|_| stored()).await, Server::start(|_| stored()).await);
    let transport = Transport::new(&own.config(60), &[&own.url], &Retries::new(Duration::ZERO), None).unwrap();
    let get = |server: &Server| transport.call(Request::get(&server.url).body(HttpRequestBody::empty()).unwrap());
    get(&own).await.unwrap();
    assert!(get(&other).await.unwrap_err().to_string().contains("is not an endpoint of the configured store"));
    assert_eq!((own.uris().len(), other.uris().len()), (1, 0));
}

#[tokio::test]
async fn a_request_to_gcs_has_a_token_that_the_service_account_signed() {
    let (server, dir) = (Server::start(|_| stored()).await, tempfile::tempdir().unwrap());
    let openssl = |args: &str| Command::new("openssl").args(args.split(' ')).current_dir(dir.path()).output().unwrap().stdout;
    openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out key.pem");
    let (pem, file) = (fs::read_to_string(dir.path().join("key.pem")).unwrap(), dir.path().join("key.json"));
    let config = StoreConfig { gcs_key_file: Some(file.clone()), ..server.config(60) };
    let key = json!({"type": "service_account", "client_email": "a@example.org", "private_key_id": "1", "private_key": pem});
    for unusable in [json!(key.to_string()), json!({"type": "external_account"})] {
        fs::write(&file, unusable.to_string()).unwrap();
        let error = open(BucketService::Gcs, "bucket", &config).unwrap_err().to_string();
        assert!(error.contains("is not the JSON key of a service account") && !error.contains("PRIVATE"), "{error}");
    }
    fs::write(&file, key.to_string()).unwrap();
    open(BucketService::Gcs, "bucket", &config).unwrap().put("a/b", b"abc".to_vec()).await.unwrap();
    assert_eq!(server.uris(), ["/bucket/a%2Fb"]);
    let authorization = server.header(0, "authorization");
    let (signed, signature) = authorization.strip_prefix("Bearer ").unwrap().rsplit_once('.').unwrap();
    let decode = |text: &str| BASE64_URL_SAFE_NO_PAD.decode(text).unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, openssl("rsa -in key.pem -RSAPublicKey_out -outform DER"));
    public.verify(signed.as_bytes(), &decode(signature)).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&decode(signed.split_once('.').unwrap().1)).unwrap()["iss"], "a@example.org");
}

#[tokio::test]
async fn an_azure_workload_identity_is_exchanged_at_the_configured_authority() {
    let entra = Server::start(|_| Some(r#"{"access_token":"access","expires_in":3600}"#.into_response())).await;
    let (server, dir) = (Server::start(|_| stored()).await, tempfile::tempdir().unwrap());
    let (token_file, client_id, tenant_id) = (dir.path().join("token"), "client".to_owned(), "tenant".to_owned());
    let credentials = AzureCredentials::WorkloadIdentity { token_file, client_id, tenant_id, authority: entra.url.clone() };
    let config = StoreConfig { azure: Some(AzureConfig { account: "account".to_owned(), credentials }), ..server.config(60) };
    assert!(open(BucketService::Azure, "container", &config).unwrap_err().to_string().contains("/token: No such file"));
    fs::write(dir.path().join("token"), "federated").unwrap();
    open(BucketService::Azure, "container", &config).unwrap().put("a/b", b"abc".to_vec()).await.unwrap();
    assert_eq!([entra.uris(), server.uris()], [["/tenant/oauth2/v2.0/token"], ["/container/a/b"]]);
    assert!(String::from_utf8_lossy(entra.requests.lock()[0].body()).contains("client_assertion=federated"));
    assert_eq!(server.header(0, "authorization"), "Bearer access");
}

#[tokio::test]
async fn temporary_files_are_removed_only_from_the_own_folder_and_only_if_confirmed() {
    let (dir, config) = (tempfile::tempdir().unwrap(), Server::start(|_| None).await.config(60));
    let (temporary, others) = (["own/days/w/a.0#1", "own/b#12"], ["own/b", "own/notes#a", "other/days/a.0#1"]);
    for file in temporary.iter().chain(&others).map(|name| dir.path().join(name)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "x").unwrap();
    }
    std::os::unix::fs::symlink(dir.path().join("other"), dir.path().join("own/link")).unwrap();
    let store = Store::open_at(&BackupLocation::Folder(dir.path().into()), &config, &Retries::new(Duration::ZERO)).unwrap().within("own");
    let exists = |name: &str| dir.path().join(name).exists();
    assert_eq!(store.remove_temporary_files(async { Err("ended") }).await, Err("ended"));
    assert_eq!(temporary.map(exists), [true; 2]);
    store.remove_temporary_files(async { Ok::<(), &str>(()) }).await.unwrap();
    assert_eq!((temporary.map(exists), others.map(exists), exists("own/days")), ([false; 2], [true; 3], false));
}

fn listing(names: &[&str]) -> Option<Response> {
    let entry = |name| format!("<Contents><Key>{name}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>");
    Some(format!("<ListBucketResult>{}</ListBucketResult>", names.iter().map(entry).collect::<String>()).into_response())
}

#[tokio::test]
async fn an_object_is_missing_only_if_the_bucket_says_so_or_its_listing_lacks_it() {
    fn gateway() -> Option<Response> {
        Some((StatusCode::NOT_FOUND, "<html>default backend</html>").into_response())
    }
    type Respond = fn(usize) -> Option<Response>;
    let table: [(Respond, bool, usize); 6] = [
        (|_| error(404, "NoSuchKey"), true, 1),
        (|earlier| if earlier == 0 { gateway() } else { listing(&["days/b"]) }, true, 2),
        (|earlier| if earlier == 0 { gateway() } else { listing(&["days/a"]) }, false, 2),
        (|earlier| if earlier == 0 { gateway() } else { error(403, "AccessDenied") }, false, 2),
        (|_| gateway(), false, 2),
        (|_| error(404, "NoSuchBucket"), false, 2),
    ];
    for (row, (respond, is_missing, requests)) in table.into_iter().enumerate() {
        let server = Server::start(respond).await;
        let error = s3(&server.config(60)).get("days/a").await.unwrap_err();
        assert_eq!((error.is_missing(), error.is_damage(), server.uris().len()), (is_missing, is_missing, requests), "row {row}: {error}");
        assert_eq!(error.is_read_of("days/a"), is_missing, "row {row}: the cold tier takes that for damage if it repeats");
        let deleted = s3(&Server::start(respond).await.config(60)).delete("days/a").await;
        assert_eq!(deleted.is_ok(), is_missing, "row {row}: {deleted:?}");
    }
}

#[tokio::test]
async fn a_directory_that_is_away_is_unreachable_and_is_not_created_again() {
    let (dir, config) = (tempfile::tempdir().unwrap(), Server::start(|_| None).await.config(60));
    let (root, away) = (dir.path().join("store"), dir.path().join("away"));
    fs::create_dir(&root).unwrap();
    let store = Store::open_at(&BackupLocation::Folder(root.clone()), &config, &Retries::new(Duration::ZERO)).unwrap();
    store.put("days/a", vec![1]).await.unwrap();
    assert!(store.get("days/b").await.unwrap_err().is_missing() && store.list("other").next().await == Ok(None));

    fs::rename(&root, &away).unwrap();
    let errors = [
        store.get("days/a").await.unwrap_err(),
        store.delete("days/a").await.unwrap_err(),
        store.list("days").next().await.unwrap_err(),
        store.folders().await.unwrap_err(),
        store.put("days/b", vec![2]).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, ObjectError::Store { .. })) && !root.exists(), "{errors:?}");
    fs::rename(&away, &root).unwrap();
    assert_eq!(store.get("days/a").await.unwrap(), [1][..]);
}

#[tokio::test]
async fn a_directory_in_use_that_has_no_folder_is_unreachable_and_stays_empty() {
    let (dir, config) = (tempfile::tempdir().unwrap(), Server::start(|_| None).await.config(60));
    let new = Store::open_at(&BackupLocation::Folder(dir.path().into()), &config, &Retries::new(Duration::ZERO)).unwrap();
    for folder in ["lost+found", ".snapshot"] {
        fs::create_dir(dir.path().join(folder)).unwrap();
    }
    fs::write(dir.path().join("NOT_MOUNTED"), "").unwrap();
    assert!(new.get("days/a").await.unwrap_err().is_missing());

    let store = new.in_use(true);
    let errors = [
        store.within("own").get("days/a").await.unwrap_err(),
        store.delete("days/a").await.unwrap_err(),
        store.list("days").next().await.unwrap_err(),
        store.folders().await.unwrap_err(),
        store.put("days/b", vec![2]).await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, ObjectError::Store { cause, .. } if cause.contains("mount"))), "{errors:?}");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    fs::create_dir(dir.path().join("any")).unwrap();
    assert!(store.get("days/a").await.unwrap_err().is_missing());
    store.put("days/b", vec![2]).await.unwrap();
}
