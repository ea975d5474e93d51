//! Two replicas of a shard with a cold tier, and a shard that gets the same samples and keeps all of them.

use super::bucket::{Bucket, Object};
use super::*;
use model::seal::{DataKey, StoreKeys};
use model::{MatchOp, StoreId, WindowRow};
use roaring::RoaringBitmap;

/// Positions in [`World::replicas`].
pub(super) const LEADER: usize = 0;
pub(super) const FOLLOWER: usize = 1;
pub(super) const ALL_LOCAL: usize = 2;

pub(super) const KEPT_MS: i64 = 6 * DAY_MS;

pub(super) struct World {
    pub(super) replicas: Vec<Replica>,
    pub(super) bucket: Bucket,
    seal: Seal,
    keys: u8,
}

impl World {
    pub(super) fn new() -> Self {
        let seal = Seal::encrypting(StoreKeys { store: StoreId(1), boot: 1, boots: BTreeMap::from([(1, DataKey::new([1; 32]))]) });
        let mut world = Self { replicas: Vec::new(), bucket: Bucket::default(), seal, keys: 0 };
        world.rotate_key();
        world.replicas = (0..3).map(|_| Replica::sealing(world.seal.clone())).collect();
        world.apply(&one_generation());
        world.apply(&entry::tick(T0));
        world.apply(&entry::enable_version(RulesVersion::V3));
        world.apply(&entry::set_budgets(&entry::Budgets { version: 1, active_ms: HOUR, ..entry::Budgets::default() }));
        world.set_windows(HOUR, 3 * HOUR);
        world
    }

    pub(super) fn leader(&self) -> &Arc<Shard> {
        &self.replicas[LEADER].shard
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.leader().time_ms()
    }

    /// A number that differs for each entry.
    pub(super) fn next_index(&self) -> u64 {
        self.replicas[LEADER].log.len() as u64
    }

    pub(super) fn rotate_key(&mut self) {
        self.keys += 1;
        self.seal.add_workspace(WorkspaceId::new("default"), (1..=self.keys).map(|key| DataKey::new([key; 32])));
    }

    pub(super) fn set_windows(&mut self, out_of_order_window_ms: i64, late_window_ms: i64) {
        let limits = Limits { version: self.next_index(), out_of_order_window_ms, late_window_ms, retention_ms: KEPT_MS, exemplars_max: 9 };
        self.apply(&entry::set_limits(&limits));
    }

    pub(super) fn advance(&mut self, by_ms: i64) {
        self.apply(&entry::tick(self.now_ms() + by_ms));
    }

    fn replicate(&mut self, payload: &Bytes) -> Option<PartVerdict> {
        let [leader, follower] = [LEADER, FOLLOWER].map(|at| ApplyResponse::decode(&self.replicas[at].apply(payload.clone())).unwrap());
        assert_eq!(leader, follower, "replicas give the same results");
        assert_eq!(self.leader().cold(), self.replicas[FOLLOWER].shard.cold());
        leader.parts.into_iter().next()
    }

    /// Applies an entry to all three shards, and returns the results of the leader and of the all-local one.
    pub(super) fn apply(&mut self, payload: &Bytes) -> Option<(PartVerdict, PartVerdict)> {
        let verdict = self.replicate(payload);
        let needs_thaw = verdict.as_ref().is_some_and(|verdict| verdict.cold_day.is_some());
        let payload = if needs_thaw { EntryBuilder::new(self.now_ms(), 1).finish() } else { payload.clone() };
        let local = ApplyResponse::decode(&self.replicas[ALL_LOCAL].apply(payload)).unwrap().parts.pop();
        verdict.map(|verdict| (verdict, local.unwrap_or_default()))
    }

    /// Applies an entry about cold days, of which the all-local shard learns only the time.
    pub(super) fn apply_cold(&mut self, payload: &Bytes) {
        self.replicate(payload);
        let tick = entry::tick(self.now_ms());
        self.replicas[ALL_LOCAL].apply(tick);
    }

    pub(super) fn write(&mut self, rows: &[(Labels, Record)]) -> PartVerdict {
        let mut builder = RowsBuilder::default();
        for (ordinal, (labels, record)) in (0..).zip(rows) {
            begin_row(&mut builder, ordinal, labels);
            match record.value {
                Value::Float(value) if record.start_ms == 0 => builder.sample(Sample { timestamp_ms: record.timestamp_ms, value }),
                _ => builder.record(record),
            }
        }
        let cold = self.leader().cold();
        let payload = self.replicas[LEADER].entry_of(self.now_ms(), self.next_index().into(), &builder.finish());
        let (verdict, local) = self.apply(&payload).unwrap();
        if rows.iter().all(|(_, record)| cold.days_in(record.timestamp_ms, record.timestamp_ms).next().is_none()) {
            assert_eq!(verdict, local);
        }
        // A sample outside the windows is too old in a cold day, even if it is stored.
        assert_eq!(verdict.accepted, local.accepted);
        verdict
    }

    /// Returns the cold days whose batches were refused.
    pub(super) fn import(&mut self, runs: &[(Labels, Vec<Record>)]) -> Vec<Day> {
        let mut cold_days = Vec::new();
        for payload in imports(self.now_ms(), self.next_index().into(), runs) {
            let (verdict, local) = self.apply(&payload).unwrap();
            assert_eq!(verdict, verdict.cold_day.map_or(local, PartVerdict::cold));
            cold_days.extend(verdict.cold_day);
        }
        cold_days
    }

    pub(super) fn version_of(&self, day: Day) -> DayVersion {
        self.leader().day_versions().unwrap().into_iter().find(|(of, _)| *of == day).unwrap().1
    }

    /// What a day has now, from the leader's disk or from its object, including what pending deletes hide.
    fn read_day(&self, day: Day) -> Object {
        let mut object = Object::default();
        if let Some(cold) = self.leader().cold().days.get(&day) {
            let deletes = self.leader().cold_deletes(cold).unwrap().without_pending();
            assert_eq!(deletes.version, self.version_of(day));
            for (sid, labels, mut samples) in self.bucket.0[&cold.object.stem].series() {
                deletes.remove_deleted(labels, &mut samples);
                object.add(day, sid, labels, &samples);
            }
        } else {
            let read = self.leader().read_view().before_pending_deletes(0).select(&[], range_of(day), |series| {
                object.add(day, series.sid, series.labels, &series.samples());
                ControlFlow::Continue(())
            });
            read.unwrap();
        }
        let digest = object.series().fold(0u64, |sum, (_, labels, samples)| sum.wrapping_add(digest_of(labels, &samples)));
        assert_eq!(digest, self.replicas[ALL_LOCAL].shard.read_view().before_pending_deletes(0).digest(range_of(day)).unwrap());
        object
    }

    /// Begins and writes an upload, and returns its object with the IDs of its series.
    pub(super) fn upload(&mut self, day: Day) -> (ColdObject, RoaringBitmap) {
        let upload = Upload { day, version: self.leader().object_version(day).unwrap(), stem: format!("cluster/{}", self.next_index()) };
        self.apply_cold(&entry::cold_begin(self.now_ms(), &upload));
        assert_eq!(self.leader().cold().upload.as_ref(), Some(&upload));
        let content = self.read_day(day);
        let samples = content.series().map(|(.., samples)| (samples.ts.len() + samples.records.len()) as u64).sum();
        let (hash, sids) = ([self.next_index() as u8; 32], content.sids());
        self.bucket.0.insert(upload.stem.clone(), Arc::new(content));
        (ColdObject { day, stem: upload.stem, hash, bytes: 2 * samples, samples, key: self.keys.into() }, sids)
    }

    /// As [`World::upload`], and returns the entry that ends it.
    pub(super) fn prepare_cooling(&mut self, day: Day) -> Bytes {
        let (object, sids) = self.upload(day);
        entry::day_cold(self.now_ms(), self.leader().object_version(day).unwrap(), &object, &sids)
    }

    /// Cools a day or replaces its object.
    pub(super) fn cool(&mut self, day: Day) {
        let payload = self.prepare_cooling(day);
        self.apply_cold(&payload);
        assert_eq!(self.leader().cold().days[&day].log_index, self.leader().object_version(day).unwrap().index);
    }

    /// The entries that thaw a day: one for each series, and the last.
    pub(super) fn prepare_thaw(&self, day: Day) -> Vec<Bytes> {
        let (now_ms, version, batches) = (self.now_ms(), self.version_of(day), self.read_day(day).batches());
        let pages = (0..).zip(&batches).map(|(position, batch)| entry::thaw_pages(now_ms, day, version, position, batch));
        pages.chain([entry::thaw_end(now_ms, day, version, batches.len() as u64)]).collect()
    }

    pub(super) fn thaw(&mut self, day: Day) {
        self.prepare_thaw(day).iter().for_each(|payload| self.apply_cold(payload));
        assert!(!self.leader().cold().days.contains_key(&day));
    }

    /// The entry that brings an outdated day up to date.
    pub(super) fn prepare_update(&mut self, outdated: OutdatedDay) -> Bytes {
        let OutdatedDay { day, version, may_match, .. } = outdated;
        if may_match { self.prepare_cooling(day) } else { entry::cold_advance(self.now_ms(), day, version) }
    }

    pub(super) fn update_objects(&mut self) {
        for outdated in self.leader().cold_days_with_deletes() {
            let payload = self.prepare_update(outdated);
            self.apply_cold(&payload);
        }
        assert_eq!(self.leader().cold_days_with_deletes(), []);
    }

    pub(super) fn remove_garbage(&mut self) {
        let stems: Vec<String> = self.leader().cold().garbage.iter().map(|garbage| garbage.stem.clone()).collect();
        self.bucket.0.retain(|stem, _| !stems.contains(stem));
        self.apply_cold(&entry::cold_removed(&stems));
    }

    /// Forgets the series that the leader finds without samples.
    pub(super) fn forget(&mut self) {
        let Some(payload) = self.replicas[LEADER].forget_entry() else { return };
        let Ok(Entry::ForgetSeries(forget)) = Entry::decode(&payload) else { panic!("another entry") };
        let read = self.replicas[ALL_LOCAL].shard.read_view().select(&[], TimeRange::ALL, |series| {
            assert!(!forget.sids.contains(series.sid), "{} has samples", series.labels);
            ControlFlow::Continue(())
        });
        read.unwrap();
        self.apply(&payload);
    }

    /// Ends a replica as a killed process would, and starts it again.
    pub(super) fn restart(&mut self, at: usize) {
        let Replica { folder, faults, shard, db, log } = self.replicas.remove(at);
        drop((shard, db));
        faults.clear();
        let db = Db::open(DbOptions { seal: self.seal.clone(), ..options(folder.path(), &faults) }).unwrap();
        let shard = Shard::open(db.open_shard(SHARD, ReplicaId(1)).unwrap(), config()).unwrap();
        self.replicas.insert(at, Replica { folder, faults, shard, db, log });
        self.replicas[at].replay();
    }

    /// Replaces the data of a replica by a snapshot of the other one.
    pub(super) fn install_snapshot(&self, at: usize) {
        let mut export = self.replicas[1 - at].shard.store().export();
        let mut staging = self.replicas[at].shard.store().stage(export.meta().clone()).unwrap();
        while let Some(block) = export.next_block().unwrap() {
            staging.write(&block).unwrap();
        }
        self.replicas[at].shard.reload(staging.finish().unwrap().install().unwrap()).unwrap();
        self.replicas[at].replay();
    }

    /// Opens a view whose source has what `needs` asks for, and no more.
    pub(super) fn view(&self, at: usize, needs: impl FnOnce(&ReadView) -> Result<ColdNeeds, ReadError>) -> ReadView {
        let view = self.replicas[at].shard.read_view();
        let source = self.bucket.fetch(needs(&view).unwrap());
        view.with_cold(source)
    }

    /// Compares the state of the shards, and all their samples and labels.
    pub(super) fn check(&self) {
        let cold = self.leader().cold();
        let live = cold.days.values().map(|cold| &cold.object.stem).chain(cold.upload.iter().map(|upload| &upload.stem));
        let mut known: Vec<&String> = live.chain(cold.garbage.iter().map(|garbage| &garbage.stem)).collect();
        known.sort();
        assert_eq!(known, self.bucket.0.keys().collect::<Vec<_>>(), "the shard knows each object once");
        let answers = |at: usize| {
            let (shard, view) = (&self.replicas[at].shard, self.view(at, |view| view.cold_needs(&[[]], TimeRange::ALL)));
            // A repeated sample is refused only in a cold day.
            let usage = ShardUsage { refused: Default::default(), ..shard.usage() };
            (view.digest(TimeRange::ALL).unwrap(), self.labels(at, &[], TimeRange::ALL), usage, shard.day_versions())
        };
        let expected = answers(ALL_LOCAL);
        assert_eq!(answers(LEADER), expected);
        assert_eq!(answers(FOLLOWER), expected);
        assert_eq!(self.leader().usage(), self.replicas[FOLLOWER].shard.usage());
    }

    fn labels(&self, at: usize, matchers: &[Matcher], range: TimeRange) -> (Vec<Labels>, Vec<Labels>, Vec<String>, Vec<String>) {
        let view = self.view(at, |view| view.cold_needs_of_labels(&[matchers], range));
        let [all, first] = [0, 1].map(|limit| view.series(matchers, range, limit).unwrap());
        (all, first, view.label_names(matchers, range, 0).unwrap(), view.label_values("instance", matchers, range, 0).unwrap())
    }

    /// Compares every read function of one replica with the all-local shard.
    pub(super) fn check_reads(&self, at: usize, range: TimeRange) {
        let [leader, follower] = [LEADER, FOLLOWER].map(|at| self.replicas[at].shard.digest().unwrap());
        assert_eq!(leader, follower);
        let local = self.replicas[ALL_LOCAL].shard.read_view();
        let days = [range.first_ms(), range.to_ms].map(|t| Day::of(t).unwrap());
        let whole_days = TimeRange { after_ms: days[0].first_ms() - 1, to_ms: days[1].last_ms() };
        for matchers in [vec![], vec![Matcher::new("instance", MatchOp::Regex, "host-[1-3]").unwrap()]] {
            let (view, expected) = (self.view(at, |view| view.cold_needs(&[&matchers], range)), contents_of(&local, &matchers, range));
            assert_eq!(contents_of(&view, &matchers, range), expected);
            assert_newest(&view, &matchers, range);
            // Within a day, the index may also list series whose samples are beside the range.
            let (labels, of_days) = (self.labels(at, &matchers, range).0, self.labels(at, &matchers, whole_days));
            assert_eq!(of_days, self.labels(ALL_LOCAL, &matchers, whole_days));
            assert!(labels.iter().all(|labels| of_days.0.contains(labels)));
            assert!(expected.keys().all(|name| labels.iter().any(|labels| labels.to_string() == *name)));
        }
        let view = self.view(at, |view| view.cold_needs(&[[]], range));
        let windows = WindowRow { first_end_ms: range.to_ms - 40 * HOUR, step_ms: 40 * HOUR, steps: 2, range_ms: 60 * HOUR };
        assert_thinned(&view, range, &[windows]);
        let (ids, mut digest) = (view.sorted_ids(&[Vec::new()], range, 100, Some).unwrap().unwrap(), 0u64);
        for slice in view.day_slices(range) {
            let read = self.view(at, |view| view.cold_needs_of_ids(&ids, slice)).select_ids(&ids, slice, false, |series| {
                digest = digest.wrapping_add(crate::stats::series_digest(&series));
                ControlFlow::Continue(())
            });
            read.unwrap();
        }
        assert_eq!(digest, local.digest(range).unwrap());
        match self.replicas[at].shard.read_view().digest(range) {
            Err(ReadError::Cold { days }) => assert!(!days.is_empty() && days.iter().all(|day| view.cold().days.contains_key(day))),
            without_source => assert_eq!(without_source.unwrap(), digest, "an answer is never short"),
        }
    }

    /// Finishes all background work, and checks that it leaves nothing deleted, needless or unknown.
    pub(super) fn settle(&mut self) {
        let cold = self.leader().cold();
        cold.days.values().filter(|cold| cold.thawed.is_some()).for_each(|cold| self.thaw(cold.object.day));
        self.update_objects();
        for replica in &self.replicas {
            replica.shard.clean_tombstones(&RUNNING).unwrap();
            assert_eq!(replica.shard.hidden().0.len(), 0, "nothing is left to hide");
            let cold = replica.shard.cold();
            assert!(replica.shard.store().view().parts().iter().all(|part| !part.kind.has_samples() || !cold.days.contains_key(&part.day)));
        }
        self.forget();
        for replica in &self.replicas {
            assert_eq!(replica.forget_entry(), None, "the leader has found every series without samples");
        }
        for replica in &self.replicas[..ALL_LOCAL] {
            replica.clean_up();
            assert!(replica.shard.read_view().cold_needs_of_labels(&[[]], TimeRange::ALL).unwrap().is_empty());
        }
    }
}
