//! Cold days. `random` has the model test, and these are the cases that it cannot compare with an all-local shard.

mod bucket;
mod encoding;
mod random;
mod undo;
mod world;

use super::import::{imports, marked_imports, mixed_run};
use super::life::{damage, delete, scrub};
use super::thinned::assert_thinned;
use super::*;
use crate::cold::{ColdObject, GARBAGE_MAX, Garbage, OutdatedDay, ThawBuilder, Upload, digest_of};
use crate::entry::Entry;
use crate::import::HaReplica;
use crate::record::{Record, Value};
use crate::verdict::Refusal;
use crate::view::{ColdNeeds, ReadError, ReadView};
use world::{ALL_LOCAL, FOLLOWER, KEPT_MS, LEADER, World};

const DAY_MS: i64 = 24 * HOUR;
/// 2023-11-11, and the time of its last samples.
const OLD: Day = Day(19_672);
const OLD_MS: i64 = T0 - 3 * DAY_MS;
static RUNNING: AtomicBool = AtomicBool::new(false);

fn range_of(day: Day) -> TimeRange {
    TimeRange { after_ms: day.first_ms() - 1, to_ms: day.last_ms() }
}

fn host(n: u32) -> Vec<Matcher> {
    vec![Matcher::equal("instance", format!("host-{n}"))]
}

fn float(n: u32, timestamp_ms: i64, value: f64) -> (Labels, Record) {
    (series(n), Record::float(Sample { timestamp_ms, value }))
}

/// Four series of 20 samples that end on [`OLD`], the last with histograms. Only the leader has flushed and evicted them.
fn with_old_day() -> World {
    let mut world = World::new();
    world.import(&(0..4).map(|n| (series(n), mixed_run(OLD_MS, 20, n as u8))).collect::<Vec<_>>());
    world.leader().checkpoint().unwrap();
    // After a day with an empty head, the leader does not remember them as ended series either.
    for _ in 0..3 {
        world.apply(&entry::evict_idle(world.now_ms() + 12 * HOUR));
    }
    world
}

/// The same after the day was cooled. The follower has not written a checkpoint.
fn with_cold_day() -> World {
    let mut world = with_old_day();
    world.cool(OLD);
    world.leader().checkpoint().unwrap();
    world
}

fn has_samples_of_old(shard: &Shard) -> bool {
    shard.store().view().parts().iter().any(|part| part.day == OLD && part.kind.has_samples())
}

#[test]
fn a_cold_day_waits_for_its_checkpoint_while_the_next_upload_runs() {
    let mut world = with_old_day();
    world.apply(&entry::tick(world.now_ms()));
    world.leader().checkpoint().unwrap();
    world.cool(OLD);
    world.upload(OLD);
    assert_eq!(world.leader().wants_checkpoint(false), None);
    world.apply(&entry::tick(world.now_ms() + 30_000));
    assert_eq!(world.leader().wants_checkpoint(false), Some(CheckpointReason::Expiry));
}

#[test]
fn c3_the_next_checkpoint_frees_the_samples_of_a_cold_day_and_keeps_its_index() {
    let mut world = with_old_day();
    let before = (world.leader().read_view(), world.replicas[LEADER].contents(&[]));
    world.cool(OLD);
    assert!(has_samples_of_old(world.leader()));
    assert_eq!(world.leader().wants_checkpoint(false), Some(CheckpointReason::Expiry));
    world.leader().checkpoint().unwrap();
    assert_eq!(contents_of(&before.0, &[], TimeRange::ALL), before.1, "an older view needs no source");
    drop(before);
    world.replicas[LEADER].clean_up();
    assert_eq!(world.replicas[LEADER].db.key_count(crate::keys::Family::Chunk), 0);
    world.restart(LEADER);
    let view = world.leader().read_view();
    assert_eq!(view.series(&[], TimeRange::ALL, 0).unwrap().len(), 4);
    let error = view.digest(TimeRange::ALL).unwrap_err();
    assert_eq!(error.to_string(), "the samples of 2023-11-11 are in the cold store and not available");
    assert!(!error.is_damage() && !error.is_retriable());
    assert_eq!(view.digest(TimeRange { after_ms: OLD.last_ms(), to_ms: i64::MAX }).unwrap(), 0);
    let other_series = world.view(LEADER, |view| view.cold_needs(&[host(1)], TimeRange::ALL));
    assert!(matches!(other_series.digest(TimeRange::ALL), Err(ReadError::Cold { days }) if days == [OLD]));
    assert_eq!((world.replicas[LEADER].forget_entry(), world.leader().wants_rewrite(true)), (None, false));
    let volume = world.leader().day_volume(OLD, &RUNNING).unwrap().unwrap().metrics["up"];
    assert_eq!((volume.series, volume.samples, volume.bytes), (2, 40, 80));
    world.check();
}

#[test]
fn a_day_is_cooled_once_it_is_over_and_has_neither_changed_nor_thawed_for_a_while() {
    let mut world = World::new();
    world.import(&[(series(0), mixed_run(OLD_MS, 2, 0)), (series(0), mixed_run(T0, 2, 0))]);
    let due = |world: &World, before_ms, now_ms| world.leader().days_to_cool(before_ms, now_ms);
    assert_eq!(due(&world, i64::MAX, T0 + 599_999), []);
    assert_eq!(due(&world, i64::MAX, T0 + 600_000), [(OLD, world.version_of(OLD))]);
    assert_eq!(due(&world, OLD.last_ms(), T0 + 600_000), []);
    world.advance(HOUR);
    world.cool(OLD);
    assert_eq!(due(&world, i64::MAX, T0 + HOUR), []);
    world.thaw(OLD);
    assert_eq!([0, 600_000].map(|ms| due(&world, i64::MAX, T0 + HOUR + ms).len()), [0, 1], "an import has time to try again");
}

#[test]
fn c1_a_shard_cools_nothing_before_version_3_of_the_rules() {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V2));
    replica.apply(imports(T0, 1, &[(series(0), mixed_run(OLD_MS, 2, 0))]).remove(0));
    assert_eq!(replica.shard.days_to_cool(i64::MAX, T0 + HOUR), []);
    let version = replica.shard.day_versions().unwrap()[0].1;
    replica.apply(entry::cold_begin(T0, &Upload { day: OLD, version, stem: "a".into() }));
    assert_eq!(*replica.shard.cold(), crate::cold::ColdState::default());
}

#[test]
fn c6_a_write_into_a_cold_day_is_too_old_or_waits_for_a_thaw() {
    let mut world = with_cold_day();
    let stored = [float(1, OLD_MS, 1.0), float(1, OLD_MS - 15_000, 1.0)];
    assert_eq!(world.write(&stored).rejected[Refusal::TooOld as usize], 2);
    world.set_windows(5 * DAY_MS, 5 * DAY_MS);
    let rows = [&[float(7, world.now_ms(), 1.0)], &stored[..], &[float(1, OLD_MS - 1, 2.0)]].concat();
    let verdict = world.write(&rows);
    assert!(verdict == PartVerdict::cold(OLD) && !verdict.is_final());
    // The same part is sent again.
    let payload = world.replicas[LEADER].log.last().unwrap().clone();
    world.check();
    world.thaw(OLD);
    let (verdict, local) = world.apply(&payload).unwrap();
    assert_eq!((verdict.accepted, verdict.unchanged, &verdict), (2, 2, &local));
    world.check();
}

#[test]
fn c1_a_returning_series_has_the_time_of_its_newest_cold_sample_and_not_its_form() {
    let mut world = with_cold_day();
    world.restart(LEADER);
    world.set_windows(0, 3 * HOUR);
    assert_eq!(world.write(&[float(0, OLD_MS - DAY_MS, 1.0)]).rejected[Refusal::OutOfOrder as usize], 1);
    // The follower still knows that the newest sample is a histogram.
    let mut builder = RowsBuilder::default();
    begin_row(&mut builder, 0, &series(3));
    builder.sample(Sample { timestamp_ms: world.now_ms(), value: model::sample::stale_nan() });
    let payload = world.replicas[LEADER].entry_of(world.now_ms(), 1, &builder.finish());
    let (verdict, _) = world.apply(&payload).unwrap();
    assert_eq!((verdict.accepted, verdict.histograms), (1, 0));
}

#[test]
fn c1_an_import_of_an_ha_replica_ignores_a_cold_day_beside_it() {
    let mut world = World::new();
    let runs = [mixed_run(OLD.last_ms() - 1000, 20, 0), mixed_run(OLD.last_ms() + 14_000 + 15_000, 1, 0)];
    world.import(&runs.map(|run| (series(0), run)));
    world.cool(OLD);
    world.leader().checkpoint().unwrap();
    let between = [(series(0), mixed_run(OLD.last_ms() + 7000, 1, 0))];
    let payload = marked_imports(T0, 1, Some(HaReplica { cluster: None, replica: 1 }), &between).remove(0);
    assert_eq!(world.apply(&payload).unwrap().0.accepted, 1);
}

#[test]
fn c14_a_deleted_series_leaves_the_object_the_index_and_the_records() {
    let mut world = with_cold_day();
    world.apply(&delete(i64::MIN, i64::MAX, host(9)));
    let outdated = |world: &World, may_match, is_due| [OutdatedDay { day: OLD, version: world.version_of(OLD), may_match, is_due }];
    assert_eq!(world.leader().cold_days_with_deletes(), outdated(&world, false, false));
    world.advance(DAY_MS);
    assert_eq!(world.leader().cold_days_with_deletes(), outdated(&world, false, true));
    world.update_objects();
    assert_eq!(world.leader().cold().garbage, [], "the object stays");
    world.apply(&delete(i64::MIN, i64::MAX, host(1)));
    assert_eq!(world.leader().cold_days_with_deletes(), outdated(&world, true, false));
    let error = world.leader().clean_tombstones(&RUNNING).unwrap_err();
    assert_eq!(error.to_string(), "deleted samples of 2023-11-11 are still stored: the day is cold and awaits its new object");
    assert_eq!(world.leader().cold_days_with_deletes(), outdated(&world, true, true));
    assert_eq!(world.replicas[LEADER].forget_entry(), None);
    let replaced = Arc::clone(&world.leader().cold().days[&OLD]);
    world.settle();
    assert!(world.leader().cold_deletes(&replaced).is_none(), "its deletes are gone");
    for replica in &world.replicas[..ALL_LOCAL] {
        assert_eq!(replica.db.key_count(crate::keys::Family::Series), 3);
        assert_eq!(replica.shard.read_view().label_values("instance", &[], TimeRange::ALL, 0).unwrap(), ["host-0", "host-2", "host-3"]);
    }
    world.check();
}

#[test]
fn label_reads_need_only_the_series_that_a_delete_may_have_emptied() {
    let mut world = with_cold_day();
    world.write(&[float(0, world.now_ms(), 1.0)]);
    world.import(&[(series(7), mixed_run(OLD_MS - DAY_MS, 1, 0))]);
    world.apply(&delete(OLD_MS - HOUR, OLD_MS, host(0)));
    world.apply(&delete(i64::MIN, i64::MAX, host(1)));
    let needs = |world: &World| world.leader().read_view().cold_needs_of_labels(&[[]], TimeRange::ALL).unwrap();
    assert!(needs(&world).is_empty(), "one has a local sample, and nothing is left of the other");
    world.apply(&delete(OLD_MS - HOUR, OLD_MS, host(2)));
    assert_eq!(needs(&world).into_iter().map(|(_, sids)| sids).collect::<Vec<_>>(), [[2].into()]);
    assert!(matches!(world.leader().read_view().series(&[], TimeRange::ALL, 0), Err(ReadError::Cold { .. })));
    world.check();
}

#[test]
fn c13_the_damaged_index_of_a_cold_day_is_rebuilt_from_the_ids_of_its_object() {
    let mut world = with_cold_day();
    let leader = Arc::clone(world.leader());
    damage(&leader, &leader.store().view().parts()[0]);
    assert_eq!(scrub(&leader), 1);
    assert!(leader.rewrite_due(true, &RUNNING).unwrap().is_none(), "no samples can tell its series");
    assert!(!leader.wants_series_search() && leader.read_view().cold_needs(&[[]], TimeRange::ALL).unwrap_err().is_damage());
    let [cold] = leader.cold_days_without_index().try_into().unwrap();
    leader.repair_cold_index(&cold, world.bucket.0[&cold.object.stem].sids());
    assert!(leader.cold_days_without_index().is_empty() && leader.wants_checkpoint(false).is_some());
    leader.checkpoint().unwrap();
    assert_eq!((leader.damaged_days(), scrub(&leader)), (vec![], 0));
    drop(leader);
    world.restart(LEADER);
    world.check();
}

#[test]
fn a_damaged_part_of_a_cold_day_is_repaired_before_it_is_released() {
    let mut world = with_old_day();
    world.cool(OLD);
    let leader = Arc::clone(world.leader());
    let part = *leader.store().view().parts().iter().find(|part| part.kind.has_samples()).unwrap();
    damage(&leader, &part);
    leader.checkpoint().unwrap();
    assert_eq!(leader.damaged_days(), [(OLD, true)]);
    let repair = leader.begin_repair(OLD).unwrap();
    leader.add_repaired(&repair, &repair.passes[0], blocks::sent(&world.replicas[ALL_LOCAL], OLD)).unwrap();
    leader.finish_repair(&repair).unwrap();
    world.replicas[LEADER].clean_up();
    assert!(!has_samples_of_old(&leader));
    assert_eq!(leader.newest_on(OLD, &[2]).unwrap(), [(2, OLD_MS)]);
    world.check();
}

#[test]
fn a_replica_keeps_its_samples_if_the_object_lacks_a_series() {
    let mut world = with_old_day();
    let (object, mut sids) = world.upload(OLD);
    sids.remove(2);
    world.apply_cold(&entry::day_cold(world.now_ms(), world.version_of(OLD), &object, &sids));
    world.leader().checkpoint().unwrap();
    let error = world.leader().clean_up(u64::MAX, &RUNNING).unwrap_err();
    assert_eq!(error.to_string(), "the object of 2023-11-11 lacks 1 series that this replica has on that day");
    assert!(has_samples_of_old(world.leader()));
    world.check();
}

#[test]
fn a_thaw_takes_only_the_next_pages_of_known_series_and_frees_those_of_earlier_attempts() {
    let mut world = with_cold_day();
    let (entries, version) = (world.prepare_thaw(OLD), world.version_of(OLD));
    let mut unknown = ThawBuilder::new(OLD);
    unknown.add(77, &crate::chunk::Samples { ts: vec![OLD_MS], values: vec![1.0], records: Vec::new() }).unwrap();
    let refused = [entry::thaw_pages(T0, OLD, version, 0, &unknown.finish()[0]), entry::thaw_end(T0, OLD, version, 0), entries[1].clone()];
    for payload in refused {
        world.apply_cold(&payload);
        assert_eq!(world.leader().cold().days[&OLD].thawed, None);
    }
    let mut bytes = Vec::new();
    for _ in 0..3 {
        [0, 1, 1, 3, 4].into_iter().for_each(|at| world.apply_cold(&entries[at]));
        assert_eq!(world.leader().cold().days[&OLD].thawed, Some(2));
        world.leader().checkpoint().unwrap();
        bytes.push(world.leader().stored_bytes());
    }
    assert!(bytes[2] < bytes[0] + bytes[0] / 10, "{bytes:?}");
    world.apply(&delete(OLD_MS, OLD_MS, host(3)));
    entries[2..].iter().for_each(|payload| world.apply_cold(payload));
    assert_eq!(world.leader().cold().days[&OLD].thawed, Some(0));
    world.check();
    world.thaw(OLD);
    world.check();
    assert_eq!(world.leader().digest().unwrap(), world.replicas[ALL_LOCAL].shard.digest().unwrap());
}

#[test]
fn c5_expiry_makes_objects_garbage_and_a_stem_never_becomes_live_again() {
    let mut world = with_cold_day();
    world.apply(&delete(i64::MIN, i64::MAX, vec![Matcher::new("instance", model::MatchOp::NotEqual, "").unwrap()]));
    world.settle();
    assert_eq!(world.leader().store().view().parts(), []);
    let begin = |world: &World, stem: &str| entry::cold_begin(T0, &Upload { day: OLD, version: world.version_of(OLD), stem: stem.into() });
    let before = world.leader().cold();
    for stem in ["", &before.garbage[0].stem, &before.days[&OLD].object.stem] {
        world.apply_cold(&begin(&world, stem));
        assert_eq!(world.leader().cold(), before);
    }
    let late = world.prepare_cooling(OLD);
    let now_ms = OLD.last_ms() + 1 + KEPT_MS;
    world.apply(&entry::drop_day(now_ms, world.leader().wants_drop_day(now_ms).unwrap()));
    world.apply_cold(&late);
    let cold = world.leader().cold();
    assert_eq!((cold.days.len(), &cold.upload, cold.garbage.len(), cold.garbage[2].since_ms), (0, &None, 3, now_ms));
    world.apply(&entry::step_back(now_ms - HOUR));
    assert_eq!(world.leader().cold().garbage[2].since_ms, now_ms - HOUR);
    world.check();
}

#[test]
fn c2_an_expired_cold_day_is_hidden_for_the_grace_period_and_returns_without_its_deleted_series() {
    let mut world = with_cold_day();
    let retain = |world: &mut World, retention_ms: i64| {
        let limits = Limits { version: world.next_index(), retention_ms, ..world.leader().limits() };
        world.apply(&entry::set_limits(&limits));
        while let Some(payload) =
            world.leader().expiry_entry(world.now_ms(), world.now_ms(), ExpiryDelay { cold_grace_ms: Some(2 * HOUR), kept_retention_ms: 0 })
        {
            world.apply_cold(&payload);
        }
    };
    let visible = |world: &World, at: usize| {
        world.view(at, |view| view.cold_needs(&[[]], TimeRange::ALL)).without_expired().series(&[], TimeRange::ALL, 9).unwrap().len()
    };
    retain(&mut world, DAY_MS);
    world.apply(&delete(i64::MIN, i64::MAX, host(1)));
    world.advance(HOUR);
    retain(&mut world, DAY_MS);
    world.leader().checkpoint().unwrap();
    world.restart(LEADER);
    world.install_snapshot(FOLLOWER);
    assert_eq!((visible(&world, LEADER), visible(&world, FOLLOWER), world.leader().usage().stored), (0, 0, 0));

    retain(&mut world, KEPT_MS);
    assert_eq!((visible(&world, LEADER), visible(&world, FOLLOWER)), (3, 3));
    assert_eq!(world.leader().cold().expired_before_ms(), Day::of(world.now_ms() - KEPT_MS).unwrap().first_ms());
    world.check();

    retain(&mut world, DAY_MS);
    let hidden_ms = world.now_ms();
    world.advance(2 * HOUR);
    retain(&mut world, DAY_MS);
    retain(&mut world, KEPT_MS);
    let cold = world.leader().cold();
    assert_eq!((visible(&world, LEADER), cold.days.len(), cold.garbage[0].since_ms), (0, 0, hidden_ms));
}

#[test]
fn a_full_garbage_list_refuses_uploads_and_survives_a_restart() {
    let mut world = with_old_day();
    let garbage: Vec<Garbage> = (0..GARBAGE_MAX).map(|n| Garbage { stem: format!("{n:0>100}"), since_ms: T0 }).collect();
    for at in [LEADER, FOLLOWER] {
        Arc::make_mut(&mut world.replicas[at].shard.replicated.lock().cold.state).garbage.clone_from(&garbage);
    }
    let begin = entry::cold_begin(T0, &Upload { day: OLD, version: world.version_of(OLD), stem: "new".into() });
    world.apply_cold(&begin);
    world.leader().checkpoint().unwrap();
    world.restart(LEADER);
    assert!(world.leader().cold().upload.is_none() && world.leader().cold().garbage == garbage);
    world.apply_cold(&entry::cold_removed(&[&garbage[5].stem]));
    world.apply_cold(&begin);
    assert!(world.leader().cold().upload.is_some());
}

#[test]
fn c1_replicas_compare_no_cold_day_and_compare_it_again_after_a_thaw() {
    let mut world = with_old_day();
    world.apply(&entry::day_digest(world.leader().day_digest(OLD).unwrap().unwrap()));
    world.cool(OLD);
    assert_eq!(world.replicas[FOLLOWER].shard.check_digest().unwrap(), Some(DigestCheck::Unknown));
    assert_eq!((world.leader().wants_day_digest(), world.leader().day_digest(OLD).unwrap()), (None, None));
    world.leader().checkpoint().unwrap();
    let settled = |world: &World| [LEADER, FOLLOWER].map(|at| world.replicas[at].shard.settled_digest().unwrap().unwrap().1);
    let before = settled(&world);
    world.apply(&delete(OLD_MS, OLD_MS, host(0)));
    assert!(before[0] == before[1] && settled(&world)[0] != before[0]);
    world.thaw(OLD);
    world.advance(HOUR);
    assert_eq!(world.leader().wants_day_digest(), Some(OLD));
    world.apply(&entry::day_digest(world.leader().day_digest(OLD).unwrap().unwrap()));
    assert_eq!(world.replicas[FOLLOWER].shard.check_digest().unwrap(), Some(DigestCheck::Same));
}
