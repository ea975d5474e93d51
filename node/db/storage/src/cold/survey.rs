//! Asks all nodes about the cold days of the shards that they lead.

use super::admin::DamagedDay;
use super::leader::catch_up;
use super::plan::Ages;
use super::rpc::{self, Request, Response};
use super::{ColdError, date, health, store};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use futures::future::{BoxFuture, join_all};
use model::{StoreId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tsdb::store::Day;

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Question {
    /// `None` for all workspaces.
    pub(super) workspace: Option<String>,
    /// Whether each shard passes a read barrier first, which wakes it.
    pub(super) is_confirmed: bool,
    /// Whether each node checks the store ID first.
    pub(super) checks_store: bool,
    /// Starts or continues the verification that began at this time.
    pub(super) verify_from_ms: Option<Timestamp>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeReport {
    is_store_missing: bool,
    shards: Vec<ShardReport>,
}

/// The state of one shard on its leader. Days are counted from 1970.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ShardReport {
    shard: u64,
    term: u64,
    pub(super) workspace: String,
    pub(super) local_days: Vec<u16>,
    pub(super) cold_days: Vec<u16>,
    /// Cold days that are past retention and not dropped yet. Their objects count as garbage.
    #[serde(default)]
    pub(super) expired_days: Vec<u16>,
    pub(super) waiting_days: Vec<u16>,
    pub(super) thawing_days: Vec<u16>,
    pub(super) uploading_day: Option<u16>,
    pub(super) local_bytes: u64,
    pub(super) cold_bytes: u64,
    pub(super) cold_samples: u64,
    pub(super) objects_with_deletes: u64,
    pub(super) objects_with_old_key: u64,
    pub(super) garbage_objects: u64,
    /// In a verification, only the damage that it has found.
    pub(super) damaged: Vec<DamagedDay>,
    /// Whether the leader has yet to list its objects, or to read one that may be damaged.
    pub(super) is_unchecked: bool,
    pub(super) errors: Vec<String>,
    pub(super) verified_objects: u64,
    pub(super) verified_bytes: u64,
    /// The number of orphans and their first names, once the verification has listed the folder.
    pub(super) orphans: Option<(u64, Vec<String>)>,
}

/// The answers of all nodes.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) shards: BTreeMap<u64, ShardReport>,
    /// The shards without an answer, with their workspaces.
    pub(super) unanswered: BTreeMap<u64, String>,
    /// Whether every node has answered that its store lacks the store ID.
    pub(super) is_store_missing: bool,
}

pub(super) async fn gather(node: &Arc<StorageHandle>, question: Question) -> Survey {
    let meta = node.cluster().meta().get();
    let reachable = meta.stores.keys().filter(|store| node.cluster().health().is_reachable(StoreId(**store)));
    let calls = reachable.map(|store| rpc::call(node, StoreId(*store), Request::Survey(question.clone()), TIMEOUT));
    let (mut shards, mut without_store) = (BTreeMap::<u64, ShardReport>::new(), 0);
    for response in join_all(calls.collect::<Vec<_>>()).await {
        let Ok(Response::Surveyed(answer)) = response else { continue };
        without_store += usize::from(answer.is_store_missing);
        for report in answer.shards {
            if meta.shards.contains_key(&report.shard) && shards.get(&report.shard).is_none_or(|known| known.term < report.term) {
                shards.insert(report.shard, report);
            }
        }
    }
    let asked = meta.shards.values().filter(|record| !record.is_control_group() && question.covers(&record.workspace));
    let unanswered = asked.filter(|record| !shards.contains_key(&record.shard)).map(|record| (record.shard, record.workspace.clone()));
    Survey { unanswered: unanswered.collect(), shards, is_store_missing: without_store == meta.stores.len() }
}

/// Whether a shard of a workspace has a cold day that begins before `before_ms`, also an expired one, or does not answer.
pub fn may_have_days_before<'a>(node: &'a Arc<StorageHandle>, workspace: &'a str, before_ms: Timestamp) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        if node.cluster().meta().get().cold.is_none() {
            return false;
        }
        let survey = gather(node, Question { workspace: Some(workspace.to_owned()), ..Question::default() }).await;
        let mut days = survey.shards.values().flat_map(|report| report.cold_days.iter().chain(&report.expired_days));
        !survey.unanswered.is_empty() || days.any(|day| Day(*day).first_ms() < before_ms)
    })
}

impl Question {
    fn covers(&self, workspace: &str) -> bool {
        self.workspace.as_ref().is_none_or(|only| only == workspace)
    }
}

pub(super) async fn serve(node: &Arc<StorageHandle>, question: Question) -> Result<NodeReport, ColdError> {
    let is_store_missing = question.checks_store && matches!(store::check(node).await, Err(ColdError::WrongStore { .. }));
    let mut led = node.shards().all();
    led.retain(|local| local.group.is_leader() && local.is_recovered() && question.covers(local.workspace.as_str()));
    if question.is_confirmed {
        let barriers: Vec<_> = led.iter().map(|local| catch_up(node, local)).collect();
        let mut outcomes = join_all(barriers).await.into_iter();
        led.retain(|_| outcomes.next() == Some(Ok(())));
    }
    let node = Arc::clone(node);
    let shards = task::blocking(move || led.iter().map(|local| report(&node, local, question.verify_from_ms)).collect());
    Ok(NodeReport { is_store_missing, shards: shards.await.map_err(ColdError::unavailable)? })
}

/// Blocks.
fn report(node: &StorageHandle, local: &LocalShard, verify_from_ms: Option<Timestamp>) -> ShardReport {
    let (cold, meta) = (local.shard.cold(), node.cluster().meta().get());
    let (workspace, versions) = (meta.workspaces.get(local.workspace.as_str()), local.shard.day_versions().unwrap_or_default());
    let ages = workspace.and_then(|workspace| Ages::of(node, &meta, workspace));
    let local_days = || versions.iter().map(|(day, _)| *day).filter(|day| !cold.days.contains_key(day) && !cold.is_expired(*day));
    let newest_key = workspace.map_or(0, |workspace| workspace.keys.older.len());
    // A restore waits for these days, so they include those that only have to settle, and none that cannot cool.
    let settled_ms = node.cluster().time().latest().saturating_add(health::millis(node.cluster().config().cold.settle + TIMEOUT));
    let waiting = ages.zip(workspace).map(|(ages, workspace)| ages.days_to_cool(local, workspace, settled_ms));
    let outdated = cold.days.values().filter(|held| local.shard.cold_deletes(held).is_some_and(|deletes| !deletes.is_empty()));
    let mut report = ShardReport {
        shard: local.id.0,
        term: local.group.status().term,
        workspace: local.workspace.to_string(),
        local_days: local_days().map(|day| day.0).collect(),
        waiting_days: waiting.into_iter().flatten().map(|(day, _)| day.0).collect(),
        uploading_day: cold.upload.as_ref().map(|upload| upload.day.0),
        local_bytes: local.shard.stored_bytes(),
        objects_with_deletes: outdated.count() as u64,
        garbage_objects: cold.garbage.len() as u64,
        ..ShardReport::default()
    };
    let mut work = local.cold.lock();
    let since_ms = verify_from_ms.unwrap_or(Timestamp::MIN);
    if since_ms > work.verify_from_ms {
        work.verify_from_ms = since_ms;
        local.cold.wake.notify_one();
    }
    report.is_unchecked = work.is_unchecked(&cold);
    for (day, held) in &cold.days {
        if cold.is_expired(*day) {
            report.expired_days.push(day.0);
            report.garbage_objects += 1;
            continue;
        }
        report.cold_days.push(day.0);
        report.cold_bytes += held.object.bytes;
        report.cold_samples += held.object.samples;
        report.objects_with_old_key += u64::from((held.object.key as usize) < newest_key);
        if held.thawed.is_some() || work.held.contains(day) || ages.is_some_and(|ages| ages.is_recent(*day)) {
            report.thawing_days.push(day.0);
        }
        let Some(read) = work.reads.get(&held.object.stem).filter(|read| read.at_ms >= since_ms) else { continue };
        report.verified_objects += 1;
        report.verified_bytes += held.object.bytes;
        let damaged = |error| DamagedDay { workspace: local.workspace.to_string(), shard: local.id.0, day: date(*day), error };
        report.damaged.extend(read.damage.clone().map(damaged));
    }
    let listing = work.listing.as_ref().filter(|listing| verify_from_ms.is_some() && listing.at_ms >= since_ms);
    report.orphans = listing.map(|listing| (listing.orphan_count, listing.orphans.clone()));
    let failures =
        work.failures.iter().filter(|(kind, failure)| failure.error != ColdError::Changed && (verify_from_ms.is_none() || kind.verifies()));
    report.errors = failures.map(|(kind, failure)| format!("cannot {} in shard {}: {}", kind.action(), local.id, failure.error)).collect();
    report
}
