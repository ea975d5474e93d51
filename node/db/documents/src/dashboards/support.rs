//! Finds the panels that the viewer cannot show. The viewer applies the same rules, which `ui/src/dashboard/support.ts` describes.

use super::{items, short, v2};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const LISTED_MAX: usize = 1000;

static SUPPORT: LazyLock<Support> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../../../ui/src/dashboard/support.json")).unwrap_or_default());

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Support {
    data_sources: Vec<String>,
    foreign_query_keys: Vec<String>,
    rules: Vec<SupportRule>,
}

#[derive(Deserialize)]
struct SupportRule {
    feature: String,
    paths: Vec<String>,
    supported: String,
}

/// A panel that shows a message instead of values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsupportedPanel {
    /// Its title, or empty.
    pub title: String,
    /// The first unsupported feature that it needs, such as `the panel type "logs"`.
    pub needs: String,
}

/// The type of each data source variable, by its name.
type SourceTypes = BTreeMap<String, String>;

/// Returns the first [`LISTED_MAX`] unsupported panels of a JSON model.
pub(super) fn unsupported_panels(root: &Value) -> Vec<UnsupportedPanel> {
    let sources = source_types(root);
    let has_filters = ["templating/list/type=adhoc/filters", "variables/kind=AdhocVariable/spec/filters"]
        .iter()
        .any(|path| !select(root, path).is_empty());
    let check = |panel: &Value| {
        let needs = if has_filters { "ad hoc filters".to_owned() } else { missing_feature(panel, &sources)? };
        Some(UnsupportedPanel { title: text(&panel["title"]), needs })
    };
    let models = members(&root["__elements"]).chain(items(&root["__elements"]));
    let library: BTreeMap<_, _> = models.filter_map(|element| Some((element["uid"].as_str()?, check(element.get("model")?)))).collect();
    let classic = ["panels", "panels/type=row/panels", "rows/repeatRowId=null/panels"]
        .into_iter()
        .flat_map(|path| select(root, path))
        .filter(|panel| panel["type"] != "row" && panel["repeatPanelId"].is_null())
        .filter_map(|panel| {
            panel["libraryPanel"]["uid"].as_str().and_then(|uid| library.get(uid).cloned()).unwrap_or_else(|| check(panel))
        });
    classic.chain(members(&root["elements"]).filter_map(|element| check(&v2::panel(element)))).take(LISTED_MAX).collect()
}

fn text(value: &Value) -> String {
    short(value).unwrap_or_default()
}

fn members(object: &Value) -> impl Iterator<Item = &Value> {
    object.as_object().into_iter().flat_map(serde_json::Map::values)
}

fn source_types(root: &Value) -> SourceTypes {
    ["__inputs/type=datasource", "templating/list/type=datasource", "variables/kind=DatasourceVariable/spec"]
        .into_iter()
        .flat_map(|path| select(root, path))
        .map(|variable| (text(&variable["name"]), text(variable.get("pluginId").unwrap_or(&variable["query"]))))
        .collect()
}

fn missing_feature(panel: &Value, sources: &SourceTypes) -> Option<String> {
    if panel["libraryPanel"].is_object() && panel["targets"].is_null() {
        return Some(format!("Grafana's library panel \"{}\"", text(panel["libraryPanel"].get("name").unwrap_or(&panel["title"]))));
    }
    if !panel["type"].is_string() {
        return Some("the panel type \"\"".to_owned());
    }
    SUPPORT.rules.iter().find_map(|rule| rule.violation(panel)).or_else(|| {
        select(panel, "type!=text/targets/hide!=true").into_iter().find_map(|target| {
            let owner = if target["datasource"].is_null() { panel } else { target };
            let is_foreign = target.get("expr").is_none() && SUPPORT.foreign_query_keys.iter().any(|key| target.get(key).is_some());
            foreign_source(&owner["datasource"], sources).or_else(|| is_foreign.then(|| "a query language other than PromQL".to_owned()))
        })
    })
}

fn foreign_source(source: &Value, sources: &SourceTypes) -> Option<String> {
    let uid = text(source.get("uid").unwrap_or(source));
    // Old dashboards have only a name.
    let is_named_loki = source.is_string() && !uid.starts_with('$') && uid.to_lowercase().contains("loki");
    let declared = if is_named_loki { "loki".to_owned() } else { text(&source["type"]) };
    if uid == "__expr__" || declared == "__expr__" {
        return Some("server-side expressions".to_owned());
    }
    let variable = sources.get(uid.trim_matches(['$', '{', '}', '[', ']'])).filter(|_| uid.starts_with(['$', '[']));
    let kind = variable.unwrap_or(if uid.starts_with("-- ") { &uid } else { &declared });
    let names = format!("{kind} {declared}").to_lowercase();
    let is_supported = kind.is_empty() || uid == "-- Mixed --" || SUPPORT.data_sources.iter().any(|name| names.contains(name.as_str()));
    (!is_supported).then(|| format!("the data source \"{kind}\""))
}

impl SupportRule {
    fn violation(&self, panel: &Value) -> Option<String> {
        let is_supported = |value: &Value| self.supported.split(' ').any(|name| name == word(value));
        let value = self.paths.iter().flat_map(|path| select(panel, path)).find(|value| !is_supported(value))?;
        Some(self.feature.replace("{}", &format!("\"{}\"", short(value).unwrap_or_else(|| word(value).into_owned()))))
    }
}

/// Returns the text by which rules refer to a value.
fn word(value: &Value) -> Cow<'_, str> {
    match value {
        Value::String(text) => Cow::Borrowed(text),
        Value::Array(_) | Value::Object(_) => Cow::Borrowed("object"),
        _ => Cow::Owned(value.to_string()),
    }
}

/// Returns the values at the path of a rule.
fn select<'a>(root: &'a Value, path: &str) -> Vec<&'a Value> {
    let mut found = vec![root];
    for segment in path.split('/') {
        if let Some((key, names)) = segment.split_once('=') {
            found.retain(|value| names.split('|').any(|name| name == word(&value[key.trim_end_matches('!')])) != key.ends_with('!'));
        } else if segment == "*" {
            found = found.into_iter().flat_map(members).collect();
        } else {
            let children = found.into_iter().map(|value| &value[segment]);
            found = children.flat_map(|child| child.as_array().map_or(std::slice::from_ref(child), Vec::as_slice)).collect();
            found.retain(|value| !value.is_null());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn listed(root: &Value) -> Vec<String> {
        unsupported_panels(root).iter().map(|panel| format!("{}: {}", panel.title, panel.needs)).collect()
    }

    #[test]
    fn classic_panels_are_checked_in_rows_and_libraries() {
        let root = json!({
            "__elements": {"u": {"uid": "u", "model": {"title": "b", "type": "news"}}},
            "templating": {"list": [{"type": "datasource", "name": "logs", "query": "loki"}]},
            "panels": [
                {"type": "stat", "transformations": [{"id": "x", "disabled": true}], "targets": [{"rawSql": "", "hide": true}]},
                {"title": "a", "type": "stat", "datasource": "${logs}", "targets": [{"expr": "up"}]},
                {"libraryPanel": {"uid": "u"}},
                {"type": "row", "panels": [{"title": "c", "type": "table", "transformations": [{"id": "merge"}, {"id": "x"}]}]},
            ],
        });
        assert_eq!(listed(&root), ["a: the data source \"loki\"", "b: the panel type \"news\"", "c: the transformation \"x\""]);
    }

    #[test]
    fn v2_panels_are_checked() {
        let element = |kind: &str, source: &str| {
            let queries = json!([{"spec": {"query": {"kind": "DataQuery", "group": source, "spec": {"expr": "up"}}}}]);
            json!({"spec": {"title": "t", "vizConfig": {"kind": "VizConfig", "group": kind}, "data": {"spec": {"queries": queries}}}})
        };
        let root = json!({"elements": {"a": element("stat", "prometheus"), "b": element("logs", "loki"), "c": element("stat", "loki")}});
        assert_eq!(listed(&root), ["t: the panel type \"logs\"", "t: the data source \"loki\""]);
    }

    #[test]
    fn damaged_panels_give_a_bounded_list() {
        assert_eq!(listed(&json!({"panels": vec![1; 2 * LISTED_MAX]})).len(), LISTED_MAX);
        assert_eq!(listed(&json!({"elements": {"a": 1, "b": {"spec": {"vizConfig": {"spec": []}}}}})).len(), 2);
    }
}
