//! Which workspaces fail to evaluate their rules or to deliver their notifications.

use crate::RulesHandle;
use crate::group::Leader;
use std::sync::Arc;

/// The IDs of failing workspaces.
#[derive(Debug)]
pub struct Failing {
    /// A rule group cannot complete its slot, or all rules fail.
    pub rules: Vec<String>,
    /// A rule is behind, because it waits for samples after an outage.
    pub waiting_rules: Vec<String>,
    /// A receiver or an external Alertmanager fails, or the Alertmanager definition is invalid.
    pub notifications: Vec<String>,
}

/// Returns the failing workspaces among those that this node leads. Reads only the memory of the leaders.
#[must_use]
pub fn failing_workspaces(node: &RulesHandle) -> Failing {
    let leaders: Vec<Arc<Leader>> = node.leaders().list();
    let ids =
        |fails: fn(&Leader) -> bool| leaders.iter().filter(|leader| fails(leader)).map(|leader| leader.workspace().to_owned()).collect();
    Failing {
        rules: ids(|leader| leader.evaluator().is_failing()),
        waiting_rules: ids(|leader| leader.evaluator().is_waiting()),
        notifications: ids(|leader| leader.alertmanager().is_failing() || leader.evaluator().is_sending_failing()),
    }
}
