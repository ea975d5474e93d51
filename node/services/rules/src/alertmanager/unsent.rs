//! The firing alert that has waited longest for a notification.

use super::definition;
use super::serve::snapshot;
use crate::RulesHandle;
use crate::group::Leader;
use alerting::alertmanager::view::View;
use db_client::duty::{Duty, MINUTE, Work};
use model::time::duration;
use std::time::Duration;

/// How long the delivery may take once the route has flushed the alert.
const DELIVERY_MAX: Duration = MINUTE.saturating_mul(5);

/// The time counts from when this node first sees the alert unmuted, because the state does not say when a silence has ended.
pub(crate) async fn first_unsent(node: &RulesHandle, leader: &Leader) -> Option<Work> {
    let (state, now_ms) = snapshot(leader).ok().filter(|(state, _)| !state.alerts().is_empty())?;
    let loaded = definition::current(node, leader).await.ok()?;
    let find = move || {
        let (config, muter) = (&loaded.definition.config, loaded.muter(&state, now_ms));
        let unsent = View { config, state: &state, muter: &muter, now_ms }.first_unsent()?;
        let work = Work::waiting(Duty::Alerts, "the notification of a firing alert", duration(unsent.wait_ms).saturating_add(DELIVERY_MAX));
        // An alert that flaps is new work each time that it fires.
        let mark = unsent.alert.0 ^ state.alerts().get(&unsent.alert)?.alert.starts_at_ms.unsigned_abs();
        Some(work.at(mark).named(&config.receiver(&config.routes[unsent.route]).name))
    };
    base::task::blocking(find).await.ok()?
}
