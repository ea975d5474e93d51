//! `flotilla ctl wait`: waits for the redundancy that a rolling restart needs.

use super::answer::decode;
use super::session::{PAUSE, Progress, duration};
use super::{Caller, CtlError, read};
use crate::args::CtlArgs;
use api_types::status::Status;
use axum::http::{Method, Response, StatusCode};
use base::client::ClientError;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// A node that is known not to have served for this long is safe to stop. It exceeds the duration of an election.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the node is told that it waits to stop. It remembers that twice as long.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `flotilla ctl wait`.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// What to wait for.
    pub condition: Condition,
    /// Fail after this time.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration)]
    pub timeout: Duration,
    /// With safe-to-stop, also succeed if all other nodes that answer are stopping or wait with this flag.
    #[arg(long)]
    pub or_all_stopping: bool,
}

/// The conditions of `flotilla ctl wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Condition {
    /// As `redundant`, but a cluster of two nodes does not wait for a third replica.
    Available,
    /// The node is ready, and every Raft group has all its replicas available.
    Redundant,
    /// No replica is missing except on the node at --url, or that node holds none, or for 15 s it has refused connections or
    /// said that it is not ready. Other errors, such as a timeout or an unknown certificate, never count. A cluster of two nodes does
    /// not wait for a third replica. The node gets a lease of 30 s, during which no other is safe to stop.
    SafeToStop,
}

/// What one request for the status has shown.
enum Seen {
    /// The node is ready, or at least its replicas take part in their groups.
    Serving(Box<Status>),
    /// The node has said that it is not ready, or nothing listens at its address.
    NotServing(String),
    /// Neither is known, as after a timeout or a failed TLS handshake.
    Unknown(String),
}

pub(super) async fn run(args: &CtlArgs, wait: &WaitArgs) -> Result<Value, CtlError> {
    let caller = Caller::new(args)?;
    let (began, mut progress) = (Instant::now(), Progress::default());
    let (mut not_serving_since, mut met_since) = (None, None);
    let mut announced: Option<Instant> = None;
    let joins_shutdown = wait.or_all_stopping && wait.condition == Condition::SafeToStop;
    loop {
        let asked = Instant::now();
        let response = caller.client.ask(Method::GET, &format!("{}/cluster/status", caller.url), &[], &caller.credentials).await;
        let seen = interpret(response)?;
        not_serving_since = matches!(seen, Seen::NotServing(_)).then(|| not_serving_since.unwrap_or_else(Instant::now));
        if wait.condition == Condition::SafeToStop && not_serving_since.is_some_and(|since: Instant| since.elapsed() >= UNREADY_TIMEOUT) {
            return Ok("The node is not serving, so it can be stopped.".into());
        }
        let obstacle = match seen {
            Seen::Serving(status) => match missing_redundancy(&status, wait.condition).or_else(|| other_stop(&status, wait.condition)) {
                Some(obstacle) => {
                    if joins_shutdown && announced.is_none_or(|at| at.elapsed() >= ANNOUNCE_INTERVAL) {
                        announced = Some(Instant::now());
                        // A failure only keeps the other nodes waiting, and the next announcement repairs it.
                        let _ = caller.ask(Method::POST, "cluster/stop/waiting", &[]).await;
                    }
                    if joins_shutdown && status.all_others_stop {
                        return Ok("All nodes are stopping.".into());
                    }
                    obstacle
                }
                None => {
                    // A node that has just died still counts as available, so each must answer once more. This takes at most 5 s.
                    let silence = Duration::from_millis(status.longest_silence_ms);
                    if silence > asked - *met_since.get_or_insert(asked) {
                        tokio::time::sleep(PAUSE).await;
                        continue;
                    }
                    match take_lease(&caller, &status, wait.condition, &mut progress).await {
                        Ok(()) => return Ok(message(&status, wait.condition).into()),
                        Err(error) => error.to_string(),
                    }
                }
            },
            Seen::NotServing(obstacle) | Seen::Unknown(obstacle) => obstacle,
        };
        met_since = None;
        if began.elapsed() >= wait.timeout {
            return Err(CtlError::WaitTimeout { obstacle });
        }
        progress.report(format_args!("waiting: {obstacle}"));
        tokio::time::sleep(PAUSE).await;
    }
}

/// Keeps other nodes from being safe to stop, if this one is to stop and has replicas.
async fn take_lease(caller: &Caller, status: &Status, condition: Condition, progress: &mut Progress) -> Result<(), CtlError> {
    if condition != Condition::SafeToStop || status.groups_here == 0 {
        return Ok(());
    }
    let response = caller.client.ask(Method::POST, &format!("{}/cluster/stop/lease", caller.url), &[], &caller.credentials).await?;
    // A user who may only read the status can still wait.
    if response.status() == StatusCode::FORBIDDEN {
        progress.report("warning: without flotilla:ChangeCluster, no lease keeps another node from stopping at the same time");
        return Ok(());
    }
    read(&response).map(drop)
}

/// Returns why the stop of another node keeps the condition from holding.
fn other_stop(status: &Status, condition: Condition) -> Option<String> {
    let holder = match condition {
        Condition::SafeToStop if status.groups_here == 0 => return None,
        Condition::SafeToStop => status.stop_lease_holder.filter(|holder| *holder != status.node),
        Condition::Available | Condition::Redundant => None,
    };
    status.stopping_nodes.first().copied().or(holder).map(|node| format!("node {node} is about to stop"))
}

/// A client error or an answer that cannot be read ends the command.
fn interpret(response: Result<Response<Bytes>, ClientError>) -> Result<Seen, CtlError> {
    let response = match response {
        Ok(response) => response,
        Err(error @ ClientError::ConnectionRefused(_)) => return Ok(Seen::NotServing(error.to_string())),
        Err(error) => return Ok(Seen::Unknown(error.to_string())),
    };
    // The header tells the 503 of a node that starts or stops from that of a proxy.
    let is_unready = response.status() == StatusCode::SERVICE_UNAVAILABLE && response.headers().contains_key("x-prometheus-stopping");
    let status: Status = match read(&response) {
        Ok(data) => decode(&data)?,
        Err(error) if is_unready => return Ok(Seen::NotServing(error.to_string())),
        Err(error) if response.status().is_client_error() || matches!(error, CtlError::Response(_)) => return Err(error),
        Err(error) => return Ok(Seen::Unknown(error.to_string())),
    };
    // An impaired node is not ready, but may still be needed for a quorum.
    let is_impaired = status.unavailable_replicas.iter().any(|replica| replica.node == status.node && replica.cause == "impaired");
    if status.is_ready() || is_impaired {
        Ok(Seen::Serving(Box::new(status)))
    } else {
        Ok(Seen::NotServing(format!("the node is not ready: {}", json!(status.ready))))
    }
}

fn message(status: &Status, condition: Condition) -> &'static str {
    match (condition, status.redundancy.as_str()) {
        (Condition::Redundant | Condition::Available, "full") => "The cluster has its full redundancy.",
        (Condition::Redundant | Condition::Available, "none") => "All replicas are available, but the cluster has no redundancy.",
        (Condition::Redundant | Condition::Available, _) => "All replicas are available, but redundancy is reduced.",
        (Condition::SafeToStop, "reduced") if status.groups_here != 0 && status.unavailable_replicas.is_empty() => {
            "The node can be stopped. Groups that have only two replicas are unavailable until it is back."
        }
        (Condition::SafeToStop, _) => "The node can be stopped.",
    }
}

/// Returns why the status of a serving node does not meet the condition.
fn missing_redundancy(status: &Status, condition: Condition) -> Option<String> {
    let (below_target, unavailable) = (status.groups_below_target(), &status.unavailable_replicas);
    let are_all_local = unavailable.iter().all(|replica| replica.node == status.node) && below_target <= unavailable.len();
    let has = |kind: &str| status.problems.iter().any(|problem| problem.kind == kind);
    // Two nodes never get a third replica, so waiting would only delay the restart.
    let is_final = has("redundancy_reduced") && !has("under_replicated") && unavailable.is_empty();
    let is_harmless = match condition {
        Condition::Available => is_final,
        Condition::Redundant => false,
        Condition::SafeToStop => are_all_local || is_final || status.groups_here == 0,
    };
    (below_target > 0 && !is_harmless).then(|| format!("{below_target} of {} Raft groups are under-replicated", status.groups))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api_types::status::{Problem, UnavailableReplica};

    #[test]
    fn only_a_refused_connection_or_the_word_of_the_node_shows_that_it_does_not_serve() {
        let is_known = |response| matches!(interpret(response).unwrap(), Seen::NotServing(_));
        let unavailable = |header: &str| Ok(Response::builder().status(503).header(header, "false").body(Bytes::new()).unwrap());
        assert!(is_known(Err(ClientError::ConnectionRefused(String::new()))) && is_known(unavailable("x-prometheus-stopping")));
        assert!(!is_known(Err(ClientError::NoAnswer("invalid peer certificate: UnknownIssuer".to_owned()))));
        assert!(!is_known(Err(ClientError::Timeout(UNREADY_TIMEOUT))) && !is_known(unavailable("via")));
    }

    #[test]
    fn only_a_cluster_with_full_redundancy_is_told_so() {
        let is_full = |status: Status| message(&status, Condition::Redundant).contains("full redundancy");
        assert_eq!(
            ["full", "reduced", "none"].map(|name| is_full(Status { redundancy: name.into(), ..Status::default() })),
            [true, false, false]
        );
    }

    #[test]
    fn a_restart_of_one_of_two_nodes_does_not_wait_for_a_third_replica() {
        let mut status = Status { node: 1, groups: 4, groups_here: 4, redundancy: "reduced".into(), ..Status::default() };
        status.problems = ["redundancy_reduced", "rules_paused"].map(|kind| Problem { kind: kind.into(), ..Problem::default() }).into();
        assert!(missing_redundancy(&status, Condition::Redundant).is_some());
        assert_eq!(missing_redundancy(&status, Condition::SafeToStop), None);
        assert!(message(&status, Condition::SafeToStop).contains("unavailable until it is back"));
        status.problems[1].kind = "under_replicated".into();
        assert!(missing_redundancy(&status, Condition::SafeToStop).is_some());
    }

    #[test]
    fn a_node_may_stop_only_if_the_missing_replicas_are_its_own() {
        let met = |groups_at_target: usize, unavailable_on: &[u64], groups_here: usize| {
            let unavailable_replicas = unavailable_on.iter().map(|&node| UnavailableReplica { node, ..Default::default() }).collect();
            let status = Status { node: 1, groups: 4, groups_at_target, groups_here, unavailable_replicas, ..Status::default() };
            [Condition::Redundant, Condition::SafeToStop].map(|condition| missing_redundancy(&status, condition).is_none())
        };
        assert_eq!(met(4, &[], 4), [true, true]);
        assert_eq!(met(3, &[1], 4), [false, true]);
        assert_eq!(met(3, &[2], 4), [false, false]);
        assert_eq!(met(2, &[1, 2], 4), [false, false]);
        assert_eq!(met(3, &[], 4), [false, false], "a replica is still a learner");
        assert_eq!(met(3, &[2], 0), [false, true], "the node is drained");
    }

    #[test]
    fn a_stopping_node_holds_up_every_wait_and_a_lease_only_the_stop_of_another() {
        let waits = |stopping_nodes: Vec<u64>, stop_lease_holder: Option<u64>| {
            let status = Status { node: 1, groups_here: 4, stopping_nodes, stop_lease_holder, ..Status::default() };
            [Condition::Redundant, Condition::SafeToStop].map(|condition| other_stop(&status, condition).is_some())
        };
        assert_eq!(waits(vec![], Some(1)), [false, false]);
        assert_eq!(waits(vec![], Some(2)), [false, true]);
        assert_eq!(waits(vec![2], None), [true, true]);
    }
}
