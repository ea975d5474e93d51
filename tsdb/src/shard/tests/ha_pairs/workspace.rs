//! The shards of one workspace, with what the router and their leaders do for a write of an HA replica.

use super::*;
use crate::entry::Twin;
use crate::resolve::{Admission, PartError, PartOptions};
use crate::shard::{UnmatchedExample, stored};
use crate::state::{covering, shard_of};
use model::replicas::cluster_of_operator_shard;

pub(super) struct HaWorkspace {
    pub(super) shards: Vec<Arc<Shard>>,
    generations: Vec<Generation>,
    next_index: u64,
    last_parts: Vec<(Arc<Shard>, Bytes)>,
    _db: Db,
    _folder: tempfile::TempDir,
}

/// From this time on, the workspace has this number of shards.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reshard {
    pub(super) from_ms: i64,
    pub(super) shards: u64,
}

impl HaWorkspace {
    /// A workspace that begins with one shard.
    pub(super) fn new(version: RulesVersion, reshards: &[Reshard]) -> Self {
        let all = [&[Reshard { from_ms: i64::MIN, shards: 1 }], reshards].concat();
        let generation = |(number, one): (u64, &Reshard)| Generation {
            generation: number,
            rev: number,
            from_ms: one.from_ms,
            shards: (0..one.shards).map(ShardId).collect(),
        };
        let generations: Vec<Generation> = (1..).zip(&all).map(generation).collect();
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(options(folder.path(), &FaultPlan::default())).unwrap();
        let open = |id| {
            let identity = ShardIdentity { shard: ShardId(id), replica: ReplicaId(id + 1), workspace: WorkspaceId::new("default") };
            Shard::open(db.create_shard(identity).unwrap(), config()).unwrap()
        };
        let shards = (0..all.iter().map(|one| one.shards).max().unwrap()).map(open).collect();
        let mut workspace = Self { shards, generations, next_index: 0, last_parts: Vec::new(), _db: db, _folder: folder };
        workspace.apply_to_all(&entry::enable_version(version));
        workspace.apply_to_all(&entry::open(KEY, &workspace.generations));
        workspace
    }

    pub(super) fn apply_to_all(&mut self, payload: &[u8]) {
        for shard in self.shards.clone() {
            self.apply(&shard, payload);
        }
    }

    fn apply(&mut self, shard: &Shard, payload: &[u8]) -> ApplyResponse {
        self.next_index += 1;
        ApplyResponse::decode(&shard.apply(point(self.next_index), payload).unwrap()).unwrap()
    }

    /// Writes the same sample to some series, and returns how many of them took it.
    pub(super) fn write(&mut self, replica: &str, now_ms: i64, numbers: impl IntoIterator<Item = u32>, sample: Sample) -> u32 {
        self.write_rows(replica, now_ms, &numbers.into_iter().map(|number| (number, sample)).collect::<Vec<_>>())
    }

    /// Writes samples of one generation, by the number of their series, and returns how many were taken.
    pub(super) fn write_rows(&mut self, replica: &str, now_ms: i64, rows: &[(u32, Sample)]) -> u32 {
        let generation = covering(&self.generations, rows.first().map_or(now_ms, |(_, sample)| sample.timestamp_ms)).unwrap().clone();
        let mut parts = BTreeMap::<ShardId, Vec<(Labels, Sample)>>::new();
        for (number, sample) in rows {
            let labels = series(*number);
            parts.entry(shard_of(&generation, hash::placement_hash(&labels, KEY)).unwrap()).or_default().push((labels, *sample));
        }
        let cluster = cluster_of_operator_shard("eu", replica);
        let origin = Origin::Twin(Twin { cluster: cluster.as_deref().unwrap_or("eu"), replica });
        self.last_parts.clear();
        let mut accepted = 0;
        for (id, all) in parts {
            let shard = Arc::clone(&self.shards[id.0 as usize]);
            let [bare, labelled] = encode_both_ways(&all);
            let input = PartInput { batch_id: self.next_index.into(), generation: generation.generation, origin, rows: &bare };
            self.inherit(&shard, now_ms, input);
            let mut builder = EntryBuilder::new(now_ms, 1);
            let options = PartOptions { counts_pairs_once: true, ..PartOptions::default() };
            let mut add = |rows| builder.add_part_with(&shard, PartInput { rows, ..input }, &options, |_, _| Admission::Admit);
            if let Err(error) = add(&bare) {
                assert_eq!(error, PartError::NeedsLabels);
                add(&labelled).unwrap();
            }
            let verdict = self.apply(&shard, &builder.finish()).parts.remove(0);
            assert_eq!((verdict.accepted + verdict.unchanged + verdict.deduplicated) as usize, all.len(), "{verdict:?}");
            accepted += verdict.accepted;
            self.last_parts.push((shard, labelled));
        }
        self.shards.iter().for_each(|shard| shard.sweep_unmatched(now_ms));
        accepted
    }

    fn inherit(&mut self, shard: &Shard, now_ms: i64, input: PartInput<'_>) {
        let Origin::Twin(twin) = input.origin else { return };
        let sources = shard.election_sources(now_ms, twin, input.generation, input.rows).shards;
        let elections: Vec<Bytes> = sources.iter().filter_map(|source| self.shards[source.0 as usize].election("eu")).collect();
        if !elections.is_empty() {
            self.apply(shard, &entry::inherit_elections(now_ms, "eu", &elections).unwrap());
        }
    }

    /// Lets each shard of the last write follow the first shard, as its leader does.
    pub(super) fn follow_first_shard(&mut self, replica: &str, now_ms: i64) {
        let Some(election) = self.shards[0].election("eu") else { return };
        let twin = Twin { cluster: "eu", replica };
        for (shard, rows) in std::mem::take(&mut self.last_parts) {
            if let Some(entry) = shard.follow_entry(now_ms, twin, &rows, &election).filter(|_| shard.may_follow(now_ms, twin, &rows)) {
                self.apply(&shard, &entry);
            }
        }
    }

    /// The samples of a series in all shards, by time.
    pub(super) fn samples(&self, number: u32) -> Vec<Sample> {
        let matchers = [Matcher::equal("instance", format!("host-{number}"))];
        let of_shard = |shard: &Arc<Shard>| contents_of(&shard.read_view(), &matchers, TimeRange::ALL).into_values().flatten();
        let all: BTreeMap<i64, u64> = self.shards.iter().flat_map(of_shard).collect();
        all.into_iter().map(|(timestamp_ms, bits)| Sample { timestamp_ms, value: f64::from_bits(bits) }).collect()
    }

    pub(super) fn unmatched_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.unmatched_series().series).sum()
    }

    pub(super) fn examples(&self) -> Vec<UnmatchedExample> {
        self.shards.iter().flat_map(|shard| shard.unmatched_series().examples).collect()
    }

    /// Checks that checkpoints hold all that deduplication depends on, and continues from them.
    pub(super) fn restore_from_checkpoints(&self) {
        for shard in &self.shards {
            shard.checkpoint().unwrap();
            let (restored, ..) = stored::restore(&shard.store()).unwrap();
            let live = shard.replicated.lock().clone();
            assert_eq!((&restored.elections, &restored.kept), (&live.elections, &live.kept));
            shard.reload(shard.store()).unwrap();
        }
    }
}

/// Returns the rows without labels, as a router sends those of known series, and with them.
fn encode_both_ways(all: &[(Labels, Sample)]) -> [Bytes; 2] {
    let mut bare = RowsBuilder::default();
    for (ordinal, (labels, sample)) in (0..).zip(all) {
        bare.series(ordinal, hash::fp128(labels, KEY), hash::placement_hash(labels, KEY), &[]);
        bare.sample(*sample);
    }
    let rows: Vec<_> = all.iter().map(|(labels, sample)| (labels.clone(), sample.timestamp_ms, sample.value)).collect();
    [bare.finish(), encode_rows(&rows)]
}
