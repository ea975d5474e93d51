//! A store's log disk: forgets on a power cut what was not synced, takes its time, fails on demand, and tells the watcher all.

use crate::interposed;
use crate::random::Random;
use crate::watch::{Event, Watch};
use bytes::Bytes;
use model::{ReplicaId, StoreId};
use parking_lot::Mutex;
use raft::{LogEngine, LogLoss, LogOp, MemoryEngine, StateTag};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long syncs take.
#[derive(Clone, Debug)]
struct Pace {
    random: Random,
    usual_ms: u64,
    /// While set, syncs take up to this long.
    slow_ms: Option<u64>,
    /// The shortest time that a sync takes.
    floor: Duration,
    /// No sync ends before this simulated time.
    stalled_until: Duration,
}

/// The disk of one store's log.
#[derive(Debug)]
pub struct LogDisk {
    pub(crate) store: StoreId,
    pub(crate) watch: Watch,
    engine: Arc<MemoryEngine>,
    pace: Arc<Mutex<Pace>>,
    loss: Option<LogLoss>,
}

impl LogDisk {
    /// An empty disk whose syncs take up to `usual_ms`.
    #[must_use]
    pub fn new(store: StoreId, watch: Watch, random: Random, usual_ms: u64) -> Arc<Self> {
        let pace = Pace { random, usual_ms, slow_ms: None, floor: Duration::ZERO, stalled_until: Duration::ZERO };
        Arc::new(Self { store, watch, engine: MemoryEngine::new(), pace: Arc::new(Mutex::new(pace)), loss: None })
    }

    /// Cuts the power: a random number of the batches that were not synced survive. Returns what the next start finds.
    #[must_use]
    pub fn crash(&self) -> Arc<Self> {
        let unsynced = self.engine.unsynced_count();
        let kept = {
            let mut pace = self.pace.lock();
            pace.slow_ms = None;
            pace.stalled_until = Duration::ZERO;
            usize::try_from(pace.random.within(0..=unsynced as u64)).unwrap_or(0)
        };
        let engine = self.engine.crash(kept);
        self.watch.with(|watcher| {
            watcher.world.crashed(self.store, kept);
            watcher.see(&Event::Crashed(self.store));
        });
        Arc::new(Self { store: self.store, watch: self.watch.clone(), engine, pace: Arc::clone(&self.pace), loss: self.loss.clone() })
    }

    /// Another disk in its place, with nothing on it.
    #[must_use]
    pub fn replaced(&self) -> Arc<Self> {
        self.watch.with(|watcher| watcher.world.emptied(self.store));
        Arc::new(Self {
            store: self.store,
            watch: self.watch.clone(),
            engine: MemoryEngine::new(),
            pace: Arc::clone(&self.pace),
            loss: None,
        })
    }

    /// A copy of what is synced. No invariant is checked on it.
    #[must_use]
    pub fn image(&self) -> Self {
        let pace = Arc::new(Mutex::new(self.pace.lock().clone()));
        Self { store: self.store, watch: Watch::unchecked(), engine: self.engine.image(), pace, loss: self.loss.clone() }
    }

    /// This disk after it has lost all that was synced since the image `earlier`. Its ledger shows the loss.
    pub(crate) fn cut_back_to(&self, earlier: Self) -> io::Result<Self> {
        let loss = LogLoss { latest: earlier.synced(), ledger: self.synced(), replicas: earlier.replicas()?.into_iter().collect() };
        Ok(Self { loss: Some(loss), ..earlier })
    }

    /// Makes syncs take up to `slow_ms`; `None` makes them usual again.
    pub fn set_slow(&self, slow_ms: Option<u64>) {
        self.pace.lock().slow_ms = slow_ms;
    }

    /// Makes every sync take at least `duration`.
    pub fn delay_syncs(&self, duration: Duration) {
        self.pace.lock().floor = duration;
    }

    /// Makes syncs hang until `duration` has passed, or the power is cut.
    pub fn stall(&self, duration: Duration) {
        self.pace.lock().stalled_until = interposed::elapsed() + duration;
    }

    /// The next write fails.
    pub fn fail_next_write(&self) {
        self.engine.fail_next_write();
    }

    /// How long the next sync takes.
    #[must_use]
    pub fn pause(&self) -> Duration {
        let mut pace = self.pace.lock();
        let most = pace.slow_ms.unwrap_or(pace.usual_ms) * 1000;
        let usual = Duration::from_micros(pace.random.within(0..=most));
        usual.max(pace.floor).max(pace.stalled_until.saturating_sub(interposed::elapsed()))
    }
}

impl LogEngine for LogDisk {
    fn write(&self, ops: &[LogOp], sync: bool) -> io::Result<()> {
        self.engine.write(ops, sync)?;
        self.watch.with(|watcher| {
            if !ops.is_empty() {
                watcher.write(self.store, ops);
            } else if !sync {
                watcher.world.written(self.store, Vec::new());
            }
            if sync {
                watcher.world.synced(self.store);
                watcher.see(&Event::Synced(self.store));
            }
        });
        Ok(())
    }

    fn entries(&self, replica: ReplicaId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>> {
        self.engine.entries(replica, from, to, bytes_max)
    }

    fn first_entry(&self, replica: ReplicaId) -> io::Result<Option<Bytes>> {
        self.engine.first_entry(replica)
    }

    fn last_index(&self, replica: ReplicaId) -> io::Result<Option<u64>> {
        self.engine.last_index(replica)
    }

    fn state(&self, replica: ReplicaId, tag: StateTag) -> io::Result<Option<Bytes>> {
        self.engine.state(replica, tag)
    }

    fn is_destroyed(&self, replica: ReplicaId) -> io::Result<bool> {
        self.engine.is_destroyed(replica)
    }

    fn replicas(&self) -> io::Result<Vec<ReplicaId>> {
        self.engine.replicas()
    }

    fn loss(&self) -> Option<&LogLoss> {
        self.loss.as_ref()
    }

    fn synced(&self) -> u64 {
        self.engine.synced() + self.loss.as_ref().map_or(0, |loss| loss.ledger - loss.latest)
    }

    fn stored_bytes(&self) -> u64 {
        self.engine.stored_bytes()
    }

    fn sync_pause(&self) -> Duration {
        self.pause()
    }

    fn flush(&self) -> io::Result<()> {
        self.engine.flush()
    }
}
