//! What the status says of a node that has the command line or the `prometheus.yml` of a Prometheus.

use crate::ApiHandle;
use db_client::authors::is_of_operator;
use meta::MetaState;
use meta::egress::Outbound;
use model::WorkspaceId;

/// What a trial does and does not do.
pub const TRIAL: &str = "this is a trial: it scrapes every target a second time, and sends no alerts and no remote writes";
const OWN_ALERTS: &str = "Flotilla's own alerts reach nobody, because no operator has stored the Alertmanager definition of the workspace \
    default; store it again with flotilla:ChangeCluster, or give the workspace system a definition";
const READ_ONLY: &str = "this node refuses changes, also those of `flotilla ctl`; to make one, restart it with access control, or with \
    --auth=off, which allows them to anyone";

/// Returns the notes. `others` are the warnings and the other notes of the status.
pub(crate) fn notes<'a>(node: &ApiHandle, meta: &MetaState, mut others: impl Iterator<Item = &'a String>) -> Vec<String> {
    let config = node.cluster().config();
    let is_read_only = config.replacement.as_ref().is_some_and(|replacement| replacement.changes.is_some());
    let advises_a_change = is_read_only && others.any(|text| text.contains("ctl "));
    let fixed = [config.is_trial().then_some(TRIAL), own_alerts(node, meta), advises_a_change.then_some(READ_ONLY)];
    let report = node.replacement().report();
    fixed.into_iter().flatten().map(str::to_owned).chain(report.trial_note.clone()).chain(report.size_note.clone()).collect()
}

/// Returns a note if the built-in alerts go nowhere only because of who has stored the definition of `default`.
fn own_alerts(node: &ApiHandle, meta: &MetaState) -> Option<&'static str> {
    let (system, default) = (&meta.workspaces.get(WorkspaceId::SYSTEM)?.service, &meta.workspaces.get(WorkspaceId::DEFAULT)?.service);
    let has_external =
        node.rule_definitions().watch_operator_alertmanagers(WorkspaceId::SYSTEM).is_some_and(|found| !found.borrow().is_empty());
    let is_routed = system.alert_manager.is_some() || system.rule_settings.is_some() || has_external;
    let is_withheld = default.alert_manager.is_some() && !is_of_operator(node.cluster().config(), default, Outbound::Alertmanager);
    // A definition that is stored before that level gets no author.
    (meta.level >= meta::LEVEL_SAFE_DEFAULTS && !system.rules.is_empty() && is_withheld && !is_routed).then_some(OWN_ALERTS)
}
