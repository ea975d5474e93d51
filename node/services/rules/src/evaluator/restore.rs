//! Continues the alerts of a Prometheus that this node has replaced, from the `ALERTS_FOR_STATE` that it wrote.

use super::queries::Failure;
use super::state::Cursor;
use crate::RulesHandle;
use alerting::rules::{ALERT_NAME, ALERTS_FOR_STATE, Alert, Change, Lifecycle, Rule};
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::{Labels, Matcher, Sample, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Which alerts a slot restores, and when they fire.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Restoration {
    /// The greatest age of an alert's last sample.
    pub(super) outage_tolerance_ms: i64,
    /// The least time for which a pending alert stays pending.
    pub(super) grace_period_ms: i64,
}

impl Restoration {
    /// Returns those alerts among `changes` that are new and were active in Prometheus, as pending since the restored time.
    pub(super) async fn alerts(
        self,
        node: &RulesHandle,
        workspace: &WorkspaceRecord,
        rule: &Rule,
        slot: Cursor,
        changes: &[Change],
    ) -> Result<Vec<Alert>, Failure> {
        let new: Vec<&Alert> =
            changes.iter().filter_map(|change| if let Change::Put(alert) = change { Some(alert) } else { None }).collect();
        if new.is_empty() {
            return Ok(Vec::new());
        }
        let matchers = vec![Matcher::equal(METRIC_NAME, ALERTS_FOR_STATE)];
        let newest = newest_samples(node, workspace, rule, matchers, slot, self.outage_tolerance_ms).await?;
        let restore = |alert: &Alert| {
            let active_at_ms = self.active_at_ms(rule.for_ms, *newest.get(&alert.labels)?, slot)?;
            Some(Alert { lifecycle: Lifecycle { active_at_ms, fired_at_ms: None, ..alert.lifecycle }, ..alert.clone() })
        };
        Ok(new.into_iter().filter_map(restore).collect())
    }

    /// Returns since when an alert counts as active, given its `last` sample. `None` if it begins anew.
    ///
    /// Prometheus restores no alert whose `for` is shorter than the grace period. Such an alert is restored here if it fired, because
    /// Alertmanager would otherwise resolve it, and then page again.
    pub(super) fn active_at_ms(self, for_ms: i64, last: Sample, slot: Cursor) -> Option<Timestamp> {
        // A stale marker is not finite.
        let active_at_ms = last.value.is_finite().then(|| (last.value as i64).saturating_mul(1000))?;
        // The value is in whole seconds.
        let stopped_ms = last.timestamp_ms.saturating_add(slot.query_offset_ms).div_euclid(1000).saturating_mul(1000);
        let remaining_ms = for_ms.saturating_sub(stopped_ms.saturating_sub(active_at_ms).max(0));
        if remaining_ms <= 0 {
            return Some(active_at_ms.min(slot.slot_ms));
        }
        (for_ms >= self.grace_period_ms).then(|| slot.slot_ms.saturating_sub(for_ms - remaining_ms.max(self.grace_period_ms)))
    }
}

/// Reads the series with the alert name of `rule` in the `age_ms` before a slot, and returns their newest samples by the alerts' labels.
pub(super) async fn newest_samples(
    node: &RulesHandle,
    workspace: &WorkspaceRecord,
    rule: &Rule,
    mut matchers: Vec<Matcher>,
    slot: Cursor,
    age_ms: i64,
) -> Result<BTreeMap<Labels, Sample>, Failure> {
    matchers.push(Matcher::equal(ALERT_NAME, &rule.name));
    // An earlier attempt may have written the samples of this slot.
    let range = slot.sample_ms().saturating_sub(age_ms)..=slot.sample_ms().saturating_sub(1);
    let found = match node.querier.select(workspace, vec![matchers], range).await.map_err(Failure::from) {
        Ok(found) => found,
        Err(Failure::Rule { reason }) => {
            tracing::warn!(workspace = workspace.id, rule = rule.name, reason, "cannot restore the alerts of a rule");
            return Ok(BTreeMap::new());
        }
        Err(unavailable) => return Err(unavailable),
    };
    let templates = rule.labels();
    // A label that expanded to nothing is stored with its template.
    let is_empty = |name: &str, value: &str| value.contains("{{") && templates.get(name).is_some_and(|template| *template == value);
    let mut newest = BTreeMap::<Labels, Sample>::new();
    for series in found {
        let Some((&timestamp_ms, &value)) = series.timestamps.last().zip(series.values.last()) else { continue };
        let sample = Sample { timestamp_ms, value };
        let labels = Labels::from_sorted(series.labels.iter().filter(|(name, value)| *name != METRIC_NAME && !is_empty(name, value)));
        // After resharding, a series can have several parts.
        let known = newest.entry(labels).or_insert(sample);
        if known.timestamp_ms < timestamp_ms {
            *known = sample;
        }
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: i64 = 60_000;
    const RESTORATION: Restoration = Restoration { outage_tolerance_ms: 60 * MINUTE_MS, grace_period_ms: 10 * MINUTE_MS };

    #[test]
    fn a_firing_alert_goes_on_and_a_pending_one_waits_for_the_rest_of_its_time_or_the_grace_period() {
        let active_ms = 1000 * MINUTE_MS;
        for hold in 0..30 {
            for spent in 0..35 {
                for (down, offset) in [(1, 0), (1, 3), (50, 0)] {
                    let slot_ms = active_ms + (spent + down) * MINUTE_MS;
                    let slot = Cursor { slot_ms, interval_ms: MINUTE_MS, query_offset_ms: offset * MINUTE_MS };
                    let last = Sample { timestamp_ms: active_ms + (spent - offset) * MINUTE_MS + 999, value: (active_ms / 1000) as f64 };
                    let restored_ms = RESTORATION.active_at_ms(hold * MINUTE_MS, last, slot);
                    let wait = restored_ms.map(|restored_ms| (restored_ms - slot_ms) / MINUTE_MS + hold);
                    match (spent >= hold, hold >= 10) {
                        (true, _) => assert_eq!(restored_ms, Some(active_ms)),
                        (false, true) => assert_eq!(wait, Some((hold - spent).max(10))),
                        (false, false) => assert_eq!(restored_ms, None),
                    }
                }
            }
        }
    }

    #[test]
    fn an_alert_that_has_ended_is_not_restored_and_none_is_active_since_a_later_time() {
        let slot = Cursor { slot_ms: 5000, interval_ms: 1000, query_offset_ms: 0 };
        let restored = |for_ms, value| RESTORATION.active_at_ms(for_ms, Sample { timestamp_ms: 4000, value }, slot);
        assert_eq!(restored(0, model::sample::stale_nan()), None);
        assert_eq!([0, 20 * MINUTE_MS].map(|for_ms| restored(for_ms, 1e300)), [Some(5000); 2]);
    }
}
