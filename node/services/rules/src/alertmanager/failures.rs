//! Copies failures from the history to the workspace's log.

use crate::RulesHandle;
use crate::group::Leader;
use crate::log::{Level, Log};
use alerting::alertmanager::alert::format_labels;
use alerting::alertmanager::history::{Event, Kind, Subject};
use std::sync::Arc;

/// Logs the events that are recorded from now on. Runs for as long as this node leads the workspace, and is dropped afterwards.
pub(crate) async fn log_failures(node: Arc<RulesHandle>, leader: Arc<Leader>) {
    let (mut changes, mut seen) = (leader.watch(), None);
    loop {
        let log = Log::of(&node, leader.workspace());
        let failures: Vec<_> = leader.read(|state| {
            let events = state.alertmanager.history().events();
            let last = seen.replace(events.back().map_or(0, |event| event.sequence)).filter(|_| log.is_some());
            let new = events.iter().rev().take_while(|event| last.is_some_and(|last| event.sequence > last));
            new.filter(|event| matches!(event.kind, Kind::Failed | Kind::Retrying | Kind::Dropped)).cloned().collect()
        });
        if let Some(log) = log {
            failures.iter().rev().for_each(|event| write(&log, event));
        }
        if changes.changed().await.is_err() {
            // The workspace was deleted, which ends the leadership.
            return leader.ended().cancelled().await;
        }
    }
}

fn write(log: &Log<'_>, Event { kind, subject, detail, .. }: &Event) {
    match subject {
        Subject::Attempt { group, integration, .. } => {
            let (level, what) = match kind {
                Kind::Failed => (Level::Error, "Notify for alerts failed"),
                _ => (Level::Warn, "Notify attempt failed, will retry later"),
            };
            let labels = format_labels(&group.labels);
            let fields = [("receiver", group.receiver.as_str()), ("integration", integration.as_str()), ("groupLabels", labels.as_str())];
            log.alertmanager(level, format_args!("{what}, {detail}"), &fields);
        }
        Subject::Alert(labels) => {
            log.alertmanager(Level::Warn, format_args!("Alert dropped, {detail}"), &[("alert", format_labels(labels).as_str())]);
        }
        _ => {}
    }
}
