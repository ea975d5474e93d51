//! Pages a workspace while one of its groups may not read its sources. The alerts of that group can neither fire nor end meanwhile.

use super::Driver;
use crate::alertmanager::client::post_alerts;
use crate::evaluator::external::validity_ms;
use crate::evaluator::sources;
use crate::evaluator::state::{Cursor, RuleAlerts, SharedAlerts};
use alerting::alertmanager::alert::PostedAlert;
use alerting::rules::{Alert, Change, Lifecycle, RuleState};
use model::time::millis;
use model::{Labels, Timestamp};
use std::sync::Arc;

const NAME: &str = "FlotillaRuleAccessLost";
/// Takes the place of the key of a rule, which is a hash.
const KEY: u64 = 0;

impl Driver {
    /// Posts the alert to the built-in Alertmanager, and returns it as that of a rule for the external ones. It is not stored with the
    /// group: a new leader finds the cause again, and it expires if the group is removed.
    pub(super) async fn report_lost_access(&mut self, slot: Cursor) -> Option<(u64, RuleAlerts)> {
        let now_ms = self.node.metadata.time().latest();
        let alert = match (self.refusal(), self.lost_access.take()) {
            (Some(reason), firing) => {
                let since_ms = firing.map_or(now_ms, |alert| alert.lifecycle.active_at_ms);
                let alert = self.alert(&reason, since_ms);
                self.lost_access.insert(alert).clone()
            }
            (None, Some(alert)) => Alert { lifecycle: Lifecycle { resolved_at_ms: Some(now_ms), ..alert.lifecycle }, ..alert },
            (None, None) => return None,
        };
        let valid_until_ms = now_ms.saturating_add(validity_ms(slot, millis(self.node.local.config().rules.resend_delay)));
        let posted = PostedAlert {
            labels: (&alert.labels).into(),
            annotations: alert.annotations.clone(),
            generator_url: String::new(),
            starts_at_ms: alert.lifecycle.fired_at_ms,
            ends_at_ms: alert.lifecycle.resolved_at_ms.or(Some(valid_until_ms)),
        };
        if let Err(error) = post_alerts(&self.node, self.leader.workspace(), vec![posted]).await {
            tracing::debug!(workspace = self.leader.workspace(), %error, "cannot report that a group may not read its sources");
        }
        let mut state = RuleState::default();
        state.apply(Change::Put(alert));
        Some((KEY, RuleAlerts { generator_url: String::new(), alerts: SharedAlerts(Arc::new(state)) }))
    }

    fn refusal(&self) -> Option<String> {
        let group = Arc::clone(&self.orders.borrow().assignment.as_ref()?.group);
        let workspace = self.node.metadata.view().workspace(self.leader.workspace())?;
        sources::of(&self.node, &workspace, &self.id.namespace, &group.definition).err().map(|failure| failure.to_string())
    }

    fn alert(&self, reason: &str, since_ms: Timestamp) -> Alert {
        let group = format!("{};{}", self.id.namespace, self.id.name);
        let summary = format!("The rules of the group {group} fail, so their alerts cannot fire.");
        Alert {
            labels: Labels::from_pairs([("alertname", NAME), ("rule_group", group.as_str()), ("severity", "critical")]),
            annotations: [("description".to_owned(), reason.to_owned()), ("summary".to_owned(), summary)].into(),
            value_bits: 1f64.to_bits(),
            lifecycle: Lifecycle { active_at_ms: since_ms, fired_at_ms: Some(since_ms), ..Lifecycle::default() },
        }
    }
}
