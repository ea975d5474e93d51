//! A checkpoint that is being sent. It can be read again from places along its way, so that a transfer goes on where it broke off.

use super::with;
use crate::blocking::blocking;
use crate::error::StateMachineError;
use crate::state_machine::{Durable, SnapshotSource};
use bytes::Bytes;
use model::planted::{self, Bug};
use parking_lot::Mutex;
use proto::raft::SnapshotTrailer;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Places noted of one checkpoint at most.
const PLACES_MAX: usize = 32;
/// Blocks between two places, as long as there are few: it doubles whenever there would be too many.
const STRIDE: u64 = 16;

/// Between two blocks of a checkpoint.
pub(crate) struct Place {
    source: Box<dyn SnapshotSource>,
    /// What lies before.
    pub(crate) passed: SnapshotTrailer,
}

impl Place {
    fn fork(&self) -> Self {
        Self { source: self.source.fork(), passed: self.passed }
    }
}

struct Places {
    start: Place,
    /// In order, the start not among them.
    noted: Vec<Place>,
    stride: u64,
    /// Where a transfer went on last: one that is refused comes again, and nothing is read twice for it.
    resumed: Option<Place>,
}

/// One checkpoint, for all replicas that take it.
pub(crate) struct SnapshotView {
    /// What it holds.
    pub(crate) durable: Durable,
    /// See [`SnapshotSource::bytes`].
    pub(crate) bytes: u64,
    /// See [`SnapshotView::number`]; zero before it is given.
    number: AtomicU64,
    places: Mutex<Places>,
}

impl fmt::Debug for SnapshotView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotView").field("point", &self.durable.point).field("number", &self.number).finish_non_exhaustive()
    }
}

impl SnapshotView {
    pub(crate) fn new(source: Box<dyn SnapshotSource>) -> Arc<Self> {
        let (durable, bytes) = (source.meta(), source.bytes());
        let start = Place { source, passed: SnapshotTrailer::default() };
        Arc::new(Self {
            durable,
            bytes,
            number: AtomicU64::new(0),
            places: Mutex::new(Places { start, noted: Vec::new(), stride: STRIDE, resumed: None }),
        })
    }

    /// Its name among all checkpoints that this process has sent; the first who asks takes it from `next`, which must never give zero.
    pub(crate) fn number(&self, next: impl FnOnce() -> u64) -> u64 {
        let known = self.number.load(Ordering::Acquire);
        if known != 0 {
            return known;
        }
        let number = next();
        self.number.compare_exchange(0, number, Ordering::AcqRel, Ordering::Acquire).err().unwrap_or(number)
    }

    /// Bytes on disk that are there only because this can still be read.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        self.places.lock().start.source.replaced_bytes()
    }

    /// Before the first block.
    pub(crate) fn start(&self) -> Place {
        self.places.lock().start.fork()
    }

    /// The place behind what a receiver holds; the start if that is nothing, or not of this checkpoint. Reads what lies between the last place
    /// noted and there, and no more once it is dropped.
    ///
    /// # Errors
    /// The checkpoint cannot be read.
    pub(crate) async fn behind(self: &Arc<Self>, held: &SnapshotTrailer) -> Result<Place, String> {
        let mut place = self.places.lock().last_before(held);
        while place.passed.blocks < held.blocks {
            let (data, further) = self.next(place).await?;
            place = further;
            if data.is_none() {
                break;
            }
        }
        if place.passed != *held {
            return Ok(self.start());
        }
        self.places.lock().resumed = Some(place.fork());
        Ok(place)
    }

    /// Reads the next block where it may block; none at the end.
    ///
    /// # Errors
    /// The checkpoint cannot be read.
    pub(crate) async fn next(self: &Arc<Self>, mut place: Place) -> Result<(Option<Bytes>, Place), String> {
        let view = Arc::clone(self);
        let read = blocking(move || view.read(&mut place).map(|data| (data, place))).await.map_err(|error| error.to_string())?;
        read.map_err(|error| error.to_string())
    }

    /// The next block; none at the end. Blocks.
    ///
    /// # Errors
    /// The checkpoint cannot be read.
    pub(crate) fn read(&self, place: &mut Place) -> Result<Option<Bytes>, StateMachineError> {
        self.places.lock().note(place);
        let mut data = place.source.next_block()?;
        if planted::is(Bug::SnapshotDropsBlock) && place.passed.blocks == 1 {
            data = place.source.next_block()?;
        }
        if let Some(data) = &data {
            place.passed = with(place.passed, data);
        }
        Ok(data)
    }
}

impl Places {
    fn last_before(&self, held: &SnapshotTrailer) -> Place {
        let noted = || self.noted.iter().rfind(|place| place.passed.blocks <= held.blocks);
        self.resumed.as_ref().filter(|place| place.passed == *held).or_else(noted).unwrap_or(&self.start).fork()
    }

    fn note(&mut self, place: &Place) {
        // A rewrite may have changed a block since it was read: who takes it now goes on from what is read now.
        if let Some(noted) = self.noted.iter_mut().find(|noted| noted.passed.blocks == place.passed.blocks) {
            if noted.passed != place.passed {
                *noted = place.fork();
            }
            return;
        }
        let last = self.noted.last().map_or(0, |last| last.passed.blocks);
        if place.passed.blocks < last + self.stride {
            return;
        }
        self.noted.push(place.fork());
        if self.noted.len() > PLACES_MAX {
            self.stride *= 2;
            let stride = self.stride;
            self.noted.retain(|place| place.passed.blocks.is_multiple_of(stride));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{LogPoint, ReplicaId};

    /// Counts up from `first`; every block read is counted too.
    #[derive(Clone)]
    struct Numbers {
        next: u64,
        end: u64,
        first: Arc<AtomicU64>,
        reads: Arc<AtomicU64>,
    }

    impl SnapshotSource for Numbers {
        fn meta(&self) -> Durable {
            Durable { point: LogPoint { term: 1, leader: ReplicaId(1), index: 9 }, membership: Bytes::new() }
        }

        fn next_block(&mut self) -> Result<Option<Bytes>, StateMachineError> {
            self.reads.fetch_add(1, Ordering::Relaxed);
            let number = self.first.load(Ordering::Relaxed) + self.next;
            self.next += 1;
            Ok((self.next <= self.end).then(|| number.to_string().into()))
        }

        fn fork(&self) -> Box<dyn SnapshotSource> {
            Box::new(self.clone())
        }
    }

    fn numbers(end: u64) -> (Arc<SnapshotView>, Numbers) {
        let numbers = Numbers { next: 0, end, first: Arc::default(), reads: Arc::default() };
        (SnapshotView::new(Box::new(numbers.clone())), numbers)
    }

    /// Reads so many blocks from the first on.
    fn read(view: &SnapshotView, blocks: u64) -> SnapshotTrailer {
        let mut place = view.start();
        (0..blocks).for_each(|_| drop(view.read(&mut place).unwrap()));
        place.passed
    }

    #[tokio::test]
    async fn reading_goes_on_behind_what_is_held_and_reads_little_of_it_again() {
        let (view, numbers) = numbers(10_000);
        let reads = || numbers.reads.load(Ordering::Relaxed);
        let mut place = view.start();
        let mut held = Vec::new();
        while view.read(&mut place).unwrap().is_some() {
            held.push(place.passed);
        }
        assert!(view.places.lock().noted.len() <= PLACES_MAX);
        for held in held.iter().step_by(997) {
            let before = reads();
            assert_eq!(view.behind(held).await.unwrap().passed, *held);
            let after = reads();
            assert!(after - before <= 10_000 / (PLACES_MAX as u64 / 2), "{held:?}");
            let mut place = view.behind(held).await.unwrap();
            assert_eq!(reads(), after, "a transfer that was refused comes again");
            assert_eq!(view.read(&mut place).unwrap(), Some(Bytes::from(held.blocks.to_string())));
        }
    }

    #[tokio::test]
    async fn what_is_held_of_something_else_is_sent_again() {
        let (view, _) = numbers(100);
        let held = read(&view, 40);
        let other = SnapshotTrailer { crc32c: held.crc32c ^ 1, ..held };
        for held in [other, SnapshotTrailer { blocks: 1_000, ..held }] {
            assert_eq!(view.behind(&held).await.unwrap().passed, SnapshotTrailer::default());
        }
        assert_eq!(view.behind(&held).await.unwrap().passed, held);
    }

    #[tokio::test]
    async fn blocks_that_have_changed_are_sent_again_once() {
        let (view, numbers) = numbers(100);
        let held = read(&view, 40);
        numbers.first.store(1_000, Ordering::Relaxed);
        assert_eq!(view.behind(&held).await.unwrap().passed, SnapshotTrailer::default());
        let held = read(&view, 40);
        assert_eq!(view.behind(&held).await.unwrap().passed, held, "the next transfer goes on from what the last one has read");
    }

    #[test]
    fn a_checkpoint_keeps_its_name() {
        let (view, _) = numbers(1);
        assert_eq!((view.number(|| 7), view.number(|| 8)), (7, 7));
    }
}
