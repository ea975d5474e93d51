//! Restores a shard from its last checkpoint.

mod series;

use super::Shard;
use super::forget::remove_from_head;
use crate::db::corrupt;
use crate::entry::RulesVersion;
use crate::error::{StoreError, Unreadable};
use crate::head::Head;
use crate::keys::Family;
use crate::metadata::Families;
use crate::postings::Index;
use crate::select::Source;
use crate::state::{BatchRing, Cold, DayVersion, Elections, Exemplars, ImportElections, Meter, Replicated, Restored, Tombstone, read_page};
use crate::store::{Day, ShardStore};
use model::Timestamp;
use series::{Decoders, LabelSource};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Reads the state that the last checkpoint holds; the empty state if there is none.
pub(super) fn restore(store: &ShardStore) -> Result<(Replicated, Head, Index), StoreError> {
    std::thread::scope(|scope| {
        let (replicated, head, index) = Default::default();
        let mut state = State { replicated, head, index, labels: None, decoders: Decoders::new(scope), posting_batches: Vec::new() };
        store.view().pages(|page| {
            read_page(page, &mut state).and_then(|()| state.insert_decoded(Decoders::is_full)).map_err(corrupt(Family::Head, &[]))
        })?;
        state.insert_decoded(|_| true).map_err(corrupt(Family::Head, &[]))?;
        state.head.list_hashes();
        let forgotten = &*state.replicated.forgotten & state.index.all();
        remove_from_head(&mut state.head, &mut state.index, forgotten.iter());
        // A checkpoint does not say when its evicted series ended. Of a cold day, only the index may be left.
        let view = store.view();
        let parts = view.parts().iter().filter(|part| part.kind.has_samples() || state.replicated.cold.has(part.day));
        parts.for_each(|part| state.head.evicted.forget_until(part.last_ms));
        Ok((state.replicated, state.head, state.index))
    })
}

struct State<'scope, 'env> {
    replicated: Replicated,
    head: Head,
    index: Index,
    /// Set at the first page of series.
    labels: Option<Arc<LabelSource>>,
    decoders: Decoders<'scope, 'env>,
    posting_batches: Vec<Vec<u32>>,
}

impl<'scope, 'env> State<'scope, 'env> {
    /// Inserts the series of started pages, in their order, while `is_due` holds.
    fn insert_decoded(&mut self, is_due: fn(&Decoders<'scope, 'env>) -> bool) -> Result<(), Unreadable> {
        while is_due(&self.decoders)
            && let Some(page) = self.decoders.take()?
        {
            self.index.restore_series(page.pairs(), &mut self.posting_batches);
            page.for_each(|series, line| _ = self.head.restore(series, line));
        }
        Ok(())
    }
}

impl Restored for State<'_, '_> {
    fn replicated(&mut self, replicated: Replicated) {
        self.replicated = replicated;
    }

    fn rules(&mut self, version: RulesVersion, ha_failover_timeout_ms: Option<u32>) {
        self.replicated.set_rules(version, ha_failover_timeout_ms);
    }

    fn imported(&mut self, samples: u64) {
        self.replicated.imported_samples = samples;
    }

    fn ahead_until(&mut self, newest_ms: Timestamp) {
        self.replicated.ahead_until_ms = Some(newest_ms);
    }

    fn once_dropped(&mut self, before_ms: Timestamp) {
        self.replicated.once_dropped_before_ms = before_ms;
    }

    fn day_version(&mut self, day: Day, version: DayVersion) {
        self.replicated.day_versions.add(day.first_ms(), day.last_ms(), version);
    }

    fn day_before_deletes(&mut self, day: Day, version: DayVersion) {
        self.replicated.day_versions.before_deletes.insert(day, version);
    }

    fn cold(&mut self) -> &mut Cold {
        &mut self.replicated.cold
    }

    fn forwarding(&mut self) -> &mut crate::forward::Forwarding {
        &mut self.replicated.forwarding
    }

    fn ring(&mut self) -> &mut BatchRing {
        &mut self.replicated.ring
    }

    fn elections(&mut self) -> &mut Elections {
        &mut self.replicated.elections
    }

    fn handovers(&mut self) -> &mut crate::state::Handovers {
        &mut self.replicated.handovers
    }

    fn kept(&mut self) -> &mut crate::state::KeptSeries {
        Arc::make_mut(&mut self.replicated.kept)
    }

    fn import_elections(&mut self) -> &mut ImportElections {
        &mut self.replicated.import_elections
    }

    fn import_sources(&mut self) -> &mut crate::state::ImportSources {
        Arc::make_mut(&mut self.replicated.import_sources)
    }

    fn exemplars(&mut self) -> &mut Exemplars {
        Arc::make_mut(&mut self.replicated.exemplars)
    }

    fn families(&mut self) -> &mut Families {
        Arc::make_mut(&mut self.replicated.families)
    }

    fn meter(&mut self) -> &mut Option<Box<Meter>> {
        &mut self.replicated.meter
    }

    fn tombstone(&mut self, tombstone: Tombstone) {
        self.replicated.tombstones.push(tombstone);
    }

    fn forgotten(&mut self, sids: RangeInclusive<u32>) {
        Arc::make_mut(&mut self.replicated.forgotten).insert_range(sids);
    }

    fn pair(&mut self, number: u32, name: &str, value: &str) {
        self.index.restore_pair(number, name, value);
    }

    fn series(&mut self, records: &[u8]) {
        let source = || Arc::new(LabelSource { pairs: self.index.pairs().clone(), hash_key: self.replicated.map.placement_key });
        self.decoders.start(records, self.labels.get_or_insert_with(source));
    }
}

impl Shard {
    /// The workspace's constant key of label hashes.
    pub(super) fn hash_key(&self) -> u64 {
        self.replicated.lock().map.placement_key
    }
}
