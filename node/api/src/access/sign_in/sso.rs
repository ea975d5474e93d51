//! Single sign-on by the authorization code flow of OpenID Connect.
//!
//! The browser tab keeps the state, the PKCE verifier and the secret of the nonce, so each request may reach another node. The node
//! redeems the code and verifies the ID token. The browser sees neither the client secret nor a token of the provider.

use super::error::SignInError;
use super::provider::{Authorization, Provider};
use super::{entropy, latest_end_ms, session_response, success};
use crate::ApiHandle;
use crate::access::gate::{environment, is_worth_another_look};
use crate::access::issuers::Renewal;
use crate::access::{Trail, body};
use crate::http::extract::ReadLimits;
use auth::audit::Who;
use auth::console::{BeginError, Person};
use auth::policy::UnclearGroups;
use auth::sts::TokenError;
use auth::{Action, Resource};
use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use model::limits::REQUEST_BODY_TIMEOUT;
use rand::RngExt;
use serde::Deserialize;
use serde_json::json;

const BODY_LIMITS: ReadLimits = ReadLimits { bytes: 64 << 10, time: REQUEST_BODY_TIMEOUT };
/// The message about an account without a role lists this many groups.
const GROUPS_SHOWN_MAX: usize = 20;

#[derive(Deserialize)]
#[serde(untagged)]
enum Step {
    Code(Authorization),
    Choice { ticket: String, role: String },
}

/// `GET /sso`.
pub(super) async fn describe(node: &ApiHandle) -> Result<Response, SignInError> {
    let provider = node.gate().provider.as_ref().ok_or(SignInError::NotConfigured)?;
    let discovered = provider.discovered().await?;
    let scopes: Vec<&str> = std::iter::once("openid").chain(provider.config.scopes.iter().map(String::as_str)).collect();
    Ok(success(&json!({
        "issuer": provider.config.issuer,
        "clientId": provider.config.client_id,
        "scope": scopes.join(" "),
        "authorizationEndpoint": discovered.endpoints.authorization_endpoint,
        "returnsIssuer": discovered.endpoints.authorization_response_iss_parameter_supported,
    })))
}

/// `POST /sso`.
pub(super) async fn complete(node: &ApiHandle, head: &Parts, body: Body, trail: &mut Trail) -> Result<Response, SignInError> {
    let provider = node.gate().provider.as_ref().ok_or(SignInError::NotConfigured)?;
    trail.action = Some(Action::AssumeRoleWithWebIdentity);
    let result = sign_in(node, provider, head, body, trail).await;
    result.inspect_err(|error| trail.deny_as(error.code()))
}

async fn sign_in(node: &ApiHandle, provider: &Provider, head: &Parts, body: Body, trail: &mut Trail) -> Result<Response, SignInError> {
    let (bytes, _charged) = body::read(node, None, &head.headers, body, BODY_LIMITS).await.map_err(SignInError::Refused)?;
    let gate = node.gate();
    let (person, mut roles) = match serde_json::from_slice::<Step>(&bytes).map_err(|_| SignInError::Malformed)? {
        Step::Code(authorization) => (identify(node, provider, &authorization).await?, Vec::new()),
        Step::Choice { ticket, role } => {
            let person = gate.with_view(node, &node.cluster().meta().get(), |view| view.redeem(&ticket, node.cluster().clock().now_ms()));
            (person.ok_or(SignInError::Ticket)?, vec![role])
        }
    };
    trail.details.set_web_identity(&person.identity.issuer, &person.identity.subject);
    trail.details.add_target("session", &person.name);
    let environment = environment(node, head);
    let trusting = || gate.with_view(node, &node.cluster().meta().get(), |view| view.roles_for(&person, &environment));
    if roles.is_empty() {
        roles = trusting();
    }
    // Another node may have created the role a moment ago.
    if roles.is_empty() && is_worth_another_look(node, &person.identity.subject).await.map_err(SignInError::Refused)? {
        roles = trusting();
    }
    let meta = node.cluster().meta().get();
    match roles.as_slice() {
        [] => Err(SignInError::NoRole { name: person.name.clone(), groups: groups_of(&person) }),
        [role] => {
            trail.details.add_target("role", role);
            let until_ms = latest_end_ms(node, environment.now_ms);
            let begun = gate.with_view(node, &meta, |view| view.begin_role_session(&person, role, &environment, until_ms, entropy()))?;
            trail.concerns(&Resource::Named(gate.home().role(role)));
            trail.who = Who::known(&begun.principal, gate.home());
            trail.details.issued_key_id = Some(begun.id.clone());
            Ok(session_response(head, &begun, environment.now_ms, true))
        }
        _ => {
            let ticket = gate.with_view(node, &meta, |view| view.ticket_for(&person, rand::rng().random())).map_err(BeginError::Seal)?;
            // The request that chooses the role is recorded.
            trail.is_kept = false;
            Ok(success(&json!({"name": person.name, "roles": roles, "ticket": ticket})))
        }
    }
}

async fn identify(node: &ApiHandle, provider: &Provider, authorization: &Authorization) -> Result<Person, SignInError> {
    let tokens = provider.exchange(authorization).await?;
    let issuers = node.gate().issuers();
    let (issuer, client_id) = (&provider.config.issuer, &provider.config.client_id);
    let verify =
        || Person::verify(&issuers.current(), issuer, client_id, &tokens.id, &authorization.nonce_secret, node.cluster().clock().now_ms());
    let verified = match verify() {
        Err(TokenError::UnknownKey { issuer } | TokenError::NoKeys { issuer }) => match issuers.renew(&issuer).await {
            Renewal::Current => verify(),
            Renewal::Failed => Err(TokenError::NoKeys { issuer }),
        },
        verified => verified,
    };
    let mut person = verified?;
    if let Some(access_token) = tokens.access.filter(|_| person.identity.lacks_claims()) {
        // A failure leaves the claims unknown, which only narrows the roles. Roles that test none keep working.
        let response = provider.user_info(access_token).await.transpose();
        if let Some(result) = response {
            let claims = result.inspect_err(|error| tracing::warn!(%error, "cannot read the claims that the ID token lacks"));
            person.identity.add_user_info(&claims.unwrap_or_default(), &provider.config.groups_claim);
        }
    }
    Ok(person)
}

fn groups_of(person: &Person) -> String {
    match person.identity.groups.as_deref() {
        None if matches!(person.identity.unclear_groups, Some(UnclearGroups::Joined(_))) => {
            "its groups are one text with commas; configure the provider to send a list".to_owned()
        }
        None => "neither the ID token nor UserInfo lists its groups".to_owned(),
        Some([]) => "no groups".to_owned(),
        Some(groups) if groups.len() > GROUPS_SHOWN_MAX => format!("{} groups", groups.len()),
        Some(groups) => format!("groups: {}", groups.join(", ")),
    }
}
