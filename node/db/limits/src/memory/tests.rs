use super::*;
use proptest::prelude::*;
use proto::node::ShardRoom;
use tsdb::verdict::MemoryCause;

const POOL: u64 = 100_000_000;

fn labels(label_bytes: u64) -> SeriesMemory {
    SeriesMemory { label_bytes, sample_bytes: 0 }
}

fn room_of(workspaces: &[SeriesMemory], at: usize) -> Measurement {
    let usages: Vec<Usage> = workspaces.iter().map(|memory| Usage { memory: *memory, overdrawn_bytes: 0 }).collect();
    Pool::new(POOL, &usages).measure(usages[at])
}

/// A node that measures its workspaces as [`measure`] does.
struct Node {
    workspaces: Vec<SeriesMemory>,
    marks: Marks,
}

impl Node {
    fn started_with(workspaces: &[SeriesMemory]) -> Self {
        Self { workspaces: workspaces.to_vec(), marks: Marks::default() }
    }

    fn room(&mut self, of: usize) -> Room {
        let usage = |at: usize| self.marks.usage(&at.to_string(), self.workspaces[at], Some(1));
        let usages: Vec<Usage> = (0..self.workspaces.len()).map(usage).collect();
        let pool = Pool::new(POOL, &usages);
        for (at, usage) in usages.iter().enumerate().filter(|(_, usage)| pool.has_regular_room(**usage)) {
            self.marks.set(&at.to_string(), usage.memory);
        }
        pool.measure(usages[of]).room
    }

    /// Adds series in small steps while `usable` finds room, and returns their bytes.
    fn fill(&mut self, at: usize, usable: fn(Room) -> u64) -> u64 {
        let before = self.workspaces[at].label_bytes;
        while let step @ 1.. = usable(self.room(at)).min(POOL / 1000) {
            self.workspaces[at].label_bytes += step;
        }
        self.workspaces[at].label_bytes - before
    }
}

/// Lets the workspaces in `growing` add series in small steps until none has room.
fn grow(workspaces: &mut [SeriesMemory], growing: &[usize]) {
    for _ in 0..2000 {
        for at in growing {
            workspaces[*at].label_bytes += room_of(workspaces, *at).room.bytes.min(POOL / 1000);
        }
    }
}

fn percent(workspaces: &[SeriesMemory]) -> Vec<u64> {
    workspaces.iter().map(|workspace| workspace.bytes() * 100 / POOL).collect()
}

#[test]
fn a_lone_workspace_gets_most_of_the_pool_and_later_ones_still_find_room() {
    let mut workspaces = [labels(0); 3];
    grow(&mut workspaces, &[0]);
    assert_eq!((percent(&workspaces), room_of(&workspaces, 0).room.bytes), (vec![88, 0, 0], 0));
    grow(&mut workspaces, &[1]);
    assert_eq!(percent(&workspaces), [88, 10, 0]);
    assert!(room_of(&workspaces, 2).room.bytes > POOL / 100);
}

#[test]
fn workspaces_that_grow_together_stop_at_the_same_size() {
    let mut workspaces = [labels(0); 3];
    grow(&mut workspaces, &[0, 1]);
    assert_eq!(percent(&workspaces), [46, 46, 0]);
}

#[test]
fn the_samples_of_a_large_workspace_do_not_take_the_room_of_a_small_one() {
    let workspaces = [SeriesMemory { label_bytes: POOL * 8 / 10, sample_bytes: POOL / 2 }, labels(POOL / 100)];
    let small = room_of(&workspaces, 1);
    assert!(small.is_reserved && small.room.bytes > POOL / 10, "{small:?}");
    assert_eq!(room_of(&workspaces, 0).room.bytes, 0);
}

#[test]
fn with_lowered_memory_the_largest_workspace_is_refused_and_the_others_are_not() {
    let mut node = Node::started_with(&[labels(2 * POOL), labels(POOL / 2), labels(POOL / 100), labels(0)]);
    assert_eq!(node.room(0), Room { bytes: 0, overdraft_bytes: 0, cause: MemoryCause::Overrun, store: 0 });
    assert!((1..4).all(|at| node.room(at).bytes == POOL / 16));
    assert!(node.fill(2, |room| room.bytes) <= POOL / 16);
    assert_eq!(node.room(2).cause, MemoryCause::LargerWorkspace);
    assert!(node.room(3).bytes >= POOL / 32, "one small workspace does not take the relief of the others");
}

#[test]
fn c16_relief_stays_used_when_its_workspace_becomes_the_largest() {
    let mut node = Node::started_with(&[labels(POOL), labels(POOL / 10), labels(0)]);
    let first = node.fill(1, |room| room.bytes);
    node.workspaces[1].sample_bytes = POOL;
    let second = node.fill(2, |room| room.bytes);
    assert!(first > POOL / 20 && second < first * 2 / 3, "{first} {second}");
}

#[test]
fn only_new_series_use_up_the_overdraft_and_evicted_ones_return_it() {
    let mut node = Node::started_with(&[labels(0)]);
    let share = node.fill(0, |room| room.bytes);
    let overdraft = node.room(0).overdraft_bytes;
    assert_eq!(overdraft * 100 / share, 6);
    node.workspaces[0].sample_bytes = POOL / 2;
    assert_eq!(node.fill(0, |room| room.overdraft_bytes), overdraft);
    node.workspaces[0].label_bytes -= 1000;
    assert_eq!(node.room(0).overdraft_bytes, 1000);
}

#[test]
fn the_series_that_a_replica_brings_to_the_node_are_not_overdrawn() {
    let mut marks = Marks::default();
    let steps = [(10, Some(1)), (12, Some(1)), (50, None), (90, Some(2)), (93, Some(2))];
    assert_eq!(steps.map(|(bytes, replicas)| marks.usage("w", labels(bytes), replicas).overdrawn_bytes), [0, 2, 0, 0, 3]);
}

#[tokio::test(start_paused = true)]
async fn the_least_room_of_a_shard_counts_until_its_node_stops_reporting() {
    let room = |shard, bytes| ShardRoom { shard, bytes, overdraft_bytes: bytes + 5, cause: u32::from(bytes < 50), store: bytes };
    let mut reports = Reports::default();
    reports.record(1, vec![room(4, 10), room(5, 90)]);
    tokio::time::sleep(Duration::from_secs(6)).await;
    reports.record(2, vec![room(4, 70), room(5, 20)]);
    assert_eq!(reports.least(), [room(4, 10), room(5, 20)]);
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(reports.least(), [room(4, 70), room(5, 20)]);
}

proptest! {
    #[test]
    fn c16_regular_room_never_fills_the_pool_and_a_smaller_workspace_has_no_less_room(
        steps in prop::collection::vec((0usize..6, 0..POOL, 0..POOL / 50), 1..40),
    ) {
        let mut workspaces = [labels(0); 6];
        for (at, wanted, sample_bytes) in steps {
            if total(workspaces.into_iter()).bytes() < POOL {
                workspaces[at].label_bytes += room_of(&workspaces, at).room.bytes.min(wanted);
            }
            workspaces[at].sample_bytes += sample_bytes;
            prop_assert!(total(workspaces.into_iter()).label_bytes < POOL);
            for other in (0..6).filter(|other| workspaces[*other].bytes() <= workspaces[at].bytes()) {
                prop_assert!(room_of(&workspaces, other).room.bytes >= room_of(&workspaces, at).room.bytes);
            }
        }
    }

    #[test]
    fn c16_new_series_exceed_the_pool_or_the_series_at_the_start_by_at_most_an_eighth_of_the_pool(
        at_start in prop::collection::vec(prop_oneof![Just(0), 0..POOL / 10, 0..2 * POOL], 6),
        steps in prop::collection::vec((0usize..6, 0..POOL, 0..POOL / 20), 1..60),
    ) {
        let mut node = Node::started_with(&at_start.iter().copied().map(labels).collect::<Vec<_>>());
        let bound = POOL.max(at_start.iter().sum()) + POOL / 8;
        for (at, wanted, sample_bytes) in steps {
            let room = node.room(at);
            node.workspaces[at].label_bytes += room.bytes.max(room.overdraft_bytes).min(wanted);
            node.workspaces[at].sample_bytes += sample_bytes;
            prop_assert!(total(node.workspaces.iter().copied()).label_bytes <= bound);
        }
    }

    #[test]
    fn however_far_memory_is_lowered_workspaces_up_to_half_of_the_largest_have_room(
        largest in POOL..10 * POOL,
        others in prop::collection::vec(0..POOL / 2, 1..20),
    ) {
        let mut node = Node::started_with(&[&[largest], &others[..]].concat().into_iter().map(labels).collect::<Vec<_>>());
        prop_assert_eq!(node.room(0).bytes, 0);
        for at in 1..=others.len() {
            prop_assert!(node.room(at).bytes >= POOL / 16);
        }
    }
}

#[test]
fn the_memory_before_a_move_is_kept_through_a_second_move_that_follows_at_once() {
    let before = |kept: Option<u64>, ages_ms: &[i64]| {
        before_move(kept.map(labels), labels(9), ages_ms.iter().copied()).map(|before| before.label_bytes)
    };
    assert_eq!(before(Some(5), &[i64::MAX, -1]), Some(9), "it follows the use until the move begins");
    assert_eq!([&[i64::MAX, 0][..], &[i64::MAX, 1000, -1]].map(|ages_ms| before(Some(5), ages_ms)), [Some(5); 2]);
    assert_eq!([before(Some(5), &[i64::MAX, MOVING_MS]), before(None, &[i64::MAX, 0])], [None; 2]);
}
