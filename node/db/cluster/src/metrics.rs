//! This crate's metrics: their names, their help texts, and typed functions that update them.

use crate::ClusterHandle;
use crate::health::Report;
use metrics::{Key, Label, counter, describe_counter, describe_gauge, gauge};
use raft::transport::Exchanged;

const HALTED_REPLICAS: &str = "flotilla_halted_replicas";
const OVERDUE: &str = "flotilla_overdue_seconds";
const PEER_RECEIVED_BYTES: &str = "flotilla_peer_received_bytes_total";
const PEER_SENT_BYTES: &str = "flotilla_peer_sent_bytes_total";
const PROGRESS_DELAY: &str = "flotilla_progress_delay_seconds";
pub(crate) const SETTING_DIFFERS: &str = "flotilla_cluster_setting_differs";
pub(crate) const SETTING_DIFFERS_HELP: &str =
    "1 for each `setting` in which the node `node_name` differs from most nodes, as seen by this node. `agreement` is `must` or `should`.";
const STAMPING: &str = "flotilla_clock_stamping";
const UNAVAILABLE_REPLICAS: &str = "flotilla_cluster_unavailable_replicas";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(HALTED_REPLICAS, "Replicas on this node that halted because this binary cannot read their format. Should be 0.");
    describe_gauge!(
        OVERDUE,
        "For each `duty` that is overdue on this node, the time since its oldest work became due. `state` is `late`, `dropped` or `failing`."
    );
    describe_counter!(PEER_RECEIVED_BYTES, "Bytes received from other nodes, by `peer_zone`.");
    describe_counter!(PEER_SENT_BYTES, "Bytes sent to other nodes, by `peer_zone`.");
    describe_gauge!(PROGRESS_DELAY, "How long the work of this node waits, by `stage`: `disk`, `apply`, `cpu`, `network` or `commit`.");
    describe_gauge!(SETTING_DIFFERS, SETTING_DIFFERS_HELP);
    describe_gauge!(STAMPING, "1 if this node's clock agrees with a majority, so that it may timestamp log entries.");
    describe_gauge!(
        UNAVAILABLE_REPLICAS,
        "Unavailable replicas in the whole cluster, by `cause`. Each node reports its own view, so aggregate with `max`, not `sum`."
    );
}

/// Sets the number of replicas that have stopped alone.
pub fn set_halted_replicas(replicas: usize) {
    gauge!(HALTED_REPLICAS).set(replicas as f64);
}

pub(crate) fn overdue_labels(duty: &'static str, state: &'static str, workspace: &str, destination: Option<&str>) -> Vec<Label> {
    let always = [Label::new("workspace", workspace.to_owned()), Label::new("duty", duty), Label::new("state", state)];
    always.into_iter().chain(destination.map(|name| Label::new("remote_name", name.to_owned()))).collect()
}

pub(crate) fn remove_overdue(node: &ClusterHandle, labels: Vec<Label>) {
    if let Some(exposition) = node.exposition() {
        exposition.remove_gauge(&Key::from_parts(OVERDUE, labels));
    }
}

pub(crate) fn set_overdue(labels: Vec<Label>, age_ms: i64) {
    gauge!(OVERDUE, labels).set(age_ms as f64 / 1e3);
}

/// Counts bytes exchanged with a node in `zone`.
pub fn count_peer_bytes(zone: &str, exchanged: Exchanged) {
    counter!(PEER_SENT_BYTES, "peer_zone" => zone.to_owned()).increment(exchanged.sent);
    counter!(PEER_RECEIVED_BYTES, "peer_zone" => zone.to_owned()).increment(exchanged.received);
}

/// Shows the delays that this node reports.
pub(crate) fn set_delays(report: &Report) {
    let link = report.links.values().max().copied().unwrap_or_default();
    let disk = report.sync.max(report.read);
    let stages = [("disk", disk), ("commit", report.commit), ("apply", report.apply), ("cpu", report.schedule), ("network", link)];
    for (stage, delay) in stages {
        gauge!(PROGRESS_DELAY, "stage" => stage).set(delay.as_secs_f64());
    }
}

/// Shows whether this node may stamp entries.
pub fn set_stamping(may: bool) {
    gauge!(STAMPING).set(f64::from(u8::from(may)));
}

/// Sets the number of replicas in the cluster that are unavailable for `cause`.
pub fn set_unavailable_replicas(cause: &'static str, replicas: usize) {
    gauge!(UNAVAILABLE_REPLICAS, "cause" => cause).set(replicas as f64);
}
