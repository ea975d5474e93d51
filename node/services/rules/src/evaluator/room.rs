//! How far the alerts of one rule may grow, by the pool of the replicas and by the limits of the workspace. Only the leader knows this.

use super::state::ALERTS_BYTES_MAX;
use crate::RulesHandle;
use crate::group::Leader;
use crate::pool::{self, Demand, Reservation, Share};
use alerting::LabelSet;
use alerting::alertmanager::limits::{self, POOL_NAME};
use alerting::rules::{AlertLoad, Omissions};

/// Apply drops the alerts of rules that exceed this number in Alertmanager, whichever rule they belong to.
const ALERTS_MAX: usize = 2 * limits::ALERTS_MAX;
/// What the limit on the size of those alerts leaves for their links and external labels.
const ADDED_BYTES_MAX: usize = 2 * limits::ALERTS_BYTES_MAX - ALERTS_BYTES_MAX;
/// Large rules leave one part in this many of each limit of the workspace, and half of that while they are admitted.
const RESERVE_DIVISOR: usize = 16;
/// A rule can always have one part in this many of each.
const SMALL_RULE_DIVISOR: usize = 1024;

/// One alerting rule on its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct RuleRoom<'a> {
    pub(super) node: &'a RulesHandle,
    pub(super) leader: &'a Leader,
    /// Its alerts before the evaluation.
    pub(super) held: AlertLoad,
    /// The size of the link to its expression.
    pub(super) link_bytes: usize,
}

impl RuleRoom<'_> {
    /// Returns the load up to which an evaluation may add to its alerts.
    pub(super) fn load_max(self) -> AlertLoad {
        let memory_bytes = pool::holder_bytes_max(self.node, self.leader, self.held.memory_bytes, Share::RULE);
        AlertLoad { memory_bytes, ..self.workspace_max(self.held, RESERVE_DIVISOR) }
    }

    /// Reserves what an evaluation adds. Fails if others have taken the room in the meantime.
    pub(super) async fn reserve(self, growth: AlertLoad) -> Option<Reservation> {
        let demand = Demand { held_bytes: self.held.memory_bytes, growth, share: Share::RULE };
        let reservation = pool::reserve(self.node, self.leader, demand).await?;
        let total = self.held + growth;
        let room = self.workspace_max(total, 2 * RESERVE_DIVISOR) - self.held;
        growth.fits(room).then_some(reservation)
    }

    /// `own` is what this rule has of the applied and the reserved alerts.
    fn workspace_max(self, own: AlertLoad, reserve_divisor: usize) -> AlertLoad {
        let reserved = self.node.alert_pool().reserved_for_rules(self.leader.workspace());
        let limit = |max: usize, others: usize| (max - max / reserve_divisor).saturating_sub(others).max(max / SMALL_RULE_DIVISOR);
        self.leader.read(|state| {
            let mut used = state.evaluator.rule_loads().sum::<AlertLoad>();
            let external_bytes = state.alertmanager.external_labels().map_or(0, LabelSet::bytes);
            let added_per_alert = (self.link_bytes + external_bytes).max(1);
            let added_bytes = state.evaluator.link_bytes() + used.alerts * external_bytes;
            let alerts_by_size = limit(ADDED_BYTES_MAX, added_bytes.saturating_sub(self.held.alerts * added_per_alert)) / added_per_alert;
            used.alerts = (used.alerts + state.alertmanager.posted_alerts()).max(state.alertmanager.alerts().len());
            let others = used + reserved - own;
            AlertLoad {
                alerts: limit(ALERTS_MAX, others.alerts).min(alerts_by_size.max(1)),
                stored_bytes: limit(ALERTS_BYTES_MAX, others.stored_bytes),
                memory_bytes: usize::MAX,
            }
        })
    }
}

/// Returns the error of a rule that has left something out.
pub(super) fn explain(omissions: Omissions) -> Option<String> {
    let what = match omissions {
        Omissions { alerts: 0, annotations: 0, .. } => return None,
        Omissions { alerts: 0, annotations, .. } => format!("{annotations} alerts keep outdated annotations"),
        Omissions { alerts, .. } => format!("{alerts} alerts are omitted and notify nobody"),
    };
    let limit = match omissions.lacks_memory {
        true => POOL_NAME.to_owned(),
        false => format!("the {ALERTS_MAX} alerts and {} MiB that the rules of a workspace may have", ALERTS_BYTES_MAX >> 20),
    };
    Some(format!("{what}, because the rule has used its share of {limit}; its other alerts work as usual"))
}
