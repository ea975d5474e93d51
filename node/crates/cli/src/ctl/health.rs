//! The verdict and the problems in `flotilla ctl status`.

use super::session::{items, text};
use serde_json::Value;

/// The kinds of problems that the summary counts from the other fields of the status.
const COUNTED_KINDS: [&str; 6] =
    ["node_unreachable", "replicas_unavailable", "under_replicated", "replica_without_leader", "warning", "node_not_ready"];

/// Says in one sentence whether the cluster is healthy, as the node that sent `status` sees it.
///
/// The node's verdict decides. The status of an older node has none, and is healthy if its fields show no reason.
pub(super) fn summary(status: &Value) -> String {
    let count = |field: &str| status[field].as_array().map_or(0, Vec::len) as u64;
    let number = |field: &str| status[field].as_u64().unwrap_or(0);
    let counted = [
        (count("silentNodes"), "unreachable node"),
        (count("unavailableReplicas"), "unavailable replica"),
        (number("groups").saturating_sub(number("groupsAtTarget")), "under-replicated group"),
        (count("groupsWithoutLeaderHere"), "leaderless group"),
        (count("warnings"), "warning"),
    ];
    let counted = counted.into_iter().filter(|(count, _)| *count > 0);
    let mut reasons: Vec<String> = counted.map(|(count, what)| format!("{count} {what}{}", if count == 1 { "" } else { "s" })).collect();
    if status["ready"] != true {
        reasons.push("this node is not ready".to_owned());
    }
    let kinds = items(&status["problems"]).map(|problem| text(&problem["kind"])).filter(|kind| !COUNTED_KINDS.contains(kind));
    reasons.extend(kinds.map(|kind| kind.replace('_', " ")));
    reasons.dedup();
    match status["verdict"].as_str() {
        Some("healthy") => "The cluster is healthy.".to_owned(),
        None if reasons.is_empty() => "The cluster is healthy.".to_owned(),
        Some(verdict) if reasons.is_empty() => format!("The cluster is not healthy: it is {verdict}."),
        _ => format!("The cluster is not healthy: {}.", reasons.join(", ")),
    }
}

/// Returns a line for each problem, with what users cannot do and the runbook. Warnings have lines of their own.
pub(super) fn problem_lines(status: &Value) -> impl Iterator<Item = String> {
    items(&status["problems"]).filter(|problem| problem["kind"] != "warning").map(|problem| {
        let sentences: Vec<&str> = ["summary", "impact"].iter().filter_map(|field| problem[field].as_str()).collect();
        format!("PROBLEM: {} Runbook: {}", sentences.join(" "), text(&problem["runbook"]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_verdict_of_the_node_decides_and_its_problems_are_named_once() {
        let problem = |kind| json!({"kind": kind, "summary": "It fails.", "impact": null, "runbook": "page#section"});
        let mut status = json!({"silentNodes": [2], "ready": true, "verdict": "down"});
        status["problems"] = ["no_quorum", "no_quorum", "node_unreachable", "warning"].map(problem).into_iter().collect();
        status["problems"][0]["impact"] = json!("Users cannot write.");
        assert_eq!(summary(&status), "The cluster is not healthy: 1 unreachable node, no quorum.");
        let lines: Vec<String> = problem_lines(&status).collect();
        assert_eq!((lines.len(), lines[0].as_str()), (3, "PROBLEM: It fails. Users cannot write. Runbook: page#section"));
        let status = json!({"ready": true, "verdict": "degraded", "problems": [problem("replica_without_leader")]});
        assert_eq!(summary(&status), "The cluster is not healthy: it is degraded.");
    }

    #[test]
    fn the_summary_of_an_older_node_names_every_reason() {
        let mut status = json!({"silentNodes": [], "groups": 7, "groupsAtTarget": 7, "groupsWithoutLeaderHere": [], "ready": true});
        assert_eq!(summary(&status), "The cluster is healthy.");
        (status["silentNodes"], status["unavailableReplicas"], status["groupsAtTarget"]) = (json!([2]), json!([{}, {}]), json!(5));
        (status["groupsWithoutLeaderHere"], status["warnings"], status["ready"]) = (json!([3]), json!(["a"]), json!("no leader"));
        assert_eq!(
            summary(&status),
            "The cluster is not healthy: 1 unreachable node, 2 unavailable replicas, 2 under-replicated groups, 1 leaderless group, \
             1 warning, this node is not ready."
        );
    }
}
