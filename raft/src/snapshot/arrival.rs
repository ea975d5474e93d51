//! What has arrived of another replica's checkpoint. It outlives the transfer, so that the next one can go on.

use super::with;
use crate::blocking::blocking;
use crate::state_machine::{Durable, SnapshotSink, Staged, StateMachine};
use bytes::Bytes;
use proto::raft::{SnapshotHeader, SnapshotTrailer};
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Which checkpoint of which process it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    store: u64,
    incarnation: u64,
    replica: u64,
    view: u64,
}

impl Origin {
    pub(crate) fn of(header: &SnapshotHeader) -> Self {
        let (store, incarnation) = header.hello.as_ref().map_or((0, 0), |hello| (hello.store_id, hello.incarnation));
        Self { store, incarnation, replica: header.from_replica, view: header.view }
    }
}

struct Part {
    origin: Origin,
    seen: SnapshotTrailer,
    used: Instant,
    sink: Box<dyn SnapshotSink>,
}

#[derive(Default)]
struct State {
    /// The transfer that may write: the last one begun. One whose connection hangs must not get between.
    turn: u64,
    part: Option<Part>,
}

impl State {
    /// Takes the part out: it is gone unless it is put back.
    fn take(&mut self, turn: u64) -> Result<Part, String> {
        if self.turn != turn {
            return Err("another transfer has begun".to_owned());
        }
        self.part.take().ok_or_else(|| "the partial transfer was abandoned".to_owned())
    }
}

/// The place for one replica's next state.
#[derive(Default)]
pub(crate) struct Arrival {
    state: Arc<Mutex<State>>,
    flip: Mutex<()>,
}

impl Arrival {
    /// Runs `work` where it may block. Once begun it is done whole, though nobody may wait for it any more.
    async fn change<T: Send + 'static>(&self, work: impl FnOnce(&mut State) -> Result<T, String> + Send + 'static) -> Result<T, String> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        blocking(move || work(&mut state)).await.map_err(|error| error.to_string())?
    }

    /// What has arrived of a checkpoint.
    pub(crate) async fn held(&self, origin: Origin) -> SnapshotTrailer {
        let state = self.state.lock().await;
        state.part.as_ref().filter(|part| part.origin == origin).map(|part| part.seen).unwrap_or_default()
    }

    /// Begins a transfer, which goes on behind `held` or, if that is nothing, replaces whatever is here; gives its turn.
    ///
    /// # Errors
    /// Something else is here than it goes on from, or the state machine refuses.
    pub(crate) async fn begin(
        &self,
        origin: Origin,
        held: SnapshotTrailer,
        machine: Arc<dyn StateMachine>,
        meta: Durable,
    ) -> Result<u64, String> {
        let used = Instant::now();
        self.change(move |state| {
            state.turn += 1;
            if held.blocks > 0 {
                let fits = state.part.as_ref().is_some_and(|part| part.origin == origin && part.seen == held);
                return if fits { Ok(state.turn) } else { Err(format!("the sender assumes {}, which have not arrived", describe(held))) };
            }
            // What is here makes room before the new takes any.
            state.part = None;
            let sink = machine.stage(meta).map_err(|error| error.to_string())?;
            state.part = Some(Part { origin, seen: held, used, sink });
            Ok(state.turn)
        })
        .await
    }

    /// Takes the next block. If that fails, everything before it is given up.
    ///
    /// # Errors
    /// Another transfer has begun, or the state machine refuses.
    pub(crate) async fn write(&self, turn: u64, data: Bytes) -> Result<(), String> {
        let used = Instant::now();
        self.change(move |state| {
            let mut part = state.take(turn)?;
            let seen = with(part.seen, &data);
            part.sink.write(data).map_err(|error| error.to_string())?;
            state.part = Some(Part { seen, used, ..part });
            Ok(())
        })
        .await
    }

    /// Ends a transfer; what the trailer counts must have arrived.
    ///
    /// # Errors
    /// Something differs, or the state machine refuses: everything is given up.
    pub(crate) async fn finish(&self, turn: u64, trailer: SnapshotTrailer) -> Result<Box<dyn Staged>, String> {
        self.change(move |state| {
            let part = state.take(turn)?;
            if trailer != part.seen {
                return Err(format!("the trailer counts {}, but {} arrived", describe(trailer), describe(part.seen)));
            }
            part.sink.finish().map_err(|error| error.to_string())
        })
        .await
    }

    /// To be held while a copy that has arrived whole is put in force; waits for the one before.
    pub(crate) async fn flip(&self) -> MutexGuard<'_, ()> {
        self.flip.lock().await
    }

    /// When the last block came, if anything is here; now while one is written.
    pub(crate) fn used(&self) -> Option<Instant> {
        self.state.try_lock().map_or_else(|_| Some(Instant::now()), |state| state.part.as_ref().map(|part| part.used))
    }

    /// Gives up what is here; a transfer that still runs fails.
    pub(crate) async fn give_up(&self) {
        let given_up = self.change(|state| {
            state.turn += 1;
            state.part = None;
            Ok(())
        });
        if let Err(error) = given_up.await {
            tracing::warn!(%error, "an incomplete copy stays until the next start");
        }
    }
}

fn describe(SnapshotTrailer { blocks, bytes, crc32c }: SnapshotTrailer) -> String {
    format!("{blocks} blocks of {bytes} bytes with the checksum {crc32c:08x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Disk, KvMachine};
    use model::{LogPoint, ReplicaId};

    const ORIGIN: Origin = Origin { store: 1, incarnation: 5, replica: 1, view: 3 };
    const NOTHING: SnapshotTrailer = SnapshotTrailer { blocks: 0, bytes: 0, crc32c: 0 };

    async fn begin(arrival: &Arrival, machine: &Arc<KvMachine>, held: SnapshotTrailer) -> Result<u64, String> {
        let meta = Durable { point: LogPoint { term: 1, leader: ReplicaId(1), index: 9 }, membership: Bytes::new() };
        arrival.begin(ORIGIN, held, Arc::<KvMachine>::clone(machine), meta).await
    }

    #[tokio::test]
    async fn only_the_last_transfer_begun_may_write_and_only_behind_what_is_there() {
        let (arrival, machine) = (Arrival::default(), KvMachine::open(&Disk::new()));
        let old = begin(&arrival, &machine, NOTHING).await.unwrap();
        arrival.write(old, "a=1\n".into()).await.unwrap();
        let first = arrival.held(ORIGIN).await;
        assert_eq!((first.blocks, first.bytes), (1, 4));
        assert_eq!(arrival.held(Origin { incarnation: 6, ..ORIGIN }).await, NOTHING, "the sender has started again");

        let new = begin(&arrival, &machine, first).await.unwrap();
        assert!(arrival.write(old, "b=old\n".into()).await.is_err());
        arrival.write(new, "b=2\n".into()).await.unwrap();
        assert!(begin(&arrival, &machine, first).await.is_err(), "more is there by now");
        let whole = arrival.held(ORIGIN).await;
        let last = begin(&arrival, &machine, whole).await.unwrap();
        arrival.finish(last, whole).await.unwrap().install().unwrap();
        assert_eq!(machine.rows(), [("a", "1"), ("b", "2")].map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        assert!(arrival.used().is_none());
    }

    #[tokio::test]
    async fn what_the_trailer_counts_otherwise_is_given_up() {
        let (arrival, machine) = (Arrival::default(), KvMachine::open(&Disk::new()));
        let turn = begin(&arrival, &machine, NOTHING).await.unwrap();
        arrival.write(turn, "a=1\n".into()).await.unwrap();
        let held = arrival.held(ORIGIN).await;
        assert!(arrival.finish(turn, SnapshotTrailer { crc32c: held.crc32c ^ 1, ..held }).await.is_err());
        assert_eq!(arrival.held(ORIGIN).await, NOTHING);
        assert!(machine.rows().is_empty());
    }
}
