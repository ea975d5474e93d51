//! What the author of a stored configuration may reach and read. The configuration runs without a principal.

use base::config::Config;
use base::reach::{Reach, Zone};
use meta::egress::{Outbound, Standing};
use meta::grants::Author;
use meta::service::ServiceRecord;
use std::fmt::Debug;
use std::sync::{OnceLock, Weak};

/// Returns how far the connections of a stored document go.
#[must_use]
pub fn reach(config: &Config, service: &ServiceRecord, document: Outbound) -> Reach {
    reach_of(config, service, service.egress.authors.get(&document).copied())
}

/// Returns how far the connections go that an author configures in a workspace. Before feature level 13, no author is recorded.
#[must_use]
pub fn reach_of(config: &Config, service: &ServiceRecord, standing: Option<Standing>) -> Reach {
    match if config.auth.is_on { standing } else { Some(Standing::Operator) } {
        Some(Standing::Operator) => Zone::Loopback.into(),
        Some(Standing::Tenant) => Reach { zone: Zone::Public, kept: service.egress.kept.clone() },
        None => Zone::Private.into(),
    }
}

/// Returns whether an operator has stored a document.
#[must_use]
pub fn is_of_operator(config: &Config, service: &ServiceRecord, document: Outbound) -> bool {
    reach(config, service, document).zone == Zone::Loopback
}

/// What a grant is used for.
#[derive(Clone, Copy, Debug)]
pub enum GrantUse<'a> {
    /// Rules of another workspace read this one.
    Read(&'a str),
    /// The samples of this workspace are forwarded.
    Forward(&'a str),
}

/// Decides on grants by the current policies.
pub trait GrantPolicy: Debug + Send + Sync {
    /// Whether a grant is suspended, because its author has lost the permission.
    fn suspends(&self, author: &Author, usage: GrantUse<'_>) -> bool;
}

/// The [`GrantPolicy`] of a service. The API implements it and holds the service, so it is set later, and is weak.
#[derive(Debug, Default)]
pub struct Grants(OnceLock<Weak<dyn GrantPolicy>>);

impl Grants {
    /// Must precede the tasks of the service. Only the first call has an effect.
    pub fn set_policy(&self, policy: Weak<dyn GrantPolicy>) {
        self.0.get_or_init(|| policy);
    }

    /// Whether a grant is suspended now. One without an author never is.
    #[must_use]
    pub fn is_suspended(&self, author: Option<&Author>, usage: GrantUse<'_>) -> bool {
        author.zip(self.0.get().and_then(Weak::upgrade)).is_some_and(|(author, policy)| policy.suspends(author, usage))
    }
}
