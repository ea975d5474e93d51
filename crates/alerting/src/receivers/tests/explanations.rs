//! What the error of a delivery shows of a response.

use super::*;

const HOOK: &str = "webhook_url: 'http://h/hunter2?sig=a%2Fsecret'";
const TELEGRAM: &str = "bot_token: hunter2, chat_id: 1";
const SNS: &str = "topic_arn: t, sigv4: {region: r, access_key: a, secret_key: hunter2}";
const SNS_ERROR: &str = "<ErrorResponse><Error><Code>NotFound</Code><Message>No &apos;t&apos;\nmore</Message></Error></ErrorResponse>";

/// Returns what the error has after the status code.
fn shown(kind: &str, settings: &str, response: &str) -> String {
    let sent = http(kind, settings, vec![alert(&[("a", "b")])]);
    let rejection = sent.protocol.check(400, "application/json", response.as_bytes()).unwrap_err();
    let error = sent.explain(rejection, response.as_bytes()).to_string();
    error.strip_prefix("unexpected status code 400").unwrap().trim_start_matches(": ").to_owned()
}

#[test]
fn the_error_field_of_each_service_is_shown() {
    for (kind, settings, response, want) in [
        (
            "telegram",
            TELEGRAM,
            r#"{"ok":false,"error_code":400,"description":"Bad Request: chat not found"}"#,
            "Bad Request: chat not found",
        ),
        ("slack", "api_url: 'http://h/'", r#"{"ok":false,"error":"channel_not_found"}"#, "channel_not_found"),
        ("pagerduty", "routing_key: k", r#"{"status":"invalid event","message":"Invalid","errors":["no summary"]}"#, "Invalid: no summary"),
        ("pagerduty", "routing_key: k", "Invalid routing key", "Invalid routing key"),
        ("opsgenie", "api_key: k", r#"{"message":"Not processable","errors":{"message":"empty"},"took":0.1}"#, "Not processable: empty"),
        ("discord", HOOK, r#"{"message":"Unknown Webhook","code":10015}"#, "Unknown Webhook"),
        ("msteamsv2", HOOK, r#"{"error":{"code":"WorkflowTriggerIsNotEnabled","message":"Off."}}"#, "WorkflowTriggerIsNotEnabled: Off."),
        ("sns", SNS, SNS_ERROR, "NotFound: No 't'"),
        ("sns", "topic_arn: t", SNS_ERROR, "NotFound"),
    ] {
        assert_eq!(shown(kind, settings, response), want);
    }
}

#[test]
fn a_response_in_another_format_is_never_shown() {
    let kinds =
        [("telegram", TELEGRAM), ("pagerduty", "routing_key: k"), ("opsgenie", "api_key: k"), ("discord", HOOK), ("msteamsv2", HOOK)];
    for (kind, settings) in kinds.into_iter().chain([("sns", SNS)]) {
        for response in ["private", "<html><Message>private</Message></html>", r#"{"message":"a","error":"b","description":"c"}"#, "[1]"] {
            assert_eq!(shown(kind, settings, response), "", "{kind}");
        }
    }
    assert_eq!(shown("webhook", "url: 'http://h/'", r#"{"message":"private","code":1,"ok":false,"description":"private"}"#), "");
}

#[test]
fn an_explanation_is_one_short_line_without_secrets() {
    let reply = |text: &str| json!({"ok": false, "description": text, "status": "", "took": 1, "code": 1, "message": text}).to_string();
    for (kind, settings) in [
        ("telegram", TELEGRAM),
        ("pagerduty", "routing_key: hunter2"),
        ("opsgenie", "api_key: hunter2"),
        ("discord", HOOK),
        ("discord", "webhook_url: 'http://h/', http_config: {basic_auth: {username: u, password: hunter2}}"),
        ("discord", "webhook_url: 'http://h/', http_config: {http_headers: {X-A: {secrets: [hunter2]}}}"),
    ] {
        let text = "bad 'xhunter2'\r\n\u{1b}at https://h/x for eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
        assert_eq!(shown(kind, settings, &reply(text)), "bad <secret> at <url> for <secret>", "{settings}");
    }
    assert_eq!(shown("discord", HOOK, &reply("sig a/secret")), "sig <secret>");
    assert_eq!(shown("opsgenie", "api_key: key", &reply("monkey key.")), "monkey <secret>");
    assert_eq!(shown("telegram", TELEGRAM, &reply(&"word ".repeat(10_000))).len(), 300);
    assert_eq!(shown("telegram", TELEGRAM, &reply(&format!("a{}hunter2", " ".repeat(2042)))), "a");
}
