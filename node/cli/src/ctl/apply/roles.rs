//! The roles of `flotilla ctl apply`.

use super::{ApplyError, CtlError, OWNER_TAG, Session, at, field, has_tag};
use axum::http::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The name of each role's inline policy.
const POLICY: &str = "applied";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Role {
    trust: Map<String, Value>,
    /// The allowed actions for each workspace of the file.
    pub(super) allow: BTreeMap<String, Vec<String>>,
}

/// The part of a role in `GET /access` that shows its owner.
#[derive(Debug, Deserialize)]
pub(super) struct StoredRole {
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

pub(super) async fn stored(session: &Session) -> Result<BTreeMap<String, StoredRole>, CtlError> {
    field(&session.get("access").await?["data"], "roles")
}

/// Returns the stored roles that `owner` has applied earlier and that are missing from `roles`.
pub(super) fn unlisted(stored: &BTreeMap<String, StoredRole>, owner: &str, roles: &BTreeMap<String, Role>) -> Vec<String> {
    let owned = stored.iter().filter(|(_, role)| has_tag(&role.tags, OWNER_TAG, owner)).map(|(name, _)| name);
    owned.filter(|name| !roles.contains_key(*name)).cloned().collect()
}

/// Creates, updates and deletes the roles of `owner`. `arns` has every workspace that a role names.
pub(super) async fn apply(
    session: &Session,
    owner: &str,
    roles: &BTreeMap<String, Role>,
    arns: &BTreeMap<&str, &str>,
) -> Result<(), CtlError> {
    let command = async |name: &str, body: Value| session.json(Method::POST, &format!("access/{name}"), &body).await;
    let stored = stored(session).await?;
    for name in unlisted(&stored, owner, roles) {
        command("delete-role", json!({"name": name})).await.map_err(at(format!("role {name}")))?;
    }
    for (name, role) in roles {
        let trust = json!(role.trust).to_string();
        let statement = |(workspace, actions): (&String, &Vec<String>)| json!({"Effect": "Allow", "Action": actions, "Resource": arns.get(workspace.as_str())});
        let document = json!({"Version": "2012-10-17", "Statement": role.allow.iter().map(statement).collect::<Vec<_>>()}).to_string();
        let applied = async {
            match stored.get(name) {
                None => command("create-role", json!({"name": name, "trust": trust, "tags": {OWNER_TAG: owner}})).await?,
                Some(role) if has_tag(&role.tags, OWNER_TAG, owner) => {
                    command("update-trust", json!({"role": name, "trust": trust})).await?
                }
                Some(_) => return Err(ApplyError::ForeignRole.into()),
            };
            command("put-inline-policy", json!({"holder": {"kind": "role", "name": name}, "name": POLICY, "document": document})).await
        };
        applied.await.map_err(at(format!("role {name}")))?;
    }
    Ok(())
}
