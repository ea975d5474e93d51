//! The first line of `flotilla ctl status`.

use serde_json::Value;

/// Says in one sentence whether the cluster is healthy, as the node that sent `status` sees it.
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
    if reasons.is_empty() { "The cluster is healthy.".to_owned() } else { format!("The cluster is not healthy: {}.", reasons.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_summary_names_every_reason() {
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
