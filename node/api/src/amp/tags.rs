//! Tags of workspaces, rule groups namespaces and scrapers.

use super::input::{Input, change, check_tags, described};
use super::shapes::ResourceType;
use super::{ControlError, scrapers};
use crate::ApiHandle;
use crate::http::respond;
use axum::response::Response;
use meta::service::ServiceCommand;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

/// What is tagged.
struct Tagged<'a> {
    workspace: &'a str,
    namespace: Option<&'a str>,
}

impl<'a> Tagged<'a> {
    /// Reads an ARN of this service.
    fn parse(node: &ApiHandle, arn: &'a str) -> Result<Self, ControlError> {
        let refuse = || ControlError::field("resourceArn", "not the name of a workspace or a rule groups namespace");
        let home = node.gate().home();
        let resource = arn.splitn(6, ':').nth(5).unwrap_or("");
        let tagged = match resource.splitn(3, '/').collect::<Vec<_>>().as_slice() {
            ["workspace", workspace] => Self { workspace, namespace: None },
            ["rulegroupsnamespace", workspace, name] => Self { workspace, namespace: Some(name) },
            _ => return Err(refuse()),
        };
        let expected = match tagged.namespace {
            None => home.workspace(tagged.workspace),
            Some(name) => home.rule_groups_namespace(tagged.workspace, name),
        };
        if expected.to_string() == arn { Ok(tagged) } else { Err(refuse()) }
    }

    async fn change(&self, node: &ApiHandle, command: ServiceCommand) -> Result<(), ControlError> {
        let kind = if self.namespace.is_some() { ResourceType::RuleGroupsNamespace } else { ResourceType::Workspace };
        change(node, self.workspace, command, None, kind, self.namespace.unwrap_or(self.workspace)).await.map(drop)
    }
}

/// Returns the ID in the ARN of the path, if it is that of a scraper.
fn scraper<'a>(node: &ApiHandle, input: &'a Input) -> Option<&'a str> {
    let arn = input.part("resource");
    arn.split_once(":scraper/").map(|(_, id)| id).filter(|id| node.gate().home().scraper(id).to_string() == arn)
}

#[derive(Debug, Deserialize)]
struct TagBody {
    tags: BTreeMap<String, String>,
}

/// `GET /tags/{arn}`.
pub(super) async fn list(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    if let Some(id) = scraper(node, input) {
        return Ok(respond::json(json!({"tags": scrapers::read::tags(node, id).await?}).to_string().into_bytes()));
    }
    let tagged = Tagged::parse(node, input.part("resource"))?;
    let (_, workspace) = described(node, tagged.workspace).await?;
    let tags = match tagged.namespace {
        None => &workspace.tags,
        Some(name) => {
            let found = workspace.service.rules.get(name);
            &found.ok_or_else(|| ControlError::NotFound { id: name.to_owned(), kind: ResourceType::RuleGroupsNamespace })?.tags
        }
    };
    Ok(respond::json(json!({"tags": tags}).to_string().into_bytes()))
}

/// `POST /tags/{arn}`.
pub(super) async fn add(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let tags = || input.body().and_then(|TagBody { tags }| check_tags(&tags).map(|()| tags));
    if let Some(id) = scraper(node, input) {
        scrapers::tag(node, id, tags()?, Vec::new()).await?;
    } else {
        let tagged = Tagged::parse(node, input.part("resource"))?;
        let command = ServiceCommand::Tag { namespace: tagged.namespace.map(str::to_owned), tags: tags()? };
        tagged.change(node, command).await?;
    }
    Ok(respond::json(b"{}".to_vec()))
}

/// `DELETE /tags/{arn}?tagKeys=a&tagKeys=b`.
pub(super) async fn remove(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let keys: Vec<String> = input.params("tagKeys").map(str::to_owned).collect();
    let keys = if keys.is_empty() { Err(ControlError::field("tagKeys", "at least one")) } else { Ok(keys) };
    if let Some(id) = scraper(node, input) {
        scrapers::tag(node, id, BTreeMap::new(), keys?).await?;
    } else {
        let tagged = Tagged::parse(node, input.part("resource"))?;
        let command = ServiceCommand::Untag { namespace: tagged.namespace.map(str::to_owned), keys: keys? };
        tagged.change(node, command).await?;
    }
    Ok(respond::json(b"{}".to_vec()))
}
