//! The order in which a leader refuses the new series of a real shard.

use super::*;
use model::seal::Seal;
use model::{Generation, Labels, LogPoint, ReplicaId, Sample, ShardId, WorkspaceId};
use std::ops::Range;
use tsdb::entry::{self, Origin, RulesVersion};
use tsdb::resolve::{EntryBuilder, PartInput};
use tsdb::store::faults::FaultPlan;
use tsdb::verdict::{ApplyResponse, PartVerdict};
use tsdb::{Db, DbOptions, ShardConfig, ShardIdentity};

const T0: Timestamp = 1_700_000_000_000;
const KEY: u64 = 1;

struct Leader {
    shard: Arc<Shard>,
    allowance: Allowance,
    entries: u64,
    now_ms: Timestamp,
    _db: Db,
    _folder: tempfile::TempDir,
}

impl Leader {
    /// Has 3,000 established series, and 2,500 of the job `api` that arrived a minute later in so many `metrics`.
    fn after_explosion(metrics: u32) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_path_buf();
        let db = Db::open(DbOptions { path, memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() }).unwrap();
        let identity = ShardIdentity { shard: ShardId(1), replica: ReplicaId(1), workspace: WorkspaceId::new("w") };
        let shard = Shard::open(db.create_shard(identity).unwrap(), ShardConfig::default()).unwrap();
        let mut leader = Self { shard, allowance: Allowance::default(), entries: 0, now_ms: T0, _db: db, _folder: folder };
        leader.apply(&entry::enable_version(RulesVersion::V3));
        leader.apply(&entry::open(KEY, &[Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![ShardId(1)] }]));
        leader.measure(Room { bytes: 1 << 40, ..Room::default() });
        leader.write(&series("latency_bucket", "web", 0..3000), false);
        leader.now_ms += 60_000;
        let request = |n: u32| series(&format!("requests_{}", n % metrics), "api", n..n + 1);
        assert_eq!(leader.write(&(0..2500).flat_map(request).collect::<Vec<_>>(), false).accepted, 2500);
        leader
    }

    fn apply(&mut self, payload: &[u8]) -> bytes::Bytes {
        self.entries += 1;
        self.shard.apply(LogPoint { term: 1, leader: ReplicaId(1), index: self.entries - 1 }, payload).unwrap()
    }

    /// Measures twice, so that nothing is in flight.
    fn measure(&self, room: Room) {
        (0..2).for_each(|_| self.allowance.set_local(Measurement { used: self.shard.series_memory(), room, is_reserved: false }));
    }

    fn write(&mut self, series: &[Labels], is_rule_output: bool) -> PartVerdict {
        let mut rows = tsdb::rows::RowsBuilder::default();
        for (ordinal, labels) in (0..).zip(series) {
            let mut encoded = Vec::new();
            labels.iter().for_each(|(name, value)| tsdb::rows::push_label(&mut encoded, name.as_bytes(), value.as_bytes()));
            let identity = model::hash::Identifier::new(KEY).identify(labels);
            rows.series(ordinal, identity.fp128, identity.placement, &encoded);
            rows.sample(Sample { timestamp_ms: self.now_ms, value: 1.0 });
        }
        let rows = rows.finish();
        let input = PartInput { batch_id: self.entries.into(), generation: 1, origin: Origin::RemoteWrite, rows: &rows };
        let mut builder = EntryBuilder::new(self.now_ms, 1);
        let added = builder.add_part_with(&self.shard, input, &tsdb::resolve::PartOptions::default(), |new, rows| {
            self.allowance.admit(&self.shard, NewPart { new, rows, is_rule_output }, self.now_ms, true)
        });
        added.unwrap();
        ApplyResponse::decode(&self.apply(&builder.finish())).unwrap().parts.remove(0)
    }

    /// Returns the places of the refused series, and the error.
    fn refused(&mut self, room: Room, series: &[Labels], is_rule_output: bool) -> (Vec<u32>, String) {
        self.measure(room);
        let excess = self.write(series, is_rule_output).excess;
        excess.map(|excess| (excess.ordinals.clone(), excess.message())).unwrap_or_default()
    }
}

fn series(metric: &str, job: &str, ids: Range<u32>) -> Vec<Labels> {
    ids.map(|id| Labels::from_pairs([("__name__", metric), ("id", &id.to_string()), ("job", job)])).collect()
}

/// One new series of the explosion, of its metric in another job, of the histogram, and an `up` of the exploding job.
fn mixed(id: u32) -> Vec<Labels> {
    [("requests_0", "api"), ("requests_0", "web"), ("latency_bucket", "web"), ("up", "api")]
        .into_iter()
        .flat_map(|(metric, job)| series(metric, job, id..id + 1))
        .collect()
}

#[test]
fn as_the_room_shrinks_the_explosion_is_refused_first_and_vital_series_last() {
    let mut leader = Leader::after_explosion(1);
    let used = leader.shard.series_memory();
    let overdraft = used.label_bytes / OVERDRAFT_FRACTION;
    let steps = [(used.bytes() / 2, 0, 0), (used.bytes() / 4, 0, 1), (0, overdraft, 1), (0, overdraft / 8, 3), (0, 0, 4)];
    for (id, (bytes, overdraft_bytes, refused)) in (10_000..).zip(steps) {
        let (ordinals, message) = leader.refused(Room { bytes, overdraft_bytes, ..Room::default() }, &mixed(id), false);
        assert_eq!(ordinals, Vec::from_iter(0..refused), "{bytes} and {overdraft_bytes} bytes");
        assert_eq!(message.contains("only what grew most is refused"), refused == 1, "{message}");
        assert_eq!(message.contains(r#"grew most is "requests_0", by its label "id", in the job "api""#), refused > 0, "{message}");
    }
    let causes: Vec<_> = leader.allowance.refusals().iter().map(|refusal| refusal.cause).collect();
    assert_eq!(causes, [MemoryCause::FairShare, MemoryCause::Growth]);
    assert_eq!(leader.refused(Room { bytes: 2 * used.bytes(), ..Room::default() }, &mixed(20_000), false), Default::default());
    assert_eq!(leader.allowance.refusals(), []);
}

#[tokio::test(start_paused = true)]
async fn c9_series_that_keep_coming_are_whole_with_their_third_scrape_exactly_if_they_all_fit() {
    // The room is a quarter of what 5,500 series take, and less than the reserve. About 800 new ones fit, because each has its own ID.
    let cases =
        [(100, 0, 0, true), (700, 0, 0, true), (500, 5, 5, true), (1500, 0, 0, false), (100, 100, 100, false), (100, 0, 100, false)];
    for (asked, ended, added, is_stored) in cases {
        let mut leader = Leader::after_explosion(1);
        let used_bytes = leader.shard.series_memory().bytes();
        for round in 0..4 {
            let offered = series("requests_0", "api", 10_000 + round * ended..10_000 + asked + round * added);
            let mut refused = 0;
            for part in offered.chunks(5) {
                let bytes = (used_bytes + used_bytes / 4).saturating_sub(leader.shard.series_memory().bytes());
                refused += leader.refused(Room { bytes, ..Room::default() }, part, false).0.len();
            }
            leader.now_ms += 15_000;
            let expected = if is_stored && round >= 2 { 2 * added as usize } else { offered.len() };
            assert_eq!(
                refused,
                expected,
                "{asked} series, -{ended} +{added}, in scrape {round}, after {} series",
                leader.shard.series_in_head()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_explosion_that_has_ended_does_not_keep_steady_series_waiting() {
    let mut leader = Leader::after_explosion(1);
    let room = Room { bytes: leader.shard.series_memory().bytes() / 4, ..Room::default() };
    leader.refused(room, &series("requests_0", "api", 20_000..25_000), false);
    let steady = series("requests_0", "api", 10_000..10_010);
    assert_eq!([(); 3].map(|()| leader.refused(room, &steady, false).0.len()), [10; 3]);
    tokio::time::advance(3 * REPORTED_FOR).await;
    assert_eq!([(); 3].map(|()| leader.refused(room, &steady, false).0.len()), [10, 10, 0]);
}

#[test]
fn an_exploding_job_keeps_its_up_and_the_output_of_its_rules() {
    let mut leader = Leader::after_explosion(25);
    let room = Room { bytes: leader.shard.series_memory().bytes() / 4, ..Room::default() };
    let new = |id: u32| ["requests_7", "errors", "up", "ALERTS", "job:errors:sum"].map(|metric| series(metric, "api", id..id + 1)).concat();
    let (ordinals, message) = leader.refused(room, &new(10_000), false);
    assert_eq!(ordinals, [0, 1]);
    assert!(message.contains(r#"The job that grew most is "api", by its label "id""#), "{message}");
    assert_eq!(leader.refused(room, &new(10_001), true), Default::default());
}

#[test]
fn a_lack_of_memory_that_no_series_has_caused_blames_none() {
    let mut leader = Leader::after_explosion(1);
    let (_, message) = leader.refused(Room { cause: MemoryCause::Overrun, ..Room::default() }, &mixed(10_000), false);
    assert!(message.contains("more series than memory") && !message.contains("grew most"), "{message}");
    let (_, message) = leader.refused(Room { cause: MemoryCause::LargerWorkspace, ..Room::default() }, &mixed(10_000)[1..], false);
    assert!(message.contains("a larger workspace has taken") && !message.contains("grew most"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_reported_until_it_is_not_repeated_for_a_scrape_interval() {
    let mut leader = Leader::after_explosion(1);
    leader.refused(Room::default(), &mixed(10_000)[..1], false);
    tokio::time::advance(REPORTED_FOR - Duration::from_secs(1)).await;
    assert_eq!(leader.allowance.refusals().len(), 1);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(leader.allowance.refusals(), []);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_waits_a_minute_for_series_memory_and_anew_once_there_was_room() {
    let leader = Leader::after_explosion(1);
    for _ in 0..2 {
        leader.measure(Room::default());
        assert!(!leader.allowance.refuses_backlog_series());
        tokio::time::advance(BACKLOG_WAIT - Duration::from_secs(1)).await;
        leader.measure(Room::default());
        assert!(!leader.allowance.refuses_backlog_series());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(leader.allowance.refuses_backlog_series());
        leader.measure(Room { bytes: 1 << 40, ..Room::default() });
        assert!(!leader.allowance.refuses_backlog_series());
    }
}

#[test]
fn a_flood_of_alerts_is_rejected_where_other_series_are_deferred() {
    let mut leader = Leader::after_explosion(1);
    let room = Room { bytes: 0, overdraft_bytes: 60_000, ..Room::default() };
    let alerts = series("ALERTS", "web", 0..101);
    (0..2).for_each(|_| leader.measure(room));
    assert_eq!(leader.write(&series("up", "web", 0..1), false).accepted, 1);
    // `write` panics if a part is deferred.
    assert_eq!(leader.write(&alerts, true).accepted, 0);
    (0..2).for_each(|_| leader.measure(room));
    assert_eq!(leader.write(&alerts, true).accepted, 101);
}

#[test]
#[should_panic(expected = "NewSeries")]
fn a_hundred_alerts_are_deferred_like_other_series() {
    let mut leader = Leader::after_explosion(1);
    (0..2).for_each(|_| leader.measure(Room { bytes: 0, overdraft_bytes: 60_000, ..Room::default() }));
    assert_eq!(leader.write(&series("up", "web", 0..1), false).accepted, 1);
    leader.write(&series("ALERTS", "web", 0..100), true);
}
