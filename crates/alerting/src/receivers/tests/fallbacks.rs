//! Templates that fail, and the labels of routes.

use super::*;

/// For each kind, the settings that it needs, and its texts.
const KINDS: [(&str, &str, &[&str]); 12] = [
    ("email", "to: a@b, from: c@d, smarthost: 'h:25'", &["html"]),
    ("slack", "api_url: 'http://h/'", &["title", "text", "pretext", "fallback", "footer", "username", "title_link", "icon_emoji"]),
    ("pagerduty", "routing_key: k", &["description", "client", "client_url", "class", "component", "group"]),
    ("opsgenie", "api_key: k", &["message", "description", "source", "note", "tags", "priority"]),
    ("discord", "webhook_url: 'http://h/'", &["title", "message"]),
    ("msteamsv2", "webhook_url: 'http://h/'", &["title", "text"]),
    ("telegram", "bot_token: t, chat_id: 1", &["message"]),
    ("sns", "topic_arn: 'arn:aws:sns:us-east-1:000000000000:t', sigv4: {region: us-east-1}", &["subject", "message"]),
    ("victorops", "api_key: k, routing_key: r", &["state_message", "entity_display_name", "monitoring_tool"]),
    ("pushover", "user_key: u, token: t", &["title", "message", "url"]),
    ("rocketchat", "token: t, token_id: i", &["title", "text", "title_link", "emoji"]),
    ("mattermost", "webhook_url: 'http://h/'", &["text"]),
];

fn rendered(kind: &str, settings: &str) -> Result<Message, RenderError> {
    message(kind, settings, vec![alert(&[("alertname", "HighLat")])], &KeyValues::new())
}

fn sent(message: &Message) -> String {
    match &message.content {
        Content::Http(http) => http.requests.iter().map(|request| request.body.expose()).collect(),
        Content::Mail(mail) => format!("{:?} {:?} {:?}", mail.headers, mail.text, mail.html),
    }
}

#[test]
fn each_text_whose_template_fails_is_sent_as_if_it_were_not_set() {
    let mut wrong = Vec::new();
    for (kind, settings, fields) in KINDS {
        let default = sent(&rendered(kind, settings).unwrap());
        for field in fields {
            for template in ["{{ novel . }}", "{{ template \"missing\" . }}", "{{ index .Alerts 7 }}"] {
                let settings = format!("{settings}, {field}: '{template}'");
                let is_unknown = template.contains("novel");
                assert_eq!(parse(kind, &settings).unwrap().1.warnings.iter().any(|warning| warning.contains("novel")), is_unknown);
                let message = rendered(kind, &settings).unwrap();
                if sent(&message) != default || message.warnings.is_empty() {
                    wrong.push(format!("{kind} {settings}: {} {:?}, not {default}", sent(&message), message.warnings));
                }
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn a_webhook_whose_payload_fails_gets_the_standard_body() {
    let standard = sent(&rendered("webhook", "url: 'http://h/'").unwrap());
    assert_eq!(sent(&rendered("webhook", "url: 'http://h/', payload: {a: '{{ novel }}'}").unwrap()), standard);
}

#[test]
fn an_address_or_a_key_has_no_default() {
    for (kind, settings) in [
        ("email", "to: '{{ novel }}', from: c@d, smarthost: 'h:25'"),
        ("pagerduty", "routing_key: '{{ novel }}'"),
        ("victorops", "api_key: k, routing_key: '{{ novel }}'"),
        ("webhook", "url: 'http://h/{{ index .Alerts 7 }}'"),
    ] {
        assert!(rendered(kind, settings).is_err(), "{settings}");
    }
}

#[test]
fn route_labels_are_templates_that_can_refer_to_each_other() {
    let settings = r#"url: 'http://h/', payload: {text: '{{ range .Alerts }}{{ routeLabels "a" }}{{ end }}|{{ .RouteLabels.b }}|{{ routeLabels "none" }}'}"#;
    let (receivers, findings) = parse("webhook", settings).unwrap();
    let route_labels = pairs(&[("a", r#"<{{ routeLabels "b" }}>"#), ("b", "{{ .Status }}"), ("loop", r#"x{{ routeLabels "loop" }}"#)]);
    let data = Data { route_labels, ..Data::new("r", KeyValues::new(), vec![alert(&[("alertname", "A")])], "", "first notification") };
    let notification = Notification { id: "n1", group_key: GROUP_KEY, data: &data, now_ms: 0, receiver_data: &KeyValues::new() };
    let message = render(&receivers[0].integrations[0], &DEFAULTS, &notification).unwrap();
    assert_eq!((sent(&message).as_str(), findings.warnings.len()), (r#"{"text":"<firing>|firing|"}"#, 0));
}
