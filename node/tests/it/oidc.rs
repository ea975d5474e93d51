//! Roles for web identities whose issuers are asked for their keys, or have them in a file.

use crate::support::oidc::{Key, issuer};
use crate::support::{ROOT_KEY, Up, Who, World, audit, eventually_async};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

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
        ROOT_KEY[0].to_owned(),
        ROOT_KEY[1].to_owned(),
        format!("--auth.oidc-issuer={url},{stored}"),
        "--auth.oidc-fetch".to_owned(),
        format!("--auth.oidc-token-file={url}={}", file("token", "of-the-pod\n")),
        format!("--auth.oidc-jwks-file={stored}={}", file("keys.json", &old.set().to_string())),
    ];
    let up = Up::ready(1, &dir, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(fetched.asked.load(Ordering::Relaxed), 0, "nobody is asked before there is a reason");
    let world = World::new(&up);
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
    let record = &audit(&world, "action=sts:AssumeRoleWithWebIdentity").await[0];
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
