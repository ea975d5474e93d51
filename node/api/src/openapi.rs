//! The OpenAPI 3.1 document, generated from the route table.
//!
//! Every route appears with its methods, path parameters and action. Routes of the Prometheus API also have [`details`].

mod details;

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::routes::{self, Endpoint, Route, WorkspaceSource};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use details::{Details, Parameter};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

const METHODS: [(MethodFilter, &str); 6] = [
    (MethodFilter::GET, "get"),
    (MethodFilter::HEAD, "head"),
    (MethodFilter::POST, "post"),
    (MethodFilter::PUT, "put"),
    (MethodFilter::PATCH, "patch"),
    (MethodFilter::DELETE, "delete"),
];

static DOCUMENT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));

/// Returns the document. It is JSON, which is also valid YAML.
pub(crate) async fn answer(node: &ApiHandle, is_yaml: bool) -> Result<Response, ApiError> {
    let text = node.cluster().compute(|| DOCUMENT.as_str()).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    Ok(([(CONTENT_TYPE, if is_yaml { "application/yaml" } else { "application/json" })], text).into_response())
}

fn document() -> Value {
    let mut paths = Value::Object(Map::new());
    for route in routes::all() {
        // OpenAPI has no syntax for a parameter that spans several segments.
        let path = route.path.replace("{*", "{");
        for (_, method) in METHODS.iter().filter(|(filter, _)| route.methods.or(*filter) == route.methods) {
            paths[&path][*method] = operation(route, &path, method);
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Flotilla HTTP API", "version": env!("CARGO_PKG_VERSION")},
        "paths": paths,
        "components": {
            "securitySchemes": {
                "basic": {"type": "http", "scheme": "basic", "description": "An access key ID and its secret."},
                "bearer": {"type": "http", "scheme": "bearer"},
                "sigv4": {"type": "apiKey", "in": "header", "name": "Authorization", "description": "AWS Signature Version 4 for the service `aps`."},
            },
            "schemas": {"Envelope": details::envelope_schema()},
        },
    })
}

fn operation(route: &Route, path: &str, method: &str) -> Value {
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<Value> =
        names.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}})).collect();
    if route.workspace == WorkspaceSource::Header {
        let schema = json!({"type": "string", "default": "default"});
        parameters.push(json!({"name": "X-Scope-OrgID", "in": "header", "description": "The workspace ID.", "schema": schema}));
    }
    let segments: Vec<String> = path.split('/').filter(|segment| !segment.is_empty()).map(identifier).collect();
    let mut operation = json!({
        "operationId": format!("{method}_{}", segments.join("_")),
        "summary": summary(route),
        "responses": {"default": {"description": "The result or an error. See the HTTP API reference."}},
    });
    if let Some(action) = route.action {
        operation["description"] = format!("Needs `{action}` if access control is enabled. {}", route.endpoint.note()).trim_end().into();
        operation["x-action"] = action.as_str().into();
        operation["security"] = json!([{"basic": []}, {"bearer": []}, {"sigv4": []}, {}]);
    }
    if route.endpoint == Endpoint::RemoteWrite && method == "get" {
        operation["summary"] = "Check the connection of a sender".into();
    } else if let Some(details) = details::of(route.endpoint) {
        parameters.extend(describe(&mut operation, &details, method));
    }
    operation["parameters"] = parameters.into();
    operation
}

fn identifier(segment: &str) -> String {
    segment.replace('{', "by_").replace('}', "").replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Turns the innermost name of an endpoint, such as `Control(CreateWorkspace)`, into words.
fn summary(route: &Route) -> String {
    let name = format!("{:?}", route.endpoint);
    let mut words = String::new();
    for c in name.rsplit('(').next().unwrap_or_default().chars().filter(char::is_ascii_alphanumeric) {
        if c.is_ascii_uppercase() && !words.is_empty() {
            words.extend([' ', c.to_ascii_lowercase()]);
        } else {
            words.push(c);
        }
    }
    words
}

/// Adds the summary, the request body and the responses. Returns the parameters of the query string.
fn describe(operation: &mut Value, details: &Details, method: &str) -> Vec<Value> {
    operation["summary"] = details.summary.into();
    operation["responses"] = details.responses();
    if details.takes_protobuf {
        operation["requestBody"] = json!({"required": true, "content": {"application/x-protobuf": {}}});
    }
    let parameters = details.parameters.iter().copied().flatten();
    if method == "get" || details.parameters.is_empty() {
        let in_query =
            |p: &Parameter| json!({"name": p.name, "in": "query", "required": p.is_required, "description": p.help, "schema": p.schema()});
        return parameters.map(in_query).collect();
    }
    let required: Vec<&str> = parameters.clone().filter(|p| p.is_required).map(|p| p.name).collect();
    let property = |p: &Parameter| {
        let mut schema = p.schema();
        schema["description"] = p.help.into();
        (p.name.to_owned(), schema)
    };
    let schema = json!({"type": "object", "required": required, "properties": parameters.map(property).collect::<Map<_, _>>()});
    operation["requestBody"] = json!({"content": {"application/x-www-form-urlencoded": {"schema": schema}}});
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn every_route_is_described_with_unique_operation_ids() {
        let document = document();
        for route in routes::all() {
            assert!(document["paths"][route.path.replace("{*", "{")].is_object(), "{}", route.path);
        }
        let mut ids = HashSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for operation in item.as_object().unwrap().values() {
                assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{operation}");
                let in_path = operation["parameters"].as_array().unwrap().iter().filter(|parameter| parameter["in"] == "path");
                assert_eq!(in_path.count(), path.matches('{').count(), "{path}");
            }
        }
        assert_eq!(document["paths"]["/workspaces"]["post"]["summary"], "Create workspace");
        let form = &document["paths"]["/api/v1/query_range"]["post"]["requestBody"]["content"]["application/x-www-form-urlencoded"];
        assert_eq!(form["schema"]["required"], json!(["query", "start", "end", "step"]));
    }
}
