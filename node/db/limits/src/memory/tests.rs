use super::*;
use proptest::prelude::*;
use proto::node::ShardRoom;

const POOL: u64 = 100_000_000;

fn labels(label_bytes: u64) -> SeriesMemory {
    SeriesMemory { label_bytes, sample_bytes: 0 }
}

fn room_of(workspaces: &[SeriesMemory], at: usize) -> Measurement {
    Pool::new(POOL, workspaces).measure(workspaces[at].bytes())
}

/// Lets the workspaces in `growing` add series in small steps until none has room.
fn grow(workspaces: &mut [SeriesMemory], growing: &[usize]) {
    for _ in 0..2000 {
        for at in growing {
            workspaces[*at].label_bytes += room_of(workspaces, *at).room_bytes.min(POOL / 1000);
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
    assert_eq!((percent(&workspaces), room_of(&workspaces, 0).room_bytes), (vec![88, 0, 0], 0));
    grow(&mut workspaces, &[1]);
    assert_eq!(percent(&workspaces), [88, 10, 0]);
    assert!(room_of(&workspaces, 2).room_bytes > POOL / 100);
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
    assert!(small.is_reserved && small.room_bytes > POOL / 10, "{small:?}");
    assert_eq!(room_of(&workspaces, 0).room_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn the_least_room_of_a_shard_counts_until_its_node_stops_reporting() {
    let room = |shard, bytes| ShardRoom { shard, bytes };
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
    fn c16_new_series_never_fill_the_pool_and_a_smaller_workspace_has_no_less_room(
        steps in prop::collection::vec((0usize..6, 0..POOL, 0..POOL / 50), 1..40),
    ) {
        let mut workspaces = [labels(0); 6];
        for (at, wanted, sample_bytes) in steps {
            workspaces[at].label_bytes += room_of(&workspaces, at).room_bytes.min(wanted);
            workspaces[at].sample_bytes += sample_bytes;
            prop_assert!(total(workspaces.into_iter()).label_bytes < POOL);
            for other in (0..6).filter(|other| workspaces[*other].bytes() <= workspaces[at].bytes()) {
                prop_assert!(room_of(&workspaces, other).room_bytes >= room_of(&workspaces, at).room_bytes);
            }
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
