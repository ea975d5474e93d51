//! `silences` and `silence/{id}`.

use super::error::Error;
use super::input;
use crate::ApiHandle;
use crate::access::{change, idempotency};
use crate::http::params::Params;
use crate::http::{etag, respond, user_json};
use crate::prometheus::listing::{self, ChargedBody};
use alerting::alertmanager::matchers::{MatcherSpec, compile};
use alerting::alertmanager::silence::{Silence, SilenceError, SilenceState};
use alerting::alertmanager::view::Page;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use meta::precondition::{Precondition, Version};
use model::Timestamp;
use model::time::format_time;
use rules::alertmanager::{self, Query, client};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use storage::read::memory::Claim;
use uuid::Uuid;

/// Size of the body of a silence, which leaves room for JSON escapes.
const BODY_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PostableSilence {
    id: Option<String>,
    matchers: Option<Vec<PostableMatcher>>,
    starts_at: Option<String>,
    ends_at: Option<String>,
    created_by: Option<String>,
    comment: Option<String>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PostableMatcher {
    name: String,
    value: String,
    is_regex: Option<bool>,
    is_equal: Option<bool>,
}

/// `POST silences`.
pub(super) async fn post(node: &ApiHandle, workspace: &str, body: Bytes, headers: &HeaderMap) -> Result<Response, Error> {
    if body.len() > BODY_BYTES_MAX {
        return Err(SilenceError::TooLarge { bytes: body.len() }.into());
    }
    let posted: PostableSilence = user_json::parse(&body).map_err(Error::malformed)?;
    let time = |name: &str, text: Option<String>| -> Result<Timestamp, Error> {
        Ok(input::time(name, Some(&text.ok_or_else(|| Error::missing(name))?))?.unwrap_or(0))
    };
    let convert = |PostableMatcher { name, value, is_regex, is_equal }| MatcherSpec {
        name,
        value,
        is_regex: is_regex.unwrap_or(false),
        is_equal: is_equal.unwrap_or(true),
    };
    let silence = Silence {
        matchers: posted.matchers.ok_or_else(|| Error::missing("matchers"))?.into_iter().map(convert).collect(),
        starts_at_ms: time("startsAt", posted.starts_at)?,
        ends_at_ms: time("endsAt", posted.ends_at)?,
        updated_at_ms: 0,
        created_by: posted.created_by.ok_or_else(|| Error::missing("createdBy"))?,
        comment: posted.comment.ok_or_else(|| Error::missing("comment"))?,
        annotations: posted.annotations.unwrap_or_default(),
    };
    let id = posted.id.filter(|id| !id.is_empty());
    let expected: Option<Vec<u64>> = match etag::precondition(headers) {
        Precondition::OneOf(versions) => Some(versions.iter().map(|version| version.0).collect()),
        other => (!other.holds(id.as_ref().map(|_| Version(0)))).then(Vec::new),
    };
    // The leader recognizes a client's repetition by this ID.
    let of_content = |versions| xxhash_rust::xxh3::xxh3_128(json!([id, versions, silence]).to_string().as_bytes()).to_be_bytes();
    let request = idempotency::id_bytes(headers).or_else(|| expected.as_ref().map(of_content));
    let new_id = request.map_or_else(Uuid::new_v4, |bytes| uuid::Builder::from_random_bytes(bytes).into_uuid()).to_string();
    let names_editor = id.is_some() && node.cluster().meta().get().level >= meta::LEVEL_CONSOLE;
    let editor = names_editor.then(|| change::author().unwrap_or_default().rsplit([':', '/']).next().unwrap_or_default().to_owned());
    let id = client::put_silence(node.rules(), workspace, id, new_id, silence, expected, editor).await??;
    Ok(respond::json(json!({ "silenceID": id }).to_string().into_bytes()))
}

async fn read(node: &ApiHandle, workspace: &str, query: Query) -> Result<(Page<(String, Silence)>, Timestamp), Error> {
    match client::read(node.rules(), workspace, query).await? {
        alertmanager::Response::Silences(page, now_ms) => Ok((page, now_ms)),
        other => Err(Error::of_response(other)),
    }
}

fn render(id: &str, silence: &Silence, state: SilenceState) -> Value {
    json!({
        "id": id,
        "status": {"state": state},
        "matchers": silence.matchers,
        "startsAt": format_time(silence.starts_at_ms),
        "endsAt": format_time(silence.ends_at_ms),
        "updatedAt": format_time(silence.updated_at_ms),
        "createdBy": silence.created_by,
        "comment": silence.comment,
        "annotations": silence.annotations,
    })
}

/// `GET silences`: the active ones by their end, the pending ones by their start, and the expired ones from the latest.
pub(super) async fn list(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let mut filter = input::matchers(params, "filter")?;
    if filter.iter().any(|matcher| matcher.is_regex) {
        filter = node.cluster().compute(move || compile(&filter).map(|_| filter)).await?.map_err(Error::bad_request)?;
    }
    let (active, pending, expired) = (input::flag(params, "active")?, input::flag(params, "pending")?, input::flag(params, "expired")?);
    let filter = &filter;
    let handler = |claim: Claim| async move {
        let mut silences = Vec::new();
        let mut after = None;
        loop {
            listing::anticipate_page(&claim)?;
            let (page, now_ms) = read(node, workspace, Query::Silences { filter: filter.clone(), after }).await?;
            after = page.items.last().map(|(id, _)| id.clone());
            for (id, silence) in page.items {
                let state = silence.state(now_ms);
                let (is_selected, rank) = match state {
                    SilenceState::Active => (active, silence.ends_at_ms),
                    SilenceState::Pending => (pending, silence.starts_at_ms),
                    SilenceState::Expired => (expired, -silence.ends_at_ms),
                };
                if is_selected {
                    claim.hold(silence.memory_bytes() as u64)?;
                    silences.push((state, rank, id, silence));
                }
            }
            if !page.has_more {
                break;
            }
        }
        let write = move || {
            silences.sort_by_key(|(state, rank, ..)| (*state, *rank));
            let mut body = ChargedBody::new(claim);
            body.push_text("[")?;
            silences.iter().try_for_each(|(state, _, id, silence)| body.push_element(&render(id, silence, *state)))?;
            body.push_text("]").map(|()| body)
        };
        Ok::<_, Error>(node.cluster().compute(write).await??)
    };
    listing::answer(node, handler).await
}

fn silence_id(text: &str) -> Result<String, Error> {
    Uuid::try_parse(text).map(|id| id.to_string()).map_err(|_| Error::wrong_type("silenceID in path", "uuid", text))
}

/// `GET silence/{id}`.
pub(super) async fn get(node: &ApiHandle, workspace: &str, id: &str) -> Result<Response, Error> {
    let (page, now_ms) = read(node, workspace, Query::Silence(silence_id(id)?)).await?;
    let (id, silence) = page.items.first().ok_or(SilenceError::NotFound)?;
    Ok(etag::tagged(respond::json(render(id, silence, silence.state(now_ms)).to_string().into_bytes()), Version(silence.version())))
}

/// `DELETE silence/{id}`, which expires it.
pub(super) async fn delete(node: &ApiHandle, workspace: &str, id: &str) -> Result<Response, Error> {
    client::expire_silence(node.rules(), workspace, silence_id(id)?).await??;
    Ok(Response::new(Body::empty()))
}
