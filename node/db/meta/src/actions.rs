//! The actions that older nodes lack. Such a node cannot decode a policy or an audit record that names one.

use crate::{LEVEL_DASHBOARD_ACTION, LEVEL_DIAGNOSTICS_ACTION, LEVEL_FORWARDING, LEVEL_SCRAPERS};
use auth::Action;
use auth::policy::PolicyDocument;

/// Returns an action that a policy depends on and that a cluster at `level` lacks, with the level that has it.
#[must_use]
pub fn missing(document: &PolicyDocument, level: u32) -> Option<(Action, u32)> {
    [
        (Action::PutForwarding, LEVEL_FORWARDING),
        (Action::UseScrapeSource, LEVEL_SCRAPERS),
        (Action::PutDashboard, LEVEL_DASHBOARD_ACTION),
        (Action::ReadDiagnostics, LEVEL_DIAGNOSTICS_ACTION),
    ]
    .into_iter()
    .find(|(action, needed)| level < *needed && document.policy().depends_on(*action))
}

/// Returns the action under which a cluster at `level` records a request. The record's command still names the route.
#[must_use]
pub fn recorded(action: Action, level: u32) -> Action {
    match action {
        Action::PutForwarding if level < LEVEL_FORWARDING => Action::UpdateWorkspaceConfiguration,
        Action::PutDashboard if level < LEVEL_DASHBOARD_ACTION => Action::PutIngestRules,
        Action::ReadDiagnostics if level < LEVEL_DIAGNOSTICS_ACTION => Action::ReadCluster,
        _ => action,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::policy::PolicyKind;

    #[test]
    fn no_policy_and_no_record_names_forwarding_before_its_level() {
        let text = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"aps:PutForw*","Resource":"*"}}"#;
        let (policy, levels) = (PolicyDocument::parse(PolicyKind::Identity, text).unwrap(), [LEVEL_FORWARDING - 1, LEVEL_FORWARDING]);
        assert_eq!(levels.map(|level| missing(&policy, level)), [Some((Action::PutForwarding, LEVEL_FORWARDING)), None]);
        assert_eq!(levels.map(|level| recorded(Action::PutForwarding, level) == Action::PutForwarding), [false, true]);
    }
}
