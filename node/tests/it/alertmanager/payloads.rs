//! Definitions with receivers that cannot deliver, and what a workspace learns from a service that rejects a message.

use super::*;
use crate::support::{Up, eventually_async, http};
use alerting::alertmanager::definition::wrap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const DEFINITION: &str = "/workspaces/default/alertmanager/definition";

fn config_with(integrations: &str) -> String {
    format!("route: {{receiver: r, group_by: [alertname], group_wait: 0s}}\nreceivers:\n- {{name: r, {integrations}}}\n")
}

async fn put(node: &Node, integrations: &str) -> (StatusCode, Value) {
    node.send(Method::PUT, DEFINITION, json!({"data": STANDARD.encode(wrap(&config_with(integrations), &[]))}).to_string())
        .await
        .with_json()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workspace_learns_why_a_receiver_does_not_deliver() {
    let texts = Arc::<Mutex<Vec<String>>>::default();
    let recorded = Arc::clone(&texts);
    let telegram = move |body: String| async move {
        recorded.lock().push(serde_json::from_str::<Value>(&body).unwrap()["text"].as_str().unwrap().to_owned());
        (StatusCode::BAD_REQUEST, r#"{"ok": false, "error_code": 400, "description": "Bad Request: chat not found for hunter2"}"#)
    };
    let address = http::serve(axum::Router::new().fallback(telegram)).await.replace("http://", "");
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let node = Node::of(&up, 0);
    let status = async || node.send(Method::GET, DEFINITION, "").await.json()["alertManagerDefinition"]["status"].clone();

    node.load(&config_with(&format!("telegram_configs: [{{api_url: 'http://{address}', bot_token: hunter2, chat_id: 1}}]"))).await;
    assert_eq!(status().await, json!({"statusCode": "ACTIVE"}));
    let (code, body) = put(&node, &format!("email_configs: [{{smarthost: '{address}', from: alertmanager, to: a@b.test}}]")).await;
    assert!(code == StatusCode::BAD_REQUEST && body.to_string().contains("from is not a valid address list"), "{code} {body}");

    let alert = |n| json!({"labels": {"alertname": "Many", "pod": format!("pod-{n}")}, "annotations": {"text": "<".repeat(200)}});
    assert_eq!(node.post("alerts", (0..10).map(alert).collect()).await.0, StatusCode::OK);
    let is_explained = async || node.get("history").await.to_string().contains("400: Bad Request: chat not found for <secret>");
    eventually_async("the history has Telegram's explanation", || async { is_explained().await.then_some(()) }).await;
    let text = texts.lock()[0].clone();
    assert!(text.len() <= 4096 && text.contains("pod = pod-0") && text.ends_with("of 10 alerts not shown"), "{text}");

    // Neither integration has credentials, so no request is made.
    let topic = "arn:aws:sns:eu-west-1:123456789012:a";
    let sns = format!("sns_configs: [{{topic_arn: '{topic}', sigv4: {{region: eu-west-1}}}}, {{phone_number: '+1555'}}]");
    let (code, body) = put(&node, &sns).await;
    assert_eq!((code, &body["status"]), (StatusCode::ACCEPTED, &status().await));
    let reason = body["status"]["statusReason"].as_str().unwrap();
    assert!(reason.contains(&format!("--sns.allow=default={topic}")) && reason.contains("cannot be used with phone_number"), "{reason}");
}
