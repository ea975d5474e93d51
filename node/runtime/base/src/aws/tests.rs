//! Credentials from files, and from a stand-in for STS and the Pod Identity agent on 127.0.0.1.
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

use super::*;
use crate::config::WebIdentity;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use model::clock::ManualClock;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;

const MINUTE: Duration = Duration::from_secs(60);

/// Issues credentials for an hour. The ID of the nth key is `KEYn`.
struct Issuer {
    url: String,
    dir: TempDir,
    clock: Arc<ManualClock>,
    /// The tokens that it has received.
    tokens: Arc<Mutex<Vec<String>>>,
    is_down: Arc<AtomicBool>,
    _server: AbortOnDropHandle<std::io::Result<()>>,
}

impl Issuer {
    async fn start() -> Self {
        let (clock, tokens, is_down) =
            (Arc::new(ManualClock::new(1_700_000_000_000)), Arc::<Mutex<Vec<String>>>::default(), Arc::<AtomicBool>::default());
        let state = (Arc::clone(&clock), Arc::clone(&tokens), Arc::clone(&is_down));
        let respond = move |method: Method, uri: Uri, headers: HeaderMap, body: String| async move {
            let (clock, tokens, is_down) = state;
            assert_eq!(uri.query(), None);
            let form = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=role%2Fa&RoleSessionName=flotilla&WebIdentityToken=";
            let token = if method == Method::POST { body.strip_prefix(form) } else { headers["authorization"].to_str().ok() }.unwrap();
            tokens.lock().push(token.to_owned());
            let (n, at) = (tokens.lock().len(), model::time::format_time(clock.now_ms() + 3_600_000));
            if is_down.load(Ordering::SeqCst) {
                let error = format!("<ErrorResponse><Error><Code>Busy</Code><Message>not now, {token}</Message></Error></ErrorResponse>");
                return (StatusCode::SERVICE_UNAVAILABLE, error);
            }
            let xml = format!(
                "<R xmlns='x'><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>KEY{n}</AccessKeyId><Expiration>{at}</Expiration>\
                 <SecretAccessKey>hunter2&amp;</SecretAccessKey><SessionToken>\n hunter3\n</SessionToken></Credentials>\
                 </AssumeRoleWithWebIdentityResult></R>"
            );
            let json = format!(r#"{{"AccessKeyId":"KEY{n}","SecretAccessKey":"hunter2&","Token":"hunter3","Expiration":"{at}"}}"#);
            (StatusCode::OK, if method == Method::POST { xml } else { json })
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(respond)).into_future());
        let issuer = Self { url, dir: tempfile::tempdir().unwrap(), clock, tokens, is_down, _server: AbortOnDropHandle::new(server) };
        issuer.set_token("first-token\n");
        issuer
    }

    fn set_token(&self, token: &str) {
        std::fs::write(self.dir.path().join("token"), token).unwrap();
    }

    fn provider(&self, is_pod_identity: bool) -> Provider {
        let (endpoint, token_file) = (self.url.clone(), self.dir.path().join("token"));
        let source = if is_pod_identity {
            CredentialSource::PodIdentity { endpoint, token_file }
        } else {
            let role_arn = "role/a".to_owned();
            CredentialSource::WebIdentity(WebIdentity {
                token_file,
                role_arn,
                session_name: "flotilla",
                sts_endpoint: endpoint,
                ca_file: None,
                proxy: None,
            })
        };
        Provider::new(source, Arc::clone(&self.clock) as _)
    }
}

async fn key_id(provider: &Provider) -> String {
    provider.credentials().await.unwrap().access_key_id.clone()
}

#[tokio::test]
async fn temporary_credentials_are_cached_and_refreshed_with_the_current_token() {
    for is_pod_identity in [false, true] {
        let issuer = Issuer::start().await;
        let provider = issuer.provider(is_pod_identity);
        assert_eq!(futures::future::join_all((0..5).map(|_| key_id(&provider))).await, ["KEY1"; 5]);
        assert_eq!(*provider.credentials().await.unwrap(), Credentials::checked("KEY1", "hunter2&", Some("hunter3")).unwrap());
        assert!(!format!("{provider:?}").contains("hunter"));
        issuer.set_token("second-token");
        issuer.clock.advance(44 * MINUTE);
        assert_eq!(key_id(&provider).await, "KEY1");
        issuer.clock.advance(2 * MINUTE);
        assert_eq!(key_id(&provider).await, "KEY2");
        assert_eq!(*issuer.tokens.lock(), ["first-token", "second-token"]);
    }
}

#[tokio::test]
async fn credentials_that_a_service_calls_expired_are_replaced() {
    let issuer = Issuer::start().await;
    let provider = issuer.provider(false);
    assert_eq!(key_id(&provider).await, "KEY1");
    assert!(!provider.discard_if_expired("AccessDenied: no"));
    assert_eq!(key_id(&provider).await, "KEY1");
    assert!(provider.discard_if_expired("ExpiredToken: The provided token has expired."));
    assert_eq!(key_id(&provider).await, "KEY2");
}

#[tokio::test]
async fn a_failed_refresh_keeps_credentials_until_they_expire() {
    for is_pod_identity in [false, true] {
        let issuer = Issuer::start().await;
        let provider = issuer.provider(is_pod_identity);
        key_id(&provider).await;
        issuer.is_down.store(true, Ordering::SeqCst);
        issuer.clock.advance(59 * MINUTE);
        assert_eq!([key_id(&provider).await, key_id(&provider).await], ["KEY1"; 2]);
        issuer.clock.advance(MINUTE);
        for _ in 0..2 {
            let error = provider.credentials().await.unwrap_err();
            assert!(error.is_retriable() && error.to_string().ends_with("answered 503: Busy: not now, (not shown)"), "{error}");
        }
        assert_eq!(issuer.tokens.lock().len(), 3, "a failure is not followed by another request at once");
        issuer.is_down.store(false, Ordering::SeqCst);
        issuer.clock.advance(FAILURE_PAUSE);
        assert_eq!(key_id(&provider).await, "KEY4");
    }
}

#[tokio::test]
async fn an_empty_token_file_and_a_wrong_clock_are_named() {
    let issuer = Issuer::start().await;
    let provider = Provider::new(issuer.provider(true).source, Arc::new(ManualClock::new(1_800_000_000_000)));
    issuer.set_token("\n");
    assert!(matches!(provider.credentials().await, Err(CredentialsError::File { path, .. }) if path.ends_with("token")));
    issuer.set_token("token");
    assert!(matches!(provider.credentials().await, Err(CredentialsError::Expired { .. })));
}

#[tokio::test]
async fn a_credentials_file_is_read_for_every_request_and_may_be_unreadable_for_a_while() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(0)));
    let file = dir.path().join("credentials");
    let provider = Provider::new(CredentialSource::Profile { file: file.clone(), name: "ops".to_owned() }, Arc::clone(&clock) as _);
    assert!(matches!(provider.credentials().await, Err(CredentialsError::File { .. })));
    for id in ["ONE", "TWO"] {
        std::fs::write(&file, format!("\u{feff}[ops]\r\naws_access_key_id={id}\r\naws_secret_access_key=s\r\n")).unwrap();
        assert_eq!(key_id(&provider).await, id);
    }
    std::fs::write(&file, "").unwrap();
    assert_eq!(key_id(&provider).await, "TWO");
    clock.advance(5 * MINUTE);
    assert!(matches!(provider.credentials().await, Err(CredentialsError::Profile { .. })));
}

#[test]
fn an_error_keeps_only_its_code_and_message() {
    let xml = b"<?xml version='1.0'?>\n<Error><Code>SignatureDoesNotMatch</Code><Message>Check\n your key.</Message>\
                <CanonicalRequest>x-amz-security-token:hunter3</CanonicalRequest></Error>";
    assert_eq!(error_text(xml, None), "SignatureDoesNotMatch: Check your key.");
    assert_eq!(error_text(b"bad token hunter3\n", Some("hunter3")), "bad token (not shown)");
    assert_eq!(error_text(&[b'x'; 9000], None).len(), REASON_CHARS_MAX);
}
