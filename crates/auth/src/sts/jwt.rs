//! Tokens of web identities: JSON Web Tokens (RFC 7519) of issuers that are configured, and of no other.

use super::keys::{Algorithm, PublicKeys};
use crate::policy::{UnclearGroups, WebIdentity};
use crate::text;
use model::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Characters of a token at most.
const TOKEN_CHARS_MAX: usize = 20_000;
/// How far the issuer's clock and ours may be apart, in milliseconds.
const LEEWAY_MS: f64 = 60_000.0;
const SUBJECT_BYTES_MAX: usize = 1_024;
/// The audience of tokens that are meant for STS.
pub const DEFAULT_AUDIENCE: &str = "sts.amazonaws.com";
/// The usual claim with the groups of a person.
pub const DEFAULT_GROUPS_CLAIM: &str = "groups";

/// Why a token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is not a token.
    #[error("The ID Token provided is not a valid JWT")]
    Malformed,
    /// It exceeds the length limit.
    #[error("The ID Token has more than {TOKEN_CHARS_MAX} characters; configure the provider to send fewer groups or claims")]
    TooLong,
    /// Its algorithm is not accepted, or it demands what is not understood here.
    #[error("Token signature algorithm is not supported")]
    Algorithm,
    /// Its issuer is not configured.
    #[error("No OpenIDConnect provider found in your account for the issuer of the token")]
    UnknownIssuer,
    /// The issuer's keys are not known yet.
    #[error("The keys of the issuer {issuer} are not available")]
    NoKeys {
        /// Whose.
        issuer: String,
    },
    /// The issuer has no such key. Its keys may have changed since they were read.
    #[error("Couldn't retrieve verification key from your identity provider {issuer}")]
    UnknownKey {
        /// Whose.
        issuer: String,
    },
    /// The signature does not fit.
    #[error("Token signature invalid")]
    Signature,
    /// It is for someone else.
    #[error("Incorrect token audience")]
    Audience,
    /// It answers another sign-in.
    #[error("Incorrect token nonce")]
    Nonce,
    /// It has ended.
    #[error("Token expired")]
    Expired,
    /// It has not begun, or was issued in the future.
    #[error("Token is not valid yet")]
    NotYet,
}

impl TokenError {
    /// AWS's code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Malformed
            | Self::TooLong
            | Self::Algorithm
            | Self::UnknownIssuer
            | Self::UnknownKey { .. }
            | Self::Signature
            | Self::Audience
            | Self::Nonce => "InvalidIdentityToken",
            Self::NoKeys { .. } => "IDPCommunicationError",
            Self::Expired => "ExpiredTokenException",
            Self::NotYet => "IDPRejectedClaim",
        }
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::NotYet => 403,
            // AWS answers 400, which only some of its SDKs retry.
            Self::NoKeys { .. } => 503,
            _ => 400,
        }
    }
}

/// An issuer of web identities.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// What tokens must say in `iss`, to the letter.
    pub url: String,
    /// For whom tokens may be issued.
    pub audiences: Vec<String>,
    /// The claim with the groups. If there is none of this name, dots separate the names of nested claims.
    pub groups_claim: String,
    /// Its keys; none until they are read.
    pub keys: Option<PublicKeys>,
}

/// The issuers that are configured.
#[derive(Clone, Debug, Default)]
pub struct Issuers(BTreeMap<String, Issuer>);

/// A token that was verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedToken {
    /// Whom it vouches for.
    pub identity: WebIdentity,
    /// The one of its audiences that is accepted.
    pub audience: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood: none is.
    crit: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audiences,
    exp: f64,
    nbf: Option<f64>,
    iat: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audiences {
    One(String),
    Many(Vec<String>),
}

impl Audiences {
    fn into_vec(self) -> Vec<String> {
        match self {
            Self::One(audience) => vec![audience],
            Self::Many(audiences) => audiences,
        }
    }
}

fn json<T: for<'d> Deserialize<'d>>(part: &str) -> Result<T, TokenError> {
    let bytes = text::from_base64_url(part).ok_or(TokenError::Malformed)?;
    serde_json::from_slice(&bytes).map_err(|_| TokenError::Malformed)
}

impl Issuers {
    /// Takes issuers; of several with one URL the last counts.
    #[must_use]
    pub fn new(issuers: impl IntoIterator<Item = Issuer>) -> Self {
        Self(issuers.into_iter().map(|issuer| (issuer.url.clone(), issuer)).collect())
    }

    /// The same with this issuer in the place of the one with its URL.
    #[must_use]
    pub fn with(&self, issuer: Issuer) -> Self {
        let mut all = self.clone();
        all.0.insert(issuer.url.clone(), issuer);
        all
    }

    /// Verifies a token. Costs its length and one signature.
    ///
    /// # Errors
    /// What is wrong with it. [`TokenError::UnknownKey`] may go away when the issuer's keys are read again.
    pub fn verify(&self, token: &str, now_ms: Timestamp) -> Result<VerifiedToken, TokenError> {
        let (issuer, identity, _) = self.verify_signed(token, None, now_ms)?;
        let audience = identity.audiences.iter().find(|audience| issuer.audiences.contains(audience)).cloned();
        Ok(VerifiedToken { identity, audience: audience.ok_or(TokenError::Audience)? })
    }

    /// Verifies a token that `issuer` must have issued for `client_id`. The audiences of STS do not count. Also returns all claims.
    pub(crate) fn verify_for_client(
        &self,
        token: &str,
        issuer: &str,
        client_id: &str,
        now_ms: Timestamp,
    ) -> Result<(WebIdentity, Value), TokenError> {
        let (_, identity, claims) = self.verify_signed(token, Some(issuer), now_ms)?;
        if identity.audiences.iter().any(|audience| audience == client_id) { Ok((identity, claims)) } else { Err(TokenError::Audience) }
    }

    /// Verifies everything but the audience.
    fn verify_signed(&self, token: &str, only: Option<&str>, now_ms: Timestamp) -> Result<(&Issuer, WebIdentity, Value), TokenError> {
        let token = token.trim();
        if token.len() > TOKEN_CHARS_MAX {
            return Err(TokenError::TooLong);
        }
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, payload) = message.split_once('.').filter(|(_, claims)| !claims.contains('.')).ok_or(TokenError::Malformed)?;
        let header: Header = json(header)?;
        let algorithm = Algorithm::parse(&header.alg).filter(|_| header.crit.is_none()).ok_or(TokenError::Algorithm)?;
        let signature = text::from_base64_url(signature).ok_or(TokenError::Malformed)?;
        let claims: Claims = json(payload)?;
        let issuer = self.0.get(&claims.iss).filter(|_| only.is_none_or(|url| url == claims.iss)).ok_or(TokenError::UnknownIssuer)?;
        let keys = issuer.keys.as_ref().ok_or_else(|| TokenError::NoKeys { issuer: issuer.url.clone() })?;
        match keys.verify(header.kid.as_deref(), algorithm, message.as_bytes(), &signature) {
            None => return Err(TokenError::UnknownKey { issuer: issuer.url.clone() }),
            Some(false) => return Err(TokenError::Signature),
            Some(true) => {}
        }
        claims.check_times(now_ms)?;
        let all: Value = json(payload).unwrap_or_default();
        Ok((issuer, claims.identity(issuer, &all)?, all))
    }
}

impl Claims {
    fn check_times(&self, now_ms: Timestamp) -> Result<(), TokenError> {
        let now_ms = now_ms as f64;
        let is_ended = now_ms >= self.exp * 1000.0 + LEEWAY_MS;
        // A time that is no number compares with nothing, so it is asked for what must hold.
        if !self.exp.is_finite() || is_ended {
            return Err(TokenError::Expired);
        }
        let has_begun = |seconds: Option<f64>| seconds.is_none_or(|seconds| seconds * 1000.0 <= now_ms + LEEWAY_MS);
        if has_begun(self.nbf) && has_begun(self.iat) { Ok(()) } else { Err(TokenError::NotYet) }
    }

    fn identity(self, issuer: &Issuer, all: &Value) -> Result<WebIdentity, TokenError> {
        if self.sub.is_empty() || self.sub.len() > SUBJECT_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let url = issuer.url.as_str();
        let name = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).unwrap_or(url).to_owned();
        let (groups, unclear_groups) = split(groups(all, &issuer.groups_claim));
        Ok(WebIdentity { issuer: name, subject: self.sub, audiences: self.aud.into_vec(), groups, unclear_groups, email: email(all) })
    }
}

impl WebIdentity {
    /// Whether its token lacks a claim that trust policies can test. A provider may send an empty list of groups in place of none.
    #[must_use]
    pub fn lacks_claims(&self) -> bool {
        self.groups.as_ref().is_none_or(Vec::is_empty) || self.email.is_none()
    }

    /// Adds the claims that its token lacks from a UserInfo response. A response about another subject is ignored, as OpenID Connect
    /// Core 5.3.2 requires. `claims` is null if the request has failed.
    pub fn add_user_info(&mut self, claims: &Value, groups_claim: &str) {
        let own = Some(claims).filter(|claims| claims["sub"].as_str() == Some(self.subject.as_str()));
        let told = own.map(|claims| groups(claims, groups_claim));
        let is_replaced = match (&self.unclear_groups, &told) {
            (Some(UnclearGroups::Joined(_)), _) | (_, Some(Ok(None))) | (Some(_), None) => false,
            // The token shows that there are groups, so an empty list is incomplete.
            (Some(UnclearGroups::Unreadable), Some(Ok(Some(groups)))) => !groups.is_empty(),
            // The token's empty list stands only if the response is valid and says nothing about groups.
            _ => self.groups.as_ref().is_none_or(Vec::is_empty),
        };
        if is_replaced {
            (self.groups, self.unclear_groups) = told.map(split).unwrap_or_default();
        }
        self.email = self.email.take().or_else(|| email(own?));
    }
}

/// Returns the email address if the issuer has verified it. Amazon Cognito sends the flag as a text.
fn email(claims: &Value) -> Option<String> {
    let is_verified = claims["email_verified"].as_bool() == Some(true) || claims["email_verified"].as_str() == Some("true");
    claims["email"].as_str().filter(|email| is_verified && !email.is_empty()).map(str::to_owned)
}

/// Reads the groups of a token or a UserInfo response. Returns `None` if the claim is missing.
fn groups(claims: &Value, name: &str) -> Result<Option<Vec<String>>, UnclearGroups> {
    // Entra ID replaces a long list with a reference in `_claim_names`, or with `hasgroups`.
    let is_elsewhere = name.split('.').take(1).chain([name]).any(|name| claims["_claim_names"].get(name).is_some());
    if is_elsewhere || (name == DEFAULT_GROUPS_CLAIM && claims["hasgroups"] == true) {
        return Err(UnclearGroups::Unreadable);
    }
    let list = match claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |parent, part| &parent[part])) {
        Value::Null => return Ok(None),
        Value::String(text) if text.contains(',') => return Err(UnclearGroups::Joined(text.clone())),
        Value::Array(list) => list.as_slice(),
        one => std::slice::from_ref(one),
    };
    let texts: Option<Vec<String>> = list.iter().filter(|group| *group != "").map(|group| group.as_str().map(str::to_owned)).collect();
    texts.map(Some).ok_or(UnclearGroups::Unreadable)
}

fn split(groups: Result<Option<Vec<String>>, UnclearGroups>) -> (Option<Vec<String>>, Option<UnclearGroups>) {
    groups.map_or_else(|unclear| (None, Some(unclear)), |groups| (groups, None))
}
