//! The leader of a workspace gives each loopback port a host, and stores that choice.

use super::{Hosts, Presence, followed};
use crate::ScraperHandle;
use crate::list::List;
use crate::owned_rules::{change, check_changeable};
use crate::routes::ListedTarget;
use db_client::reach::PROBE_TIMEOUT;
use futures::StreamExt;
use meta::service::{LoopbackHost, ServiceCommand};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ROUND: Duration = Duration::from_secs(2);
/// A port keeps its host for this long after its last target is gone, because discovery can lose a target for a while.
const FORGET_AFTER: Duration = Duration::from_secs(3600);
/// The ports of one workspace that get a host.
const PORTS_MAX: usize = 1024;
const PROBES_MAX: usize = 8;

/// Runs until dropped.
pub(crate) async fn assign(node: &ScraperHandle, workspace: &str) {
    let mut listed_at = BTreeMap::new();
    loop {
        if let Some(list) = node.lists.get(workspace) {
            round(node, workspace, &list, &mut listed_at).await;
        }
        sleep(ROUND).await;
    }
}

/// `listed_at` has the time at which this leader last saw a target on each stored port.
async fn round(node: &ScraperHandle, workspace: &str, list: &List, listed_at: &mut BTreeMap<u16, Instant>) {
    let meta = node.metadata.view().get();
    let may_change = meta.level >= meta::LEVEL_SAFE_DEFAULTS && check_changeable(&meta).is_ok();
    let Some(record) = meta.workspaces.get(workspace).filter(|_| may_change) else { return };
    let stored = &record.service.loopback_hosts;
    let targets = list.pools.iter().flat_map(|(name, pool)| pool.entries().map(move |entry| ListedTarget { workspace, pool: name, entry }));
    let unchosen = targets.filter(|target| target.entry.target.host.is_none());
    let mut unassigned: BTreeMap<u16, _> = unchosen.filter_map(|target| Some((target.entry.loopback_port()?, target))).collect();
    let last_listed = |one: &LoopbackHost| {
        let is_listed = unassigned.remove(&one.port).is_some();
        (one.port, listed_at.get(&one.port).copied().filter(|_| !is_listed).unwrap_or_else(Instant::now))
    };
    *listed_at = stored.iter().map(last_listed).collect();
    let kept = stored.iter().filter(|one| listed_at[&one.port].elapsed() < FORGET_AFTER);
    let mut hosts: Vec<LoopbackHost> = kept.map(|one| followed(&meta, one)).collect();
    let searches = unassigned.into_iter().take(PORTS_MAX.saturating_sub(hosts.len())).map(|(port, target)| find(node, port, target));
    let found: Vec<_> = futures::stream::iter(Vec::from_iter(searches)).buffered(PROBES_MAX).collect().await;
    hosts.extend(found.into_iter().flatten());
    if hosts == *stored {
        return;
    }
    // A view that lacks the choices of the previous leader would replace them.
    let newest = node.metadata.newest().await;
    if newest.is_ok_and(|meta| meta.workspaces.get(workspace).is_some_and(|record| record.service.loopback_hosts == *stored))
        && let Err(error) = change(node, workspace, ServiceCommand::PutLoopbackHosts { hosts }).await
    {
        tracing::debug!(workspace, %error, "cannot store the hosts of loopback targets");
    }
}

/// Returns the only host, or else that of the oldest store which connects to the target. It waits for a node that may be restarting.
async fn find(node: &ScraperHandle, port: u16, target: ListedTarget<'_>) -> Option<LoopbackHost> {
    let hosts = Hosts::of(node, target.workspace);
    for (store, resident) in &hosts.residents {
        if resident.presence != Presence::Lost && (!hosts.are_several() || target.probe_from(node, *store, PROBE_TIMEOUT).await?) {
            return Some(LoopbackHost { port, store: store.0, host: resident.host.clone() });
        }
    }
    None
}
