//! Keeps posted alerts and silences within the memory for alerts, on the leader.

use super::State;
use crate::RulesHandle;
use crate::group::Leader;
use crate::pool::{self, Demand, Reservation, Share};
use alerting::alertmanager::alert::{Alert, Fingerprint};
use alerting::rules::AlertLoad;

/// The alerts of a post that fit.
#[derive(Debug, Default)]
pub(super) struct FittingAlerts {
    pub(super) alerts: Vec<Alert>,
    /// The memory that they add.
    pub(super) growth_bytes: usize,
    /// The number of the others.
    pub(super) refused: usize,
}

/// Selects the alerts that add at most `room_bytes`. A stored alert is always refreshed or resolved, if need be with its previous texts.
pub(super) fn select_fitting(state: &State, alerts: Vec<Alert>, room_bytes: usize) -> FittingAlerts {
    let mut fitting = FittingAlerts::default();
    for alert in alerts {
        let stored = state.alerts().get(&Fingerprint::of(&alert.labels)).map(|stored| &stored.alert);
        let growth_bytes = alert.memory_bytes().saturating_sub(stored.map_or(0, Alert::memory_bytes));
        if fitting.growth_bytes + growth_bytes <= room_bytes {
            fitting.growth_bytes += growth_bytes;
            fitting.alerts.push(alert);
        } else if let Some(stored) = stored {
            fitting.alerts.push(Alert { annotations: stored.annotations.clone(), generator_url: stored.generator_url.clone(), ..alert });
        } else {
            fitting.refused += 1;
        }
    }
    fitting
}

/// Returns how much the posted alerts or the silences of the workspace, which take `held_bytes`, may grow.
pub(super) fn room_bytes(node: &RulesHandle, leader: &Leader, held_bytes: usize) -> usize {
    pool::holder_bytes_max(node, leader, held_bytes, Share::CLIENTS).saturating_sub(held_bytes)
}

/// Reserves a part of [`room_bytes`]. Fails if others have taken it in the meantime.
pub(super) async fn reserve(node: &RulesHandle, leader: &Leader, held_bytes: usize, growth_bytes: usize) -> Option<Reservation> {
    let growth = AlertLoad { memory_bytes: growth_bytes, ..AlertLoad::default() };
    pool::reserve(node, leader, Demand { held_bytes, growth, share: Share::CLIENTS }).await
}
