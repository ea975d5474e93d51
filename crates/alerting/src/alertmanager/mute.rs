//! The indexes that decide whether an alert is inhibited or silenced.

use super::config::Config;
use super::inhibit::Inhibitor;
use super::silence::Silencer;
use super::state::State;
use model::Timestamp;
use std::sync::Arc;

/// The indexes for one configuration. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Muter {
    /// The source alerts of the inhibition rules.
    pub inhibitor: Arc<Inhibitor>,
    /// The silences.
    pub silencer: Arc<Silencer>,
    alerts_revision: u64,
    silences_revision: u64,
}

impl Muter {
    /// Rebuilds the indexes whose part of the state has changed.
    pub fn refresh(&mut self, config: &Config, state: &State, now_ms: Timestamp) {
        if self.alerts_revision != state.alerts_revision() && !config.inhibit_rules.is_empty() {
            let alerts = state.alerts().iter().map(|(fingerprint, stored)| (*fingerprint, &stored.alert));
            self.inhibitor = Arc::new(Inhibitor::new(&config.inhibit_rules, alerts, state.aliases()));
            self.alerts_revision = state.alerts_revision();
        }
        if self.silences_revision != state.silences_revision() {
            self.silencer = Arc::new(Silencer::new(state.silences(), now_ms, &self.silencer));
            self.silences_revision = state.silences_revision();
        }
    }
}
