//! AWS KMS and HashiCorp's Vault as far as a node asks them. They check who asks, and can be switched off.

use auth::sigv4::{KeySource, Service, Settings, Verifier};
use auth::{Credentials, Payload, Secret};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use model::Clock;
use model::clock::SystemClock;
use model::seal::{DataKey, KeyProvider};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

pub(crate) const ACCESS_KEY: &str = "AKIAEXAMPLE";
pub(crate) const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG";
pub(crate) const VAULT_TOKEN: &str = "hvs.example-token";
/// The one key that AWS has.
pub(crate) const AWS_KEY: &str = "arn:aws:kms:eu-west-1:123456789012:key/1234abcd-12ab-34cd-56ef-1234567890ab";

/// Keeps one key, wraps under it, and answers as whom it stands for.
pub(crate) struct Keeper {
    pub(crate) url: String,
    shared: Arc<Shared>,
}

struct Shared {
    answers: fn(&Shared, Asked<'_>) -> (StatusCode, Value),
    is_up: AtomicBool,
    unwraps: AtomicUsize,
    fixed_answer: Mutex<Option<(StatusCode, Value)>>,
    nonce: AtomicU8,
}

struct Asked<'a> {
    path: &'a str,
    headers: &'a [(&'a str, &'a [u8])],
    body: &'a [u8],
}

impl Asked<'_> {
    fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(have, _)| *have == name).map_or("", |(_, value)| std::str::from_utf8(value).unwrap())
    }
}

impl Keeper {
    pub(crate) fn kms() -> Self {
        Self::start(kms)
    }

    pub(crate) fn vault() -> Self {
        Self::start(vault)
    }

    /// Serves from a thread of its own: tests block theirs.
    fn start(answers: fn(&Shared, Asked<'_>) -> (StatusCode, Value)) -> Self {
        let (nonce, is_up, unwraps) = (AtomicU8::new(0), AtomicBool::new(true), AtomicUsize::new(usize::MAX));
        let shared = Arc::new(Shared { answers, is_up, unwraps, nonce, fixed_answer: Mutex::default() });
        let app = Router::new().fallback(answer).with_state(Arc::clone(&shared));
        let (sender, address) = mpsc::channel::<SocketAddr>();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                sender.send(listener.local_addr().unwrap()).unwrap();
                axum::serve(listener, app).await.unwrap();
            });
        });
        Self { url: format!("http://{}", address.recv().unwrap()), shared }
    }

    /// Returns the flags with which a node uses it as AWS KMS.
    pub(crate) fn kms_flags(&self) -> [String; 3] {
        [format!("--kms.endpoint={}", self.url), format!("--kms.access-key={ACCESS_KEY}"), format!("--kms.secret-key={SECRET_KEY}")]
    }

    /// Returns the flags with which a node uses it as Vault.
    pub(crate) fn vault_flags(&self) -> [String; 2] {
        [format!("--vault.address={}", self.url), format!("--vault.token={VAULT_TOKEN}")]
    }

    /// Answers 503 from now on, or serves again.
    pub(crate) fn set_up(&self, is_up: bool) {
        self.shared.is_up.store(is_up, Ordering::SeqCst);
    }

    /// Gives this answer to every request from now on.
    pub(crate) fn answer_with(&self, status: StatusCode, body: Value) {
        *self.shared.fixed_answer.lock().unwrap() = Some((status, body));
    }

    /// Unwraps this many more times, then refuses to.
    pub(crate) fn allow_unwraps(&self, unwraps: usize) {
        self.shared.unwraps.store(unwraps, Ordering::SeqCst);
    }
}

async fn answer(State(shared): State<Arc<Shared>>, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, 1 << 20).await.unwrap();
    if !shared.is_up.load(Ordering::SeqCst) {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let headers: Vec<(&str, &[u8])> = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let asked = Asked { path: head.uri.path(), headers: &headers, body: &body };
    let (status, answer) = shared.fixed_answer.lock().unwrap().clone().unwrap_or_else(|| (shared.answers)(&shared, asked));
    (status, answer.to_string()).into_response()
}

impl Shared {
    fn wrap(&self, purpose: &str, plain: &Value) -> String {
        let plain = BASE64_STANDARD.decode(plain.as_str().unwrap()).unwrap();
        let nonce = [self.nonce.fetch_add(1, Ordering::SeqCst); 12];
        KeyProvider::new(&DataKey::new([7; 32])).wrap_bytes(purpose, &plain, nonce)
    }

    fn unwrap(&self, purpose: &str, wrapped: &str) -> Option<String> {
        let plain = KeyProvider::new(&DataKey::new([7; 32])).unwrap_bytes(purpose, wrapped).ok()?;
        self.unwraps
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
            .is_ok()
            .then(|| BASE64_STANDARD.encode(&*plain))
    }
}

fn kms(shared: &Shared, asked: Asked<'_>) -> (StatusCode, Value) {
    let refuse = |kind: &str| (StatusCode::BAD_REQUEST, json!({"__type": kind, "message": "no"}));
    let request = auth::Request {
        method: "POST",
        path: asked.path,
        query: "",
        authority: None,
        headers: asked.headers,
        body: Payload::Whole(asked.body),
        is_tls: false,
    };
    let Ok(Credentials::Signed(signed)) = Credentials::parse(&request) else { return refuse("MissingAuthenticationTokenException") };
    let secret = || Some(Secret::from(SECRET_KEY));
    let source = KeySource { origin: [0; 32], secret: &secret, is_known: signed.access_key_id == ACCESS_KEY };
    let settings = Settings { regions: Some(["eu-west-1".to_owned()].into()), ..Settings::default() };
    if Verifier::new(settings).verify(&signed, &request, Service::Kms, &source, SystemClock::default().now_ms()).is_err() {
        return refuse("InvalidSignatureException");
    }
    let body: Value = serde_json::from_slice(asked.body).unwrap();
    if asked.header("content-type") != "application/x-amz-json-1.1" || body["KeyId"] != AWS_KEY {
        return refuse("NotFoundException");
    }
    let purpose = body["EncryptionContext"].to_string();
    match asked.header("x-amz-target") {
        "TrentService.Encrypt" => (StatusCode::OK, json!({"KeyId": AWS_KEY, "CiphertextBlob": shared.wrap(&purpose, &body["Plaintext"])})),
        "TrentService.Decrypt" => match shared.unwrap(&purpose, body["CiphertextBlob"].as_str().unwrap()) {
            Some(plain) => (StatusCode::OK, json!({"KeyId": AWS_KEY, "Plaintext": plain})),
            None => refuse("AccessDeniedException"),
        },
        _ => refuse("UnknownOperationException"),
    }
}

fn vault(shared: &Shared, asked: Asked<'_>) -> (StatusCode, Value) {
    let refuse = || (StatusCode::FORBIDDEN, json!({"errors": ["permission denied"]}));
    if asked.header("x-vault-token") != VAULT_TOKEN {
        return refuse();
    }
    if asked.path == "/v1/auth/token/lookup-self" {
        return (StatusCode::OK, json!({"data": {"ttl": 3600}}));
    }
    let body: Value = serde_json::from_slice(asked.body).unwrap();
    let purpose = body["context"].as_str().unwrap();
    match asked.path {
        "/v1/transit/encrypt/metrics" => {
            (StatusCode::OK, json!({"data": {"ciphertext": format!("vault:v1:{}", shared.wrap(purpose, &body["plaintext"]))}}))
        }
        "/v1/transit/decrypt/metrics" => {
            let wrapped = body["ciphertext"].as_str().unwrap().strip_prefix("vault:v1:").unwrap();
            shared.unwrap(purpose, wrapped).map_or_else(refuse, |plain| (StatusCode::OK, json!({"data": {"plaintext": plain}})))
        }
        _ => refuse(),
    }
}
