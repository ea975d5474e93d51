//! The roles of `flotilla ctl apply`.

use super::{ApplyError, CtlError, OWNER_TAG, Session, at};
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

/// Returns the roles in the response of `GET /access` that `owner` has applied earlier and that are missing from `roles`.
pub(super) fn unlisted(directory: &Value, owner: &str, roles: &BTreeMap<String, Role>) -> Vec<String> {
    let stored = directory["data"]["roles"].as_object().into_iter().flatten();
    stored.filter(|(name, role)| role["tags"][OWNER_TAG] == owner && !roles.contains_key(*name)).map(|(name, _)| name.clone()).collect()
}

/// Creates, updates and deletes the roles of `owner`. `arns` has every workspace that a role names.
pub(super) async fn apply(
    session: &Session,
    owner: &str,
    roles: &BTreeMap<String, Role>,
    arns: &BTreeMap<&str, Value>,
) -> Result<(), CtlError> {
    let command = async |name: &str, body: Value| session.json(Method::POST, &format!("access/{name}"), &body).await;
    let directory = session.get("access").await?;
    let stored = &directory["data"]["roles"];
    let is_owned = |role: &Value| role["tags"][OWNER_TAG] == owner;
    for name in unlisted(&directory, owner, roles) {
        command("delete-role", json!({"name": name})).await.map_err(at(format!("role {name}")))?;
    }
    for (name, role) in roles {
        let trust = json!(role.trust).to_string();
        let statement = |(workspace, actions): (&String, &Vec<String>)| json!({"Effect": "Allow", "Action": actions, "Resource": arns.get(workspace.as_str())});
        let document = json!({"Version": "2012-10-17", "Statement": role.allow.iter().map(statement).collect::<Vec<_>>()}).to_string();
        let applied = async {
            match stored.get(name) {
                None => command("create-role", json!({"name": name, "trust": trust, "tags": {OWNER_TAG: owner}})).await?,
                Some(role) if is_owned(role) => command("update-trust", json!({"role": name, "trust": trust})).await?,
                Some(_) => return Err(ApplyError::ForeignRole.into()),
            };
            command("put-inline-policy", json!({"holder": {"kind": "role", "name": name}, "name": POLICY, "document": document})).await
        };
        applied.await.map_err(at(format!("role {name}")))?;
    }
    Ok(())
}
