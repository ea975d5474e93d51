//! Payloads are compared with those of the real Alertmanager in `node/tests/clients/receivers.py`. These tests cover the rest.

mod addresses;
mod defaults;
mod explanations;
mod fallbacks;
mod limits;
mod services;

use super::*;
use crate::template::TemplateSet;
use crate::template::notification::{Alert, Data, KeyValues, Status};
use serde_json::{Value, json};
use std::time::Duration;

const GROUP_KEY: &str = r#"{}:{alertname="HighLat", cluster="eu"}"#;
/// The deduplication key that Alertmanager derives from [`GROUP_KEY`].
const GROUP_HASH: &str = "ee0ac10ddd660e8d9c97ea42bcb3eca9eeb0acb926db68455e9ee0e5dc5e9643";

fn tree(text: &str) -> Node {
    yaml::parse(text.as_bytes(), yaml::Dialect::Configuration).unwrap().root
}

fn parse_all(root: &Node) -> Result<(Vec<Receiver>, Findings), ConfigError> {
    let mut findings = Findings::default();
    let global = Global::parse(root.get("global"), &mut findings)?;
    let items = root.get("receivers").and_then(Node::as_list).unwrap_or_default();
    let receivers = items.iter().map(|item| Receiver::parse(item, &global, &mut findings)).collect::<Result<_, _>>()?;
    Ok((receivers, findings))
}

/// Parses a receiver with one integration, whose settings are on line 4.
fn parse(kind: &str, settings: &str) -> Result<(Vec<Receiver>, Findings), ConfigError> {
    parse_all(&tree(&format!("receivers:\n- name: r\n  {kind}_configs:\n  - {{{settings}}}\n")))
}

fn pairs(pairs: &[(&str, &str)]) -> KeyValues {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn alert(labels: &[(&str, &str)]) -> Alert {
    Alert { labels: pairs(labels).into(), generator_url: "http://source/".to_owned(), ..Alert::default() }
}

fn message(kind: &str, settings: &str, alerts: Vec<Alert>, receiver_data: &KeyValues) -> Result<Message, RenderError> {
    let (receivers, findings) = parse(kind, settings).unwrap();
    assert_eq!(findings.refusals, []);
    let mut templates = TemplateSet::new();
    templates.add("default", DEFAULT_TEMPLATES).unwrap();
    let data = Data::new("r", pairs(&[("alertname", "HighLat")]), alerts, "http://am", "first notification");
    let notification = Notification { id: "n1", group_key: GROUP_KEY, data: &data, now_ms: 86_400_000, receiver_data };
    render(&receivers[0].integrations[0], &templates, &notification)
}

fn http(kind: &str, settings: &str, alerts: Vec<Alert>) -> HttpMessage {
    let Content::Http(http) = message(kind, settings, alerts, &KeyValues::new()).unwrap().content else { panic!("not HTTP") };
    http
}

fn body(http: &HttpMessage) -> Value {
    serde_json::from_str(http.requests[0].body.expose()).unwrap()
}

#[test]
fn invalid_settings_are_reported_with_their_line() {
    let url = "url: 'http://h/'";
    let table = [
        ("webhook", "send_resolved: true".to_owned(), "one of url or url_file must be configured"),
        ("webhook", format!("{url}, url_file: f"), "at most one of url & url_file must be configured"),
        ("webhook", "url: 'ftp://h/hunter2'".to_owned(), "url must be a URL with the scheme http or https and a host"),
        ("webhook", "url: 'http://h/{{ hunter2'".to_owned(), "invalid template syntax in url"),
        ("webhook", format!("{url}, uri: x"), "field uri not found in webhook_configs"),
        ("webhook", format!("{url}, timeout: 1d"), "timeout must be a duration such as 10s or 1m30s"),
        ("webhook", format!("{url}, max_alerts: -1"), "max_alerts must be a whole number that is not negative"),
        ("webhook", format!("{url}, http_config: {{basic_auth: hunter2}}"), "basic_auth must be a mapping"),
        ("webhook", format!("{url}, http_config: {{oauth2: {{token_url: 'http://h'}}}}"), "oauth2 client_id must be configured"),
        ("webhook", format!("{url}, http_config: {{http_headers: {{host: {{values: [a]}}}}}}"), "setting header \"Host\" is not allowed"),
        ("email", "from: a@b".to_owned(), "missing to address in email config"),
        ("email", "to: a@b".to_owned(), "no global SMTP smarthost set"),
        ("email", "to: a@b, smarthost: 'h:25'".to_owned(), "no global SMTP from set"),
        ("email", "to: a@b, smarthost: h".to_owned(), "smarthost must be a host and a port, such as smtp.example.org:587"),
        ("email", "to: a@b, headers: {subject: a, SUBJECT: b}".to_owned(), "duplicate header \"Subject\" in email config"),
        ("slack", "fields: [{title: a}]".to_owned(), "missing value in Slack field configuration"),
        ("slack", "actions: [{type: button, text: a}]".to_owned(), "missing name or url in Slack action configuration"),
        ("pagerduty", "routing_key: ''".to_owned(), "missing service or routing key in PagerDuty config"),
        ("telegram", "bot_token: t".to_owned(), "missing chat_id or chat_id_file on telegram_config"),
        ("discord", "title: t".to_owned(), "one of webhook_url or webhook_url_file must be configured"),
    ];
    for (kind, settings, want) in table {
        assert_eq!(parse(kind, &settings).unwrap_err().to_string(), format!("line 4: {want}"));
    }
}

#[test]
fn defaults_cannot_multiply_the_size_of_a_configuration() {
    let error = |text: String| parse_all(&tree(&text)).unwrap_err().cause.to_string();
    assert_eq!(error(format!("global: {{smtp_from: {}}}", "a".repeat(1025))), "smtp_from must be at most 1024 bytes long");
    let receiver = format!("{{name: r, opsgenie_configs: [{}]}},", "{},".repeat(100));
    let many = format!("global: {{opsgenie_api_key: k}}\nreceivers: [{}]", receiver.repeat(101));
    assert_eq!(error(many), "a configuration can have at most 10000 integrations");
}

#[test]
fn files_proxies_and_other_integrations_are_refused_by_name() {
    let client = |settings: &str| format!("url: 'http://h/', http_config: {{{settings}}}");
    let table = [
        ("webhook", "url_file: f".to_owned(), "url_file"),
        ("webhook", client("basic_auth: {username: u, password_file: f}"), "password_file"),
        ("webhook", client("authorization: {credentials_ref: f}"), "credentials_ref"),
        ("webhook", client("bearer_token_file: f"), "bearer_token_file"),
        ("webhook", client("tls_config: {ca_file: f}"), "ca_file"),
        ("webhook", client("tls_config: {ca: ca.crt}"), "ca"),
        ("webhook", client("http_headers: {X-A: {files: [f]}}"), "files"),
        ("webhook", client("http_headers: {Transfer-Encoding: {values: [chunked]}}"), "http_headers"),
        ("webhook", client("proxy_url: 'http://p/'"), "proxy_url"),
        ("webhook", client("oauth2: {client_id: c, token_url: 'http://h', proxy_from_environment: true}"), "proxy_from_environment"),
        ("email", "to: a@b, from: a@b, smarthost: 'h:25', auth_password_file: f".to_owned(), "auth_password_file"),
        ("email", "to: a@b, from: a@b, smarthost: 'h:25', headers: {\"A\\r\\nB\": c}".to_owned(), "headers"),
        ("slack", "api_url: <secret>".to_owned(), "api_url"),
        ("telegram", "bot_token: t, chat_id_file: f".to_owned(), "chat_id_file"),
        ("pagerduty", "routing_key: {aws_secrets_manager: {secret_arn: a}}".to_owned(), "routing_key"),
        ("sns", "topic_arn: t, sigv4: {profile: default}".to_owned(), "profile"),
        ("sns", "topic_arn: t, sigv4: {region: 'other.example/'}".to_owned(), "region"),
        ("jira", "project: p".to_owned(), "jira_configs"),
        ("wechat", "corp_id: c".to_owned(), "wechat_configs"),
        ("msteams", "webhook_url: 'http://h/'".to_owned(), "msteams_configs"),
        ("pushover", "user_key: u, token_file: f".to_owned(), "token_file"),
        ("rocketchat", "token: t, token_id: <secret>".to_owned(), "token_id"),
    ];
    for (kind, settings, key) in table {
        let refusals = parse(kind, &settings).unwrap().1.refusals;
        assert!(matches!(&refusals[..], [refusal] if refusal.setting.to_string().starts_with(&format!("{key} "))), "{key}: {refusals:?}");
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
#[expect(clippy::disallowed_methods, reason = "the test is told where its data is")]
fn public_configurations_get_the_verdict_of_alertmanager() {
    let folder = std::path::PathBuf::from(std::env::var("FLOTILLA_CONFORMANCE").unwrap()).join("alertmanager");
    let cases = std::fs::read_to_string(folder.join("expected.jsonl")).unwrap();
    assert!(cases.lines().count() >= 46);
    for case in cases.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        let file = case["file"].as_str().unwrap();
        let root = tree(&std::fs::read_to_string(folder.join(file)).unwrap());
        match (parse_all(&root), case["error"].as_str()) {
            (Ok(_), None) => drop(parse_all(&redact(&root)).unwrap_or_else(|error| panic!("{file}, redacted: {error}"))),
            (Ok((_, findings)), Some(_)) => {
                assert!(findings.refusals.iter().any(|refusal| matches!(refusal.setting, Refused::Integration { .. })), "{file}");
                assert!(file.contains("wechat"), "{file}");
            }
            (Err(ConfigError { cause: Cause::Setting(yaml::section::Cause::UnknownField { key, .. }), line }), Some(want)) => {
                assert!(want.contains(&format!("line {line}: field {key} not found")), "{file}");
            }
            (Err(error), want) => assert_eq!(Some(error.cause.to_string().as_str()), want, "{file}"),
        }
    }
}

#[test]
fn secrets_appear_in_neither_debug_output_nor_the_redacted_configuration() {
    let root = tree(
        "
global: {smtp_auth_password: hunter2, smtp_auth_secret: hunter2, slack_api_url: 'http://h/hunter2', opsgenie_api_key: hunter2,
  pagerduty_url: 'http://u:hunter2@h/?t=hunter2', telegram_bot_token: hunter2, http_config: {bearer_token: hunter2},
  victorops_api_key: hunter2, rocketchat_token: hunter2, rocketchat_token_id: hunter2, mattermost_webhook_url: 'http://h/hunter2'}
route: {match: {key: visible}}
receivers:
- name: r
  webhook_configs:
  - {url: 'http://h/hunter2', http_config: {basic_auth: {password: hunter2}, http_headers: {X-A: {secrets: [hunter2]}}}}
  - {url: 'http://h/', http_config: {oauth2: {client_id: c, client_secret: hunter2, token_url: 'http://h/?hunter2'}}}
  - {url: 'http://h/', http_config: {authorization: {credentials: hunter2}, tls_config: {cert: c, key: hunter2}}}
  email_configs: [{to: a@b, from: a@b, smarthost: 'h:25', auth_password: hunter2}]
  slack_configs: [{api_url: 'http://h/hunter2', title: visible}, {app_token: hunter2, http_config: {}}]
  pagerduty_configs: [{routing_key: hunter2}, {service_key: hunter2}]
  opsgenie_configs: [{api_key: hunter2}]
  sns_configs: [{topic_arn: t, sigv4: {region: r, access_key: a, secret_key: hunter2}}]
  telegram_configs: [{chat_id: 1, bot_token: hunter2}]
  discord_configs: [{webhook_url: 'http://h/hunter2'}]
  msteamsv2_configs: [{webhook_url: 'http://h/hunter2'}]
  victorops_configs: [{routing_key: hunter2, api_key: hunter2}, {routing_key: r}]
  pushover_configs: [{user_key: hunter2, token: hunter2}]
  webex_configs: [{room_id: r, http_config: {authorization: {credentials: hunter2}}}]
  incidentio_configs: [{url: 'http://h/?token=hunter2', alert_source_token: hunter2}]
  rocketchat_configs: [{token: hunter2, token_id: hunter2}, {}]
  mattermost_configs: [{webhook_url: 'http://h/hunter2'}, {}]
",
    );
    let receiver = parse_all(&root).unwrap().0.remove(0);
    let mut templates = TemplateSet::new();
    templates.add("default", DEFAULT_TEMPLATES).unwrap();
    let data = Data::new("r", KeyValues::new(), vec![alert(&[("a", "b")])], "", "");
    let notification = Notification { id: "n", group_key: "", data: &data, now_ms: 0, receiver_data: &KeyValues::new() };
    let messages: Vec<_> =
        receiver.integrations.iter().map(|integration| render(integration, &templates, &notification).unwrap()).collect();
    let global = Global::parse(root.get("global"), &mut Findings::default()).unwrap();
    let redacted = format!("{:?}", redact(&root));
    let shown = format!("{global:?} {receiver:?} {messages:?} {redacted}");
    assert!(!shown.contains("hunter2"), "{shown}");
    assert_eq!((messages.len(), redacted.matches("visible").count()), (22, 2));
    let failed = message("webhook", "url: 'http://h/{{ template \"hunter2\" }}'", vec![], &KeyValues::new());
    assert_eq!(failed.unwrap_err(), RenderError::SecretTemplate { field: "url" });
}

#[test]
fn label_values_are_never_expanded_or_parsed() {
    let labels = [("template", "{{ .Status }}"), ("number", "007"), ("map", "a: b"), ("json", r#"{"a":1}"#)];
    let details = &body(&http("pagerduty", "routing_key: k", vec![alert(&labels)]))["payload"]["custom_details"];
    assert_eq!((&details["firing"][0]["labels"], &details["num_firing"]), (&json!(pairs(&labels)), &json!(1)));
    let payload = labels.map(|(name, _)| format!("{name}: '{{{{ .CommonLabels.{name} }}}}'")).join(", ");
    assert_eq!(body(&http("webhook", &format!("url: 'http://h/', payload: {{{payload}}}"), vec![alert(&labels)])), json!(pairs(&labels)));
    let teams = "api_key: k, responders: [{type: teams, name: '{{ .CommonLabels.template }}'}]";
    assert_eq!(body(&http("opsgenie", teams, vec![alert(&labels)]))["responders"], json!([{"name": "{{ .Status }}", "type": "team"}]));
}

#[test]
fn the_default_mail_escapes_labels_and_carries_the_notification_id() {
    let hostile =
        Alert { generator_url: "javascript:alert(1)".to_owned(), ..alert(&[("alertname", "HighLat"), ("a", "<script>x</script>")]) };
    let resolved = Alert { status: Status::Resolved, ends_at_ms: Some(60_000), ..alert(&[("alertname", "HighLat")]) };
    let rendered = message("email", "to: a@b, from: c@d, smarthost: '[::1]:465'", vec![hostile, resolved], &KeyValues::new());
    let Content::Mail(mail) = rendered.unwrap().content else { panic!("not a mail") };
    let html = mail.html.unwrap();
    for part in ["a=&lt;script&gt;x&lt;/script&gt;", "1 firing, 1 resolved", "at 1970-01-01 00:01:00 UTC", "href=\"http://source/\""] {
        assert!(html.contains(part), "{part}: {html}");
    }
    assert!(!html.contains("<script") && !html.contains("javascript:"), "{html}");
    assert_eq!([&mail.headers["Message-Id"], &mail.headers["Date"]], ["<n1@flotilla>", "Fri, 02 Jan 1970 00:00:00 +0000"]);
    assert_eq!((mail.server.host.as_str(), mail.server.is_tls_implicit), ("::1", true));
}

#[test]
fn pagerduty_v1_has_its_own_endpoint_and_fields() {
    let labels = [("alertname", "HighLat")];
    let sent = http("pagerduty", "service_key: k, url: 'http://h/', details: {firing: f}", vec![alert(&labels)]);
    assert_eq!(sent.requests[0].url.expose(), "https://events.pagerduty.com/generic/2010-04-15/create_event.json");
    let want = json!({
        "service_key": "k", "incident_key": GROUP_HASH, "event_type": "trigger", "description": "[FIRING:1] HighLat ",
        "client": "Alertmanager", "client_url": "http://am/#/alerts?receiver=r",
        "details": {"firing": "f", "resolved": [], "num_firing": 1, "num_resolved": 0},
    });
    assert_eq!((body(&sent), sent.protocol), (want, Protocol::RateLimited(403)));
    let resolved = body(&http("pagerduty", "service_key: k", vec![Alert { status: Status::Resolved, ..alert(&labels) }]));
    assert_eq!((&resolved["event_type"], &resolved["client"]), (&json!("resolve"), &Value::Null));
}

#[test]
fn a_group_that_exceeds_the_limits_of_templates_still_pages() {
    let alerts = vec![alert(&[("a", &"x".repeat(20_000))]); 1000];
    let event = body(&http("pagerduty", "routing_key: k", alerts.clone()));
    assert_eq!(event["payload"]["custom_details"]["num_omitted"], 975);
    let embed = &body(&http("discord", "webhook_url: 'http://h/'", alerts.clone()))["embeds"][0];
    assert!(embed["title"].as_str().unwrap().starts_with("[FIRING:1000]"));
    assert_eq!(embed["description"].as_str().unwrap().chars().count(), 4096);
    let custom = message("webhook", "url: 'http://h/', payload: '{{ toJson .Alerts }}'", alerts, &KeyValues::new());
    assert!(matches!(custom, Err(RenderError::TemplateLimit { field: "payload", .. })), "a program must not get a part of the alerts");
}

#[test]
fn the_fields_of_a_notification_share_their_steps() {
    let payload = |fields: usize| {
        let fields: Vec<String> = (0..fields).map(|n| format!("f{n}: '{{{{ range 1500000 }}}}{{{{ end }}}}x'")).collect();
        let settings = format!("url: 'http://h/{{{{ .Status }}}}', payload: {{{}}}", fields.join(", "));
        message("webhook", &settings, vec![alert(&[("a", "b")])], &KeyValues::new())
    };
    assert!(payload(2).is_ok());
    assert!(matches!(payload(100), Err(RenderError::TemplateLimit { field: "payload", .. })));
}

#[test]
fn slack_edits_the_message_that_it_sent_before() {
    let protocol = Protocol::Slack { updates_message: true };
    let earlier = protocol.check(200, "application/json; charset=utf-8", br#"{"ok":true,"channel":"C1","ts":"1.2"}"#).unwrap();
    let rendered = message("slack", "app_token: t, channel: a, update_message: true, timeout: 1m0.5s", vec![alert(&[])], &earlier).unwrap();
    let Content::Http(sent) = rendered.content else { panic!("not HTTP") };
    assert_eq!(
        (sent.requests[0].url.expose(), rendered.timeout),
        ("https://slack.com/api/chat.update", Some(Duration::from_millis(60_500)))
    );
    assert_eq!([&body(&sent)["ts"], &body(&sent)["channel"]], ["1.2", "C1"]);
}

#[test]
fn sns_without_a_key_asks_for_the_nodes_credentials_only_for_a_topic_at_the_default_endpoint() {
    let amp = "topic_arn: 'arn:aws:sns:eu-west-1:1:t', sigv4: {region: eu-west-1}";
    assert_eq!(parse("sns", amp).unwrap().1, Findings::default());
    assert_eq!(*http("sns", amp, vec![]).aws.unwrap(), AwsSigning::Node { topic_arn: "arn:aws:sns:eu-west-1:1:t".to_owned() });
    for (settings, setting) in [
        ("topic_arn: t, api_url: 'http://h/'", "api_url"),
        ("topic_arn: t, sigv4: {role_arn: r}", "sigv4.role_arn"),
        ("phone_number: '+1555'", "phone_number"),
        ("target_arn: t", "target_arn"),
    ] {
        assert!(
            parse("sns", settings).unwrap().1.faults[0].to_string().contains("notifications to SNS will fail: sigv4.access_key is not set")
        );
        assert_eq!(message("sns", settings, vec![], &KeyValues::new()).unwrap_err(), RenderError::AwsAccessKey { setting });
    }
}

#[test]
fn sns_endpoints_follow_from_the_region_of_the_topic() {
    let sent = http("sns", "topic_arn: 'arn:aws-cn:sns:cn-north-1:1:t', sigv4: {access_key: a, secret_key: s, role_arn: r}", vec![]);
    assert_eq!(sent.requests[0].url.expose(), "https://sns.cn-north-1.amazonaws.com.cn/");
    let AwsSigning::Workspace(credentials) = *sent.aws.unwrap() else { panic!("not the key of the workspace") };
    assert_eq!(credentials.role.unwrap().sts_url, "https://sts.cn-north-1.amazonaws.com.cn/");
}

#[test]
fn responses_are_classified_by_protocol() {
    let (slack, json) = (Protocol::Slack { updates_message: false }, "application/json");
    let table = [
        (Protocol::Plain, 204, "", "", None),
        (Protocol::Plain, 302, "", "", Some((false, None))),
        (Protocol::Plain, 429, "", "slow_down", Some((false, None))),
        (Protocol::Plain, 503, "", "", Some((true, None))),
        (Protocol::RateLimited(429), 429, "", "", Some((true, None))),
        (Protocol::RateLimited(429), 403, "", "", Some((false, None))),
        (slack, 200, "text/html", "ok", None),
        (slack, 200, "text/html", "token xoxb-1 is wrong", Some((false, None))),
        (slack, 404, "text/html", "no_service", Some((false, Some("no_service")))),
        (slack, 200, json, r#"{"ok":true}"#, None),
        (slack, 200, json, r#"{"ok":false,"error":"channel_not_found"}"#, Some((false, Some("channel_not_found")))),
        (slack, 200, json, "{", Some((true, None))),
        (Protocol::Telegram, 200, json, r#"{"ok":true}"#, None),
        (Protocol::Telegram, 400, json, r#"{"ok":false}"#, Some((true, None))),
        (Protocol::Aws, 400, "", "<Error><Code>Throttling</Code></Error>", Some((true, Some("Throttling")))),
        (Protocol::Aws, 404, "", "<Error><Code>NotFound</Code></Error>", Some((false, Some("NotFound")))),
    ];
    for (protocol, status, content_type, body, want) in table {
        let got = protocol.check(status, content_type, body.as_bytes()).err();
        assert_eq!(got.as_ref().map(|got| (got.is_retriable, got.code.as_deref())), want, "{protocol:?} {status} {body}");
    }
}
