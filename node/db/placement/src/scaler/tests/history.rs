//! The same world, in which a restore gives the history other shards while senders deliver backlogs.

use super::*;
use meta::backup::{BackupCommand, Restore, Task};
use model::generation::HISTORY;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

/// Old samples are on this grid, so that senders and the restore often write the same one.
const GRID: i64 = 30 * SECOND;
const GRID_POINTS: i64 = 20;

#[derive(Clone, Debug)]
enum HistoryOp {
    Other(Op),
    /// Writes a sample so many grid points before [`T0`].
    Backlog {
        router: usize,
        n: u32,
        age: i64,
    },
    /// The end may be anywhere, because a sample can arrive after the restore has chosen it.
    Spread {
        shards: u32,
        age: i64,
    },
    Settle,
}

fn history_op() -> impl Strategy<Value = HistoryOp> {
    let age = prop_oneof![6 => 0..4i64, 1 => 0..GRID_POINTS];
    prop_oneof![
        80 => op().prop_map(HistoryOp::Other),
        10 => (0..VIEWS, 0..SERIES, age).prop_map(|(router, n, age)| HistoryOp::Backlog { router, n, age }),
        4 => (2u32..7, 0..GRID_POINTS).prop_map(|(shards, age)| HistoryOp::Spread { shards, age }),
        1 => Just(HistoryOp::Settle),
    ]
}

impl World {
    fn restoring(shards: u32) -> Self {
        let mut world = Self::new(shards);
        world.restore(BackupCommand::Start { task: Task::Restore(Restore::default()) });
        world
    }

    fn restore(&mut self, command: BackupCommand) {
        self.meta.apply(MetaCommand::Backup { job: "job".into(), command, now_ms: self.now_ms });
    }

    fn spread(&mut self, shards: u32, end_ms: i64) {
        self.restore(BackupCommand::SpreadHistory { workspace: "w".into(), shards, end_ms, decide_by_ms: self.now_ms + LEAD });
    }

    /// Writes every series at every grid point by the newest map, and reads everything.
    fn restore_samples(&mut self) {
        self.settle();
        (self.routers[0], self.readers[0], self.answered) = (self.record().clone(), self.record().clone(), 0);
        for (n, age) in (0..SERIES).flat_map(|n| (0..GRID_POINTS).rev().map(move |age| (n, age))) {
            self.write(0, n, &[T0 - age * GRID - self.now_ms]);
            assert!(self.acked.contains_key(&(n, T0 - age * GRID)), "series {n} has no sample at grid point {age}");
        }
        self.read(0, i64::MIN + 1, i64::MAX);
        assert_eq!(self.answered, 1);
    }
}

#[test]
fn c8_a_sample_that_senders_and_a_restore_write_is_read_once_wherever_the_history_ends() {
    let (mut runner, mut spread, mut aborted) = (TestRunner::deterministic(), 0, 0);
    for _ in 0..120 {
        let (shards, ops) = (1u32..3, prop::collection::vec(history_op(), 1..300)).new_tree(&mut runner).unwrap().current();
        let mut world = World::restoring(shards);
        for op in ops {
            match op {
                HistoryOp::Other(Op::Write { router, n, times, .. }) if world.record().is_spreading() => world.write(router, n, &times),
                HistoryOp::Other(op) => world.act(op),
                HistoryOp::Backlog { router, n, age } => world.write(router, n, &[T0 - age * GRID - world.now_ms]),
                HistoryOp::Spread { shards, age } => world.spread(shards, T0 - age * GRID),
                HistoryOp::Settle => world.settle(),
            }
        }
        world.restore_samples();
        for reader in 1..VIEWS {
            world.read(reader, T0 - GRID_POINTS * GRID, T0 - GRID);
        }
        if let [history, first, ..] = &world.record().generations[..]
            && history.generation == HISTORY
        {
            *(if history.shards == first.shards { &mut aborted } else { &mut spread }) += 1;
        }
    }
    assert!(spread >= 20 && aborted >= 10, "{spread} were spread, and {aborted} aborted");
}

#[test]
fn c8_the_history_ends_before_the_oldest_sample_shares_the_newest_shards_and_expires() {
    let mut world = World::restoring(1);
    let oldest_ms = T0 - 2 * GRID;
    world.write(0, 0, &[oldest_ms - T0]);
    change(&mut world, 4);
    for (end_ms, shards) in [(oldest_ms + 1, 1), (oldest_ms, 4)] {
        world.spread(4, end_ms);
        world.settle();
        assert_eq!(world.record().oldest_shards().len(), shards);
    }
    world.restore_samples();
    assert_eq!((world.record().oldest_shards(), world.shards.len()), (world.record().current_shards(), 4));
    assert!(world.shards.values().all(|replica| replica.shard.oldest_held_ms() == Some(T0 - (GRID_POINTS - 1) * GRID)));

    let placed = world.record().clone();
    world.spread(6, oldest_ms - 100 * GRID);
    assert_eq!(world.record(), &placed, "a history that has samples stays where it is");

    world.now_ms = oldest_ms + placed.limits.retention_ms + RETIRE_MARGIN_MS;
    world.keep_up();
    world.settle();
    assert_eq!((&world.record().generations[..], world.shards.len()), (&placed.generations[1..], 4));
}
