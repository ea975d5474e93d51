//! Messages that exceed the limit of their service.

use super::super::limit::{Limit, Markup, Unit};
use super::*;
use proptest::prelude::*;

const TELEGRAM: &str = "bot_token: t, chat_id: 1";
const SNS: &str = "sigv4: {region: r, access_key: a, secret_key: s}";

fn pods(count: usize, description: &str) -> Vec<Alert> {
    let pod = |n| Alert {
        annotations: pairs(&[("description", description)]).into(),
        ..alert(&[("alertname", "HighLat"), ("pod", &format!("pod-{n:05}")), ("cluster", "eu")])
    };
    (0..count).map(pod).collect()
}

fn units(text: &str) -> usize {
    text.encode_utf16().count()
}

fn text_at(kind: &str, settings: &str, alerts: Vec<Alert>, pointer: &str) -> String {
    body(&http(kind, settings, alerts)).pointer(pointer).unwrap().as_str().unwrap().to_owned()
}

fn form(settings: &str, alerts: Vec<Alert>) -> KeyValues {
    url::form_urlencoded::parse(http("sns", settings, alerts).requests[0].body.expose().as_bytes()).into_owned().collect()
}

fn attributes(form: &KeyValues) -> KeyValues {
    let member = |n: usize, name: &str| form.get(&format!("MessageAttributes.entry.{n}.{name}")).cloned();
    (1..).map_while(|n| member(n, "Name").zip(member(n, "Value.StringValue"))).collect()
}

/// Checks that a text names the first alerts without a gap, and counts the others.
fn assert_names_the_first(text: &str, total: usize) {
    let shown = text.matches("pod-").count();
    assert!(shown >= 2 && (0..shown).all(|n| text.contains(&format!("pod-{n:05}"))), "{text}");
    assert!(text.ends_with(&format!("\n… {} of {total} alerts not shown", total - shown)), "{text}");
}

#[test]
fn every_chat_and_pager_gets_the_first_alerts_that_fit() {
    let (hook, list) = ("webhook_url: 'http://h/'", "'{{ template \"__alerts_by_status\" . }}'");
    let slack = format!("api_url: 'http://h/', text: {list}, message_text: {list}");
    let description = "<🔥> & ü ".repeat(25);
    for (kind, settings, pointer, limit) in [
        ("telegram", TELEGRAM, "/text", Limit::chars(4096)),
        ("telegram", &format!("{TELEGRAM}, parse_mode: ''"), "/text", Limit::chars(4096)),
        ("discord", hook, "/embeds/0/description", Limit::chars(4096)),
        ("discord", &format!("{hook}, content: {list}"), "/content", Limit::chars(2000)),
        ("opsgenie", "api_key: k", "/description", Limit::chars(15_000)),
        ("opsgenie", &format!("api_key: k, note: {list}"), "/note", Limit::chars(25_000)),
        ("slack", &slack, "/attachments/0/text", Limit::bytes(8000)),
        ("slack", &slack, "/text", Limit::chars(40_000)),
        ("slack", &format!("app_token: t, update_message: true, message_text: {list}"), "/text", Limit::bytes(4000)),
    ] {
        let text = text_at(kind, settings, pods(150, &description), pointer);
        assert!((limit.max - 700..=limit.max).contains(&limit.size(&text)), "{kind} {pointer}: {}", limit.size(&text));
        assert_names_the_first(&text, 150);
        assert!(!text_at(kind, settings, pods(2, &description), pointer).contains('…'), "{kind} {pointer}");
    }
}

#[test]
fn a_card_for_teams_stays_below_28_kb_in_every_encoding() {
    for description in ["a", "\"\n", "語", "🔥"] {
        let title = "x".repeat(5000);
        let sent = http("msteamsv2", &format!("webhook_url: 'http://h/', title: {title}"), pods(200, &description.repeat(100)));
        let json = sent.requests[0].body.expose();
        assert!(json.len() <= 28_000 && 2 * units(json) <= 28_000, "{description}: {}", json.len());
        assert_names_the_first(body(&sent)["attachments"][0]["content"]["body"][1]["text"].as_str().unwrap(), 200);
    }
}

#[test]
fn both_parts_of_a_mail_and_its_subject_have_a_limit() {
    let settings = "to: a@b, from: a@b, smarthost: 'h:25', text: '{{ template \"__alerts_by_status\" . }}', \
                    headers: {subject: '{{ .CommonAnnotations.description }}'}";
    let rendered = message("email", settings, pods(60, &"x".repeat(50_000)), &KeyValues::new());
    let Content::Mail(mail) = rendered.unwrap().content else { panic!("not a mail") };
    for (part, bytes_max) in [(mail.text.unwrap(), 1 << 20), (mail.html.unwrap(), 2 << 20)] {
        assert!(part.len() <= bytes_max);
        assert_names_the_first(&part, 60);
    }
    assert_eq!(units(&mail.headers["Subject"]), 988);
}

#[test]
fn firing_alerts_are_kept_before_resolved_ones() {
    let mut alerts = pods(40, &"x".repeat(500));
    alerts.iter_mut().take(39).for_each(|alert| alert.status = Status::Resolved);
    assert!(text_at("telegram", TELEGRAM, alerts, "/text").contains("pod-00039"));
}

#[test]
fn telegram_keeps_the_markup_of_whole_alerts_and_escapes_an_alert_that_is_cut() {
    let html = "message: '<b>{{ range .Alerts }}{{ .Labels.pod }} <i>{{ .Annotations.description }}</i>{{ end }}</b>'";
    let text = text_at("telegram", &format!("{TELEGRAM}, {html}"), pods(10, &"<".repeat(200)), "/text");
    assert!(text.starts_with("<b>pod-00000 <i>&lt;") && text.ends_with("&lt;</i></b>\n… 6 of 10 alerts not shown"), "{text}");
    let text = text_at("telegram", &format!("{TELEGRAM}, {html}"), pods(1, &"<".repeat(2000)), "/text");
    assert_eq!(text, format!("pod-00000 {}…", "&lt;".repeat(1021)));
    let markdown = "parse_mode: MarkdownV2, message: '{{ range .Alerts }}*a\\.b {{ .Annotations.description }}*{{ end }}'";
    let text = text_at("telegram", &format!("{TELEGRAM}, {markdown}"), pods(2, &"🔥".repeat(3000)), "/text");
    assert!(text.starts_with("\\*a\\.b 🔥") && text.ends_with("🔥…\n… 1 of 2 alerts not shown") && units(&text) <= 4096, "{text}");
}

#[test]
fn a_long_annotation_is_cut_so_that_the_alerts_after_it_are_named() {
    let description = text_at("opsgenie", "api_key: k", pods(5, &"x".repeat(20_000)), "/description");
    assert!((14_900..=15_000).contains(&units(&description)));
    assert_names_the_first(&description, 5);
}

#[test]
fn opsgenie_gets_no_field_above_its_limit() {
    let (long, items) = ("é".repeat(9000), format!("{},", "t".repeat(60)).repeat(30));
    let settings = format!("api_key: k, source: {long}, entity: {long}, message: {long}, tags: '{items}', actions: '{items}'");
    let sent = body(&http("opsgenie", &settings, vec![alert(&[("a", &long), ("b", &long), ("short", "kept")])]));
    let size = |value: &Value| units(value.as_str().unwrap());
    assert_eq!(
        [&sent["source"], &sent["entity"], &sent["message"], &sent["tags"][0], &sent["actions"][0]].map(size),
        [100, 512, 130, 50, 50]
    );
    assert_eq!(["tags", "actions"].map(|list| sent[list].as_array().unwrap().len()), [20, 10]);
    let details: usize = sent["details"].as_object().unwrap().iter().map(|(name, value)| name.len() + size(value)).sum();
    assert_eq!((details, &sent["details"]["short"]), (8000, &json!("kept")));
}

#[test]
fn pagerduty_gets_the_first_alerts_and_the_counts_of_all() {
    let sent = http("pagerduty", "routing_key: k", pods(100, &"x".repeat(10_000)));
    assert!((500_000..512_000).contains(&sent.requests[0].body.expose().len()));
    let details = &body(&sent)["payload"]["custom_details"];
    let shown = details["firing"].as_array().unwrap().len();
    assert_eq!([&details["num_firing"], &details["num_omitted"]], [100, 100 - shown]);
    assert_eq!(details["firing"][0]["labels"]["pod"], "pod-00000");
    let constant = body(&http("pagerduty", &format!("routing_key: k, details: {{a: {}}}", "x".repeat(512_000)), pods(2, "")));
    assert!(constant["payload"]["custom_details"]["error"].as_str().unwrap().starts_with("Custom details have been removed"));
}

#[test]
fn an_sns_subject_becomes_one_short_line_of_ascii() {
    let subject = |template: &str, value: &str| {
        let form = form(&format!("topic_arn: t, {SNS}{template}"), vec![alert(&[("a", value), ("alertname", "HighLat")])]);
        (form.get("Subject").cloned(), attributes(&form).remove("modified"))
    };
    let (cut, reasons) = subject("", &"x".repeat(150));
    assert_eq!(cut.unwrap(), format!("[FIRING:1] HighLat ({}", "x".repeat(80)));
    let reason = "Subject: Error - Subject has been truncated from 171 characters, because it exceeds the 100 character size limit.";
    assert_eq!(reasons, Some(json!([reason]).to_string()));
    let (label, reason) = (", subject: '{{ .CommonLabels.a }}'", "Subject: Error - contains non-printable ASCII characters.");
    assert_eq!(subject(label, "\na\nb ü"), (Some("a b ?".to_owned()), Some(json!([reason]).to_string())));
    assert_eq!(subject(label, "as it is "), (Some("as it is ".to_owned()), None));
    assert_eq!(subject(label, ""), (None, None));
}

#[test]
fn sns_gets_no_invalid_attribute_and_no_empty_message() {
    let given =
        "attributes: {ok: a, empty: '{{ .CommonLabels.none }}', 'a b': c, a..b: c, aws.x: c, bell: \"\\a\", AWS.SNS.SMS.SenderID: s}";
    let sent = form(&format!("topic_arn: t, {SNS}, message: '', {given}"), pods(1, ""));
    assert_eq!(sent["Message"], "Error - Message should not be empty.");
    assert_eq!(Vec::from_iter(attributes(&sent).into_keys()), ["AWS.SNS.SMS.SenderID", "modified", "ok"]);
    assert_eq!(sent["MessageAttributes.entry.2.Value.DataType"], "String.Array");
    assert!(attributes(&sent)["modified"].contains("5 of the message attributes have been removed"));
    let as_node = form(&format!("topic_arn: t, {given}"), pods(1, ""));
    assert_eq!(Vec::from_iter(attributes(&as_node).into_keys()), ["modified", "ok"]);
}

#[test]
fn an_sns_message_shares_its_limit_with_the_attributes_and_stays_json() {
    let large = "x".repeat(100_000);
    let settings = format!("topic_arn: t, {SNS}, message: '{{{{ toJson .Alerts }}}}', attributes: {{a: {large}, b: {large}}}");
    for alerts in [pods(300, &"é".repeat(500)), pods(1, &"é".repeat(200_000))] {
        let sent = form(&settings, alerts);
        let attributes = attributes(&sent);
        let bytes = sent["Message"].len() + attributes.iter().map(|(name, value)| name.len() + 12 + value.len()).sum::<usize>();
        assert!((250 << 10..=256 << 10).contains(&bytes), "{bytes}");
        assert_eq!(serde_json::from_str::<Value>(&sent["Message"]).unwrap()[0]["labels"]["pod"], "pod-00000");
        assert_eq!(Vec::from_iter(attributes.keys()), ["a", "modified", "truncated"]);
    }
    let sms = form(&format!("phone_number: '+1555', {SNS}"), pods(50, "short"));
    assert!(sms["Message"].len() <= 1600);
    assert_names_the_first(&sms["Message"], 50);
}

proptest! {
    #[test]
    fn a_cut_text_fits_and_has_no_open_markup(text in r#"([a<>&;*_`\[\\.é🔥"\n]|<b>|</b>|&amp;|&#x1F525;){0,60}"#, max in 4_usize..80) {
        for (markup, valid) in [
            (Markup::None, r"(?s).*"),
            (Markup::Html, "([^<>&]|&lt;|&gt;|&amp;)*"),
            (Markup::Markdown, r"([^*_`\[]|\\[*_`\[])*"),
            (Markup::MarkdownV2, r"([^*_`\[\\.>#]|\\[*_`\[\\.>#])*"),
        ] {
            let valid = regex::Regex::new(&format!("^{valid}$")).unwrap();
            for unit in [Unit::Bytes, Unit::Utf16, Unit::JsonBytes] {
                let limit = Limit { max, unit, markup };
                let cut = limit.cut(text.clone());
                prop_assert!(limit.allows(&cut), "{:?} {:?}", limit, cut);
                prop_assert!(if limit.allows(&text) { cut == text } else { valid.is_match(&cut) }, "{:?} {:?}", limit, cut);
            }
        }
    }
}
