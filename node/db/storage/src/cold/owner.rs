//! The work on the store as a whole. Every node checks the store ID. The leader of the meta group also adopts a store, records the flags
//! on which the nodes agree, and advances the token that reveals a second cluster in the same folder.

use super::survey::{self, Question};
use super::{ColdError, garbage, health, store};
use crate::StorageHandle;
use cluster::copies::{self, Restriction};
use cluster::meta_client::{self, newest};
use meta::cold::{ColdCommand, ColdRecord};
use meta::{MetaCommand, MetaResponse};
use model::Timestamp;
use objects::Store;
use objects::format::names;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const ROUND: Duration = Duration::from_millis(500);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(3);
const TOKEN_INTERVAL_MIN: Duration = Duration::from_secs(1);
const TOKEN_INTERVAL_MAX: Duration = Duration::from_secs(600);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long a committed token may take to reach the store.
const TOKEN_DELAY_MS: i64 = 60_000;
const CONFLICT_TEXT: &str = "Two clusters have used this folder. Neither removes objects until `flotilla ctl cold resume` is run.\n";

/// Runs until dropped, and keeps the last failure in `failure` until a round succeeds.
pub(super) async fn run(node: &Arc<StorageHandle>, failure: &Mutex<Option<ColdError>>) {
    // The ID for an adoption. Attempts share it, so that they leave one object at most.
    let (mut new_id, mut guarded, mut compared_at) = (random_id(), None, None);
    loop {
        let error = match Box::pin(tend(node, &mut new_id, &mut guarded)).await {
            Ok(()) => Box::pin(compare_token(node, &mut compared_at)).await.err(),
            Err(error) => Some(error),
        };
        // A missing leader or clock has its own report.
        let shown =
            error.clone().filter(|error| matches!(error, ColdError::Object(_) | ColdError::WrongStore { .. } | ColdError::Outdated));
        if let (None, Some(error)) = (std::mem::replace(&mut *failure.lock(), shown.clone()), shown) {
            tracing::error!(%error, "cannot use the cold store");
        }
        tokio::time::sleep(if error.is_some() { PAUSE_AFTER_ERROR } else { ROUND }).await;
    }
}

/// The time between two tokens. Several fit into the grace period.
fn token_interval(node: &StorageHandle) -> Duration {
    (node.cluster().config().cold.delete_after / 4).clamp(TOKEN_INTERVAL_MIN, TOKEN_INTERVAL_MAX)
}

/// `guarded` has the time of the last guard, and the newest shard then.
async fn tend(node: &Arc<StorageHandle>, new_id: &mut String, guarded: &mut Option<(Instant, u64)>) -> Result<(), ColdError> {
    let meta = node.cluster().meta().get();
    // A state that is not loaded yet lacks the store that the cluster has adopted.
    let is_leader = node.cluster().leads_meta_group() && meta.is_at_floor();
    let agreed = is_leader.then(|| health::agreed_flags(node)).flatten();
    let adoptable = agreed.as_ref().filter(|flags| !flags.is_read_only);
    let Some(cold) = &meta.cold else {
        Box::pin(store::reopen_after_rotation(node)).await;
        store::open(node).await?;
        let Some(flags) = adoptable else { return Ok(()) };
        return adopt(node, None, new_id, flags.after_ms).await;
    };
    if let Some(flags) = agreed.as_ref().filter(|flags| flags.after_ms != cold.after_ms) {
        propose(node, ColdCommand::SetAfter { after_ms: flags.after_ms }).await?;
    }
    let interval = token_interval(node);
    if store::last_check(node).is_none_or(|check| check.outcome.is_err() || check.at.elapsed() >= interval.min(CHECK_INTERVAL_MAX)) {
        match (store::check(node).await, adoptable) {
            (Err(ColdError::WrongStore { .. }), Some(flags)) if is_unused(node).await => {
                return adopt(node, Some(cold.store_id.clone()), new_id, flags.after_ms).await;
            }
            (checked, _) => drop(checked?),
        }
    }
    let newest_shard = meta.workspaces.values().flat_map(|workspace| workspace.all_shards()).max().unwrap_or_default();
    let is_due = cold.is_claiming || guarded.is_none_or(|(at, shard)| at.elapsed() >= interval || shard != newest_shard);
    if is_leader && !is_guest(node) && is_due {
        Box::pin(guard(node)).await?;
        *guarded = Some((Instant::now(), newest_shard));
        let listed = Box::pin(store::write_shards(node)).await;
        Box::pin(garbage::remove_retired(node)).await.and(listed)?;
    }
    Ok(())
}

/// Whether the folder may belong to another cluster, which a token of this one would stop.
fn is_guest(node: &StorageHandle) -> bool {
    health::is_read_only(node) || matches!(health::check_writable(node), Err(ColdError::MayBeCopy))
}

/// Fails if this node's store is an old copy of the one that the leader of the meta group writes tokens to.
async fn compare_token(node: &StorageHandle, compared_at: &mut Option<Instant>) -> Result<(), ColdError> {
    let is_settled = node.cluster().meta().get().cold.as_ref().is_some_and(|cold| !cold.is_claiming && !cold.has_conflict);
    if !is_settled
        || node.cluster().leads_meta_group()
        || compared_at.is_some_and(|at| at.elapsed() < token_interval(node).min(CHECK_INTERVAL_MAX))
    {
        return Ok(());
    }
    let Claim { cold, token, .. } = Claim::read(node, &store(node).await?).await?;
    // A read-only clone finds the tokens of its original.
    let is_expected = cold.is_claiming || cold.has_conflict || is_guest(node);
    let is_recent =
        |position: usize| cold.tokens.get(position + 1).is_none_or(|(_, at_ms)| node.cluster().time().latest() - at_ms < TOKEN_DELAY_MS);
    if !is_expected && !cold.tokens.iter().position(|(own, _)| Some(own) == token.as_ref()).is_some_and(is_recent) {
        return Err(ColdError::Outdated);
    }
    *compared_at = Some(Instant::now());
    Ok(())
}

/// Writes a new store ID and then commits it, so an ID in the meta state was in the store once.
async fn adopt(node: &Arc<StorageHandle>, replaces: Option<String>, new_id: &mut String, after_ms: Option<i64>) -> Result<(), ColdError> {
    if replaces.as_ref() == Some(&*new_id) {
        *new_id = random_id();
    }
    store::open(node).await?.put(&store::id_object(new_id), new_id.clone().into_bytes()).await?;
    propose(node, ColdCommand::Adopt { replaces: replaces.clone(), store_id: new_id.clone(), after_ms, token: new_token(node) }).await?;
    if node.cluster().copies().has(Restriction::SharedColdFolder)
        && let Err(error) = copies::lift(node.cluster(), &[Restriction::SharedColdFolder]).await
    {
        tracing::warn!(%error, "cannot record that the clone has its own folder in the cold store");
    }
    if let Some(old) = replaces {
        tracing::warn!(old, "no day is cold and no node finds the cluster's folder in the cold store; whatever it holds is not removed");
    }
    tracing::info!(folder = std::mem::replace(new_id, random_id()), "cold store in use");
    Ok(())
}

/// Whether no node finds the store ID, and no shard has a cold day or an upload. Only then may the cluster start over in another store.
async fn is_unused(node: &Arc<StorageHandle>) -> bool {
    let hides_samples = node.cluster().meta().get().hidden_in_cold_store().next().is_some();
    if hides_samples || node.shards().all().iter().any(|local| !local.shard.cold().days.is_empty()) {
        return false;
    }
    // The first survey wakes no shard.
    for is_confirmed in [false, true] {
        let survey = survey::gather(node, Question { is_confirmed, checks_store: true, ..Question::default() }).await;
        let is_empty = survey
            .shards
            .values()
            .all(|report| report.cold_days.is_empty() && report.expired_days.is_empty() && report.uploading_day.is_none());
        if !(is_empty && survey.unanswered.is_empty() && survey.is_store_missing) {
            return false;
        }
    }
    true
}

/// Looks for another cluster, and otherwise advances the token.
async fn guard(node: &StorageHandle) -> Result<(), ColdError> {
    let store = store::check(node).await?;
    let claim = Claim::read(node, &store).await?;
    let Claim { cold, .. } = &claim;
    let (owner, marker) = (owner_object(cold), conflict_object(cold));
    if cold.is_claiming {
        store.put(&owner, cold.token().into()).await?;
        store.delete(&marker).await?;
    } else if claim.is_contested() {
        if !cold.has_conflict {
            tracing::error!(
                folder = cold.store_id,
                "another cluster uses the same folder of the cold store; cooling and removal are paused"
            );
            propose(node, ColdCommand::Conflict { at: cold.token().to_owned() }).await?;
        }
        if !claim.has_marker {
            store.put(&marker, CONFLICT_TEXT.into()).await?;
        }
        return Ok(());
    } else if cold.has_conflict {
        return Ok(());
    } else if claim.token.as_deref() != Some(cold.token()) {
        return Ok(store.put(&owner, cold.token().into()).await.map(drop)?);
    } else if !is_token_due(node, cold) {
        return Ok(());
    }
    let token = new_token(node);
    propose(node, ColdCommand::Advance { from: cold.token().to_owned(), token: token.clone() }).await?;
    store.put(&owner, token.0.into_bytes()).await?;
    Ok(())
}

/// The times of tokens start grace periods, so they are never those of a provisional jump. A new leader keeps the interval too.
fn is_token_due(node: &StorageHandle, cold: &ColdRecord) -> bool {
    let Some(now_ms) = node.cluster().time().now().ok().filter(|now_ms| node.cluster().meta().trusts(*now_ms)) else { return false };
    cold.tokens.last().is_none_or(|(_, at_ms)| u128::from(now_ms.abs_diff(*at_ms)) >= token_interval(node).as_millis() * 9 / 10)
}

/// What the store says about its owner, with a meta state that is newer than that.
pub(super) struct Claim {
    pub(super) cold: ColdRecord,
    is_paused: bool,
    token: Option<String>,
    has_marker: bool,
}

impl Claim {
    pub(super) async fn read(node: &StorageHandle, store: &Store) -> Result<Self, ColdError> {
        let known = node.cluster().meta().get().cold.clone().ok_or(ColdError::NotAdopted)?;
        let token = store::read_text(store, &owner_object(&known)).await?;
        let has_marker = store::read_text(store, &conflict_object(&known)).await?.is_some();
        // A token is committed before it is written, so this state lists the token if it is the cluster's own.
        let meta = newest(node.cluster()).await?;
        // A claim that ended in between has replaced what was read.
        let cold =
            meta.cold.clone().filter(|cold| cold.store_id == known.store_id && cold.owns(known.token())).ok_or(ColdError::Changed)?;
        if known.is_claiming && !cold.is_claiming {
            return Err(ColdError::Changed);
        }
        Ok(Self { cold, is_paused: meta.cold_pause().is_some(), token, has_marker })
    }

    fn is_contested(&self) -> bool {
        self.has_marker || self.token.as_ref().is_some_and(|token| !self.cold.owns(token))
    }

    /// Fails unless the cluster is the only known user of its folder and removal is not paused.
    pub(super) fn check_removal(&self) -> Result<(), ColdError> {
        if self.is_contested() {
            return Err(ColdError::Conflict);
        }
        if self.is_paused || self.cold.is_claiming || self.token.is_none() { Err(ColdError::Changed) } else { Ok(()) }
    }
}

/// Commits a command, and waits until this node's meta state has it.
pub(super) async fn propose(node: &StorageHandle, command: ColdCommand) -> Result<(), ColdError> {
    match meta_client::propose(node.cluster(), MetaCommand::Cold { command }).await? {
        MetaResponse::Revision { revision } => {
            let reached = node.cluster().meta().reached(revision, Instant::now() + PAUSE_AFTER_ERROR).await;
            reached.map(drop).ok_or_else(|| ColdError::unavailable("this node has not received the newest cluster metadata"))
        }
        MetaResponse::NotFound { id } => Err(ColdError::NoWorkspace { id }),
        MetaResponse::Conflict { reason, .. } => Err(ColdError::Unavailable { reason }),
        other => Err(ColdError::unavailable(format_args!("unexpected response: {other}"))),
    }
}

pub(super) fn new_token(node: &StorageHandle) -> (String, Timestamp) {
    (random_id(), node.cluster().time().latest())
}

fn random_id() -> String {
    names::unique() + &names::unique()
}

fn owner_object(cold: &ColdRecord) -> String {
    format!("{}/owner", cold.store_id)
}

fn conflict_object(cold: &ColdRecord) -> String {
    format!("{}/conflict", cold.store_id)
}
