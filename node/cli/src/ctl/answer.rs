//! Reads answers into their types. `--json` prints an answer as it came, so that it keeps the fields of newer nodes.

use super::CtlError;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Reads an answer. The error names the field that is missing or has another type.
pub(super) fn decode<T: DeserializeOwned>(answer: &Value) -> Result<T, CtlError> {
    serde_path_to_error::deserialize(answer).map_err(|error| CtlError::Response(error.to_string()))
}

/// Returns an answer as it came, if it can be read as `T`.
pub(super) fn checked<T: DeserializeOwned>(answer: Value) -> Result<Value, CtlError> {
    decode::<T>(&answer).map(|_| answer)
}

/// Reads the field of an answer that wraps its content.
pub(super) fn field<T: DeserializeOwned>(answer: &Value, name: &str) -> Result<T, CtlError> {
    decode(answer.get(name).ok_or_else(|| CtlError::Response(format!("missing field `{name}`")))?)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use api_types::backup::{Backup, Contents, Job};
    use api_types::cluster::{Node, NodeState};
    use api_types::status::Status;
    use serde_json::json;

    pub(in crate::ctl) fn node(id: u64, name: &str, state: &str, replicas: u64) -> Node {
        let node = json!({
            "id": id, "name": name, "zone": "", "state": state, "level": 1, "replicas": replicas, "groupsMax": 9, "preferredLeader": 0,
            "freeBytes": null, "isShortOfRoom": false, "httpAddress": "h:1", "rpcAddress": "h:2",
        });
        decode(&node).unwrap()
    }

    pub(in crate::ctl) fn job(state: &str, error: &str) -> Job {
        let job = json!({
            "id": "j", "kind": "create", "backup": "j", "state": state, "started": "t", "updated": "t", "error": error, "bytes": 1,
            "totalBytes": 2, "shards": null, "damaged": [], "expiredSamples": 0, "workspaces": [], "pausedRules": [], "leftOut": [],
            "withoutSilences": [], "futureSamples": 0, "gaps": [], "pausedScrapers": [],
        });
        decode(&job).unwrap()
    }

    fn status_of_the_last_release() -> Value {
        json!({
            "clusterId": "c", "revision": 9, "level": 12, "node": 1, "metaLeader": 1, "nodes": 3, "silentNodes": [], "workspaces": 1,
            "nodesWithOldKeys": [], "shards": 3, "replicationTarget": 3, "groups": 4, "groupsAtTarget": 2, "groupsHere": 4,
            "groupsWithoutLeaderHere": [], "changes": 0, "ready": true, "verdict": "degraded", "redundancy": "reduced", "problems": [],
            "longestSilenceMs": 0, "unavailableReplicas": [], "warnings": [],
        })
    }

    fn error_without<T: DeserializeOwned>(mut answer: Value, name: &str) -> String {
        answer.as_object_mut().unwrap().remove(name).unwrap();
        decode::<T>(&answer).err().unwrap().to_string()
    }

    #[test]
    fn an_answer_without_a_count_is_an_error_that_names_it() {
        for count in ["groups", "groupsAtTarget", "groupsHere"] {
            assert_eq!(
                error_without::<Status>(status_of_the_last_release(), count),
                format!("unexpected response: missing field `{count}`")
            );
        }
        let mut status = status_of_the_last_release();
        status["groups"] = Value::Null;
        assert!(decode::<Status>(&status).unwrap_err().to_string().contains("groups: invalid type: null"));
        assert!(field::<Vec<Node>>(&json!({}), "data").unwrap_err().to_string().contains("missing field `data`"));
    }

    #[test]
    fn answers_of_the_last_release_and_of_newer_nodes_are_read() {
        let mut status = status_of_the_last_release();
        status["addedLater"] = json!(1);
        let status: Status = decode(&status).unwrap();
        assert_eq!((status.is_ready(), status.groups_below_target(), status.verdict.as_str()), (true, 2, "degraded"));
        let state = node(1, "n", "asleep", 0).state;
        assert!(state != NodeState::Up && state.to_string() == "asleep");
        assert_eq!(job("paused", "").state.to_string(), "paused");
    }

    #[test]
    fn a_backup_has_either_all_its_counts_or_an_error() {
        let readable = json!({
            "id": "b", "cluster": "c", "isOwn": true, "started": "t", "finished": "t", "isScheduled": false, "isWholeCluster": true,
            "isEncrypted": false, "bytes": 1, "samples": 2, "workspaces": [{"id": "w", "alias": null}], "gaps": [], "leftOut": [],
            "withoutSilences": [], "onlyCopyOf": [],
        });
        assert!(matches!(decode::<Backup>(&readable).unwrap().contents, Contents::Readable(summary) if summary.samples == 2));
        assert!(error_without::<Backup>(readable, "samples").contains("missing field `samples`"));
        let unreadable =
            json!({"id": "b", "cluster": "c", "isOwn": true, "error": "e", "damage": null, "verification": null, "keptBecause": null});
        assert_eq!(json!(decode::<Backup>(&unreadable).unwrap()), unreadable);
    }
}
