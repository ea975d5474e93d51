mod api_server;
mod clients;
mod roles;
mod watches;

use super::{KubernetesError, Lists};
use futures::StreamExt;
use scrape_config::discovery::{Kubernetes, KubernetesApi, Role, TargetGroup};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

fn config(api: KubernetesApi, role: Role) -> Kubernetes {
    Kubernetes { api, role, namespaces: Vec::new(), own_namespace: false, selectors: Vec::new(), attach: Default::default() }
}

fn pod(namespace: &str, name: &str, ip: &str) -> Value {
    json!({
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"nodeName": "n1", "containers": [{"name": "main"}]},
        "status": {"podIP": ip},
    })
}

fn addresses(groups: &[Arc<TargetGroup>]) -> Vec<&str> {
    groups.iter().flat_map(|group| &group.targets).map(|target| target["__address__"].as_str()).collect()
}

async fn next<T>(lists: &mut Lists<T>) -> Result<Vec<Arc<T>>, KubernetesError> {
    tokio::time::timeout(TIMEOUT, lists.next()).await.expect("an item in time").expect("the stream does not end")
}

/// Skips errors.
async fn next_list<T>(lists: &mut Lists<T>) -> Vec<Arc<T>> {
    loop {
        if let Ok(list) = next(lists).await {
            return list;
        }
    }
}
