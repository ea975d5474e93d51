//! An OpenID Connect issuer and its keys.

use super::now_ms;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode as Status};
use axum::routing::get;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A key that signs tokens.
pub(crate) struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
    random: SystemRandom,
}

impl Key {
    pub(crate) fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document.as_ref(), &random).unwrap();
        Self { id, pair, random }
    }

    /// The key set that holds it.
    pub(crate) fn set(&self) -> Value {
        // An uncompressed point: a byte, and two coordinates.
        let point = self.pair.public_key().as_ref();
        let part = |range: std::ops::Range<usize>| BASE64_URL_SAFE_NO_PAD.encode(&point[range]);
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.id, "x": part(1..33), "y": part(33..65)}]})
    }

    pub(crate) fn token(&self, issuer: &str) -> String {
        self.token_at(issuer, now_ms())
    }

    pub(crate) fn token_at(&self, issuer: &str, now_ms: i64) -> String {
        let now = now_ms / 1000;
        self.sign(json!({"iss": issuer, "sub": "pod", "aud": ["sts.amazonaws.com"], "exp": now + 600, "iat": now}))
    }

    pub(crate) fn sign(&self, claims: Value) -> String {
        let part = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
        let header = part(json!({"alg": "ES256", "kid": self.id}));
        let claims = part(claims);
        let message = format!("{header}.{claims}");
        let signature = self.pair.sign(&self.random, message.as_bytes()).unwrap();
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }
}

pub(crate) struct Issuer {
    pub(crate) url: String,
    pub(crate) keys: parking_lot::Mutex<Value>,
    pub(crate) asked: AtomicUsize,
    /// This many first requests fail.
    pub(crate) failures: AtomicUsize,
}

fn is_known(headers: &HeaderMap) -> bool {
    headers.get("authorization").is_some_and(|value| value == "Bearer of-the-pod")
}

async fn describe(State(issuer): State<Arc<Issuer>>, headers: HeaderMap) -> (Status, String) {
    if issuer.asked.fetch_add(1, Ordering::Relaxed) < issuer.failures.load(Ordering::Relaxed) {
        return (Status::BAD_GATEWAY, String::new());
    }
    let described = json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", issuer.url), "more": 1});
    if is_known(&headers) { (Status::OK, described.to_string()) } else { (Status::UNAUTHORIZED, String::new()) }
}

async fn keys(State(issuer): State<Arc<Issuer>>, headers: HeaderMap) -> (Status, String) {
    if is_known(&headers) { (Status::OK, issuer.keys.lock().to_string()) } else { (Status::UNAUTHORIZED, String::new()) }
}

pub(crate) async fn issuer(first: &Key) -> Arc<Issuer> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let issuer =
        Arc::new(Issuer { url, keys: parking_lot::Mutex::new(first.set()), asked: AtomicUsize::new(0), failures: AtomicUsize::new(0) });
    let routes = Router::new().route("/.well-known/openid-configuration", get(describe)).route("/keys", get(keys));
    let routes = routes.with_state(Arc::clone(&issuer));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    issuer
}
