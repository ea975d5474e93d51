//! Alerts, events and explanations as text.

use crate::ctl::access::CallerView;
use crate::ctl::show::aligned;
use alerting::LabelSet;
use alerting::alertmanager::view::answers::{Event, ExplainedAlert, ExplainedSilence, Explanation};
use api_types::alerts::Alert;
use model::labels::quote;
use serde_json::Value;

/// Escapes control characters, so that a label or a comment cannot change the terminal.
pub(in crate::ctl) fn escaped(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

pub(in crate::ctl) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => escaped(text),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

pub(in crate::ctl) fn labels<S: AsRef<str>>(labels: impl IntoIterator<Item = (S, S)>) -> String {
    let pairs: Vec<_> = labels.into_iter().map(|(name, value)| format!("{}={}", escaped(name.as_ref()), quote(value.as_ref()))).collect();
    format!("{{{}}}", pairs.join(", "))
}

pub(in crate::ctl) fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    aligned(&[header.iter().map(|name| (*name).to_owned()).collect()].into_iter().chain(rows).collect::<Vec<_>>())
}

pub(super) fn alerts(alerts: &[Alert]) -> String {
    if alerts.is_empty() {
        return "no alert is firing".to_owned();
    }
    let row = |alert: &Alert| {
        let state = match (alert.status.silenced_by.is_empty(), alert.status.inhibited_by.is_empty()) {
            (false, _) => "silenced",
            (true, false) => "inhibited",
            (true, true) => "active",
        };
        let receivers: Vec<String> = alert.receivers.iter().map(|receiver| escaped(&receiver.name)).collect();
        let name = alert.labels.get("alertname").map(escaped).unwrap_or_default();
        let others = labels(alert.labels.iter().filter(|(name, _)| *name != "alertname"));
        vec![name, state.to_owned(), escaped(&alert.starts_at), receivers.join(","), others]
    };
    let mut rows: Vec<Vec<String>> = alerts.iter().map(row).collect();
    rows.sort();
    table(&["ALERT", "STATE", "SINCE", "RECEIVERS", "LABELS"], rows.into_iter())
}

/// The time, the kind and the description of an event.
fn event(event: &Event) -> Vec<String> {
    let mut parts = Vec::from_iter(event.labels.as_ref().map(|set| labels(set.iter())));
    if let Some(receiver) = &event.receiver {
        let integration = event.integration.as_ref().map(|name| format!("/{}", escaped(name))).unwrap_or_default();
        parts.push(format!("{}{integration} {}", escaped(receiver), labels(event.group_labels.iter().flat_map(LabelSet::iter))));
    }
    for (name, alerts) in [("alerts", &event.alerts), ("firing", &event.firing), ("resolved", &event.resolved)] {
        parts.extend(alerts.as_ref().filter(|alerts| alerts.count > 0).map(|alerts| format!("{name}: {}", alerts.count)));
    }
    parts.extend(event.attempt.map(|number| format!("attempt {number}")));
    parts.extend(event.silence_id.iter().chain(&event.detail).filter(|part| !part.is_empty()).map(|part| escaped(part)));
    vec![escaped(&event.time), escaped(&event.kind), parts.join(", ")]
}

pub(super) fn history(events: &[Event], has_more: bool) -> String {
    if events.is_empty() {
        return "no events".to_owned();
    }
    let shown = table(&["TIME", "EVENT", "DETAILS"], events.iter().rev().map(event));
    if has_more { format!("{shown}\nolder events are left out; raise --limit to see them") } else { shown }
}

pub(super) fn explanation(Explanation { matched, alerts, definition }: &Explanation, view: &CallerView) -> String {
    let is_external = view.has_only_external_alertmanagers();
    let mut parts: Vec<String> = alerts.iter().map(|alert| explained_alert(alert, is_external)).collect();
    if *matched > alerts.len() {
        parts.push(format!("{matched} alerts have these labels, and {} are shown; add labels to select one", alerts.len()));
    }
    if view.is_trial {
        parts.push("This node is a trial, so nothing is delivered.".to_owned());
    } else if let Some(external) = view.external_alertmanagers() {
        parts.push(format!("The alerts of this workspace go to {external}. Only it knows its routes, silences and notifications."));
    }
    match definition.as_deref().filter(|_| view.external_alertmanagers().is_none()) {
        Some("missing") => parts.push("The workspace has no Alertmanager configuration, so nothing is delivered.".to_owned()),
        Some("invalid") => parts.push("The stored Alertmanager configuration is invalid, so nothing is delivered.".to_owned()),
        _ => {}
    }
    parts.join("\n\n")
}

/// With `is_external`, leaves out what only the built-in Alertmanager would do.
fn explained_alert(alert: &ExplainedAlert, is_external: bool) -> String {
    let state = match alert.state.as_str() {
        "unknown" => "no known alert has these labels; such an alert would be handled as follows".to_owned(),
        "firing" => format!("firing since {}", alert.starts_at.as_deref().unwrap_or_default()),
        other => other.to_owned(),
    };
    let mut rows = vec![("alert", labels(alert.labels.iter())), ("state", state)];
    if is_external {
        return aligned(&rows.into_iter().map(|row| vec![row.0.to_owned(), escaped(&row.1)]).collect::<Vec<_>>());
    }
    for ExplainedSilence { id, ends_at, created_by, comment } in &alert.silenced_by {
        rows.push(("silenced", format!("by {id} until {ends_at} ({created_by}: {comment})")));
    }
    if let Some(inhibition) = &alert.inhibited_by {
        let source = labels(inhibition.labels.iter().flat_map(LabelSet::iter));
        rows.push(("inhibited", format!("by {source} through the rule at line {}", inhibition.rule_line)));
    }
    for route in &alert.routes {
        let integrations = if route.integrations.is_empty() { "sends nothing".to_owned() } else { route.integrations.join(", ") };
        let (wait, interval, repeat) = (&route.group_wait, &route.group_interval, &route.repeat_interval);
        rows.push(("route", format!("{} at line {}", route.route, route.line)));
        rows.push(("  receiver", format!("{} ({integrations})", route.receiver)));
        rows.push(("  group", format!("{}, wait {wait}, interval {interval}, repeat {repeat}", labels(route.group_labels.iter()))));
        rows.extend((!route.muted_by.is_empty()).then(|| ("  muted", format!("by time interval {}", route.muted_by.join(", ")))));
        rows.extend(route.next_flush.clone().map(|time| ("  next flush", time)));
    }
    let summary = aligned(&rows.into_iter().map(|(name, value)| vec![name.to_owned(), escaped(&value)]).collect::<Vec<_>>());
    if alert.events.is_empty() {
        return summary;
    }
    format!("{summary}\n\n{}", table(&["TIME", "EVENT", "DETAILS"], alert.events.iter().map(event)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::answer::decode;
    use serde_json::json;

    #[test]
    fn no_text_of_a_tenant_reaches_the_terminal_as_a_control_character() {
        let hostile = "\u{1b}[2J\r";
        let of = json!({"alertname": hostile, hostile: hostile});
        let events = json!([{"time": "t", "kind": "failed", "receiver": hostile, "groupLabels": of, "detail": hostile}]);
        let route = json!({
            "route": hostile, "line": 1, "receiver": hostile, "integrations": [], "groupKey": "", "groupLabels": of, "groupWait": "1s",
            "groupInterval": "1s", "repeatInterval": "1s", "mutedBy": [hostile],
        });
        let alert = json!({
            "labels": of, "annotations": {}, "fingerprint": "00000000000000ab", "startsAt": "t", "endsAt": "t", "updatedAt": "t",
            "receivers": [{"name": hostile}], "status": {"state": "active", "silencedBy": [], "inhibitedBy": [], "mutedBy": []},
            "state": "firing",
            "silencedBy": [{"id": "s", "endsAt": "t", "createdBy": hostile, "comment": hostile}], "routes": [route], "events": events,
        });
        for shown in [
            alerts(&[decode(&alert).unwrap()]),
            history(&decode::<Vec<_>>(&events).unwrap(), false),
            explanation(&decode(&json!({"matched": 1, "alerts": [alert]})).unwrap(), &CallerView::default()),
        ] {
            assert!(shown.contains("[2J") && !shown.contains(['\u{1b}', '\r']), "{shown}");
        }
    }
}
