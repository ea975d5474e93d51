//! Sessions of the web UI, which all tabs of a browser share.
//!
//! A request needs both parts of a session: the sealed token in `Authorization: Session TOKEN`, and a random secret in an `HttpOnly`
//! cookie. A script cannot read the cookie. Another site, or a server on another port of the same host, can cause or receive the cookie
//! but does not have the token. The token names the key, API token or role that the session depends on, and holds none of their secrets.

mod sso;

#[cfg(test)]
mod tests;

pub use sso::Person;

use crate::directory::Command;
use crate::id::{ID_ENTROPY_BYTES, Id, IdKind};
use crate::principal::{Credential, Identity};
use crate::session::{SEAL_ENTROPY_BYTES, SealError, Sealed};
use crate::{AuthError, Credentials, Principal, Request, Root, Secret, View, text};
use model::Timestamp;
use serde::{Deserialize, Serialize};

/// The scheme of the `Authorization` header.
pub const SCHEME: &str = "Session";
const COOKIE_PREFIX: &str = "flotilla_session_";
/// A browser sends the cookies of all ports and path prefixes of a host. This many are tried.
const COOKIES_MAX: usize = 64;

/// The random bytes of one session.
#[derive(Clone, Copy)]
pub struct Entropy(pub [u8; ID_ENTROPY_BYTES], pub [u8; 32], pub [u8; SEAL_ENTROPY_BYTES]);

impl std::fmt::Debug for Entropy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Entropy")
    }
}

/// The parts of a session in a request, not yet verified.
#[derive(Debug)]
pub struct Presented {
    token: Secret,
    cookie_hashes: Vec<String>,
}

/// A new session.
#[derive(Debug)]
pub struct Begun {
    /// Whom it stands for. `expires_ms` is the end of the session.
    pub principal: Principal,
    /// Its ID.
    pub id: Id,
    /// The part for the `Authorization` header.
    pub token: Secret,
    /// The value of the cookie.
    pub cookie: Secret,
}

/// Why a session cannot begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BeginError {
    /// A session must not be extended by another one.
    #[error("a session needs an API token, or an access key with basic authentication")]
    Credentials,
    /// The role does not exist or does not trust the person.
    #[error("the role does not exist or does not trust this account")]
    NotTrusted,
    /// The token cannot be sealed.
    #[error(transparent)]
    Seal(#[from] SealError),
}

/// What a session depends on.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Basis {
    /// The hash changes with the root key.
    Root {
        hash: String,
    },
    AccessKey {
        id: Id,
    },
    Token {
        id: Id,
    },
    Role {
        role: String,
        role_id: Id,
        name: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ConsoleSession {
    id: Id,
    basis: Basis,
    cookie_hash: String,
    issued_ms: Timestamp,
    expires_ms: Timestamp,
}

impl Sealed for ConsoleSession {
    const PURPOSE: &'static [u8] = b"flotilla console session 1\0";
}

/// Returns the name of the cookie for a page's origin. Browsers do not separate cookies by port, so the name does.
#[must_use]
pub fn cookie_name(origin: &[u8]) -> String {
    format!("{COOKIE_PREFIX}{}", &text::hash(origin)[..8])
}

impl Presented {
    pub(crate) fn read(request: &Request<'_>, token: &str) -> Self {
        let cookies = request.values("cookie").flat_map(|header| header.split(|byte| *byte == b';'));
        let own = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE_PREFIX)?.split_once('='));
        Self { token: Secret::from(token), cookie_hashes: own.take(COOKIES_MAX).map(|(_, value)| text::hash(value.as_bytes())).collect() }
    }
}

impl View<'_> {
    /// Begins a session for `credentials`, which must have been verified. It lasts until `until_ms`, or as long as they are valid.
    ///
    /// # Errors
    /// See [`BeginError`].
    pub fn begin_session(
        &self,
        credentials: &Credentials,
        now_ms: Timestamp,
        until_ms: Timestamp,
        entropy: Entropy,
    ) -> Result<Begun, BeginError> {
        let basis = match credentials {
            Credentials::Bearer(token) => Basis::Token { id: token.id.clone() },
            Credentials::Basic { access_key_id, .. } => match self.root.filter(|root| root.access_key_id == *access_key_id) {
                Some(root) => Basis::Root { hash: hash_of(root) },
                None => Basis::AccessKey { id: Id::parse(access_key_id).ok_or(BeginError::Credentials)? },
            },
            Credentials::Signed(_) | Credentials::Console(_) => return Err(BeginError::Credentials),
        };
        self.begin(basis, now_ms, until_ms, entropy)
    }

    /// Returns the command that ends a session on all nodes, or `None` if `presented` is not a valid session.
    #[must_use]
    pub fn end_session(&self, presented: &Presented, now_ms: Timestamp) -> Option<Command> {
        let session = self.open(presented)?;
        let owner = self.principal_of(&session)?.user_id(self.home);
        Some(Command::EndSession { id: session.id, owner, expires_ms: session.expires_ms, now_ms })
    }

    pub(crate) fn console(&self, presented: &Presented, now_ms: Timestamp) -> Result<Principal, AuthError> {
        let session = self.open(presented).ok_or(AuthError::Unrecognized)?;
        if session.expires_ms <= now_ms {
            return Err(AuthError::TokenExpired);
        }
        self.principal_of(&session).ok_or(AuthError::Unrecognized)
    }

    fn begin(&self, basis: Basis, now_ms: Timestamp, until_ms: Timestamp, entropy: Entropy) -> Result<Begun, BeginError> {
        let Entropy(id, cookie, seal) = entropy;
        let cookie = Secret::new(text::base64_url(&cookie).into_bytes());
        let id = Id::new(IdKind::SessionKey, id);
        let session = ConsoleSession { id, basis, cookie_hash: text::hash(cookie.expose()), issued_ms: now_ms, expires_ms: until_ms };
        let principal = self.principal_of(&session).ok_or(BeginError::NotTrusted)?;
        let token = Secret::new(self.sessions.seal_value(&session, seal)?.into_bytes());
        Ok(Begun { principal, id: session.id, token, cookie })
    }

    fn open(&self, presented: &Presented) -> Option<ConsoleSession> {
        let session: ConsoleSession = self.sessions.open_value(std::str::from_utf8(presented.token.expose()).ok()?)?;
        let has_ended = self.directory.ended_sessions.contains_key(&session.id);
        (presented.cookie_hashes.contains(&session.cookie_hash) && !has_ended).then_some(session)
    }

    /// Returns `None` if what the session depends on has been deleted, disabled, replaced or revoked.
    fn principal_of(&self, session: &ConsoleSession) -> Option<Principal> {
        let principal = match &session.basis {
            Basis::Root { hash } => self.owner_of_key(&self.root.filter(|root| hash_of(root) == *hash)?.access_key_id)?,
            Basis::AccessKey { id } => self.owner_of_key(id.as_str()).filter(|owner| owner.identity != Identity::Root)?,
            Basis::Token { id } => self.owner_of_token(id)?,
            Basis::Role { role, role_id, name } => {
                self.directory.roles.get(role).filter(|found| found.id == *role_id && found.not_before_ms <= session.issued_ms)?;
                let identity = Identity::Session { role: role.clone(), role_id: role_id.clone(), name: name.clone() };
                Principal { identity, credential: Credential::AccessKey(session.id.clone()), session_policy: None, expires_ms: None }
            }
        };
        let expires_ms = principal.expires_ms.map_or(session.expires_ms, |own| own.min(session.expires_ms));
        Some(Principal { expires_ms: Some(expires_ms), ..principal })
    }
}

fn hash_of(root: &Root) -> String {
    text::hash(Secret::new([root.access_key_id.as_bytes(), b":", root.secret.expose()].concat()).expose())
}
