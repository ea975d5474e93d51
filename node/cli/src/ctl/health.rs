//! The verdict and the problems in `flotilla ctl status`.

use api_types::status::Status;

/// The kinds of problems that the summary counts from the other fields of the status.
const COUNTED_KINDS: [&str; 6] =
    ["node_unreachable", "replicas_unavailable", "under_replicated", "replica_without_leader", "warning", "node_not_ready"];

/// Says in one sentence whether the cluster is healthy, as the node that sent `status` sees it.
pub(super) fn summary(status: &Status) -> String {
    let counted = [
        (status.silent_nodes.len(), "unreachable node"),
        (status.unavailable_replicas.len(), "unavailable replica"),
        (status.groups_below_target(), "under-replicated group"),
        (status.groups_without_leader_here.len(), "leaderless group"),
        (status.warnings.len(), "warning"),
    ];
    let counted = counted.into_iter().filter(|(count, _)| *count > 0);
    let mut reasons: Vec<String> = counted.map(|(count, what)| format!("{count} {what}{}", if count == 1 { "" } else { "s" })).collect();
    if !status.is_ready() {
        reasons.push("this node is not ready".to_owned());
    }
    let kinds = status.problems.iter().map(|problem| problem.kind.as_str()).filter(|kind| !COUNTED_KINDS.contains(kind));
    reasons.extend(kinds.map(|kind| kind.replace('_', " ")));
    reasons.dedup();
    match status.verdict.as_str() {
        "healthy" => "The cluster is healthy.".to_owned(),
        verdict if reasons.is_empty() => format!("The cluster is not healthy: it is {verdict}."),
        _ => format!("The cluster is not healthy: {}.", reasons.join(", ")),
    }
}

/// Returns a line for each problem, with what users cannot do and the runbook. Warnings have lines of their own.
pub(super) fn problem_lines(status: &Status) -> impl Iterator<Item = String> {
    status.problems.iter().filter(|problem| problem.kind != "warning").map(|problem| {
        let impact = problem.impact.as_ref().map(|impact| format!(" {impact}")).unwrap_or_default();
        format!("PROBLEM: {}{impact} Runbook: {}", problem.summary, problem.runbook)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api_types::status::{Problem, Readiness, UnavailableReplica};

    fn ready() -> Status {
        Status { ready: Readiness::Ready(true), ..Status::default() }
    }

    #[test]
    fn the_verdict_of_the_node_decides_and_its_problems_are_named_once() {
        let problem =
            |kind: &str| Problem { kind: kind.into(), summary: "It fails.".into(), runbook: "page#section".into(), ..Problem::default() };
        let mut status = Status { silent_nodes: vec![2], verdict: "down".into(), ..ready() };
        status.problems = ["no_quorum", "no_quorum", "node_unreachable", "warning"].map(problem).into();
        status.problems[0].impact = Some("Users cannot write.".into());
        assert_eq!(summary(&status), "The cluster is not healthy: 1 unreachable node, no quorum.");
        let lines: Vec<String> = problem_lines(&status).collect();
        assert_eq!((lines.len(), lines[0].as_str()), (3, "PROBLEM: It fails. Users cannot write. Runbook: page#section"));
        let status = Status { verdict: "degraded".into(), problems: vec![problem("replica_without_leader")], ..ready() };
        assert_eq!(summary(&status), "The cluster is not healthy: it is degraded.");
    }

    #[test]
    fn the_summary_names_every_reason() {
        let mut status = Status { verdict: "healthy".into(), groups: 7, groups_at_target: 7, ..ready() };
        assert_eq!(summary(&status), "The cluster is healthy.");
        status.verdict = "degraded".into();
        (status.silent_nodes, status.unavailable_replicas, status.groups_at_target) = (vec![2], vec![UnavailableReplica::default(); 2], 5);
        (status.groups_without_leader_here, status.warnings, status.ready) =
            (vec![3], vec!["a".into()], Readiness::Missing("no leader".into()));
        assert_eq!(
            summary(&status),
            "The cluster is not healthy: 1 unreachable node, 2 unavailable replicas, 2 under-replicated groups, 1 leaderless group, \
             1 warning, this node is not ready."
        );
    }
}
