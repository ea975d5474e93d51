//! Making the state durable (`invariants.md` C2): freeze at a log point, write without locks, flip the store, let go of what parts hold.

use super::components::Listed;
use super::flush::{Flushed, Unlisted};
use super::locks::{HEAD, RwLock};
use super::{Shard, SinceCheckpoint};
use crate::chunk::FloatStream;
use crate::error::StoreError;
use crate::head::Head;
use crate::state::{PageWriter, ShardState};
use crate::store::CheckpointWriter;
use model::LogPoint;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Time that applying one sample takes again in a replay, measured with the head bench and rounded up.
const REPLAY_PER_SAMPLE: Duration = Duration::from_nanos(200);
/// Time that an entry takes whatever it holds.
const REPLAY_PER_ENTRY: Duration = Duration::from_micros(5);
/// Replay time per series that makes a checkpoint worthwhile on an idle node: six times the time that saving a series takes.
const IDLE_REPLAY_PER_SERIES: Duration = Duration::from_nanos(9600);
/// A checkpoint saves every series, so the limits of the log and of the replay leave room for this many samples of each.
const SAMPLES_PER_SERIES: u32 = 30;
/// What a sample takes in an expanded log entry, rounded up.
const LOG_BYTES_PER_SAMPLE: u64 = 12;
/// What a sample takes in the head, roughly.
const BYTES_PER_SAMPLE: u64 = 2;
/// Share of the head's budget that must be new before memory alone makes a checkpoint due: a head full of series gains nothing by it.
const FLUSH_SHARE: u64 = 16;
/// While one day after another cools, they share a checkpoint in this time.
const COOLING_PAUSE_MS: i64 = 30_000;
/// Slots handled in one section of the head's lock.
const SECTION_SLOTS: usize = 4096;
/// Lines copied in one section of the head's lock.
const COPIED_SLOTS: u32 = 1024;

/// Why a checkpoint is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CheckpointReason {
    /// The head takes more memory than it may.
    HeadBytes,
    /// The log since the last one is long.
    LogBytes,
    /// A replay would take long.
    ReplayCost,
    /// The last one is old.
    Age,
    /// Expired, cold or forgotten data leaves the disk only after it.
    Expiry,
    /// The node has nothing better to do.
    Idle,
}

/// The state at one log point. Dropping it ends the freeze of the head.
struct Frozen<'a> {
    state: ShardState,
    head: &'a RwLock<Head, HEAD>,
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.head.write().thaw();
    }
}

impl SinceCheckpoint {
    fn replay_time(&self) -> Duration {
        let count = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        REPLAY_PER_SAMPLE * count(self.samples) + REPLAY_PER_ENTRY * count(self.entries) + self.import_replay
    }
}

impl Shard {
    /// How long a start would take to apply the log since the last checkpoint again, on one core.
    #[must_use]
    pub fn replay_time(&self) -> Duration {
        self.checkpoints.since.lock().replay_time()
    }

    /// Tells whether a checkpoint is due and why. `node_is_idle` is the caller's knowledge of the machine.
    #[must_use]
    pub fn wants_checkpoint(&self, node_is_idle: bool) -> Option<CheckpointReason> {
        let since = *self.checkpoints.since.lock();
        let age_ms = self.time_ms().saturating_sub(since.time_ms);
        if since.frees_space || (since.has_cold_day && (self.cold().upload.is_none() || age_ms >= COOLING_PAUSE_MS)) {
            return Some(CheckpointReason::Expiry);
        }
        if since.entries == 0 {
            return None;
        }
        let config = &self.config;
        let replay = since.replay_time();
        if since.blocks_eviction || (self.frees_enough(since.samples) && self.head_bytes() >= config.head_bytes_max) {
            Some(CheckpointReason::HeadBytes)
        } else if since.log_bytes >= config.log_bytes_max && since.log_bytes >= u64::from(self.samples_min()) * LOG_BYTES_PER_SAMPLE {
            Some(CheckpointReason::LogBytes)
        } else if replay >= config.replay_max && self.has_enough_samples_per_series() {
            Some(CheckpointReason::ReplayCost)
        } else if since.changes > 0 && u128::try_from(age_ms).unwrap_or(0) >= config.age_max.as_millis() {
            Some(CheckpointReason::Age)
        } else if node_is_idle && (replay >= config.idle_replay || since.log_bytes >= config.idle_log_bytes) && self.is_worth_saving(replay)
        {
            Some(CheckpointReason::Idle)
        } else {
            None
        }
    }

    fn samples_min(&self) -> u32 {
        u32::try_from(self.series_in_head()).unwrap_or(u32::MAX).saturating_mul(SAMPLES_PER_SERIES)
    }

    /// Whether enough was written since the last checkpoint to justify one that only shortens the replay.
    #[must_use]
    pub fn has_enough_samples_per_series(&self) -> bool {
        self.replay_time() >= REPLAY_PER_SAMPLE * self.samples_min()
    }

    /// Makes a checkpoint due, even if no entry was applied since the last one.
    pub(super) fn request_checkpoint(&self) {
        self.checkpoints.since.lock().frees_space = true;
    }

    /// A checkpoint saves every series, however little was written to it.
    fn is_worth_saving(&self, replay: Duration) -> bool {
        replay >= IDLE_REPLAY_PER_SERIES * u32::try_from(self.head.read().live()).unwrap_or(u32::MAX)
    }

    /// Whether a checkpoint or a rewrite of parts is under way, so that another would wait for it.
    #[must_use]
    pub fn is_writing_parts(&self) -> bool {
        self.checkpoints.writer.is_locked()
    }

    /// Bytes that head and index take, roughly. Two short read sections.
    #[must_use]
    pub fn head_bytes(&self) -> u64 {
        let head = self.head.read().bytes();
        head + self.index.read().bytes()
    }

    /// Bytes of the head that the next checkpoint frees, roughly.
    #[must_use]
    pub fn unflushed_bytes(&self) -> u64 {
        self.with_head(|head| head.unflushed_bytes.min(head.sealed_bytes))
    }

    fn frees_enough(&self, samples_since: u64) -> bool {
        samples_since.saturating_mul(BYTES_PER_SAMPLE) >= self.config.head_bytes_max / FLUSH_SHARE
    }

    /// Writes a checkpoint of what is applied now, while apply goes on; gives its log point, or `None` if nothing was ever applied
    /// or apply has stopped half-way through an entry. Nothing is written if the last checkpoint holds it all already.
    ///
    /// Blocks on the disk. Durable when it returns: the log may be purged up to the point.
    ///
    /// # Errors
    /// The store cannot be written, and the checkpoint can be tried again. If the write of the manifest fails, the shard stops applying,
    /// because only a restart can tell what reached the disk.
    pub fn checkpoint(&self) -> Result<Option<LogPoint>, StoreError> {
        let _alone = self.checkpoints.writer.lock();
        self.release_listed();
        let imported = self.journal.imports.lock().pending();
        let Some((frozen, since)) = self.freeze() else { return Ok(None) };
        let Some(point) = frozen.state.replicated.applied else { return Ok(None) };
        let store = self.store();
        if since.entries == 0 && !since.frees_space && store.point() == Some(point) {
            self.journal.imports.lock().checkpointed(imported);
            return Ok(Some(point));
        }
        let written = store.begin_checkpoint().and_then(|mut writer| {
            let flushed = write(&frozen, &mut writer)?;
            Ok((writer, flushed))
        });
        let (writer, flushed) = written.inspect_err(|_| self.unfreeze(since))?;
        let extra = frozen.state.replicated.extra.clone();
        let cold = frozen.state.replicated.cold.clone();
        drop(frozen);
        let listing = self.checkpoints.listing.write();
        if let Err(error) = writer.commit(point, &extra) {
            // Until the flip, the previous checkpoint stays in force. A planned stop may come after it.
            if store.is_retired() || matches!(error, StoreError::Stopped(_)) {
                self.halted.store(true, Ordering::SeqCst);
            }
            self.unfreeze(since);
            return Err(error);
        }
        let flip = self.readers.flip();
        self.mark_listed(&flushed);
        drop(listing);
        self.checkpoints.listed.lock().push(Listed { flip, slots: flushed });
        self.release_listed();
        self.journal.imports.lock().checkpointed(imported);
        *self.checkpoints.durable_cold.lock() = cold;
        // The checkpoint is durable either way, and `clean_up` tries again.
        if let Err(error) = self.release_cold_days(&AtomicBool::new(false)) {
            tracing::error!(shard = %self.id, %error, "cannot release the local samples of a cold day");
        }
        Ok(Some(point))
    }

    /// Freezes the state at one log point. The caller holds `checkpoints.writer`, because the head supports one freeze at a time.
    fn freeze(&self) -> Option<(Frozen<'_>, SinceCheckpoint)> {
        let replicated = self.replicated.lock();
        if self.halted.load(Ordering::SeqCst) {
            return None;
        }
        let restarted = SinceCheckpoint { time_ms: replicated.time_ms, ..SinceCheckpoint::default() };
        let before = std::mem::replace(&mut *self.checkpoints.since.lock(), restarted);
        let series = self.head.write().freeze();
        let pairs = self.index.read().pairs().clone();
        Some((Frozen { state: ShardState { replicated: replicated.clone(), series, pairs }, head: &self.head }, before))
    }

    /// Adds back what a checkpoint that failed did not save.
    fn unfreeze(&self, before: SinceCheckpoint) {
        let mut since = self.checkpoints.since.lock();
        since.log_bytes += before.log_bytes;
        since.samples += before.samples;
        since.changes += before.changes;
        since.entries += before.entries;
        since.import_replay += before.import_replay;
        since.frees_space |= before.frees_space;
        since.has_cold_day |= before.has_cold_day;
        since.time_ms = before.time_ms;
    }

    fn mark_listed(&self, flushed: &[Flushed]) {
        for section in flushed.chunks(SECTION_SLOTS) {
            let mut head = self.head.write();
            for Flushed { slot, sid, end } in section {
                if head.series(*slot).is_some_and(|series| series.sid == *sid) {
                    head.change(*slot, |line| line.mark_listed(*end));
                }
            }
        }
    }

    /// Lets go of listed chunks that no view from before their flip may need. Another thread at it is left to it.
    pub(super) fn release_listed(&self) {
        let Some(mut waiting) = self.checkpoints.listed.try_lock() else { return };
        while let Some(first) = waiting.first() {
            if !self.readers.all_opened_since(first.flip) {
                return;
            }
            let listed = waiting.remove(0);
            for section in listed.slots.chunks(SECTION_SLOTS) {
                let mut head = self.head.write();
                for Flushed { slot, sid, end } in section {
                    if head.series(*slot).is_some_and(|series| series.sid == *sid) {
                        head.change(*slot, |line| line.drop_listed(*end));
                    }
                }
            }
        }
    }
}

/// An open chunk in the columns that a checkpoint has encoded.
struct EncodedOpen {
    slot: u32,
    sid: u32,
    log_index: u64,
    columns: FloatStream,
}

/// Replaces the bit streams of open chunks by their columns, which queries decode faster. The samples stay the same.
fn adopt_columns(head: &mut Head, encoded: &mut Vec<EncodedOpen>) {
    for EncodedOpen { slot, sid, log_index, columns } in encoded.drain(..) {
        if head.series(slot).is_some_and(|series| series.sid == sid) {
            head.change(slot, |line| line.adopt(columns, log_index));
        }
    }
}

/// Writes pages and parts of a frozen state; gives what went into parts.
fn write(Frozen { state, head }: &Frozen<'_>, writer: &mut CheckpointWriter<'_>) -> Result<Vec<Flushed>, StoreError> {
    // Whoever adds a field decides here how a checkpoint holds it.
    let ShardState { replicated, series, pairs } = state;
    let mut pages = PageWriter::new(|page: &[u8]| writer.page(page));
    pages.replicated(replicated)?;
    for (number, pair) in pairs.iter().enumerate() {
        pages.pair(number as u32, pair)?;
    }
    let (mut unlisted, mut encoded) = (Unlisted::default(), Vec::new());
    loop {
        let section = {
            let mut head = head.write();
            adopt_columns(&mut head, &mut encoded);
            head.next_frozen(COPIED_SLOTS)
        };
        if section.is_empty() {
            break;
        }
        for (slot, frozen) in section {
            let Some(series) = series.get(slot) else { continue };
            if let (Some(columns), Some((_, log_index))) = (pages.series(series, &frozen)?, frozen.line.open()) {
                encoded.push(EncodedOpen { slot, sid: series.sid, log_index, columns });
            }
            // A forgotten series is here only for older views, and a restart removes it.
            if !replicated.forgotten.contains(series.sid) {
                unlisted.add(slot, series, &frozen.line, replicated.dropped_before_ms);
            }
        }
    }
    pages.finish()?;
    writer.remove_days_before(replicated.dropped_before_ms);
    unlisted.write_parts(state, writer)
}
