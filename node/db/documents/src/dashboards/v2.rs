//! Translates the parts of Grafana's V2 schema that the server analyzes into the classic schema.

use super::items;
use serde_json::{Value, json};

/// Returns the plugin of a query, a transformation or a visualization. Early versions of the schema have it in `kind`.
pub(super) fn plugin(resource: &Value) -> &Value {
    resource.get("group").unwrap_or(&resource["kind"])
}

fn datasource(owner: &Value) -> Value {
    let query = &owner["query"];
    json!({"type": plugin(query).as_str(), "uid": query["datasource"].get("name").unwrap_or(&owner["datasource"]["uid"]).as_str()})
}

/// Returns a copy of the `spec` of a resource, which is always an object.
fn spec_of(resource: &Value) -> Value {
    Value::Object(resource["spec"].as_object().cloned().unwrap_or_default())
}

fn target(query: &Value) -> Value {
    let spec = &query["spec"];
    let mut target = spec_of(&spec["query"]);
    target["hide"] = spec["hidden"].clone();
    target["datasource"] = datasource(spec);
    target
}

fn transformation(resource: &Value) -> Value {
    let mut transformation = spec_of(resource);
    transformation["id"] = resource["spec"].get("id").cloned().unwrap_or_else(|| plugin(resource).as_str().unwrap_or_default().into());
    transformation
}

/// Translates a member of `elements`.
pub(super) fn panel(element: &Value) -> Value {
    let spec = &element["spec"];
    if element["kind"] == "LibraryPanel" {
        return spec.clone();
    }
    let data = &spec["data"]["spec"];
    let mut panel = spec_of(&spec["vizConfig"]);
    panel["type"] = plugin(&spec["vizConfig"]).clone();
    panel["title"] = spec["title"].clone();
    panel["targets"] = items(&data["queries"]).map(target).collect();
    panel["transformations"] = items(&data["transformations"]).map(transformation).collect();
    panel
}

/// Translates a member of `variables`.
pub(super) fn variable(resource: &Value) -> Value {
    let spec = &resource["spec"];
    let kind = resource["kind"].as_str().unwrap_or_default().trim_end_matches("Variable").to_lowercase();
    let query = match kind.as_str() {
        "query" => spec["query"]["spec"].get("__legacyStringValue").unwrap_or(&spec["query"]["spec"]["query"]),
        "datasource" => &spec["pluginId"],
        _ => &spec["query"],
    };
    let kind = if kind == "text" { "textbox" } else { kind.as_str() };
    json!({"type": kind, "name": spec["name"].as_str(), "query": query.as_str(), "datasource": datasource(spec)})
}
