//! Signing in to the web UI and out of it. [`auth::console`] describes a session.

mod error;
mod provider;
mod sso;

pub(super) use provider::Provider;

use super::Trail;
use super::gate::credentials_of;
use crate::ApiHandle;
use crate::http::asker::OverTls;
use crate::http::respond;
use crate::routes::SignInEndpoint;
use auth::Credentials;
use auth::console::{Begun, Entropy, SCHEME, cookie_name};
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, ORIGIN, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request};
use axum::response::{IntoResponse, Response};
use cluster::meta_client::propose;
use error::SignInError;
use meta::{MetaCommand, MetaResponse};
use model::Timestamp;
use rand::RngExt;
use serde_json::{Value, json};

pub(crate) async fn answer(node: &ApiHandle, endpoint: SignInEndpoint, request: Request<Body>, trail: &mut Trail) -> Response {
    let (head, body) = request.into_parts();
    let answered = match endpoint {
        _ if !node.gate().is_on() => Err(SignInError::NoAccessControl),
        SignInEndpoint::BeginSession => begin(node, &head, trail),
        SignInEndpoint::EndSession => end(node, &head).await,
        SignInEndpoint::DescribeSingleSignOn => sso::describe(node).await,
        SignInEndpoint::CompleteSingleSignOn => sso::complete(node, &head, body, trail).await,
    };
    let mut response = answered.into_response();
    if endpoint == SignInEndpoint::EndSession {
        set_cookie(&mut response, &head, "", Some(0));
    }
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// `POST /session`. The gate has verified the credentials. The cookie ends when the browser is closed.
fn begin(node: &ApiHandle, head: &Parts, trail: &mut Trail) -> Result<Response, SignInError> {
    let credentials = credentials_of(head).map_err(|_| SignInError::NoSession)?;
    let now_ms = node.cluster().clock().now_ms();
    let until_ms = latest_end_ms(node, now_ms);
    let begun =
        node.gate().with_view(node, &node.cluster().meta().get(), |view| view.begin_session(&credentials, now_ms, until_ms, entropy()))?;
    trail.details.issued_key_id = Some(begun.id.clone());
    Ok(session_response(head, &begun, now_ms, false))
}

/// `DELETE /session`.
async fn end(node: &ApiHandle, head: &Parts) -> Result<Response, SignInError> {
    let Ok(Credentials::Console(presented)) = credentials_of(head) else { return Err(SignInError::NoSession) };
    let not_ended = |reason: String| SignInError::NotEnded { reason };
    let now_ms = node.cluster().time().now().map_err(|error| not_ended(error.to_string()))?;
    let command = node.gate().with_view(node, &node.cluster().meta().get(), |view| view.end_session(&presented, now_ms));
    let command = command.ok_or(SignInError::NoSession)?;
    match propose(node.cluster(), MetaCommand::Access { command }).await.map_err(|error| not_ended(error.to_string()))? {
        MetaResponse::Access { .. } => Ok(success(&Value::Null)),
        MetaResponse::AccessRefused { fact } => Err(not_ended(fact.to_string())),
        other => Err(not_ended(format!("unexpected response: {other}"))),
    }
}

fn entropy() -> Entropy {
    let mut random = rand::rng();
    Entropy(random.random(), random.random(), random.random())
}

fn latest_end_ms(node: &ApiHandle, now_ms: Timestamp) -> Timestamp {
    now_ms.saturating_add(i64::try_from(node.cluster().config().auth.session_duration.as_millis()).unwrap_or(i64::MAX))
}

fn success(data: &Value) -> Response {
    respond::json(json!({"status": "success", "data": data}).to_string().into_bytes())
}

/// The response has the remaining time rather than the end, because the clock of a browser can be wrong.
fn session_response(head: &Parts, begun: &Begun, now_ms: Timestamp, is_persistent: bool) -> Response {
    let left_ms = begun.principal.expires_ms.unwrap_or(now_ms).saturating_sub(now_ms);
    let authorization = format!("{SCHEME} {}", String::from_utf8_lossy(begun.token.expose()));
    let mut response = success(&json!({"authorization": authorization, "expiresInMs": left_ms}));
    set_cookie(&mut response, head, &String::from_utf8_lossy(begun.cookie.expose()), is_persistent.then_some(left_ms / 1000 + 1));
    response
}

/// The cookie has no `Path`, so the browser takes the directory of the request, with the path prefix of a proxy.
fn set_cookie(response: &mut Response, head: &Parts, value: &str, age_max_s: Option<i64>) {
    let origin = head.headers.get(ORIGIN).map(HeaderValue::as_bytes).unwrap_or_default();
    // A proxy may have terminated TLS.
    let secure =
        if origin.starts_with(b"https://") || (origin.is_empty() && head.extensions.get::<OverTls>().is_some()) { "; Secure" } else { "" };
    let age = age_max_s.map(|seconds| format!("; Max-Age={seconds}")).unwrap_or_default();
    if let Ok(mut cookie) = HeaderValue::try_from(format!("{}={value}; HttpOnly; SameSite=Lax{secure}{age}", cookie_name(origin))) {
        cookie.set_sensitive(true);
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
}
