//! Users, groups, roles, policies, keys and tokens over HTTP: `POST /access/{command}` with the fields of a
//! [`Command`] as JSON, `GET /access` for everything but secrets. A secret is shown once, in the answer to the command that made it.

use super::{Granted, condition, idempotency, namesakes};
use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{etag, respond};
use auth::Secret;
use auth::directory::{Command, Entity, Fact, Outcome};
use auth::id::{Id, IdKind};
use auth::policy::{PolicyDocument, PolicyKind};
use auth::token::ApiToken;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meta::conditional::Part;
use meta::{MetaCommand, MetaResponse};
use rand::RngExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// A smaller timestamp is in seconds, not in milliseconds.
const SECONDS_MAX: i64 = 100_000_000_000;
use std::collections::BTreeMap;
use storage::keys::secrets;

/// Seconds that a role's sessions last at most unless it is said.
const SESSION_MAX_S: u32 = 3600;
/// Bytes of a secret before base64: forty characters of it, as AWS's have.
const SECRET_BYTES: usize = 30;

/// A command, and what is shown of what it makes.
struct Made {
    command: Command,
    shown: Value,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewKey {
    user: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewToken {
    user: String,
    #[serde(default)]
    description: String,
    policy: Option<String>,
    /// Seconds from now.
    expires_s: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRole {
    name: String,
    trust: String,
    session_max_s: Option<u32>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

/// `POST /access/{command}`.
///
/// # Errors
/// 400 for what is no command, 404 and 409 as its names do or do not exist, 412 if its precondition does not hold.
pub async fn change(node: &ApiHandle, kind: &str, granted: &Granted, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let bytes = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let fields: Map<String, Value> =
        if bytes.is_empty() { Map::new() } else { crate::http::user_json::parse(&bytes).map_err(ApiError::bad_data)? };
    let unavailable = |reason: String| ApiError::new(ErrorType::Unavailable, reason);
    let now_ms = node.cluster().time().now().map_err(|e| unavailable(e.to_string()))?;
    let entropy = idempotency::id_bytes(&head.headers).unwrap_or_else(|| rand::rng().random());
    let Made { command, shown } = made(node, kind, fields, now_ms, entropy)?;
    check_effect(&command)?;
    let precondition = etag::precondition(&head.headers);
    let expectation = if precondition.is_none() { None } else { condition::expect(node, granted, precondition, part_of(&command)?) };
    let matching = namesakes::matching(node, &command).await?;
    let answer = condition::propose(node, expectation, MetaCommand::Access { command }).await.map_err(|e| unavailable(e.to_string()))?;
    match answer {
        MetaResponse::PreconditionFailed { reason } => Err(ApiError::new(ErrorType::PreconditionFailed, reason)),
        MetaResponse::Access { outcome } => {
            let mut body = json!({"status": "success", "changed": outcome == Outcome::Changed});
            if outcome == Outcome::Changed {
                body["data"] = shown;
            }
            if let Some(matching) = matching {
                body["matchingPolicies"] = json!(matching.policies);
                body["warnings"] = json!([matching.warning]);
            }
            Ok(respond::json(body.to_string().into_bytes()))
        }
        MetaResponse::AccessRefused { fact } => Err(refused(&fact)),
        other => Err(unavailable(format!("unexpected response: {other}"))),
    }
}

/// `GET /access`: the directory without secrets.
#[must_use]
pub fn show(node: &ApiHandle) -> Response {
    let meta = node.cluster().meta().get();
    let mut directory = serde_json::to_value(&meta.directory).unwrap_or_default();
    for (records, member) in [("keys", "sealed"), ("tokens", "hash")] {
        for record in directory[records].as_object_mut().into_iter().flat_map(Map::values_mut) {
            record.as_object_mut().map(|record| record.remove(member));
        }
    }
    directory.as_object_mut().map(|directory| directory.remove("ended_sessions"));
    directory["session_keys"] = json!(meta.directory.session_keys.keys().collect::<Vec<_>>());
    respond::json(json!({"status": "success", "data": directory}).to_string().into_bytes())
}

/// Returns the part of the state that the precondition of a command refers to.
fn part_of(command: &Command) -> Result<Part, ApiError> {
    match command {
        Command::PutPolicy { name, .. } | Command::DeletePolicy { name } => Ok(Part::Policy(name.clone())),
        Command::UpdateTrust { role, .. } => Ok(Part::Trust(role.clone())),
        _ => Err(ApiError::bad_data("only put-policy, delete-policy and update-trust take If-Match or If-None-Match")),
    }
}

/// Rejects a command that is meant to remove access and would remove none.
fn check_effect(command: &Command) -> Result<(), ApiError> {
    match command {
        Command::RevokeSessions { not_before_ms, .. } if (1..SECONDS_MAX).contains(not_before_ms) => {
            Err(ApiError::bad_data("not_before_ms is before 1974 and would end no session; give the time in milliseconds"))
        }
        Command::CreateRole { trust, .. } | Command::UpdateTrust { trust, .. } => {
            let parsed = PolicyDocument::parse(PolicyKind::Trust, trust).ok();
            parsed.as_ref().and_then(|parsed| parsed.policy().issuer_of_idle_denial()).map_or(Ok(()), |issuer| {
                let needs = "that issuer as its Federated principal, and the action sts:AssumeRoleWithWebIdentity";
                Err(ApiError::bad_data(format_args!("trust: a Deny that tests claims of {issuer} needs {needs}")))
            })
        }
        _ => policy_of(command).as_ref().and_then(|parsed| parsed.policy().misspelt_denial()).map_or(Ok(()), |arn| {
            let kinds = "workspace/ID and rulegroupsnamespace/ID/NAME";
            Err(ApiError::bad_data(format_args!("policy: the Deny on {arn} matches nothing; the resources are {kinds}")))
        }),
    }
}

/// Returns the identity policy in a command. The directory reports one that does not parse.
fn policy_of(command: &Command) -> Option<PolicyDocument> {
    match command {
        Command::PutPolicy { document, .. }
        | Command::PutInlinePolicy { document, .. }
        | Command::CreateToken { policy: Some(document), .. } => PolicyDocument::parse(PolicyKind::Identity, document).ok(),
        _ => None,
    }
}

fn refused(fact: &Fact) -> ApiError {
    let kind = match fact {
        Fact::NotFound { .. } => ErrorType::NotFound,
        Fact::Exists { entity: entity @ (Entity::Token | Entity::AccessKey), name } => {
            let remedy = "its secret cannot be shown again, so delete it and create another";
            return ApiError::bad_data(format_args!("an earlier request has created the {entity} {name}; {remedy}"));
        }
        _ => ErrorType::BadData,
    };
    ApiError::new(kind, fact.to_string())
}

/// `entropy` becomes the ID of a key or token.
fn made(node: &ApiHandle, kind: &str, mut fields: Map<String, Value>, now_ms: i64, entropy: [u8; 16]) -> Result<Made, ApiError> {
    let credential_id = |kind| Id::new(kind, std::array::from_fn(|index| entropy[index]));
    let plain = |command| Made { command, shown: Value::Null };
    // A spelling with underscores must not reach the raw command, whose IDs and secrets the caller would choose.
    Ok(match kind.replace('_', "-").as_str() {
        "create-user" => {
            let NewUser { name, tags } = read(fields)?;
            let id = new_id(IdKind::User);
            plain(Command::CreateUser { name, id, tags, now_ms })
        }
        "create-access-key" => {
            let NewKey { user } = read(fields)?;
            let (id, secret) = (credential_id(IdKind::AccessKey), STANDARD.encode(rand::rng().random::<[u8; SECRET_BYTES]>()));
            let shown = json!({"accessKeyId": id.as_str(), "secretAccessKey": secret});
            let sealed = secrets::seal(node.storage().keys(), &id, &Secret::from(secret.as_str()));
            Made { command: Command::CreateAccessKey { user, id, sealed, now_ms }, shown }
        }
        "create-token" => {
            let NewToken { user, description, policy, expires_s } = read(fields)?;
            let token = ApiToken::new(credential_id(IdKind::Token), rand::rng().random());
            let shown = json!({"id": token.id.as_str(), "token": String::from_utf8_lossy(token.expose().expose())});
            let (id, hash) = (token.id.clone(), token.hash());
            let expires_ms = expires_s.map(|seconds| now_ms + i64::from(seconds) * 1000);
            Made { command: Command::CreateToken { user, id, hash, description, policy, expires_ms, now_ms }, shown }
        }
        "create-role" => {
            let NewRole { name, trust, session_max_s, tags } = read(fields)?;
            let (id, session_max_s) = (new_id(IdKind::Role), session_max_s.unwrap_or(SESSION_MAX_S));
            plain(Command::CreateRole { name, id, trust, session_max_s, tags, now_ms })
        }
        "rotate-session-key" => plain(secrets::session_key(node.storage())),
        // Ids and secrets are made here alone.
        "add-session-key" | "end-session" => return Err(ApiError::bad_data("no such command")),
        kind => {
            if kind == "create-group" {
                fields.insert("now_ms".to_owned(), json!(now_ms));
            }
            fields.insert("kind".to_owned(), json!(kind.replace('-', "_")));
            plain(read(fields)?)
        }
    })
}

fn read<T: DeserializeOwned>(fields: Map<String, Value>) -> Result<T, ApiError> {
    crate::http::user_json::read(Value::Object(fields)).map_err(ApiError::bad_data)
}

fn new_id(kind: IdKind) -> Id {
    Id::new(kind, rand::rng().random())
}
