//! Mattermost, Rocket.Chat, Webex, Pushover, VictorOps and incident.io.

use super::*;

const MATTERMOST: &str = "webhook_url: 'http://h/hooks/hunter2'";
const ROCKETCHAT: &str = "token: hunter2, token_id: user-id";
const WEBEX: &str = "room_id: room, http_config: {authorization: {credentials: hunter2}}";
const PUSHOVER: &str = "token: hunter2, user_key: user-key";
const VICTOROPS: &str = "api_key: hunter2, routing_key: team";
const INCIDENTIO: &str = "url: 'http://h/source', alert_source_token: hunter2";
const ALL: [(&str, &str); 6] = [
    ("mattermost", MATTERMOST),
    ("rocketchat", ROCKETCHAT),
    ("webex", WEBEX),
    ("pushover", PUSHOVER),
    ("victorops", VICTOROPS),
    ("incidentio", INCIDENTIO),
];
const TITLE: &str = "[FIRING:1] HighLat ";
const LINK: &str = "http://am/#/alerts?receiver=r";
const LIST: &str = "Labels:\n - alertname = HighLat\nAnnotations:\nSource: http://source/\n";

fn firing() -> Vec<Alert> {
    vec![alert(&[("alertname", "HighLat")])]
}

fn resolved() -> Vec<Alert> {
    vec![Alert { status: Status::Resolved, ..alert(&[("alertname", "HighLat")]) }]
}

fn many(description_bytes: usize) -> Vec<Alert> {
    let annotations = pairs(&[("description", &"d".repeat(description_bytes))]);
    (0..500).map(|n| Alert { annotations: annotations.clone().into(), ..alert(&[("pod", &format!("pod-{n}"))]) }).collect()
}

fn url(http: &HttpMessage) -> &str {
    http.requests[0].url.expose()
}

fn query(settings: &str, alerts: Vec<Alert>) -> KeyValues {
    url::Url::parse(url(&http("pushover", &format!("{PUSHOVER}, {settings}"), alerts))).unwrap().query_pairs().into_owned().collect()
}

#[test]
fn mattermost_gets_one_attachment_unless_the_configuration_lists_some() {
    let text = "\n\n# Alerts Firing:\n\nLabels:\n  - alertname = HighLat\n\nAnnotations:\n\nSource: http://source/\n\n\n\n\n";
    let attachment = json!({"color": "danger", "fallback": format!("{TITLE} | {LINK}"), "text": text, "title": TITLE, "title_link": LINK});
    assert_eq!(body(&http("mattermost", MATTERMOST, firing())), json!({"username": "Alertmanager", "attachments": [attachment]}));
    assert_eq!(body(&http("mattermost", MATTERMOST, resolved()))["attachments"][0]["color"], "good");
    let listed =
        format!("{MATTERMOST}, username: '', props: {{card: c}}, attachments: [{{fields: [{{title: a, value: b, short: false}}]}}]");
    let want = json!({"text": text, "props": {"card": "c"}, "attachments": [{"fields": [{"title": "a", "value": "b", "short": false}]}]});
    assert_eq!(body(&http("mattermost", &listed, firing())), want);
}

#[test]
fn mattermost_gets_only_the_options_of_its_priority() {
    for (level, want) in [
        ("URGENT", json!({"priority": "urgent", "requested_ack": true, "persistent_notifications": true})),
        ("important", json!({"priority": "important", "requested_ack": true})),
        ("high", json!({"priority": "standard"})),
        ("''", Value::Null),
    ] {
        let settings = format!("{MATTERMOST}, priority: {{priority: {level}, requested_ack: true, persistent_notifications: true}}");
        assert_eq!(body(&http("mattermost", &settings, firing()))["priority"], want);
    }
}

#[test]
fn rocketchat_gets_its_credentials_in_headers() {
    let sent = http("rocketchat", &format!("{ROCKETCHAT}, http_config: {{http_headers: {{x-user-id: {{values: [other]}}}}}}"), firing());
    let headers: Vec<_> = sent.client.headers.iter().map(|(name, value)| (name.as_str(), value.expose())).collect();
    assert_eq!(headers, [("X-Auth-Token", "hunter2"), ("X-User-Id", "user-id")]);
    assert_eq!(url(&sent), "https://open.rocket.chat/api/v1/chat.postMessage");
    assert_eq!(body(&sent), json!({"attachments": [{"title": TITLE, "title_link": LINK, "color": "red"}]}));
    assert_eq!(body(&http("rocketchat", ROCKETCHAT, resolved()))["attachments"][0]["color"], "green");
    let is_retriable = |reply: &str| sent.protocol.check(200, "", reply.as_bytes()).err().map(|rejection| rejection.is_retriable);
    assert_eq!([r#"{"success":true}"#, r#"{"success":false}"#, "<html>"].map(is_retriable), [None, Some(false), Some(true)]);
}

#[test]
fn webex_gets_markdown_that_is_never_blank() {
    let sent = http("webex", WEBEX, firing());
    assert_eq!(url(&sent), "https://webexapis.com/v1/messages");
    assert_eq!(body(&sent), json!({"roomId": "room", "markdown": format!("\n\nAlerts Firing:\n{LIST}\n\n\n")}));
    assert_eq!(body(&http("webex", &format!("{WEBEX}, message: ' '"), firing())), body(&sent));
    assert_eq!(body(&http("webex", WEBEX, resolved()))["markdown"], format!("\n\n\nAlerts Resolved:\n{LIST}\n\n"));
}

#[test]
fn pushover_gets_its_parameters_in_the_query() {
    let sent = http("pushover", &format!("{PUSHOVER}, title: a&b, message: ' ', url: ''"), firing());
    let want = "https://api.pushover.net/1/messages.json?device=&expire=3600&message=%28no+details%29&priority=2&retry=60&sound=\
                &title=a%26b&token=hunter2&url=&url_title=&user=user-key";
    assert_eq!((url(&sent), sent.requests[0].content_type, sent.requests[0].body.expose()), (want, "text/plain", ""));
    let ended = query("ttl: 1m30.5s, monospace: true", resolved());
    assert_eq!(["priority", "ttl", "monospace", "url"].map(|name| &ended[name]), ["0", "90", "1", LINK]);
    assert_eq!(ended["message"], format!("Alerts Resolved:\n{}", LIST.trim()));
    let html = query("html: true, message: '<b>{{ .CommonLabels.a }}</b>'", vec![alert(&[("a", "<i>")])]);
    assert_eq!([&html["html"], &html["message"]], ["1", "<b>&lt;i&gt;</b>"]);
}

#[test]
fn victorops_gets_a_message_type_that_follows_the_status() {
    let sent = http("victorops", &format!("{VICTOROPS}, custom_fields: {{state: '{{{{ .Status }}}}'}}"), firing());
    assert_eq!(url(&sent), "https://alert.victorops.com/integrations/generic/20131114/alert/hunter2/team");
    let want = json!({
        "message_type": "CRITICAL", "entity_id": GROUP_HASH, "entity_display_name": TITLE, "monitoring_tool": "Alertmanager",
        "state_message": format!("\nAlerts Firing:\n{LIST}\n"), "state": "firing",
    });
    assert_eq!(body(&sent), want);
    for (given, alerts, want) in [("WARNING", firing(), "WARNING"), ("RECOVERY", firing(), "CRITICAL"), ("INFO", resolved(), "RECOVERY")] {
        assert_eq!(body(&http("victorops", &format!("{VICTOROPS}, message_type: {given}"), alerts))["message_type"], want);
    }
}

#[test]
fn a_label_in_the_routing_key_stays_below_the_endpoint_of_victorops() {
    let settings = "api_url: 'http://h/v1?a=b', api_key: k, routing_key: '{{ .CommonLabels.team }}'";
    for (team, want) in [("", ""), ("a b?#", "a%20b%3F%23"), ("../../x", "x"), (".\t./x", "x"), ("%2e%2e/x", "%252e%252e/x")] {
        assert_eq!(url(&http("victorops", settings, vec![alert(&[("team", team)])])), format!("http://h/v1/k/{want}?a=b"));
    }
}

#[test]
fn incidentio_gets_the_payload_of_a_webhook_within_its_limit() {
    for alerts in [firing(), resolved(), many(10)] {
        let (sent, mut want) = (http("incidentio", INCIDENTIO, alerts.clone()), body(&http("webhook", "url: 'http://h/'", alerts)));
        want["version"] = "1".into();
        assert_eq!((body(&sent), sent.requests[0].authorization.clone()), (want, Some("Bearer hunter2".into())));
    }
    let counts = |settings: &str| {
        let sent = body(&http("incidentio", &format!("{INCIDENTIO}, {settings}"), many(2000)));
        (sent["alerts"].as_array().unwrap().len(), sent["truncatedAlerts"].as_u64().unwrap())
    };
    assert_eq!(["max_alerts: 3", "max_alerts: 400", "max_alerts: 0"].map(counts), [(3, 497), (1, 100), (1, 0)]);
}

#[test]
fn a_group_of_500_alerts_fits_the_limit_of_each_service() {
    let text = |kind, settings: &str, pointer| body(&http(kind, settings, many(50))).pointer(pointer).unwrap().as_str().unwrap().to_owned();
    for (text, max) in [
        (text("mattermost", &format!("{MATTERMOST}, attachments: [{{title: t}}]"), "/text"), 16_383),
        (text("webex", WEBEX, "/markdown"), 7439),
        (text("victorops", VICTOROPS, "/state_message"), 20_480),
        (query("", many(50))["message"].clone(), 1024),
        (query("html: true", many(50))["message"].clone(), 1024),
    ] {
        assert!((max - 200..=max).contains(&text.chars().count()), "{max}: {text}");
        assert!(text.ends_with(&format!("… {} of 500 alerts not shown", 500 - text.matches("pod-").count())), "{text}");
    }
    assert_eq!(text("mattermost", MATTERMOST, "/attachments/0/text").matches("pod-").count(), 500);
    let pods = "'{{ range .Alerts }}{{ .Labels.pod }}{{ end }}'";
    assert_eq!(text("rocketchat", &format!("{ROCKETCHAT}, title: {pods}"), "/attachments/0/title").chars().count(), 1024);
    let cut = query(&format!("title: {pods}, url: {pods}"), many(50));
    assert_eq!([cut["title"].chars().count(), cut["url"].chars().count()], [250, 512]);
}

/// The crate `notify` also retries 429 for every other integration.
#[test]
fn each_service_has_the_retry_codes_and_send_resolved_of_alertmanager() {
    for (kind, settings) in ALL {
        let protocol = http(kind, settings, firing()).protocol;
        let retried = [400, 429, 500].map(|status| protocol.check(status, "", b"").unwrap_err().is_retriable);
        assert_eq!(retried, [false, kind == "incidentio", true], "{kind}");
        assert_eq!(parse(kind, settings).unwrap().0[0].integrations[0].send_resolved(), kind != "rocketchat", "{kind}");
    }
}

#[test]
fn the_explanation_of_each_service_is_shown_without_credentials() {
    let text = "priority or hunter2 is invalid";
    let replies = [
        json!({"id": "web.incoming_webhook.invalid.app_error", "status_code": 400, "message": text}),
        json!({"success": false, "error": text}),
        json!({"trackingId": "t", "message": text}),
        json!({"status": 0, "errors": [text]}),
        json!({"result": "failure", "message": text}),
        json!({"request_id": "r", "errors": [{"message": text}]}),
    ];
    for ((kind, settings), reply) in ALL.into_iter().zip(replies) {
        let sent = http(kind, settings, firing());
        let explain = |reply: Value| sent.explain(sent.protocol.check(400, "", b"").unwrap_err(), reply.to_string().as_bytes()).explanation;
        assert_eq!(explain(reply).as_deref(), Some("priority or <secret> is invalid"), "{kind}");
        assert_eq!(explain(json!({"message": text, "error": text, "errors": [text]})), None, "{kind}");
    }
    let failed = message("pushover", "user_key: u, token: '{{ template \"hunter2\" }}'", firing(), &KeyValues::new());
    assert_eq!(failed.unwrap_err(), RenderError::SecretTemplate { field: "token" });
}

#[test]
fn settings_that_alertmanager_rejects_are_rejected() {
    for (kind, settings, want) in [
        ("mattermost", format!("{MATTERMOST}, attachments: [{{fields: [{{title: t}}]}}]"), "a Mattermost field needs a value"),
        ("rocketchat", "token: t".to_owned(), "no global Rocketchat TokenID set"),
        ("webex", "http_config: {bearer_token: t}".to_owned(), "Webex needs a room_id"),
        ("webex", "room_id: r, http_config: {basic_auth: {username: u}}".to_owned(), "Webex needs its own http_config"),
        ("pushover", "token: t".to_owned(), "Pushover needs user_key"),
        ("pushover", format!("{PUSHOVER}, retry: 30"), "retry must be a duration"),
        ("pushover", format!("{PUSHOVER}, html: true, monospace: true"), "html and monospace"),
        ("victorops", "api_key: k".to_owned(), "VictorOps needs a routing_key"),
        ("victorops", format!("{VICTOROPS}, custom_fields: {{entity_id: a}}"), "custom_fields cannot set the reserved field entity_id"),
        ("incidentio", "alert_source_token: t".to_owned(), "incident.io needs url"),
        ("incidentio", format!("{INCIDENTIO}, http_config: {{bearer_token: t}}"), "with its own http_config"),
        ("incidentio", "url: 'http://h/', http_config: {}".to_owned(), "with its own http_config"),
    ] {
        let error = parse(kind, &settings).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 4: {want}")), "{error}");
    }
}

#[test]
fn all_messages_to_pushover_share_one_rate_limit() {
    assert_eq!(http("pushover", PUSHOVER, firing()).destination(), "https://api.pushover.net/1/messages.json");
    assert_eq!(http("webhook", "url: 'http://h/?team=a'", firing()).destination(), "http://h/?team=a");
}
