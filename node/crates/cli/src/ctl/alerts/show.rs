//! Alerts, events and explanations as text.

use crate::ctl::show::aligned;
use model::labels::quote;
use serde_json::Value;

pub(in crate::ctl) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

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

pub(in crate::ctl) fn labels(labels: &Value) -> String {
    let pair = |(name, value): (&String, &Value)| format!("{}={}", escaped(name), quote(value.as_str().unwrap_or_default()));
    format!("{{{}}}", labels.as_object().into_iter().flatten().map(pair).collect::<Vec<_>>().join(", "))
}

pub(in crate::ctl) fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    aligned(&[header.iter().map(|name| (*name).to_owned()).collect()].into_iter().chain(rows).collect::<Vec<_>>())
}

pub(super) fn alerts(data: &Value) -> String {
    if items(data).is_empty() {
        return "no alert is firing".to_owned();
    }
    let row = |alert: &Value| {
        let causes = [("silencedBy", "silenced"), ("inhibitedBy", "inhibited")];
        let state = causes.into_iter().find(|(key, _)| !items(&alert["status"][*key]).is_empty()).map_or("active", |(_, state)| state);
        let receivers: Vec<String> = items(&alert["receivers"]).iter().map(|receiver| text(&receiver["name"])).collect();
        let mut others = alert["labels"].clone();
        let name = others.as_object_mut().and_then(|labels| labels.remove("alertname")).unwrap_or_default();
        vec![text(&name), state.to_owned(), text(&alert["startsAt"]), receivers.join(","), labels(&others)]
    };
    let mut rows: Vec<Vec<String>> = items(data).iter().map(row).collect();
    rows.sort();
    table(&["ALERT", "STATE", "SINCE", "RECEIVERS", "LABELS"], rows.into_iter())
}

/// The time, the kind and the description of an event.
fn event(event: &Value) -> Vec<String> {
    let mut parts = Vec::new();
    if event["labels"].is_object() {
        parts.push(labels(&event["labels"]));
    }
    if event["receiver"].is_string() {
        let integration = event["integration"].as_str().map(|name| format!("/{name}")).unwrap_or_default();
        parts.push(format!("{}{integration} {}", text(&event["receiver"]), labels(&event["groupLabels"])));
    }
    let count = |key: &str| event[key]["count"].as_u64().filter(|count| *count > 0).map(|count| format!("{key}: {count}"));
    parts.extend(["alerts", "firing", "resolved"].into_iter().filter_map(count));
    parts.extend(event["attempt"].as_u64().map(|number| format!("attempt {number}")));
    parts.extend([text(&event["silenceID"]), text(&event["detail"])].into_iter().filter(|part| !part.is_empty()));
    vec![text(&event["time"]), text(&event["kind"]), parts.join(", ")]
}

pub(super) fn history(data: &Value) -> String {
    if items(&data["events"]).is_empty() {
        return "no events".to_owned();
    }
    let shown = table(&["TIME", "EVENT", "DETAILS"], items(&data["events"]).iter().rev().map(event));
    if data["hasMore"] == true { format!("{shown}\nolder events are left out; raise --limit to see them") } else { shown }
}

pub(super) fn explanation(data: &Value) -> String {
    let mut parts: Vec<String> = items(&data["alerts"]).iter().map(explained_alert).collect();
    if let Some(matched) = data["matched"].as_u64().filter(|matched| *matched > parts.len() as u64) {
        parts.push(format!("{matched} alerts have these labels, and {} are shown; add labels to select one", parts.len()));
    }
    match data["definition"].as_str() {
        Some("missing") => parts.push("The workspace has no Alertmanager configuration, so nothing is delivered.".to_owned()),
        Some("invalid") => parts.push("The stored Alertmanager configuration is invalid, so nothing is delivered.".to_owned()),
        _ => {}
    }
    parts.join("\n\n")
}

fn explained_alert(alert: &Value) -> String {
    let state = match alert["state"].as_str() {
        Some("unknown") => "no known alert has these labels; such an alert would be handled as follows".to_owned(),
        Some("firing") => format!("firing since {}", text(&alert["startsAt"])),
        _ => text(&alert["state"]),
    };
    let mut rows = vec![("alert", labels(&alert["labels"])), ("state", state)];
    for silence in items(&alert["silencedBy"]) {
        let [id, end, author, comment] = ["id", "endsAt", "createdBy", "comment"].map(|key| text(&silence[key]));
        rows.push(("silenced", format!("by {id} until {end} ({author}: {comment})")));
    }
    if let inhibition @ Value::Object(_) = &alert["inhibitedBy"] {
        rows.push(("inhibited", format!("by {} through the rule at line {}", labels(&inhibition["labels"]), inhibition["ruleLine"])));
    }
    for route in items(&alert["routes"]) {
        let integrations = if items(&route["integrations"]).is_empty() { "sends nothing".to_owned() } else { text(&route["integrations"]) };
        let [wait, interval, repeat] = ["groupWait", "groupInterval", "repeatInterval"].map(|key| text(&route[key]));
        rows.push(("route", format!("{} at line {}", text(&route["route"]), route["line"])));
        rows.push(("  receiver", format!("{} ({integrations})", text(&route["receiver"]))));
        rows.push(("  group", format!("{}, wait {wait}, interval {interval}, repeat {repeat}", labels(&route["groupLabels"]))));
        rows.extend((!items(&route["mutedBy"]).is_empty()).then(|| ("  muted", format!("by time interval {}", text(&route["mutedBy"])))));
        rows.extend(route["nextFlush"].is_string().then(|| ("  next flush", text(&route["nextFlush"]))));
    }
    let summary = aligned(&rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect::<Vec<_>>());
    if items(&alert["events"]).is_empty() {
        return summary;
    }
    format!("{summary}\n\n{}", table(&["TIME", "EVENT", "DETAILS"], items(&alert["events"]).iter().map(event)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_text_of_a_tenant_reaches_the_terminal_as_a_control_character() {
        let hostile = "\u{1b}[2J\r";
        let of = json!({"alertname": hostile, hostile: hostile});
        let events = json!([{"time": "t", "kind": "failed", "receiver": hostile, "groupLabels": of, "detail": hostile}]);
        let alert = json!({"labels": of, "silencedBy": [{"comment": hostile}], "routes": [{"route": hostile}], "events": events});
        for shown in [alerts(&json!([alert])), history(&alert), explanation(&json!({ "alerts": [alert] }))] {
            assert!(shown.contains("[2J") && !shown.contains(['\u{1b}', '\r']), "{shown}");
        }
    }
}
