//! Changes of the number of pods. Each node has the name of its pod, and the pod `P` has the volume claim `data-P`.

use super::KubernetesError;
use super::api::{Api, Claim};
use crate::ctl::CtlError;
use crate::ctl::answer::field;
use crate::ctl::session::{PAUSE, Progress, Session};
use api_types::cluster::{Node, NodeState};
use axum::http::Method;
use clap::Args;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// Marks the volume claim of a node that has been removed from the cluster. It outlives the release.
const REMOVED_ANNOTATION: &str = "flotilla/removed";
const NODES_PATH: &str = "cluster/nodes";

#[derive(Debug, Args)]
pub(super) struct Size {
    /// Name of the StatefulSet.
    #[arg(long, value_name = "NAME")]
    stateful_set: String,
    /// Its new number of pods.
    #[arg(long, value_name = "N")]
    replicas: u32,
}

impl Size {
    /// Whether the node runs in a pod that the StatefulSet does not have at this size.
    fn excludes(&self, node: &Node) -> bool {
        self.ordinal(&node.name).is_some_and(|ordinal| ordinal >= self.replicas)
    }

    fn ordinal(&self, pod: &str) -> Option<u32> {
        pod.strip_prefix(&self.stateful_set)?.strip_prefix('-')?.parse().ok()
    }

    /// Returns the claims of this StatefulSet's pods, in the order of their ordinals.
    fn volumes(&self, claims: &[Claim]) -> Vec<Volume> {
        let volume = |Claim { metadata }: &Claim| {
            let pod = metadata.name.strip_prefix("data-")?;
            let is_removed = metadata.annotations.get(REMOVED_ANNOTATION).is_some_and(|value| value == "true");
            Some(Volume { ordinal: self.ordinal(pod)?, pod: pod.to_owned(), is_removed })
        };
        let mut volumes: Vec<Volume> =
            claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()).filter_map(volume).collect();
        volumes.sort_unstable_by_key(|volume| volume.ordinal);
        volumes
    }

    /// Checks the volumes that have no pod now. `nodes` is `None` if the cluster cannot be asked.
    fn check_stopped(&self, stopped: &[Volume], nodes: Option<&[Node]>, current: u32) -> Result<(), KubernetesError> {
        let named = |volume: &Volume| nodes.map(|nodes| nodes.iter().filter(|node| node.name == volume.pod).collect::<Vec<_>>());
        let (starting, staying): (Vec<&Volume>, _) = stopped.iter().partition(|volume| volume.ordinal < self.replicas);
        // The first three pods are never removed.
        let is_removed =
            |volume: &&&Volume| volume.is_removed || volume.ordinal >= 3 && named(volume).is_some_and(|found| found.is_empty());
        if let Some(volume) = starting.iter().find(is_removed) {
            return Err(KubernetesError::RemovedVolume { claim: volume.claim() });
        }
        // An upgrade of running pods that do not answer may be what repairs them, and it stops no further node.
        let holds_data = |volume: &&Volume| named(volume).map_or(current == 0, |found| found.iter().any(|node| node.replicas != 0));
        let undrained: Vec<&Volume> = staying.into_iter().filter(|volume| !volume.is_removed).filter(holds_data).collect();
        let Some(last) = undrained.last() else { return Ok(()) };
        let claims = undrained.iter().map(|volume| volume.claim()).collect();
        Err(KubernetesError::UndrainedVolumes { replicas: self.replicas, needed: last.ordinal.saturating_add(1), claims })
    }
}

/// The volume claim of a pod, which may not exist.
struct Volume {
    ordinal: u32,
    pod: String,
    is_removed: bool,
}

impl Volume {
    fn claim(&self) -> String {
        format!("data-{}", self.pod)
    }
}

/// Makes it safe to give the StatefulSet this size. It contacts the cluster only to shrink it, or if a volume has no pod.
pub(super) async fn prepare(
    api: &Api,
    connect: impl Fn() -> Result<Session, CtlError>,
    size: &Size,
    timeout: Duration,
) -> Result<(), CtlError> {
    let set = api.find(&api.path("apis/apps/v1", "statefulsets", &size.stateful_set)).await?;
    let current = set.map_or(Ok(0), |set| field::<u32>(&set["spec"], "replicas"))?;
    if size.replicas < current.min(3) {
        return Err(KubernetesError::TooFewNodes { current, replicas: size.replicas }.into());
    }
    let mut stopped = size.volumes(&api.claims().await?);
    stopped.retain(|volume| volume.ordinal >= current);
    // Without the stopped pods, the cluster may have no majority. That must not prevent starting them.
    let is_needed = current > 0 && stopped.iter().any(|volume| !volume.is_removed);
    let answer = if is_needed { connect()?.get(NODES_PATH).await.ok() } else { None };
    let nodes: Option<Vec<Node>> = answer.map(|answer| field(&answer, "data")).transpose()?;
    size.check_stopped(&stopped, nodes.as_deref(), current)?;
    if size.replicas < current { drain(&connect()?, size, timeout).await } else { Ok(()) }
}

async fn nodes(cluster: &Session) -> Result<Vec<Node>, CtlError> {
    field(&cluster.get(NODES_PATH).await?, "data")
}

async fn drain(cluster: &Session, size: &Size, timeout: Duration) -> Result<(), CtlError> {
    let (began, mut progress) = (Instant::now(), Progress::default());
    loop {
        let mut left = nodes(cluster).await?;
        left.retain(|node| size.excludes(node) && node.state != NodeState::Drained);
        if left.is_empty() {
            return Ok(());
        }
        for node in left.iter().filter(|node| node.state != NodeState::Draining) {
            cluster.json(Method::POST, &format!("cluster/nodes/{}/drain", node.id), &Value::Null).await?;
        }
        if began.elapsed() >= timeout {
            return Err(KubernetesError::StillDraining { nodes: left.iter().map(|node| node.name.clone()).collect() }.into());
        }
        let counts: Vec<String> = left.iter().map(|node| format!("{} holds {} replicas", node.name, node.replicas)).collect();
        progress.report(format_args!("draining: {}", counts.join(", ")));
        tokio::time::sleep(PAUSE).await;
    }
}

/// Removes the drained nodes that have no pod at this size. A removed node can never rejoin, so this runs only after the upgrade.
pub(super) async fn remove_drained(api: &Api, cluster: &Session, size: &Size) -> Result<(), CtlError> {
    for node in nodes(cluster).await?.iter().filter(|node| size.excludes(node) && node.state == NodeState::Drained) {
        cluster.json(Method::DELETE, &format!("cluster/nodes/{}", node.id), &Value::Null).await?;
        Progress::default().report(format_args!("removed the node {}", node.name));
    }
    let nodes = nodes(cluster).await?;
    for volume in size.volumes(&api.claims().await?).iter().filter(|volume| volume.ordinal >= size.replicas && !volume.is_removed) {
        if !nodes.iter().any(|node| node.name == volume.pod) {
            api.annotate(&api.path("api/v1", "persistentvolumeclaims", &volume.claim()), REMOVED_ANNOTATION).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::answer::{decode, tests::node};
    use serde_json::json;

    #[test]
    fn no_volume_with_data_is_left_without_a_pod_and_no_removed_one_gets_a_pod() {
        // `claims` has one letter for each ordinal: `r` is marked as removed.
        let check = |claims: &str, current: u32, replicas: u32, nodes: Option<&[u64]>| {
            let claim = |(n, kind): (usize, char)| json!({"metadata": {"name": format!("data-db-{n}"), "annotations": {REMOVED_ANNOTATION: (kind == 'r').to_string()}}});
            let size = Size { stateful_set: "db".to_owned(), replicas };
            let mut stopped = size.volumes(&claims.char_indices().map(|one| decode(&claim(one)).unwrap()).collect::<Vec<_>>());
            stopped.retain(|volume| volume.ordinal >= current);
            let node = |(n, held): (usize, &u64)| node(1, &format!("db-{n}"), "up", *held);
            let nodes: Option<Vec<Node>> = nodes.map(|nodes| nodes.iter().enumerate().map(node).collect());
            size.check_stopped(&stopped, nodes.as_deref(), current).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check("", 0, 3, None), "", "the first installation");
        assert_eq!(check("xxxxx", 0, 5, None), "");
        assert_eq!(check("xxxrr", 0, 3, None), "");
        assert!(
            check("xxxxx", 0, 3, None).contains("data-db-3, data-db-4 would have no pod, but their nodes were not drained; use replicas=5")
        );
        assert!(check("xxx", 0, 1, None).contains("use replicas=3"));
        assert!(check("xxxrr", 0, 4, None).contains("kubectl delete pvc data-db-3"));
        // After `kubectl scale`.
        assert!(check("xxxxx", 3, 3, Some(&[4, 4, 4, 2, 0])).contains("use replicas=4"));
        assert_eq!(check("xxxxx", 3, 3, Some(&[4, 4, 4, 0, 0])), "");
        assert_eq!(check("xxxxx", 3, 5, None), "");
        // An earlier version removed the nodes without marking their claims.
        assert_eq!(check("xxxxx", 3, 3, Some(&[4, 4, 4])), "");
        assert!(check("xxxxx", 3, 4, Some(&[4, 4, 4])).contains("kubectl delete pvc data-db-3"));
    }

    #[test]
    fn only_the_higher_ordinals_of_the_stateful_set_are_excluded() {
        let size = Size { stateful_set: "db".to_owned(), replicas: 3 };
        let names = ["db-0", "db-2", "db-3", "db-10", "db-eu-4", "db4", "other-4", "db"];
        let excluded: Vec<&str> = names.into_iter().filter(|name| size.excludes(&node(1, name, "up", 0))).collect();
        assert_eq!(excluded, ["db-3", "db-10"]);
    }
}
