//! Single sign-on: from an ID token to a session of a role.

use super::{Basis, BeginError, Begun, Entropy};
use crate::policy::{Environment, WebIdentity};
use crate::session::{SEAL_ENTROPY_BYTES, SealError, Sealed};
use crate::sts::{Issuers, TokenError};
use crate::{View, text};
use model::Timestamp;
use serde::{Deserialize, Serialize};

/// How long a person has to choose a role.
const CHOICE_MS: i64 = 5 * 60_000;
/// As for the session names of STS.
const NAME_CHARS_MAX: usize = 64;

/// Someone whom the identity provider has authenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// What trust policies see.
    pub identity: WebIdentity,
    /// The name of the session: the verified email address, else the user name, else the subject.
    pub name: String,
    verified_ms: Timestamp,
}

impl Sealed for Person {
    const PURPOSE: &'static [u8] = b"flotilla role choice 1\0";
    const CHARS_MAX: usize = 32_768;
}

impl Person {
    /// Verifies an ID token as OpenID Connect Core 3.1.3.7 requires. The nonce must be the hash of `nonce_secret`, so that knowing the
    /// address of the authorization request is not enough to redeem its code.
    ///
    /// # Errors
    /// What is wrong with the token.
    pub fn verify(
        issuers: &Issuers,
        issuer: &str,
        client_id: &str,
        token: &str,
        nonce_secret: &str,
        now_ms: Timestamp,
    ) -> Result<Self, TokenError> {
        let (identity, claims) = issuers.verify_for_client(token, issuer, client_id, now_ms)?;
        let is_other_party = claims.get("azp").map_or(identity.audiences.len() > 1, |party| party.as_str() != Some(client_id));
        if is_other_party {
            return Err(TokenError::Audience);
        }
        if claims["nonce"].as_str() != Some(text::hash(nonce_secret.as_bytes()).as_str()) {
            return Err(TokenError::Nonce);
        }
        let user_name = claims["preferred_username"].as_str().filter(|name| !name.is_empty());
        let name = identity.email.as_deref().or(user_name).unwrap_or(&identity.subject);
        let name = name.chars().take(NAME_CHARS_MAX).map(|c| if c.is_ascii_alphanumeric() || "+=,.@-".contains(c) { c } else { '_' });
        let name = name.collect();
        Ok(Self { identity, name, verified_ms: now_ms })
    }
}

impl View<'_> {
    /// Returns the roles whose trust policies accept `person`. Evaluates the trust policy of every role.
    #[must_use]
    pub fn roles_for(&self, person: &Person, environment: &Environment<'_>) -> Vec<String> {
        self.directory.roles.iter().filter(|(_, role)| role.trusts(&person.identity, environment)).map(|(name, _)| name.clone()).collect()
    }

    /// Seals `person` into a ticket, with which any node continues the sign-in after the choice of a role.
    ///
    /// # Errors
    /// See [`SealError`].
    pub fn ticket_for(&self, person: &Person, entropy: [u8; SEAL_ENTROPY_BYTES]) -> Result<String, SealError> {
        self.sessions.seal_value(person, entropy)
    }

    /// Opens a ticket. Returns `None` if it has expired or is not one.
    #[must_use]
    pub fn redeem(&self, ticket: &str, now_ms: Timestamp) -> Option<Person> {
        self.sessions.open_value::<Person>(ticket).filter(|person| now_ms < person.verified_ms.saturating_add(CHOICE_MS))
    }

    /// Begins a session of `role`. It lasts until `until_ms`, or for the role's maximum duration if that is shorter.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub fn begin_role_session(
        &self,
        person: &Person,
        role: &str,
        environment: &Environment<'_>,
        until_ms: Timestamp,
        entropy: Entropy,
    ) -> Result<Begun, BeginError> {
        let found = self.directory.roles.get(role).filter(|found| found.trusts(&person.identity, environment));
        let found = found.ok_or(BeginError::NotTrusted)?;
        // The session dates from the verification, so that revoking the role's sessions also revokes open tickets.
        let until_ms = until_ms.min(person.verified_ms.saturating_add(i64::from(found.session_max_s) * 1000));
        let basis = Basis::Role { role: role.to_owned(), role_id: found.id.clone(), name: person.name.clone() };
        self.begin(basis, person.verified_ms, until_ms, entropy)
    }
}
