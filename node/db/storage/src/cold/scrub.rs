//! Finds missing and damaged objects. A leader compares sizes daily, and reads each object once in 30 days.

use super::blocks::Blocks;
use super::leader::Leader;
use super::work::{Listing, Read, ReadReason};
use super::{ColdError, health, store};
use meta::retention::DAY_MS;
use model::Timestamp;
use objects::format::names;
use objects::{ObjectError, Store};
use std::collections::{BTreeMap, BTreeSet};
use tsdb::cold::ColdObject;

/// Days after which an object is read again.
const READ_PERIOD_DAYS: i64 = 30;
/// How often a damaged object is read again.
const DAMAGE_PAUSE_MS: i64 = 3_600_000;
/// The first pause for an object that the store did not return, which may have been chance. It doubles up to [`DAMAGE_PAUSE_MS`].
const UNREADABLE_PAUSE_MS: i64 = 5000;
/// Names of orphans that are reported.
pub(super) const ORPHANS_MAX: usize = 1000;

/// The time to record for a check that starts now. It satisfies a verification from a node whose clock is slightly ahead.
fn check_time(leader: &Leader) -> Timestamp {
    leader.node.cluster().time().latest().max(leader.local.cold.lock().verify_from_ms)
}

/// Lists the shard's folder, and notes its orphans and the objects to read. A listing can omit objects, so only a read declares damage.
pub(super) async fn list(leader: &Leader, is_routine: bool) -> Result<(), ColdError> {
    let (at_ms, store, folder) = (check_time(leader), store::check(&leader.node).await?, leader.folder()?);
    // Only the jobs of this leader add or remove objects, and they run one at a time.
    let cold = leader.local.shard.cold();
    let mut sizes: BTreeMap<&str, u64> = cold.days.values().map(|day| (day.object.stem.as_str(), 0)).collect();
    let unused = cold.garbage.iter().map(|garbage| &garbage.stem).chain(cold.upload.iter().map(|upload| &upload.stem));
    let unused: BTreeSet<&str> = unused.map(String::as_str).collect();
    let (mut objects, mut marked) = (store.list(&folder), BTreeSet::new());
    let mut listing = Listing { at_ms, is_routine, orphan_count: 0, orphans: Vec::new() };
    while let Some((name, bytes)) = objects.next().await? {
        let stem = names::own_stem_of(&name).unwrap_or_default();
        if let Some(size) = sizes.get_mut(stem) {
            *size += bytes;
            marked.extend((name == names::damage_marker(stem)).then(|| stem.to_owned()));
        } else if !unused.contains(stem) {
            listing.orphan_count += 1;
            listing.orphans.extend(Some(name).filter(|_| listing.orphans.len() < ORPHANS_MAX));
        }
    }
    let mut work = leader.local.cold.lock();
    for ColdObject { day, stem, bytes, .. } in cold.retained().map(|day| &day.object) {
        let is_turn = (at_ms / DAY_MS - i64::from(day.0)) % READ_PERIOD_DAYS == 0 && !work.is_read_since(stem, at_ms - DAY_MS);
        if marked.contains(stem) || sizes.get(stem.as_str()) != Some(bytes) {
            work.to_read.insert(stem.clone(), ReadReason::Suspect);
        } else if is_routine && is_turn {
            work.to_read.entry(stem.clone()).or_insert(ReadReason::Routine);
        }
    }
    work.listing = Some(listing);
    Ok(())
}

/// Reads a whole object, and records whether it is damaged. One that fails twice while the store answers counts as damaged too, so that it
/// holds up no other.
pub(super) async fn read(leader: &Leader, object: &ColdObject) -> Result<(), ColdError> {
    let (at_ms, store) = (check_time(leader), store(&leader.node).await?);
    let mut outcome = Box::pin(read_all(leader, &store, object)).await;
    if outcome.as_ref().is_err_and(|error| !error.is_damage() && error.is_read_of(&object.stem)) {
        store::check(&leader.node).await?;
        outcome = Box::pin(read_all(leader, &store, object)).await;
    }
    let last_pause_ms = leader.local.cold.lock().reads.get(&object.stem).map_or(0, |read| read.pause_ms);
    let (damage, pause_ms) = match outcome {
        Ok(()) => (None, 0),
        Err(error) if error.is_damage() => (Some(error.to_string()), DAMAGE_PAUSE_MS),
        Err(error) if error.is_read_of(&object.stem) => {
            (Some(error.to_string()), (2 * last_pause_ms).clamp(UNREADABLE_PAUSE_MS, DAMAGE_PAUSE_MS))
        }
        Err(error) => return Err(error),
    };
    if let Some(error) = &damage {
        // In another store, every object would be missing.
        store::check(&leader.node).await?;
        tracing::error!(shard = %leader.local.id, workspace = %leader.local.workspace, error, "a cold day is damaged");
    }
    // The marker has the next leader read the object too.
    if health::check_writable(&leader.node).is_ok() {
        let marker = names::damage_marker(&object.stem);
        let marked = if damage.is_some() { store.put(&marker, Vec::new()).await.map(drop) } else { store.delete(&marker).await };
        if let Err(error) = marked {
            tracing::warn!(shard = %leader.local.id, %error, "cannot update the damage marker of a cold object");
        }
    }
    leader.local.cold.lock().note_read(&object.stem, Read { at_ms, damage, pause_ms });
    Ok(())
}

async fn read_all(leader: &Leader, store: &Store, object: &ColdObject) -> Result<(), ColdError> {
    let mut blocks = Blocks::open(&leader.node, &leader.local, store, object).await?;
    while blocks.next().await?.is_some() {}
    match blocks.bytes_read() {
        bytes if bytes == object.bytes => Ok(()),
        bytes => Err(ObjectError::malformed(&object.stem, format_args!("{bytes} bytes instead of {}", object.bytes)).into()),
    }
}
