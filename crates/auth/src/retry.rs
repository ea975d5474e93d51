//! Which refused credentials become valid, or are replaced, without the help of their owner.
//!
//! A sender drops a write after a 4xx and repeats it after a 5xx, so the node answers these with 503 for a bounded time. Nothing here
//! accepts a request.

use crate::directory::SESSION_MAX_S;
use crate::id::Id;
use crate::session::key_number;
use crate::sigv4::{Form, Signed};
use crate::{AuthError, Credentials, View};
use model::Timestamp;

/// The time that a sender gets to renew its credentials or to correct its clock. It is three times the skew that a signature may have.
pub const GRACE_MS: i64 = 15 * 60_000;
/// The longest time for which a sender can hold a session.
pub const SESSION_HELD_MS_MAX: i64 = SESSION_MAX_S as i64 * 1000 + GRACE_MS;

/// What the node knows of the cluster, apart from its identities.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterFacts {
    /// When the cluster was bootstrapped or last restored. Older sessions come from another cluster.
    pub began_ms: Timestamp,
    /// Whether a restore may still bring identities.
    pub awaits_restore: bool,
    /// Whether the node's clock may be wrong.
    pub is_clock_in_doubt: bool,
}

/// How long a sender should repeat a refused write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Not at all: only a person can remove the cause.
    Never,
    /// As long as the state of the cluster that causes the refusal lasts.
    Meanwhile,
    /// Until this time.
    Until(Timestamp),
    /// For this many milliseconds after the first refusal.
    For(i64),
}

impl View<'_> {
    /// Returns how long a sender should repeat a write whose `credentials` were refused with `error`.
    #[must_use]
    pub fn retry(&self, credentials: &Credentials, error: &AuthError, cluster: ClusterFacts) -> Retry {
        use AuthError::{Expired, NotYetCurrent, TokenExpired, Unrecognized};
        let is_issued_by_a_cluster = credentials.access_key_id().and_then(Id::parse).is_some();
        match (error, credentials) {
            (Expired { .. } | NotYetCurrent { .. } | TokenExpired, _) if cluster.is_clock_in_doubt => Retry::Meanwhile,
            (Unrecognized, _) if cluster.awaits_restore && is_issued_by_a_cluster => Retry::Meanwhile,
            // A sender signs each attempt again, but a presigned URL stays as it is.
            (Expired { .. } | NotYetCurrent { .. }, Credentials::Signed(signed)) if matches!(signed.form, Form::Header) => {
                Retry::For(GRACE_MS)
            }
            (TokenExpired | Unrecognized, Credentials::Signed(signed)) => self.retry_session(signed, cluster),
            // A sender reads its token from a file, which a rotation may replace late.
            (TokenExpired, Credentials::Bearer(token)) => {
                self.directory.tokens.get(&token.id).and_then(|record| record.expires_ms).map_or(Retry::Never, until_renewed)
            }
            _ => Retry::Never,
        }
    }

    /// AWS's SDKs keep a session until it ends by their own clock, whatever the server answers. Then they get a new one.
    fn retry_session(&self, signed: &Signed, cluster: ClusterFacts) -> Retry {
        let Some(token) = signed.session_token.as_deref() else { return Retry::Never };
        let Some(session) = self.sessions.open(token) else {
            let oldest_key = self.directory.session_keys.keys().next().copied().unwrap_or(0);
            return match key_number(token) {
                Some(number) if (1..oldest_key).contains(&number) => Retry::For(SESSION_HELD_MS_MAX),
                Some(_) => Retry::Until(cluster.began_ms.saturating_add(SESSION_HELD_MS_MAX)),
                None => Retry::Never,
            };
        };
        // A role that is newer than the backup has yet to be created again.
        let can_be_renewed = self.directory.roles.contains_key(&session.role) || session.issued_ms < cluster.began_ms;
        if can_be_renewed && session.access_key_id.as_str() == signed.access_key_id {
            until_renewed(session.expires_ms)
        } else {
            Retry::Never
        }
    }
}

const fn until_renewed(expires_ms: Timestamp) -> Retry {
    Retry::Until(expires_ms.saturating_add(GRACE_MS))
}
