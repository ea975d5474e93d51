//! `--egress.service-proxy`: the services have a name that only the proxy knows. Like a firewall, it requires a `User-Agent`.

use crate::support::bucket::Bucket;
use crate::support::keepers::{AWS_KEY, Keeper};
use crate::support::keys::{VAULT_KEY, create, start};
use crate::support::oidc::{Key, issuer};
use crate::support::{Up, World, backup_job, ctl, eventually, eventually_async, http, key_flag};
use axum::extract::{Request, State};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use reqwest::StatusCode;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

const OWN_HOST: &str = "127.0.0.1";
const HIDDEN_HOST: &str = "service.test";

/// The URLs of the servers that the proxy was asked for, with [`OWN_HOST`].
type Reached = Arc<Mutex<BTreeSet<String>>>;

async fn forward(State(reached): State<Reached>, request: Request) -> axum::response::Response {
    let (mut head, body) = request.into_parts();
    let expected = format!("Basic {}", BASE64_STANDARD.encode("node:p@ss:word"));
    let response = axum::response::Response::builder();
    if head.headers.remove("proxy-authorization").is_none_or(|given| given != expected) {
        return response.status(407).body("".into()).unwrap();
    }
    if !head.headers.get("user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"Flotilla/")) {
        return response.status(403).body("".into()).unwrap();
    }
    let origin = format!("http://{OWN_HOST}:{}", head.uri.port_u16().unwrap());
    let url = format!("{origin}{}", head.uri.path_and_query().unwrap());
    reached.lock().insert(origin);
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let mut answer = http::send_once(http::client().request(head.method, url).headers(head.headers).body(body)).await;
    if head.uri.path().contains(".well-known") {
        answer.headers.remove("content-length");
        answer.body = hidden(&answer.text()).into();
    }
    answer
        .headers
        .iter()
        .fold(response.status(answer.status), |response, (name, value)| response.header(name, value))
        .body(answer.body.into())
        .unwrap()
}

/// Starts a proxy, and returns the flag for it.
async fn proxy(password: &str, reached: &Reached) -> String {
    let url = http::serve(axum::Router::new().fallback(forward).with_state(Arc::clone(reached))).await;
    format!("--egress.service-proxy={}", url.replace("//", &format!("//node:{password}@")))
}

fn hidden(text: &str) -> String {
    text.replace(OWN_HOST, HIDDEN_HOST)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_and_key_providers_are_reached_through_the_proxy_and_nodes_and_loopback_addresses_are_not() {
    let (bucket, kms, vault) = (Bucket::start().await, Keeper::kms(), Keeper::vault());
    let services = [bucket.flags(&[]), kms.kms_flags().into(), vault.vault_flags().into()].concat();
    for is_hidden in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let reached = Reached::default();
        let mut flags: Vec<String> = services.iter().map(|flag| if is_hidden { hidden(flag) } else { flag.clone() }).collect();
        flags.extend([key_flag(&dir), proxy("p%40ss:word", &reached).await]);
        let (_up, caller) = start(3, &dir, &flags);
        for arn in [AWS_KEY, VAULT_KEY] {
            let (status, answer) = create(&caller, Some(arn)).await;
            assert!(status.is_success(), "{answer}");
        }
        backup_job(caller.url(), "create");
        let expected = [&bucket.url, &kms.url, &vault.url].into_iter().filter(|_| is_hidden).cloned().collect::<BTreeSet<_>>();
        assert_eq!(*reached.lock(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_password_is_an_error_that_names_the_proxy_and_not_the_password() {
    let dir = tempfile::tempdir().unwrap();
    let vault = Keeper::vault();
    let mut flags = vault.vault_flags().map(|flag| hidden(&flag)).to_vec();
    flags.extend([key_flag(&dir), proxy("hunter2", &Reached::default()).await]);
    let (_up, caller) = start(1, &dir, &flags);
    let rewrap = || ctl(caller.url(), &["rewrap-key", "default", "--kms-key-arn", VAULT_KEY]).err();
    let error = eventually("the error", || rewrap().filter(|error| error.contains("--egress.service-proxy: proxy authorization required")));
    assert!(!error.contains("hunter2"), "{error}");
    let settings = http::send(caller.client.get(format!("{}/debug/settings", caller.url()))).await.success().text();
    assert!(settings.contains("service_proxy") && !settings.contains("hunter2"), "{settings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_an_issuer_are_fetched_through_the_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let key = Key::new("only");
    let url = hidden(&issuer(&key).await.url);
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "of-the-pod").unwrap();
    let proxy = proxy("p%40ss:word", &Reached::default()).await;
    let issuer_flag = format!("--auth.oidc-issuer={url}");
    let token_flag = format!("--auth.oidc-token-file={url}={}", token_file.display());
    let up = Up::with_auth(1, &dir, &[&proxy, &issuer_flag, &token_flag, "--auth.oidc-fetch"]);
    let world = World::new(&up);
    let principal = json!({"Federated": url.trim_start_matches("http://")});
    let allow = json!({"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": principal});
    let trust = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
    world.access("create-role", json!({"name": "writer", "trust": trust})).await;
    let form = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleArn", "arn:aws:iam::000000000000:role/writer"),
        ("RoleSessionName", "session"),
        ("WebIdentityToken", &key.token(&url)),
    ];
    let assume = || async { http::send_once(world.client.post(format!("{}/", world.url)).form(&form)).await.status };
    eventually_async("the role is assumed", || async { (assume().await == StatusCode::OK).then_some(()) }).await;
}
