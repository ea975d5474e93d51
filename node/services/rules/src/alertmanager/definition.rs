//! The parsed definition of a workspace. The stored one is in the meta group.

use super::State;
use crate::RulesHandle;
use crate::group::Leader;
use crate::log::{Level, Log};
use alerting::alertmanager::config::Addition;
use alerting::alertmanager::definition::Definition;
use alerting::alertmanager::mute::Muter;
use base::reach::{Reach, Zone};
use base::task;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use db_client::CallError;
use db_client::Fetched;
use model::Timestamp;
use parking_lot::Mutex;
use rule_definitions::routing::DefinitionOwner;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a failed template counts, unless the definition is replaced.
const TEMPLATE_FAILURE_LIFETIME: Duration = Duration::from_secs(3600);

/// The definition that is in effect.
#[derive(Debug)]
pub struct Loaded {
    /// The stored definition. If there is none or it is invalid, the fallback, which delivers nothing.
    pub definition: Definition,
    /// Why the stored definition is invalid. Earlier versions stored definitions without validation.
    pub error: Option<String>,
    /// Whose definition it is.
    pub owner: DefinitionOwner,
    /// The number of receivers before those of the additions.
    stored_receivers: usize,
    pub(super) version: Option<(Timestamp, u64)>,
    modified_ms: Option<Timestamp>,
    additions: Arc<[Addition]>,
    /// The indexes of the last read.
    muter: Mutex<Muter>,
    /// When a notification last went out with a default text in the place of a failed template.
    template_failed_at: Mutex<Option<Instant>>,
}

impl Loaded {
    /// Parses a stored definition. Takes too long for the reactor.
    #[must_use]
    pub fn parse(stored: Option<&Fetched>) -> Self {
        let parse = |stored: &Fetched| {
            let bytes = STANDARD.decode(&stored.data).map_err(|error| error.to_string())?;
            Definition::parse(&bytes).map_err(|error| error.to_string())
        };
        let (definition, error) = match stored.map(parse) {
            Some(Ok(definition)) => (definition, None),
            other => (Definition::fallback(), other.and_then(Result::err)),
        };
        let version = stored.map(|stored| (stored.created_ms, stored.version));
        Self {
            owner: DefinitionOwner::default(),
            stored_receivers: definition.config.receivers.len(),
            definition,
            error,
            version,
            modified_ms: stored.map(|stored| stored.modified_ms),
            additions: Arc::default(),
            muter: Mutex::default(),
            template_failed_at: Mutex::default(),
        }
    }

    /// Sets the owner, and appends the routes and receivers of AlertmanagerConfig objects. Takes too long for the reactor.
    #[must_use]
    pub fn with(mut self, owner: DefinitionOwner, additions: Arc<[Addition]>) -> Self {
        let config = Arc::make_mut(&mut self.definition.config);
        additions.iter().for_each(|addition| config.add(addition));
        Self { owner, additions, ..self }
    }

    /// Returns what the receiver with this index may reach. The author of the definition has not written the Kubernetes objects.
    pub(super) fn reach_of(&self, receiver: usize) -> Reach {
        if receiver < self.stored_receivers { self.owner.reach.clone() } else { Zone::Private.into() }
    }

    /// Returns `valid`, `invalid` or `missing`.
    pub(super) fn status(&self) -> &'static str {
        match (&self.version, &self.error) {
            (None, _) if self.additions.is_empty() => "missing",
            (_, None) => "valid",
            (_, Some(_)) => "invalid",
        }
    }

    /// Whether this definition is invalid or has a notification that fails. Takes too long for the reactor.
    pub(super) fn is_failing(&self, state: &State) -> bool {
        let since_ms = self.modified_ms.or((!self.additions.is_empty()).then_some(0));
        self.error.is_some() || since_ms.is_some_and(|since_ms| state.has_failing_notification(since_ms))
    }

    pub(super) fn note_failed_template(&self) {
        *self.template_failed_at.lock() = Some(Instant::now());
    }

    /// Whether a template cannot work, or has recently failed.
    pub(super) fn has_failing_template(&self) -> bool {
        self.definition.config.receivers.iter().any(|receiver| receiver.calls_unknown_function)
            || self.template_failed_at.lock().is_some_and(|at| at.elapsed() < TEMPLATE_FAILURE_LIFETIME)
    }

    /// Returns the indexes for `state`. Takes too long for the reactor.
    pub(super) fn muter(&self, state: &State, now_ms: Timestamp) -> Muter {
        let mut muter = self.muter.lock();
        muter.refresh(&self.definition.config, state, now_ms);
        muter.clone()
    }
}

/// Returns the definition in this node's view of the meta state. It is parsed once for each change. The previous one stays in
/// effect while no node can provide its content.
pub(super) async fn current(node: &RulesHandle, leader: &Leader) -> Result<Arc<Loaded>, CallError> {
    let mut cached = leader.alertmanager().loaded.lock().await;
    let workspace = node.metadata.view().workspace(leader.workspace());
    let workspace = workspace.ok_or_else(|| CallError::NoWorkspace { workspace: leader.workspace().to_owned() })?;
    let (stored, owner) = match node.definitions.alertmanager_definition(&workspace.record).await {
        Ok(found) => found,
        Err(error) => return cached.as_ref().map(Arc::clone).ok_or_else(|| CallError::unavailable(error)),
    };
    let version = stored.as_ref().map(|stored| (stored.created_ms, stored.version));
    let additions = node.definitions.alertmanager_additions(leader.workspace());
    let has_additions = |loaded: &Loaded| Arc::ptr_eq(&loaded.additions, &additions) || loaded.additions == additions;
    if let Some(loaded) = cached.as_ref().filter(|loaded| loaded.version == version && loaded.owner == owner && has_additions(loaded)) {
        return Ok(Arc::clone(loaded));
    }
    let stored = match node.metadata.fetch_optional(stored.as_ref()).await {
        Ok(stored) => stored,
        Err(error) => return cached.as_ref().map(Arc::clone).ok_or_else(|| CallError::unavailable(error)),
    };
    let loaded = task::blocking(move || Loaded::parse(stored.as_ref()).with(owner, additions)).await;
    let loaded = Arc::new(loaded.map_err(CallError::unavailable)?);
    if loaded.error.is_some() {
        // The reason can quote a secret.
        tracing::warn!(workspace = leader.workspace(), "the Alertmanager definition is invalid, so nothing is delivered; see its status");
        if let Some(log) = Log::of(node, leader.workspace()) {
            log.alertmanager(Level::Error, "The definition is invalid, so nothing is delivered. Its status has the reason.", &[]);
        }
    }
    *cached = Some(Arc::clone(&loaded));
    Ok(loaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_definition_that_is_invalid_has_a_reason_and_delivers_nothing() {
        let stored = |text: &str| Fetched { data: STANDARD.encode(text), version: 1, created_ms: 0, modified_ms: 0 };
        let loaded = Loaded::parse(Some(&stored("alertmanager_config: |\n  route:\n    receiver: r\n")));
        assert_eq!(loaded.error.as_deref(), Some("alertmanager_config: line 2: undefined receiver \"r\" used in route"));
        assert!(loaded.definition.config.receivers.iter().all(|receiver| receiver.integrations.is_empty()));
        let valid = Loaded::parse(Some(&stored("alertmanager_config: |\n  route:\n    receiver: r\n  receivers:\n  - name: r\n")));
        assert_eq!([loaded.status(), valid.status(), Loaded::parse(None).status()], ["invalid", "valid", "missing"]);
    }
}
