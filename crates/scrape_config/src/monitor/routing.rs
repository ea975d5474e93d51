//! AlertmanagerConfig objects.

use super::settings::{Reader, given, snake_case};
use super::{Monitor, MonitorError, invalid, read};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Spec {
    route: Option<Value>,
    receivers: Vec<Value>,
    inhibit_rules: Vec<InhibitRule>,
    mute_time_intervals: Vec<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct InhibitRule {
    source_match: Vec<Matcher>,
    target_match: Vec<Matcher>,
    equal: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Matcher {
    name: String,
    value: String,
    match_type: String,
    /// The older way to write the type `=~`.
    regex: bool,
}

impl Matcher {
    fn text(&self) -> String {
        let operator = match self.match_type.as_str() {
            "" if self.regex => "=~",
            "" => "=",
            operator => operator,
        };
        format!("{}{operator}\"{}\"", self.name, self.value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
    }
}

struct Translator<'a, 'b> {
    monitor: &'a Monitor<'a>,
    reader: &'a mut Reader<'b>,
}

/// Returns the sections of `alertmanager.yml` that the object stands for. They apply only to the alerts of its namespace.
pub(super) fn config(monitor: &Monitor<'_>, reader: &mut Reader<'_>) -> Result<Value, MonitorError> {
    let spec: Spec = read("spec", monitor.spec)?;
    let mut translator = Translator { monitor, reader };
    let mut config = json!({
        "receivers": translator.named("spec.receivers", &spec.receivers)?,
        "time_intervals": translator.named("spec.muteTimeIntervals", &spec.mute_time_intervals)?,
    });
    let own = format!("namespace=\"{}\"", monitor.namespace);
    let confined = |matchers: &[Matcher]| matchers.iter().map(Matcher::text).chain([own.clone()]).collect::<Value>();
    let inhibit_rule = |InhibitRule { source_match, target_match, equal }: &InhibitRule| json!({"source_matchers": confined(source_match), "target_matchers": confined(target_match), "equal": equal});
    config["inhibit_rules"] = spec.inhibit_rules.iter().map(inhibit_rule).collect();
    if let Some(route) = &spec.route {
        config["route"] = translator.route("spec.route", route)?;
        config["route"]["matchers"] = confined(&read::<Option<Vec<_>>>("spec.route.matchers", &route["matchers"])?.unwrap_or_default());
    }
    Ok(config)
}

impl Translator<'_, '_> {
    /// Returns the name of a receiver or a time interval in the workspace.
    fn prefixed(&mut self, name: &str) -> Result<Value, MonitorError> {
        let name = format!("{}/{}/{name}", self.monitor.namespace, self.monitor.name);
        self.reader.charge(name.len())?;
        Ok(json!(name))
    }

    /// Translates a list of receivers or time intervals.
    fn named(&mut self, path: &str, items: &[Value]) -> Result<Vec<Value>, MonitorError> {
        let mut sections = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let path = format!("{path}[{index}]");
            let name = item["name"].as_str().filter(|name| !name.is_empty()).ok_or_else(|| invalid(format!("{path}.name"), "set"))?;
            let mut section = self.reader.fields(&path, "", &read(&path, item)?)?;
            section["name"] = self.prefixed(name)?;
            sections.push(section);
        }
        Ok(sections)
    }

    /// The JSON parser bounds the depth of the recursion.
    fn route(&mut self, path: &str, value: &Value) -> Result<Value, MonitorError> {
        let mut route = json!({});
        for (name, field, value) in given(path, &read(path, value)?) {
            route[snake_case(name)] = match name {
                "groupBy" | "groupWait" | "groupInterval" | "repeatInterval" | "continue" => value.clone(),
                "receiver" => self.prefixed(&read::<String>(&field, value)?)?,
                "matchers" => read::<Vec<Matcher>>(&field, value)?.iter().map(Matcher::text).collect(),
                "muteTimeIntervals" | "activeTimeIntervals" => {
                    read::<Vec<String>>(&field, value)?.iter().map(|name| self.prefixed(name)).collect::<Result<_, _>>()?
                }
                "routes" => {
                    let children = value.as_array().ok_or_else(|| invalid(&field, "a list"))?.iter().enumerate();
                    children.map(|(index, child)| self.route(&format!("{field}[{index}]"), child)).collect::<Result<_, _>>()?
                }
                _ => return Err(MonitorError::Unsupported { field }),
            };
        }
        Ok(route)
    }
}
