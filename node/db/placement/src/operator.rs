//! What a node does for the meta group: it registers itself and, while it leads, creates what every cluster has and starts the changes of
//! replicas that [`super::planner`] finds.

use super::clock::Recorder;
use super::planner::{self, Wanted};
use super::silence::Silence;
use super::{scaler, zones};
use crate::PlacementHandle;
use base::config::Config;
use cluster::meta_client::{MetaError, propose, store_report};
use futures::future::BoxFuture;
use meta::disk::DiskRecord;
use meta::state::{Limits, StoreReport};
use meta::{FLOOR, MetaCommand, MetaResponse, MetaState};
use model::{ShardId, StoreId, WorkspaceId};
use rand::RngExt;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a node looks whether it has something to tell.
const ROUND: Duration = Duration::from_millis(250);
/// How long a leader looks on before it changes replicas.
const SETTLE: Duration = Duration::from_secs(3);
/// How often each node reports its clock.
const REPORT: Duration = Duration::from_secs(60);

/// Limits a new workspace begins with.
#[must_use]
pub fn default_limits(config: &Config) -> Limits {
    let ms = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
    Limits {
        version: 0,
        out_of_order_window_ms: ms(config.limits.out_of_order_window),
        late_window_ms: ms(config.limits.late_window),
        retention_ms: ms(config.storage.retention),
        exemplars_max: config.storage.exemplars_max,
    }
}

/// Keeps this node known, its peers' addresses current, and, on the leader, the cluster founded. Runs until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut reported: Option<Instant> = None;
        let mut clock = Recorder::default();
        let mut led_since: Option<Instant> = None;
        let mut last_round = Instant::now();
        let mut zone_mistake = None;
        let mut rounds = base::ticks::interval(ROUND);
        loop {
            tokio::select! {
                biased;
                _ = rounds.tick() => {}
                () = placement_changed(&node) => {}
            }
            let store = node.cluster().store_id();
            refresh_peers(&node);
            if node.cluster().meta().get().removed_stores.contains_key(&store.0) {
                return tracing::error!("{}", cluster::health::NotReady::Removed);
            }
            let before = std::mem::replace(&mut zone_mistake, zones::likely_mistake(&node.cluster().meta().get()));
            if let Some((zone, other)) = zone_mistake.as_ref().filter(|_| zone_mistake != before) {
                tracing::warn!(?zone, ?other, "these count as two zones; if they are one, correct --zone");
            }
            let leads = node.cluster().leads_meta_group();
            // After a pause of this process all others look silent: it counts anew.
            if last_round.elapsed() > SETTLE {
                led_since = None;
            }
            last_round = Instant::now();
            led_since = led_since.filter(|_| leads).or_else(|| leads.then(Instant::now));
            if let Err(e) = round(&node, store, &mut reported, &mut clock, led_since).await {
                tracing::debug!(error = %e, "meta group maintenance postponed");
            }
        }
    })
}

/// Waits until a store joins or leaves, a change of replicas begins or ends, or the level rises. The next step can then be taken at once.
async fn placement_changed(node: &PlacementHandle) {
    let counts = |meta: Arc<MetaState>| (meta.stores.len(), meta.changes.len(), meta.level);
    let mut changes = node.cluster().meta().watch();
    let before = counts(changes.newest());
    while counts(changes.newest()) == before {
        if !changes.changed().await {
            return std::future::pending().await;
        }
    }
}

/// Tells Raft where the other stores are, and cluster time whose clocks count.
pub fn refresh_peers(node: &PlacementHandle) {
    let others = node.cluster().others();
    for (store, address) in &others {
        node.cluster().groups().set_peer(*store, address);
    }
    // Before the meta state is known, all that are known of.
    let voting = node.cluster().meta().get().voting_stores();
    let counted: Vec<StoreId> = others.into_keys().filter(|store| voting.is_empty() || voting.contains(store)).collect();
    node.cluster().time().set_peers(&counted);
}

async fn round(
    node: &Arc<PlacementHandle>,
    store: StoreId,
    reported: &mut Option<Instant>,
    clock: &mut Recorder,
    led_since: Option<Instant>,
) -> Result<(), MetaError> {
    let mut meta = node.cluster().meta().get();
    if meta.cluster_id.is_none() {
        if led_since.is_some()
            && let Some(group) = node.cluster().groups().group(ShardId::META)
        {
            let members = group.status().voters.into_iter().map(|(replica, store)| (replica.0, store.0)).collect();
            propose(node.cluster(), MetaCommand::FoundCluster { cluster_id: cluster::identity::random_hex(), members }).await?;
        }
        return Ok(());
    }
    cluster::copies::settle(node.cluster(), &meta).await;
    let report = report(node);
    let known = meta.stores.get(&store.0).is_some_and(|known| known.report == report);
    if !known {
        register(node, Some(store.0)).await?;
        return Ok(());
    }
    if let Some(since) = led_since.filter(|_| !meta.is_at_floor()) {
        raise_to_floor(node, &meta, since).await?;
        meta = node.cluster().meta().get();
    }
    if !meta.is_at_floor() {
        return Ok(());
    }
    if let Some(command) = cluster::stopping::lease_release(node.cluster(), &meta) {
        propose(node.cluster(), command).await?;
    }
    clock.round(node, led_since.is_some()).await?;
    let is_untold = meta.stores.get(&store.0).is_some_and(|record| record.synced == 0);
    // Shards take no writes after a jump until a majority has reported the new time.
    let has_jumped = |now_ms: i64| u128::from(now_ms.abs_diff(meta.stores[&store.0].reported_ms)) > 2 * REPORT.as_millis();
    if let Ok(now_ms) = node.cluster().time().now()
        && (is_untold || has_jumped(now_ms) || reported.is_none_or(|at| at.elapsed() >= REPORT))
    {
        let synced = Some(node.cluster().groups().log_synced());
        propose(node.cluster(), MetaCommand::ReportTime { store_id: store.0, now_ms, synced }).await?;
        *reported = Some(Instant::now());
    }
    tell_disk(node, &meta, store).await?;
    // Successors that got their ids before the horizon is set would count as lost, too.
    for lost in node.cluster().groups().lost().into_iter().filter(|_| node.storage().horizon().is_known()) {
        // A recovery may have chosen this replica since the round began. Nothing could replace the only voter anyway.
        let meta = node.cluster().meta().get();
        let record =
            meta.record(lost.shard).filter(|record| !record.voting_stores().eq([store]) || meta.is_joining(lost.shard, lost.replica));
        let listed = record.and_then(|record| record.replicas.iter().find(|r| r.replica == lost.replica.0));
        if listed.is_some_and(|replica| !replica.is_lost) {
            propose(node.cluster(), MetaCommand::MarkLost { shard: lost.shard.0, replica: lost.replica.0 }).await?;
        }
    }
    if let Some(since) = led_since {
        // Before the first workspaces exist, so that their shards validate no write by the rules of an older level.
        let level = meta.stores.values().map(|store| store.report.level).min().unwrap_or(0);
        if level > meta.level {
            tracing::info!(level, "every node is upgraded: raising the cluster's feature level");
            propose(node.cluster(), MetaCommand::RaiseLevel { level }).await?;
        }
        found_workspaces(node, &meta).await?;
        if node.cluster().config().auth.is_on && meta.directory.session_keys.is_empty() {
            propose(node.cluster(), MetaCommand::Access { command: storage::keys::secrets::session_key(node.storage()) }).await?;
        }
        tell_silent(node, &meta, since).await?;
        begin_changes(node, &meta, since).await?;
        scaler::keep_up(node, &meta).await?;
    }
    Ok(())
}

/// Raises the level of a new cluster, or of one that an older release has left. Nodes that are absent do not hold it down.
async fn raise_to_floor(node: &PlacementHandle, meta: &MetaState, led_since: Instant) -> Result<(), MetaError> {
    if meta.stores.values().any(|store| store.report.level < FLOOR) {
        // A migration can place new groups, so it must know which nodes are absent.
        if led_since.elapsed() < SETTLE {
            return Ok(());
        }
        tell_silent(node, meta, led_since).await?;
    }
    tracing::info!(level = FLOOR, "raising the cluster's feature level");
    propose(node.cluster(), MetaCommand::RaiseToFloor { level: FLOOR }).await.map(drop)
}

/// Tells the meta group how much room this store has, if that matters: it places replicas by it.
async fn tell_disk(node: &PlacementHandle, meta: &MetaState, store: StoreId) -> Result<(), MetaError> {
    let known = meta.stores.get(&store.0).and_then(|record| record.disk);
    let Some(disk) = node.cluster().disk().filter(|disk| DiskRecord::is_outdated_by(known.as_ref(), *disk)) else {
        return Ok(());
    };
    let Ok(now_ms) = node.cluster().time().now() else { return Ok(()) };
    propose(node.cluster(), MetaCommand::ReportDisk { store_id: store.0, disk, now_ms }).await?;
    Ok(())
}

/// Tells the meta group who does not answer. A dead store is the emptiest and would get every new shard; with two of them none had a majority.
async fn tell_silent(node: &PlacementHandle, meta: &MetaState, led_since: Instant) -> Result<(), MetaError> {
    let led = led_since.elapsed();
    if led >= SETTLE
        && let Some(command) = Silence::observe(node, meta, led).report(meta)
    {
        propose(node.cluster(), command).await?;
    }
    Ok(())
}

/// Begins the changes of replicas that the cluster needs now, and forgets the disks that these have made needless.
async fn begin_changes(node: &Arc<PlacementHandle>, meta: &MetaState, led_since: Instant) -> Result<(), MetaError> {
    // While others are starting, what they hold looks like more or less than it is.
    if led_since.elapsed() < SETTLE {
        return Ok(());
    }
    let Ok(now_ms) = node.cluster().time().now() else { return Ok(()) };
    let silence = Silence::observe(node, meta, led_since.elapsed());
    let timed_out = silence.timed_out(meta, node.cluster().config().cluster.replace_after);
    let seen = node.seen(meta, timed_out.iter().copied().chain(silence.wiped(meta)).collect());
    for shard in planner::hopeless(meta, &seen.silent) {
        tracing::warn!(shard, "replica change cancelled: a node that it needs is unreachable or low on disk space");
        propose(node.cluster(), MetaCommand::CancelChange { shard, rest_until_ms: None }).await?;
    }
    // A removed store can never return, so removal waits for the full timeout: its address may only have gone to another node.
    for store_id in planner::superseded(meta, &timed_out) {
        tracing::info!(store = store_id, "removing a lost store: its node has a new disk");
        propose(node.cluster(), MetaCommand::RemoveStore { store_id }).await?;
    }
    for (store_id, pressure) in planner::pressures(meta, &seen) {
        tracing::info!(store = store_id, ?pressure, "the state of a disk that is fuller than the others has changed");
        propose(node.cluster(), MetaCommand::SetDiskPressure { store_id, pressure }).await?;
    }
    for shard in planner::obstacles(meta, &seen) {
        tracing::info!(shard, "replica change cancelled: it is in the way of a repair");
        propose(node.cluster(), MetaCommand::CancelChange { shard, rest_until_ms: None }).await?;
    }
    for Wanted { shard, conf_ver, add, remove, reason, leader } in planner::plan(meta, &seen) {
        tracing::info!(shard, add = %json!(add), remove = %json!(remove), reason = %json!(reason), "replica change started");
        let begun = propose(node.cluster(), MetaCommand::BeginChange { shard, conf_ver, add, remove, reason, now_ms }).await?;
        if let MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } = begun {
            tracing::warn!(shard, reason, "replica change refused");
        } else if let Some(store) = leader {
            tracing::info!(shard, store, "moving a leader to a store that can send its snapshot now");
            propose(node.cluster(), MetaCommand::PreferLeader { shard, store }).await?;
        }
    }
    Ok(())
}

fn report(node: &PlacementHandle) -> StoreReport {
    store_report(node.cluster().config(), &node.cluster().identity().incarnation)
}

/// Makes this store known; without an id, asks for one.
///
/// # Errors
/// See [`MetaError`].
pub fn register(node: &PlacementHandle, store_id: Option<u64>) -> BoxFuture<'_, Result<MetaResponse, MetaError>> {
    Box::pin(async move {
        let command = MetaCommand::RegisterStore { store_id, report: report(node) };
        let response = propose(node.cluster(), command).await?;
        if let MetaResponse::Conflict { id, reason } = &response {
            tracing::error!(store = id, reason, "this store is not accepted by its cluster");
        }
        Ok(response)
    })
}

/// Creates `default` and `system` once all founders are known and time is confirmed.
async fn found_workspaces(node: &PlacementHandle, meta: &MetaState) -> Result<(), MetaError> {
    let founders = node.cluster().founders().len();
    if meta.stores.len() < founders || meta.confirmed_ms().is_none() {
        return Ok(());
    }
    for id in [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM] {
        if meta.workspaces.contains_key(id) {
            continue;
        }
        let Ok(now_ms) = node.cluster().time().now() else { return Ok(()) };
        let command = MetaCommand::CreateWorkspace {
            id: id.to_owned(),
            alias: None,
            placement_key: rand::rng().random(),
            wrapped_key: node.storage().keys().new_workspace_key(id),
            kms_key_arn: None,
            shards: node.cluster().config().cluster.initial_shards,
            limits: default_limits(node.cluster().config()),
            tags: std::collections::BTreeMap::new(),
            client_token: None,
            now_ms,
        };
        propose(node.cluster(), command).await?;
    }
    Ok(())
}
