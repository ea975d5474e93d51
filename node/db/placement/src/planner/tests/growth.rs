//! How generated clusters balance their load and their disks, in a model in which a copy takes time by its size.

use super::*;
use crate::planner::transfers::SENDS_MAX;
use meta::disk::DiskPressure;
use meta::placement::{ARRIVALS_MAX, arriving};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const TB: f64 = 1e12;

#[derive(Clone)]
struct Model {
    state: MetaState,
    seen: Seen,
    /// When each copy ends. Time is counted in the bytes that one copy transfers.
    ends: BTreeMap<u64, u64>,
    now: u64,
    moved_bytes: u64,
}

impl Model {
    /// Founds a cluster, in which each of the shards costs the same.
    fn new(stores: u64, zones: u64, shards: u32) -> Self {
        let names: Vec<String> = (1..=stores).map(|store| (store % zones).to_string()).collect();
        let mut state = founded(&names.iter().map(String::as_str).collect::<Vec<_>>());
        state.stores.values_mut().for_each(|store| store.report.groups_max = 1000);
        state.level = meta::LEVEL_CHANGES_PER_STORE;
        (0..shards.div_ceil(16)).for_each(|n| workspace(&mut state, &format!("w{n}"), (shards - 16 * n).min(16)));
        state.level = meta::LEVEL;
        let mut model = Self { state, seen: Seen::default(), ends: BTreeMap::new(), now: 0, moved_bytes: 0 };
        model.set_costs(|_| Cost { work: 100.0, bytes: TB as u64 });
        model.settle();
        model
    }

    fn set_costs(&mut self, mut cost: impl FnMut(Cost) -> Cost) {
        let of_shard = |record: &ShardRecord| match record.is_control_group() {
            true => (record.shard, Cost { work: 1.0, bytes: 0 }),
            false => (record.shard, cost(self.seen.cost(record.shard))),
        };
        self.seen.costs = Some(self.state.shards.values().map(of_shard).collect());
    }

    fn add_stores(&mut self, count: u64, zones: u64) {
        for store in (self.state.stores.len() as u64 + 1..).take(count as usize) {
            join(&mut self.state, store, &(store % zones).to_string());
            self.state.stores.get_mut(&store).unwrap().report.groups_max = 1000;
        }
    }

    fn held(&self, store: u64) -> Cost {
        current_costs(&self.state, |shard| self.seen.cost(shard)).get(&store).copied().unwrap_or_default()
    }

    fn fill(&self, store: u64) -> f64 {
        (self.held(store).bytes as f64 + self.seen.disks[&store].other_bytes) / self.seen.disks[&store].size_bytes
    }

    /// The fill of the disks in a zone, or of all.
    fn mean_fill(&self, zone: Option<&str>) -> f64 {
        let disks = self.seen.disks.iter().filter(|(store, _)| zone.is_none_or(|zone| self.state.stores[store].report.zone == zone));
        let used_bytes: f64 = disks.clone().map(|(store, disk)| self.fill(*store) * disk.size_bytes).sum();
        used_bytes / disks.map(|(_, disk)| disk.size_bytes).sum::<f64>()
    }

    /// Does what the leader of the meta group does in one round, and checks the bounds of every store. Returns whether that was anything.
    fn round(&mut self) -> bool {
        let (pressures, obstacles) = (pressures(&self.state, &self.seen), obstacles(&self.state, &self.seen));
        let wanted = plan(&self.state, &self.seen);
        let is_active = pressures.len() + obstacles.len() + wanted.len() > 0;
        for (store_id, pressure) in pressures {
            assert_eq!(self.state.apply(MetaCommand::SetDiskPressure { store_id, pressure }), MetaResponse::Done);
        }
        for shard in obstacles {
            self.state.apply(MetaCommand::CancelChange { shard, rest_until_ms: None });
            let voters = self.state.shards[&shard].replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| r.replica).collect();
            assert_eq!(self.state.apply(MetaCommand::FinishChange { shard, voters, conf_ver: None }), MetaResponse::Done);
            self.ends.remove(&shard);
        }
        for wanted in wanted {
            let bytes = self.seen.cost(wanted.shard).bytes;
            self.ends.insert(wanted.shard, self.now + bytes);
            self.moved_bytes += bytes;
            let begun = begin(&mut self.state, wanted);
            assert!(matches!(begun, MetaResponse::Change { .. }), "{begun:?}");
        }
        assert!(arriving(&self.state).values().all(|replicas| *replicas <= ARRIVALS_MAX));
        let leaders = self.state.changes.keys().filter_map(|shard| Some(self.state.shards.get(shard)?.replicas[0].store));
        let leaders: Vec<u64> = leaders.filter(|store| !self.seen.silent.contains(store)).collect();
        assert!(leaders.iter().all(|store| leaders.iter().filter(|other| *other == store).count() <= SENDS_MAX));
        is_active
    }

    /// Runs until nothing moves. Returns the time that this took, and the bytes that were moved.
    fn settle(&mut self) -> (u64, u64) {
        let (began, before) = (self.now, self.moved_bytes);
        for _ in 0..5000 {
            let is_active = self.round();
            let Some(next) = self.ends.values().min() else {
                if is_active {
                    continue;
                }
                return (self.now - began, self.moved_bytes - before);
            };
            // Copies that end at about the same time share a round, which keeps the test quick.
            self.now = next + next.saturating_sub(self.now) / 2;
            self.ends.extract_if(.., |_, end| *end <= self.now).for_each(|(shard, _)| finish(&mut self.state, shard));
        }
        panic!("it never settles");
    }

    /// Returns the bytes that one copy each would take to get from an earlier placement to this one.
    fn bytes_displaced_from(&self, earlier: &MetaState) -> u64 {
        let new_replicas = |record: &ShardRecord| stores_of(record).difference(&stores_of(&earlier.shards[&record.shard])).count() as u64;
        self.state.shards.values().map(|record| new_replicas(record) * self.seen.cost(record.shard).bytes).sum()
    }
}

/// A balanced cluster with unequal shards, a third of them idle, and unequal disks that are 30 to 85 % full. Then empty stores join.
fn generated(seed: u64, stores: u64) -> Model {
    let mut rng = StdRng::seed_from_u64(seed);
    let zones = [1, 3][rng.random_range(0..2)];
    let old = rng.random_range((stores / 3).max(4)..stores);
    let mut model = Model::new(old, zones, old as u32 * rng.random_range(5..10));
    model.set_costs(|_| {
        let size = rng.random_range(0.3..1.7);
        Cost { work: 1.0 + if rng.random_bool(0.33) { 0.0 } else { size * rng.random_range(50.0..150.0) }, bytes: (size * TB) as u64 }
    });
    model.settle();
    for store in 1..=old {
        let (own_bytes, fill) = (model.held(store).bytes as f64, rng.random_range(0.3..0.85));
        let other_bytes = own_bytes * rng.random_range(0.0..0.1);
        model.seen.disks.insert(store, Disk { size_bytes: (own_bytes + other_bytes) / fill, other_bytes });
    }
    let size_bytes = model.seen.disks.values().map(|disk| disk.size_bytes).sum::<f64>() / old as f64;
    model.add_stores(stores - old, zones);
    (old + 1..=stores).for_each(|store| {
        model.seen.disks.insert(store, Disk { size_bytes: size_bytes * rng.random_range(0.5..2.0), other_bytes: 0.0 });
    });
    model
}

#[test]
fn generated_clusters_converge_with_few_moves_and_stay_still_while_they_grow() {
    for (seed, stores) in (0..).zip([5, 6, 7, 8, 9, 10, 12, 15, 20, 30].repeat(3).into_iter().chain([100])) {
        let mut model = generated(seed, stores);
        let (before, case) = (model.clone(), format!("seed {seed}, {stores} stores"));
        let (_, moved_bytes) = model.settle();
        let displaced_bytes = model.bytes_displaced_from(&before.state);
        assert!(moved_bytes as f64 <= 1.5 * displaced_bytes as f64, "{case}: {moved_bytes} bytes for {displaced_bytes}");
        let mean = model.mean_fill(None);
        for store in 1..=stores {
            // Each of three zones holds a copy of everything, however small its disks are.
            let mean = mean.max(model.mean_fill(Some(&model.state.stores[&store].report.zone)));
            let limit = if before.fill(store) > 0.7 { mean + 0.1 } else { (mean + 0.1).max(0.7) };
            assert!(model.fill(store) <= limit, "{case}: store {store} is {} full, and the mean is {mean}", model.fill(store));
        }
        let zones = |state: &MetaState, shard: &u64| {
            BTreeSet::from_iter(stores_of(&state.shards[shard]).iter().map(|s| state.stores[s].report.zone.clone()))
        };
        assert!(model.state.shards.keys().all(|shard| zones(&model.state, shard).len() >= zones(&before.state, shard).len()), "{case}");

        // A disk that passes 70 % by this growth is no part of it.
        let is_near = |store: u64| model.fill(store) > 0.66 && model.fill(store) > mean + 0.095;
        if !(1..=stores).any(is_near) {
            model.set_costs(|cost| Cost { work: cost.work * 1.05, bytes: cost.bytes + cost.bytes / 20 });
            assert_eq!(model.settle().1, 0, "{case}");
        }
    }
}

#[test]
fn doubling_a_cluster_moves_half_of_the_data_and_takes_as_long_at_any_size() {
    for zones in [1, 3] {
        let times = [6, 12, 48].map(|stores| {
            let mut model = Model::new(stores, zones, stores as u32 * 4);
            model.add_stores(stores, zones);
            let (time, moved_bytes) = model.settle();
            assert!(moved_bytes <= stores * 6 * TB as u64, "{stores} stores in {zones} zones: {moved_bytes}");
            assert!((1..=2 * stores).all(|store| (500.0..710.0).contains(&model.held(store).work)), "{stores} stores in {zones} zones");
            time as f64 / TB
        });
        // Each new store receives six replicas, two at a time. A round of the model takes one and a half times as long as a copy.
        assert!(times.iter().all(|time| *time <= 1.5 * 3.0 * 1.5), "{zones} zones: {times:?}");
    }
}

/// Six equal stores with 30 replicas each. The first has a disk of `first_tb`, and the others have 100 TB.
fn with_one_small_disk(first_tb: f64) -> Model {
    let mut model = Model::new(6, 1, 60);
    model.seen.disks =
        (1..=6).map(|store| (store, Disk { size_bytes: if store == 1 { first_tb } else { 100.0 } * TB, other_bytes: 0.0 })).collect();
    model
}

#[test]
fn a_disk_above_70_percent_is_relieved_to_the_mean_and_the_load_does_not_fill_it_again() {
    assert_eq!(with_one_small_disk(43.0).settle().1, 0, "69.8 %");
    let mut older = with_one_small_disk(40.0);
    older.state.level = meta::LEVEL_DISK_PRESSURE - 1;
    assert_eq!(older.settle().1, 0, "an older binary would not know the command");

    let mut model = with_one_small_disk(40.0);
    let necessary_bytes = (0.75 - model.mean_fill(None) - 0.1) * 40.0 * TB;
    let (_, moved_bytes) = model.settle();
    assert!(model.fill(1) <= model.mean_fill(None) + 0.1 && moved_bytes as f64 <= 1.5 * necessary_bytes, "{moved_bytes}");
    assert_eq!(model.state.stores[&1].pressure, Some(DiskPressure::Relieved));
    assert!(model.held(1).work < 0.8 * model.held(2).work, "by the load alone, replicas would return");

    model.seen.disks.get_mut(&1).unwrap().size_bytes = 100.0 * TB;
    model.settle();
    assert!(model.held(1).work >= 0.8 * model.held(2).work, "a larger disk takes its share again");
}

#[test]
fn a_disk_that_other_files_fill_keeps_and_gets_its_share_of_small_replicas() {
    let mut model = with_one_small_disk(100.0);
    model.set_costs(|cost| Cost { bytes: cost.bytes / 1000, ..cost });
    model.add_stores(1, 1);
    model.seen.disks.extend([1, 7].map(|store| (store, Disk { size_bytes: 100.0 * TB, other_bytes: 80.0 * TB })));
    model.settle();
    assert!([1, 7].iter().all(|store| model.held(*store).work >= 0.8 * model.held(2).work));
    assert!(model.state.stores.values().all(|store| store.pressure.is_none()));
}

#[test]
fn a_crowded_disk_receives_no_replica_however_small() {
    let mut model = with_one_small_disk(100.0);
    let mut sizes = [0, TB as u64 / 100, TB as u64].into_iter().cycle();
    model.set_costs(|cost| Cost { bytes: sizes.next().unwrap(), ..cost });
    model.seen.disks.get_mut(&1).unwrap().other_bytes = 70.0 * TB;
    let before = model.state.clone();
    model.settle();
    let is_held = |state: &MetaState, shard: &u64| stores_of(&state.shards[shard]).contains(&1);
    assert!(model.held(1).work < 0.8 * model.held(2).work, "by the load alone, replicas would come");
    assert!(before.shards.keys().all(|shard| is_held(&before, shard) || !is_held(&model.state, shard)));
}

#[test]
fn free_space_counts_the_copies_under_way() {
    let mut model = Model::new(4, 1, 16);
    model.add_stores(1, 1);
    // The meta group takes its five places first.
    let costs = model.seen.costs.take();
    model.settle();
    model.seen.costs = costs;
    tell_disk(&mut model.state, 5, (1.5 * TB) as u64, 1);
    model.round();
    model.round();
    let sizes = model.state.changes.keys().map(|shard| model.seen.cost(*shard).bytes);
    assert_eq!(sizes.sum::<u64>(), TB as u64);
}

#[test]
fn a_repair_begins_at_once_and_cancels_only_the_moves_in_its_way() {
    let (mut cancelled, mut kept) = (0, 0);
    for seed in 0..20 {
        let mut model = generated(seed, 12);
        // Any repairs of the meta group end, and the moves begin.
        while !model.round() || model.state.changes.values().any(|change| change.reason != ChangeReason::Balance) {
            std::mem::take(&mut model.ends).into_keys().for_each(|shard| finish(&mut model.state, shard));
        }
        let (moves, dead) = (model.state.changes.clone(), 1 + seed % 4);
        model.seen.silent.insert(dead);
        hopeless(&model.state, &model.seen.silent).into_iter().for_each(|shard| {
            model.ends.remove(&shard);
            model.state.changes.remove(&shard);
            model.state.shards.get_mut(&shard).unwrap().replicas.retain(|r| r.role == ReplicaRole::Voter);
        });
        // No copy ends meanwhile.
        assert!((0..10).any(|_| !model.round()), "seed {seed}");
        let stays = |change: &&ReplicaChange| model.state.changes.get(&change.shard) == Some(change);
        let staying = moves.values().filter(stays).count();
        (cancelled, kept) = (cancelled + moves.len() - staying, kept + staying);

        // Without the remaining moves, no further repair could begin that needs anything of theirs.
        let mut without = model.state.clone();
        for change in moves.values().filter(stays) {
            let record = without.shards.get_mut(&change.shard).unwrap();
            if record.replicas.iter().all(|r| r.store != dead || !change.remove.contains(&r.replica)) {
                record.replicas.retain(|r| r.role == ReplicaRole::Voter);
                without.changes.remove(&change.shard);
            }
        }
        assert_eq!(plan(&without, &model.seen), [], "seed {seed}");
        model.settle();
        assert_eq!(held(&model.state, dead), 0, "seed {seed}");
    }
    assert!(cancelled > 0 && kept > 0, "{cancelled} cancelled, {kept} kept");
}
