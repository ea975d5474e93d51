//! STS: temporary credentials and who one is, at the root of the listener, where AWS's clients ask for them.

use super::gate::{environment, is_worth_another_look};
use super::issuers::Renewal;
use super::{Refusal, Trail};
use crate::ApiHandle;
use crate::http::extract::ReadLimits;
use crate::http::respond;
use auth::audit::Who;
use auth::sigv4::Service;
use auth::sts::{FORM_BYTES_MAX, GRANT_ENTROPY_BYTES, Reply, StsError, StsRequest, TokenError, error_xml};
use auth::{Action, AuthError, Resource};
use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderValue, Method, Request, StatusCode};
use axum::response::Response;
use futures::TryFutureExt;
use model::limits::REQUEST_BODY_TIMEOUT;
use rand::RngExt;

/// `POST /`, and `GET /` for presigned requests.
pub async fn answer(node: &ApiHandle, request: Request<Body>, trail: &mut Trail) -> Response {
    let id = trail.id;
    let (status, xml) = match serve(node, request, trail).await {
        Ok(reply) => {
            trail.granted(&reply);
            (StatusCode::OK, reply.to_xml(node.gate().home(), id))
        }
        Err(error) => {
            trail.deny_as(error.code());
            (StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST), error_xml(&error, id))
        }
    };
    let mut response = respond::text(status, xml);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    response
}

async fn serve(node: &ApiHandle, request: Request<Body>, trail: &mut Trail) -> Result<Reply, StsError> {
    let (head, body) = request.into_parts();
    let limits = ReadLimits { bytes: FORM_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    let (bytes, _charged) = super::body::read(node, None, &head.headers, body, limits).await.map_err(error_of)?;
    let form = if head.method == Method::GET { head.uri.query().unwrap_or("").as_bytes() } else { &bytes };
    let parsed = StsRequest::parse(form)?;
    let (action, role) = match &parsed {
        StsRequest::AssumeRole(request) => (Action::AssumeRole, Some(&request.role)),
        StsRequest::AssumeRoleWithWebIdentity(request) => (Action::AssumeRoleWithWebIdentity, Some(&request.session.role)),
        StsRequest::GetCallerIdentity => (Action::GetCallerIdentity, None),
    };
    trail.action = Some(action);
    trail.concerns(&role.map_or(Resource::Any, |role| role.clone().into()));
    let environment = environment(node, &head);
    let entropy: [u8; GRANT_ENTROPY_BYTES] = rand::rng().random();
    let gate = node.gate();
    if !gate.is_on() && parsed == StsRequest::GetCallerIdentity {
        let (arn, account) = (gate.home().root(), gate.home().account.clone());
        return Ok(Reply::GetCallerIdentity { arn, user_id: account.clone(), account });
    }
    let identify =
        || parsed.is_signed().then(|| gate.identify(node, &node.cluster().meta().get(), &head, &bytes, Service::Sts)).transpose();
    // A sender that starts exits if it gets no session, and another node may have created its key or role a moment ago.
    let is_stale = || is_worth_another_look(node, (head.headers.get(AUTHORIZATION), form)).map_err(error_of);
    let mut identified = identify();
    if matches!(identified, Err(Refusal::Credentials(AuthError::Unrecognized))) && is_stale().await? {
        identified = identify();
    }
    let principal = identified.map_err(error_of)?;
    if let Some(principal) = &principal {
        trail.who = Who::known(principal, gate.home());
    }
    let mut answer = || {
        let issuers = gate.issuers().current();
        trail.presented(&parsed, &issuers, environment.now_ms);
        gate.with_view(node, &node.cluster().meta().get(), |view| view.answer(&issuers, &parsed, principal.as_ref(), &environment, entropy))
    };
    let answered = match answer() {
        Err(StsError::Token(TokenError::UnknownKey { issuer } | TokenError::NoKeys { issuer })) => {
            match gate.issuers().renew(&issuer).await {
                Renewal::Current => answer(),
                Renewal::Failed => Err(TokenError::NoKeys { issuer }.into()),
            }
        }
        answered => answered,
    };
    if matches!(answered, Err(StsError::AccessDenied { .. } | StsError::NoSessionKey)) && is_stale().await? { answer() } else { answered }
}

fn error_of(refusal: Refusal) -> StsError {
    match refusal {
        Refusal::Credentials(error) | Refusal::CredentialsForNow(error) => StsError::Auth(error),
        Refusal::Busy(_) => StsError::Busy,
        Refusal::PathForm | Refusal::Denied(_) | Refusal::Body(_) | Refusal::TooManyWorkspaces { .. } => StsError::NotForm,
    }
}
