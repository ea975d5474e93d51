//! Files of users: rule groups namespaces. They come back byte for byte.

use super::input::{Input, change_if, check_tags, described};
use super::rules::{self, check_name};
use super::shapes::{ResourceType, active, namespace_arn, namespace_summary};
use super::{ControlError, page, sources};
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::respond;
use axum::http::StatusCode;
use axum::response::Response;
use cluster::contents;
use meta::conditional::Part;
use meta::service::{Definition, ServiceCommand};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    name: Option<String>,
    data: String,
    client_token: Option<String>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

/// `POST /workspaces/{id}/rulegroupsnamespaces`.
pub(super) async fn create_namespace(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let body: Body = input.body()?;
    let name = body.name.clone().unwrap_or_default();
    set_namespace(node, input, granted, &name, body, true).await
}

/// `PUT /workspaces/{id}/rulegroupsnamespaces/{name}`.
pub(super) async fn put_namespace(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    set_namespace(node, input, granted, input.part("name"), input.body()?, false).await
}

async fn set_namespace(
    node: &ApiHandle,
    input: &Input,
    granted: &Granted,
    name: &str,
    body: Body,
    is_new: bool,
) -> Result<Response, ControlError> {
    check_name(name)?;
    check_tags(&body.tags)?;
    let (id, kind) = (input.workspace(), ResourceType::RuleGroupsNamespace);
    let file = rules::check(node, id, name, &body.data).await?;
    if let Err(rejection) = sources::admit(node, granted, &file.groups).await {
        return rejection.into_result();
    }
    let command = ServiceCommand::PutDefinition { namespace: Some(name.to_owned()), data: body.data, is_new, tags: body.tags };
    let read = vec![(name.to_owned(), sources::of(&file.groups))];
    let command = sources::Editor::new(granted, &file.groups).sign(command, name, read);
    let expectation = input.expect(node, granted, Part::Namespace(id.to_owned(), name.to_owned()));
    let workspace = change_if(node, id, command, body.client_token, kind, name, expectation).await?;
    let tags = workspace.service.rules.get(name).map(|definition| definition.tags.clone()).unwrap_or_default();
    let body = json!({"name": name, "arn": namespace_arn(node, id, name), "status": active(), "tags": tags});
    Ok(respond::json_with(StatusCode::ACCEPTED, body.to_string().into_bytes()))
}

/// `GET /workspaces/{id}/rulegroupsnamespaces/{name}`.
pub(super) async fn describe_namespace(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let (id, name) = (input.workspace(), input.part("name"));
    let (meta, workspace) = described(node, id).await?;
    let missing = || ControlError::NotFound { id: name.to_owned(), kind: ResourceType::RuleGroupsNamespace };
    let definition = workspace.service.rules.get(name).ok_or_else(missing)?;
    let mut body = namespace_summary(node, id, name, definition);
    body["status"] = rules::status(node, id, name, definition).await?;
    body["data"] = json!(contents::fetch(node.cluster(), definition).await.map_err(rules::unavailable)?.data);
    let version = meta.version_of(&Part::Namespace(id.to_owned(), name.to_owned()));
    Ok(condition::tagged(respond::json(json!({"ruleGroupsNamespace": body}).to_string().into_bytes()), version))
}

/// `GET /workspaces/{id}/rulegroupsnamespaces`.
pub(super) async fn list_namespaces(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let (id, page) = (input.workspace(), input.page()?);
    let (_, workspace) = described(node, id).await?;
    let (prefix, after) = (input.param("name").unwrap_or(""), page::start(input, id)?);
    let hidden = granted.hidden_namespaces(node, workspace.service.rules.keys());
    let mut matching =
        workspace.service.rules.iter().filter(|(name, _)| name.as_str() > after && name.starts_with(prefix) && !hidden.contains(*name));
    let shown: Vec<(&String, &Definition)> = matching.by_ref().take(page).collect();
    let mut summaries = Vec::with_capacity(shown.len());
    for (name, definition) in &shown {
        let mut summary = namespace_summary(node, id, name, definition);
        summary["status"] = rules::status(node, id, name, definition).await?;
        summaries.push(summary);
    }
    let mut body = json!({"ruleGroupsNamespaces": summaries});
    if let (Some(_), Some((last, _))) = (matching.next(), shown.last()) {
        body["nextToken"] = json!(page::token(id, last));
    }
    Ok(respond::json(body.to_string().into_bytes()))
}

/// `DELETE /workspaces/{id}/rulegroupsnamespaces/{name}`.
pub(super) async fn delete_namespace(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let name = input.part("name");
    let command = ServiceCommand::DeleteDefinition { namespace: Some(name.to_owned()) };
    let token = input.param("clientToken").map(str::to_owned);
    let expectation = input.expect(node, granted, Part::Namespace(input.workspace().to_owned(), name.to_owned()));
    change_if(node, input.workspace(), command, token, ResourceType::RuleGroupsNamespace, name, expectation).await?;
    Ok(respond::json_with(StatusCode::ACCEPTED, Vec::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::Home;

    #[test]
    fn a_namespace_has_a_name_that_its_arn_tells() {
        for name in ["a", "rules \u{e9}", &"\u{1f600}".repeat(128), "a/b", &"x".repeat(512)] {
            assert_eq!(check_name(name), Ok(()));
            assert!(Home::default().rule_groups_namespace("ws-1", name).resource.ends_with(name));
        }
        for name in ["", "a\nb", "\u{7f}", &"x".repeat(513)] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
    }
}
