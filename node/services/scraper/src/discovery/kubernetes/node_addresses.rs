//! Tells the fetcher the addresses of the Kubernetes nodes, for the sources whose token may go to nodes.

use super::discover;
use crate::ScraperHandle;
use futures::{StreamExt, stream};
use scrape_config::discovery::{Attach, Kubernetes, KubernetesApi, Role, TargetGroup};
use scrape_config::source::{Access, Source};
use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Follows the nodes of each such source. Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    let config = Kubernetes {
        api: KubernetesApi::InCluster,
        role: Role::Node,
        namespaces: Vec::new(),
        own_namespace: false,
        selectors: Vec::new(),
        attach: Attach::default(),
    };
    let mut sources = node.files().watch_sources();
    loop {
        let trusts_nodes = |source: &&Source| source.kubernetes.as_ref().is_some_and(|cluster| !cluster.token_node_ports.is_empty());
        let names: Vec<String> =
            sources.borrow_and_update().sources.iter().filter(trusts_nodes).map(|source| source.name.clone()).collect();
        node.fetcher().change_node_addresses(|all| all.retain(|name, _| names.contains(name)));
        let follow = |name: String| discover(&node, &Access::Source(name.clone()), &config).map(move |list| (name.clone(), list));
        let mut lists = stream::select_all(names.into_iter().map(follow));
        loop {
            let (name, list) = tokio::select! {
                biased;
                changed = sources.changed() => if changed.is_ok() { break } else { return },
                Some(item) = lists.next() => item,
            };
            node.fetcher().change_node_addresses(|all| {
                // After an error the last list stays. Without one, scrapes stop waiting and fail.
                let known = all.entry(name).or_default();
                if let Ok(groups) = list {
                    *known = addresses(&groups);
                }
            });
        }
    }
}

fn addresses(groups: &[Arc<TargetGroup>]) -> HashSet<IpAddr> {
    let labels = groups.iter().flat_map(|group| &group.targets).flatten();
    labels.filter(|(name, _)| name.starts_with("__meta_kubernetes_node_address_")).filter_map(|(_, value)| value.parse().ok()).collect()
}
