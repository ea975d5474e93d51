//! Go templates, as annotations of alerting rules and as text and HTML of notifications.

use crate::{NOW_MS, Target, accepted, texts};
use alerting::rules::{Evaluation, RuleState, Sample, SampleValue, parse_group};
use alerting::template::notification::{Alert, Data, KeyValues, Status};
use alerting::template::{Functions, Template, TemplateSet};
use model::Labels;

pub(super) const TARGET: Target = Target { name: "template", check, seeds, words, heap_bytes_max: 256 << 20 };

/// A label value that must not reach an HTML page as it is.
const MARKUP: &str = "<img src=\"label\">";

fn check(input: &[u8]) -> Option<()> {
    let source = str::from_utf8(input).ok()?;
    check_notification(source).or_else(|| check_annotation(source))
}

fn check_notification(source: &str) -> Option<()> {
    let template = accepted(Template::parse("", source, Functions::Alertmanager))?;
    let labels = KeyValues::from([("alertname", "Down"), ("job", MARKUP)].map(|(name, value)| (name.to_owned(), value.to_owned())));
    let alert = Alert {
        status: Status::Firing,
        labels: labels.clone().into(),
        annotations: labels.clone().into(),
        starts_at_ms: NOW_MS - 90_500,
        ends_at_ms: None,
        generator_url: "http://a.test/?b=c d".to_owned(),
        fingerprint: "00".to_owned(),
    };
    let (set, data) = (TemplateSet::new(), Data::new("team", labels, vec![alert], "http://a.test", "first notification").to_value());
    accepted(set.text(&template, &data, NOW_MS))?;
    if let Some(page) = accepted(set.html(&template, &data, NOW_MS)) {
        assert!(!page.contains(MARKUP) || source.contains("safeHtml") || source.contains("label"), "{page}");
    }
    Some(())
}

fn check_annotation(source: &str) -> Option<()> {
    accepted(Template::parse("", source, Functions::Prometheus))?;
    let group = serde_json::json!({"name": "g", "rules": [{"alert": "Down", "expr": "up", "annotations": {"text": source}}]});
    let group = accepted(parse_group(group.to_string().as_bytes(), &|_| Ok(())))?;
    let labels = Labels::from_pairs([("instance", "db.a.test:9100"), ("job", "é")]);
    let result = [Sample { labels: labels.clone(), value: SampleValue::Float(1234.5678) }];
    let query = |_: &str| Ok(result.to_vec());
    let evaluation = Evaluation { time_ms: NOW_MS, limit: 0, external_labels: &labels, external_url: "http://a.test/b", query: &query };
    (RuleState::default().evaluate(&group.rules[0], &result, &evaluation).template_failures == 0).then_some(())
}

fn seeds() -> Vec<Vec<u8>> {
    texts(&[
        r#"{{ $labels.instance | stripPort | stripDomain }} {{ $value | humanize }} {{ humanize1024 1e9 }} {{ humanizeDuration 90.5 }}"#,
        r#"{{ range query "up" | sortByLabel "job" }}{{ label "job" . }}={{ value . | humanizePercentage }}{{ end }}{{ graphLink "up" }}"#,
        r#"{{ humanizeTimestamp $value }} {{ (toTime 1e9).AddDate 1 2 3 }} {{ parseDuration "1h" | toDuration }}"#,
        r#"{{ printf "%5.2f %-8q %#x %+d %v %e %[1]g %*d %c %U" 1.5 "é" 255 3 .Status 2.0 4 7 'a' 65 }}"#,
        r#"{{ define "t" }}{{ .Name | title }}{{ end }}{{ range $i, $p := .CommonLabels.SortedPairs }}{{ template "t" $p }}{{ break }}{{ end }}"#,
        r#"{{- if and (gt (len .Alerts.Firing) 0) (not false) -}} a {{ else if eq 1 2 3 }}{{ else }}{{/* b */}}{{ end }}{{ range 3 }}{{ . }}{{ end }}"#,
        r#"{{ with index .Alerts 0 }}{{ .StartsAt | tz "Asia/Tokyo" | date "Mon Jan _2 15:04:05.000 MST -07:00 2006" }}{{ since .StartsAt }}{{ end }}"#,
        r#"{{ $t := (index .Alerts 0).StartsAt }}{{ ($t.Add 5).Sub $t }}{{ $t.Round 1000 }}{{ ($t.Truncate 60).Unix }}{{ toDate "2006-01-02" "2024-02-29" }}"#,
        r#"{{ reReplaceAll "(o)" "$1$1" .Receiver | toUpper }}{{ slice "abc" 1 2 }}{{ dict "a" (list 1 2) | toJson }}{{ stringSlice "a" | join "," }}"#,
        r#"<a href="{{ .ExternalURL }}?q={{ .CommonLabels.job }}" style="a:{{ .Status }}">{{ .CommonLabels.job }}</a><script>a={{ .GroupLabels }}</script>"#,
    ])
}

fn words() -> String {
    r#"{{ }} {{- -}} {{end}} {{else}} {{continue}} if range with define template block nil true := $ $x $value $externalURL .Alerts .Labels .EndsAt
    .Remove .Values .Names .Format .Seconds .UnixNano .Add .Round .Truncate and or not eq lt len index slice print printf println call html js urlquery
    append args base64decode base64encode first match now safeHtml safeUrl strvalue toLower trimSpace urlUnescape tableLink %s %T %b %o %#v %09.3g
    %.*f %[2]d 1e308 -9223372036854775808 0x1p-2 1i '\n' "\xff" "NaN" é Z07:00 002 PM .999 <!-- --> <style> <textarea> </script> onclick= ` /*"#
        .to_owned()
}
