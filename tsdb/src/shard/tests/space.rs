//! Flushes of a day that goes on become fewer and smaller, and what they took goes back to the disk.

use super::*;
use crate::keys::Family;
use crate::store::PartKind;

static RUNNING: AtomicBool = AtomicBool::new(false);
const STEP: i64 = 15_000;
/// Early on a day.
const FROM: i64 = T0 + 2 * HOUR;

fn series(n: i64) -> Labels {
    Labels::from_pairs([("__name__", "load"), ("n", n.to_string().as_str())])
}

/// Flushes `steps` samples of each of `count` series; no codec makes their values short.
fn flush(replica: &mut Replica, steps: std::ops::Range<i64>, count: i64) {
    let noise = |t: i64, n: i64| f64::from_bits((0x3ff << 52) | (xxhash_rust::xxh3::xxh3_64(&(t * 1000 + n).to_le_bytes()) >> 12));
    for some in steps.clone().collect::<Vec<_>>().chunks(120) {
        let rows: Vec<_> = (0..count).flat_map(|n| some.iter().map(move |i| (series(n), FROM + i * STEP, noise(*i, n)))).collect();
        let written = replica.write(FROM + steps.end * STEP, steps.start as u128 * 1000 + some[0] as u128, &rows);
        assert_eq!(u64::from(written.accepted), count as u64 * some.len() as u64);
    }
    replica.shard.checkpoint().unwrap();
}

fn parts(replica: &Replica) -> Vec<crate::store::StoredPart> {
    replica.shard.store().view().parts().iter().filter(|part| part.kind.has_samples()).copied().collect()
}

#[test]
fn an_idle_node_merges_flushes_of_four_hours_and_a_busy_one_waits_for_many() {
    let mut replica = Replica::new();
    for hours in 0..2 {
        flush(&mut replica, hours * 360..(hours + 1) * 360, 3);
    }
    assert!(!replica.shard.wants_rewrite(true), "three hours are no long page yet");
    flush(&mut replica, 720..1080, 3);
    assert!(replica.shard.wants_rewrite(true) && !replica.shard.wants_rewrite(false));
    let (before, bytes) = (replica.contents(&[]), parts(&replica).iter().map(|part| part.bytes).sum::<u64>());
    assert_eq!(replica.shard.rewrite_due(true, &RUNNING).unwrap().unwrap().samples, 3 * 1080);
    let merged = parts(&replica);
    assert_eq!(merged.iter().map(|part| part.kind).collect::<Vec<_>>(), [PartKind::Merged]);
    assert!(merged[0].bytes < bytes, "{} bytes of {bytes}", merged[0].bytes);
    assert_eq!(replica.contents(&[]), before);
    assert!(!replica.shard.wants_rewrite(true), "what is merged waits for the end of the day");
    flush(&mut replica, 1080..1440, 3);
    assert!(!replica.shard.wants_rewrite(true));
    assert_eq!(replica.restart().contents(&[]).values().map(Vec::len).sum::<usize>(), 3 * 1440);
}

#[test]
fn what_rewritten_parts_took_goes_back_to_the_disk() {
    let mut replica = Replica::new();
    for part in 0..4 {
        flush(&mut replica, part * 360..(part + 1) * 360, 600);
    }
    let before = replica.contents(&[]);
    assert!(!replica.db.has_dead_space());
    assert!(replica.shard.rewrite_due(true, &RUNNING).unwrap().is_some());
    assert!(replica.db.has_dead_space());
    let listed: u64 = parts(&replica).iter().map(|part| part.bytes).sum();
    assert!(replica.db.bytes_of_parts() > 2 * listed - listed / 4);
    replica.db.free_space(Allowance::ALL).unwrap();
    let left = replica.db.bytes_of_parts();
    assert!(left < listed + listed / 8, "{left} bytes for {listed}");
    assert!(!replica.db.has_dead_space());
    assert_eq!(replica.contents(&[]), before);
    replica.db.stop_compactions();
    let replica = replica.restart();
    assert_eq!(replica.contents(&[]), before);
    replica.shard.store().look_for_dead_space().unwrap();
    assert!(!replica.db.has_dead_space(), "all was given back");
}

#[test]
fn space_of_parts_that_were_deleted_before_a_restart_is_found_and_given_back() {
    let mut replica = Replica::new();
    for part in 0..4 {
        flush(&mut replica, part * 360..(part + 1) * 360, 600);
    }
    assert!(replica.shard.rewrite_due(true, &RUNNING).unwrap().is_some());
    // The next checkpoint names no more what was deleted before it.
    flush(&mut replica, 1440..1441, 1);
    let (before, listed) = (replica.contents(&[]), parts(&replica).iter().map(|part| part.bytes).sum::<u64>());
    let replica = replica.restart();
    replica.shard.store().look_for_dead_space().unwrap();
    assert!(replica.db.has_dead_space());
    replica.db.free_space(Allowance::ALL).unwrap();
    let left = replica.db.bytes_of_parts();
    assert!(left < listed + listed / 8, "{left} bytes for {listed}");
    assert_eq!(replica.contents(&[]), before);
}

/// Ten days, on each of which 1,500 other series have a sample. Retention has just dropped the first eight.
fn with_dropped_days() -> Replica {
    let mut replica = Replica::new();
    for day in 0..10 {
        let (t, pod) = (FROM + day * 24 * HOUR, |n: i64| format!("{:x}", xxhash_rust::xxh3::xxh3_128(&n.to_le_bytes())));
        let rows: Vec<_> = (0..1500).map(|n| (Labels::from_pairs([("__name__", "m"), ("pod", &pod(day * 1500 + n))]), t, 1.0)).collect();
        assert_eq!(replica.write(t, day as u128, &rows).accepted, 1500);
        replica.apply(entry::evict_idle(t + 5 * HOUR));
        replica.shard.checkpoint().unwrap();
        replica.apply(entry::evict_idle(t + 5 * HOUR));
    }
    replica.db.flush().unwrap();
    replica.apply(entry::set_limits(&Limits { version: 1, retention_ms: 24 * HOUR, ..Limits::default() }));
    let now_ms = replica.shard.time_ms();
    replica.apply(entry::drop_day(now_ms, replica.shard.wants_drop_day(now_ms).unwrap()));
    replica
}

const FREED: [Family; 4] = [Family::Chunk, Family::Index, Family::Series, Family::Fpr];

#[test]
fn c5_small_dropped_days_leave_the_disk_with_their_indexes_and_series() {
    let mut replica = with_dropped_days();
    let (before, contents) = (FREED.map(|family| replica.db.file_bytes(family)), replica.contents(&[]));
    assert_eq!((contents.len(), replica.shard.wants_checkpoint(false)), (3000, Some(CheckpointReason::Expiry)));
    replica.shard.checkpoint().unwrap();
    assert!(replica.db.bytes_of_parts() < before[0] / 4, "files of whole days go without a compaction");
    replica.apply(replica.forget_entry().unwrap());
    replica.shard.checkpoint().unwrap();
    assert!(!replica.shard.clean_up(0, &RUNNING).unwrap(), "there is no room for the tombstones");
    assert!(replica.shard.clean_up(u64::MAX, &RUNNING).unwrap());
    // Before the compaction.
    let replica = replica.restart();
    assert!(replica.shard.clean_up(u64::MAX, &RUNNING).unwrap());
    while replica.db.free_space(Allowance { is_idle: false, room_bytes: u64::MAX }).unwrap() {}
    for (family, before) in FREED.into_iter().zip(before) {
        let left = replica.db.file_bytes(family);
        assert!(left < before / 4, "{family:?}: {left} of {before} bytes");
    }
    assert_eq!([Family::Series, Family::Fpr].map(|family| replica.db.key_count(family)), [3000; 2]);
    replica.clean_up();
    assert!(replica.shard.replicated.lock().forgotten.is_empty());
    assert_eq!(replica.contents(&[]), contents);
}

#[test]
fn c5_dropped_days_in_shared_files_are_found_after_a_restart() {
    let mut replica = with_dropped_days();
    // A snapshot puts all days into one file.
    replica.reinstall();
    replica.db.reclaim().unwrap();
    while replica.db.free_space(Allowance::ALL).unwrap() {}
    let (before, contents) = (replica.db.file_bytes(Family::Index), replica.contents(&[]));
    for _ in 0..2 {
        replica.apply(entry::tick(0));
        replica.shard.checkpoint().unwrap();
    }
    let replica = replica.restart();
    assert!(replica.db.file_bytes(Family::Index) >= before);
    replica.shard.store().look_for_dead_space().unwrap();
    replica.db.free_space(Allowance { is_idle: false, room_bytes: 0 }).unwrap();
    assert!(replica.db.file_bytes(Family::Index) >= before, "a compaction needs room for the days that stay");
    while replica.db.free_space(Allowance { is_idle: false, room_bytes: u64::MAX }).unwrap() {}
    let left = replica.db.file_bytes(Family::Index);
    assert!(left < before / 4, "{left} of {before} bytes");
    assert_eq!(replica.contents(&[]), contents);
}
