//! Roles for web identities whose issuers are asked for their keys, or have them in a file.

use crate::access::{ROOT, Who, World};
use crate::cluster::eventually_async;
use crate::local::Up;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode as Status};
use axum::routing::get;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use reqwest::{Method, StatusCode};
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
        self.token_at(issuer, crate::cluster::now_ms())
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
    keys: parking_lot::Mutex<Value>,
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

#[tokio::test]
async fn tokens_of_several_issuers_are_verified_by_keys_that_are_fetched_or_in_files() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let (old, new, of_file) = (Key::new("old"), Key::new("new"), Key::new("file"));
    let fetched = issuer(&old).await;
    let (url, stored) = (fetched.url.clone(), "https://stored.example/");
    let flags = [
        "--auth".to_owned(),
        format!("--root-access-key={}", ROOT.0),
        format!("--root-secret-key={}", ROOT.1),
        format!("--auth.oidc-issuer={url},{stored}"),
        "--auth.oidc-fetch".to_owned(),
        format!("--auth.oidc-token-file={url}={}", file("token", "of-the-pod\n")),
        format!("--auth.oidc-jwks-file={stored}={}", file("keys.json", &old.set().to_string())),
    ];
    let mut up = Up::start_with(1, &dir, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    up.wait_ready();
    assert_eq!(fetched.asked.load(Ordering::Relaxed), 0, "nobody is asked before there is a reason");
    let world = World { client: crate::http::client(), url: up.urls()[0].clone() };
    let federated = [url.trim_start_matches("http://"), stored.trim_start_matches("https://")];
    let allow = json!({"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": federated}});
    let trust = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
    world.access("create-role", json!({"name": "writer", "trust": trust})).await;
    eventually_async("the cluster has its first session key", || async {
        let shown: Value = serde_json::from_str(&world.ask(&Who::Root, Method::GET, "/access").await.2).unwrap();
        shown["data"]["session_keys"].as_array().filter(|keys| !keys.is_empty()).map(|_| ())
    })
    .await;
    let assume = async |token: String| {
        let form = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", "arn:aws:iam::000000000000:role/writer"),
            ("RoleSessionName", "session"),
            ("WebIdentityToken", &token),
        ];
        let answer = world.client.post(format!("{}/", world.url)).form(&form).send().await.unwrap();
        (answer.status(), answer.text().await.unwrap())
    };
    for _ in 0..3 {
        let (status, text) = assume(old.token(&url)).await;
        assert!(status == StatusCode::OK && text.contains("<SecretAccessKey>"), "{status}: {text}");
    }
    assert_eq!(fetched.asked.load(Ordering::Relaxed), 1, "keys are kept");
    let record = &crate::access_audit::audit(&world, "action=sts:AssumeRoleWithWebIdentity").await[0];
    assert_eq!(
        json!([record["who"], record["target"]]),
        json!([{"subject": "pod", "issuer": federated[0]}, {"role": "writer", "session": "session"}])
    );
    assert!(record["issuedKeyId"].as_str().unwrap().starts_with("ASIA"), "{record}");
    // A key that is not known: the issuer was asked a moment ago, so it is not asked again yet.
    *fetched.keys.lock() = new.set();
    for _ in 0..3 {
        let (status, text) = assume(new.token(&url)).await;
        assert!(status == StatusCode::BAD_REQUEST && text.contains("InvalidIdentityToken"), "{status}: {text}");
    }
    assert_eq!(fetched.asked.load(Ordering::Relaxed), 1);

    assert_eq!(assume(old.token(stored)).await.0, StatusCode::OK);
    assert_eq!(assume(of_file.token(stored)).await.0, StatusCode::BAD_REQUEST);
    file("keys.json", &json!({"keys": [of_file.set()["keys"][0], new.set()["keys"][0]]}).to_string());
    assert_eq!(assume(of_file.token(stored)).await.0, StatusCode::OK, "the file is read again for a key that is not known");
    assert_eq!(assume(old.token(stored)).await.0, StatusCode::BAD_REQUEST, "a key that was taken away counts no more");
    assert_eq!(assume(old.token("https://unknown.example")).await.0, StatusCode::BAD_REQUEST);
}
