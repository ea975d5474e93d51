mod bounds;
mod cases;
mod oracle;

use super::notification::{Alert, Data, KeyValues, Status};
use super::*;
use crate::rules::{Sample, SampleValue};
use model::Labels;

const START_MS: i64 = 1_710_000_306_120;

fn key_values(pairs: &[(&str, &str)]) -> KeyValues {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn data() -> Data {
    let alert = |instance, status, ends_at_ms| Alert {
        status,
        labels: key_values(&[("alertname", "Down"), ("Zone", "a"), ("job", "db"), ("instance", instance)]).into(),
        annotations: key_values(&[("text", "<b> & \"c\"")]).into(),
        starts_at_ms: START_MS,
        ends_at_ms,
        generator_url: "http://p.test/?a=b c".to_owned(),
        fingerprint: "00".to_owned(),
    };
    let alerts = vec![alert("0", Status::Firing, None), alert("1", Status::Resolved, Some(START_MS + 90 * 60_000))];
    Data::new("team.a", key_values(&[("alertname", "Down")]), alerts, "http://am.test", "first notification")
}

/// Fails with all cases whose result is not the expected one.
fn check(cases: &[(&str, &str)], run: impl Fn(&str) -> Result<String, Error>) {
    let results = cases.iter().map(|(source, expected)| (source, expected, run(source)));
    let wrong: Vec<_> = results.filter(|(_, expected, result)| result.as_deref() != Ok(expected)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn check_errors(cases: &[(&str, &str)], run: impl Fn(&str) -> Option<String>) {
    let results = cases.iter().map(|(source, part)| (source, part, run(source)));
    let wrong: Vec<_> = results.filter(|(_, part, error)| !error.as_ref().is_some_and(|error| error.contains(**part))).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn rule_templates_expand_as_in_prometheus() {
    let labels = Labels::from_pairs([("__name__", "up"), ("instance", "db.example.com:9100"), ("job", "node")]);
    let sample = Sample { labels, value: SampleValue::Float(1234.5678) };
    let query = |_: &str| Ok(vec![sample.clone()]);
    let external_url = "http://p.test/a";
    let queries = Queries::new(&query);
    let environment = Environment { shared: None, limits: Limits::RULE, now_ms: 0, external_url, query: Some(&queries) };
    let data = Value::alert_data(&sample, &Value::labels(&Labels::from_pairs([("region", "eu")])), external_url);
    check(&[cases::RULE, cases::RULE_BEYOND_PROMTOOL].concat(), |source| {
        Template::parse("", source, Functions::Prometheus)?.execute(&data, &environment).0
    });
}

#[test]
fn invalid_templates_are_refused() {
    check_errors(cases::INVALID, |source| Template::parse("", source, Functions::Prometheus).err().map(|error| error.to_string()));
}

#[test]
fn notification_templates_expand_as_in_alertmanager() {
    let (set, data) = (TemplateSet::new(), data().to_value());
    check(cases::TEXT, |source| set.expand_text(source, &data, 0));
    check(cases::HTML, |source| set.expand_html(source, &data, 0));
    check_errors(cases::FAILING, |source| set.expand_text(source, &data, 0).err().map(|error| error.to_string()));
}

#[test]
fn the_clock_is_an_argument_and_times_can_be_parsed() {
    let cases = [
        ("{{ range .Alerts.Firing }}{{ since .StartsAt | humanizeDuration }}{{ end }} {{ now.Unix }}", "1m 1s 1710000367"),
        (r#"{{ (toDate "2006-01-02T15:04:05Z07:00" "2024-03-09T18:05:06.5+02:00").UnixMilli }}"#, "1710000306500"),
        (r#"{{ mustToDate "Jan _2 06 3:04pm" "Feb  3 99 12:30am" }}"#, "1999-02-03 00:30:00 +0000 UTC"),
        (r#"{{ (toDate "2006-01-02" "2023-02-29").IsZero }}"#, "true"),
        (r#"{{ base64encode "a?>" }} {{ base64decode "YQ==" }} {{ .CommonLabels.Values.Join "+" }}"#, "YT8- a Down+a+db"),
    ];
    check(&cases, |source| TemplateSet::new().expand_text(source, &data().to_value(), START_MS + 61_000));
}

#[test]
fn later_definitions_replace_earlier_ones_unless_they_are_empty() {
    let mut set = TemplateSet::new();
    set.add("a.tmpl", r#"{{define "x"}}1{{end}}{{define "y"}}2{{end}}{{define "both"}}{{template "x"}}{{template "y"}}{{end}}"#).unwrap();
    set.add("b.tmpl", r#"{{define "x"}}3{{end}}{{define "y"}} {{end}}rest"#).unwrap();
    assert_eq!(
        set.add("c.tmpl", "\n{{define \"x\"}}{{f}}{{end}}").unwrap_err().to_string(),
        "template: c.tmpl:2: function \"f\" not defined"
    );
    let cases = [(r#"{{template "both"}}{{template "b.tmpl"}}"#, "32rest"), (r#"{{define "y"}}4{{end}}{{template "both"}}"#, "34")];
    check(&cases, |source| set.expand_text(source, &Value::default(), 0));
}

#[test]
fn to_json_and_the_webhook_form_of_the_data_agree() {
    let json = TemplateSet::new().expand_text("{{ toJson . }}", &data().to_value(), 0).unwrap();
    assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), serde_json::to_value(data()).unwrap());
}

#[test]
fn html_that_ends_inside_a_tag_is_an_error() {
    let error = TemplateSet::new().expand_html("<a href=\"{{ 1 }}", &Value::default(), 0).unwrap_err();
    assert!(matches!(error, Error::Execute { cause: ExecuteCause::Html { .. }, .. }), "{error}");
}
