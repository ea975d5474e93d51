//! Values that a service would refuse.

use super::{alert, body, http, parse};
use crate::alertmanager::definition::{Definition, wrap};
use serde_json::Value;

fn sent(kind: &str, settings: &str, pointer: &str) -> Option<Value> {
    body(&http(kind, settings, vec![alert(&[("alertname", "HighLat"), ("level", "Warning")])])).pointer(pointer).cloned()
}

#[test]
fn a_required_text_that_is_blank_gets_the_default() {
    let telegram = "bot_token: t, chat_id: 1";
    for (kind, base, settings, pointer) in [
        ("telegram", telegram, "message: BLANK", "/text"),
        ("telegram", telegram, "message: '<b>{{ .CommonAnnotations.none }}</b>'", "/text"),
        ("telegram", "bot_token: t, chat_id: 1, parse_mode: Markdown", "message: '*{{ .CommonAnnotations.none }}*'", "/text"),
        ("opsgenie", "api_key: k", "message: BLANK", "/message"),
        ("pagerduty", "routing_key: k", "description: BLANK", "/payload/summary"),
        ("pagerduty", "routing_key: k", "source: BLANK", "/payload/source"),
        ("pagerduty", "service_key: k", "description: ''", "/description"),
        ("discord", "webhook_url: 'http://h/'", "title: BLANK, message: BLANK", "/embeds/0/title"),
        ("msteamsv2", "webhook_url: 'http://h/'", "title: BLANK, text: BLANK", "/attachments/0/content/body/0/text"),
        ("slack", "api_url: 'http://h/'", "title: BLANK, text: BLANK", "/attachments/0/title"),
    ] {
        let settings = format!("{base}, {}", settings.replace("BLANK", "'{{ .CommonAnnotations.none }} '"));
        let default = sent(kind, base, pointer).unwrap();
        assert_eq!(sent(kind, &settings, pointer).unwrap(), default, "{kind}: {settings}");
        assert_ne!(default, "");
    }
    assert_eq!(sent("opsgenie", "api_key: k, responders: [{type: team, name: '{{ .CommonLabels.none }}'}]", "/responders"), None);
}

#[test]
fn a_value_outside_the_list_of_a_service_gets_the_default() {
    for (kind, settings, pointer, want, warnings) in [
        ("pagerduty", "routing_key: k, severity: page", "/payload/severity", Some("error"), 1),
        ("pagerduty", "routing_key: k, severity: '{{ .Status }}'", "/payload/severity", Some("error"), 0),
        ("pagerduty", "routing_key: k, severity: '{{ .CommonLabels.level }}'", "/payload/severity", Some("warning"), 0),
        ("opsgenie", "api_key: k, priority: high", "/priority", None, 1),
        ("opsgenie", "api_key: k, priority: p2", "/priority", Some("P2"), 0),
    ] {
        assert_eq!(sent(kind, settings, pointer), want.map(Value::from), "{settings}");
        assert_eq!(parse(kind, settings).unwrap().1.warnings.len(), warnings, "{settings}");
    }
}

#[test]
fn a_path_or_a_private_key_is_no_ca() {
    let definition = |ca: &str| {
        let webhook = format!("url: 'https://h/', http_config: {{tls_config: {{ca: '{ca}'}}}}");
        wrap(&format!("route: {{receiver: r}}\nreceivers: [{{name: r, webhook_configs: [{{{webhook}}}]}}]\n"), &[]).into_bytes()
    };
    assert!(Definition::parse_new(&definition("c.pem")).unwrap_err().to_string().contains("use ca_file"));
    let key = definition("-----BEGIN EC PRIVATE KEY-----");
    assert!(Definition::parse_new(&key).unwrap_err().to_string().contains("line 2: ca or ca_file holds a private key"));
    Definition::parse(&key).unwrap();
}
