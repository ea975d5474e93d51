//! Series that left the head and have samples again. All of an entry that are named by their labels return before its first sample is
//! judged: for 100,000 of them, one after the other, the shard would stand still for seconds.
//!
//! The head still knows who left lately, and nothing is read for them. Of the others the store is asked together, in the order of its keys,
//! so that what lies side by side is read once. Verdicts are in both cases what they were if the series had never left (`invariants.md` C1, C6).

use super::Shard;
use super::apply::Fault;
use super::write::metric_number;
use crate::entry::{Created, EntryPart};
use crate::error::StoreError;
use crate::head::{Head, Line, NewestSample, Series};
use crate::postings::Pairs;
use crate::record::Content;
use crate::rows::labels_of;
use crate::state::Replicated;
use crate::store::{SeriesRecord, StoreView};
use model::hash::{Identifier, Identity};
use model::{Labels, SeriesId, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;

/// Series that one section of the head's lock brings back.
const SECTION_SERIES: usize = 1024;
/// Series of which the store is asked at once: bounds what is held of them meanwhile.
const STORED_AT_ONCE: usize = 8192;

/// A series on its way from the store into the head.
struct Returning {
    sid: u32,
    identity: Identity,
    record: SeriesRecord,
    /// None if its newest sample is to be looked up.
    line: Option<Line>,
}

impl Shard {
    /// Of the series that an entry names by their labels, brings back those that the shard had before, under the ids they always had.
    /// Whoever is not in the head afterwards is new.
    pub(super) fn return_created(&self, state: &Replicated, parts: &[EntryPart<'_>]) -> Result<(), Fault> {
        let created: Vec<&Created<'_>> = parts.iter().flat_map(|part| &part.created).collect();
        self.return_named(state, &created)
    }

    /// As [`Shard::return_created`], for a list of series.
    pub(super) fn return_named(&self, state: &Replicated, created: &[&Created<'_>]) -> Result<(), Fault> {
        let mut unknown = Vec::new();
        for section in created.chunks(SECTION_SERIES) {
            let mut head = self.head.write();
            for Created { fp128, placement, labels } in section.iter().map(|created| **created) {
                if head.slot_of_fp(fp128).is_some() {
                    continue;
                }
                let Some(ended) = head.take_ended(fp128) else {
                    unknown.push(fp128);
                    continue;
                };
                let labels = labels_of(labels)?;
                let metric = metric_number(labels.metric_name(), state.map.placement_key);
                self.put_back(&mut head, ended.sid, metric, &labels, Identity { fp128, placement }, ended.line());
            }
        }
        if unknown.is_empty() {
            return Ok(());
        }
        let view = self.store().view();
        Ok(self.return_stored(state, &view, &view.find_all(&unknown)?)?)
    }

    /// Brings series back by their ids; tells whether the shard knows all of them. If not, none returns.
    pub(super) fn return_by_sid(&self, state: &Replicated, sids: &RoaringBitmap) -> Result<bool, StoreError> {
        let view = self.store().view();
        if !sids.iter().all(|sid| view.lists_series(sid) && !state.forgotten.contains(sid)) {
            return Ok(false);
        }
        self.return_stored(state, &view, sids)?;
        Ok(true)
    }

    pub(super) fn return_stored(&self, state: &Replicated, view: &StoreView, sids: &RoaringBitmap) -> Result<(), StoreError> {
        let sids: Vec<u32> = (sids - &*state.forgotten).iter().collect();
        sids.chunks(STORED_AT_ONCE).try_for_each(|sids| self.return_listed(state, view, sids))
    }

    /// Brings listed series back, which come in the order of their ids.
    fn return_listed(&self, state: &Replicated, view: &StoreView, sids: &[u32]) -> Result<(), StoreError> {
        let mut series = self.read_back(state, view, sids)?;
        let mut unsure: BTreeMap<u32, RoaringBitmap> = BTreeMap::new();
        for Returning { sid, record, .. } in series.iter().filter(|series| series.line.is_none()) {
            unsure.entry(record.metric).or_default().insert(*sid);
        }
        let search_order = |series: &Returning, t: Timestamp| state.tombstones.of(&series.record.labels).search_order(t);
        let first_search = |sid: u32, t: Timestamp| {
            let found = series.binary_search_by_key(&sid, |series| series.sid).ok().and_then(|at| series.get(at));
            found.and_then(|series| search_order(series, t).next()).unwrap_or(0)
        };
        let mut newest = view.newest_of(&unsure, first_search)?;
        // Unless it was written again, the sample is from before an undone delete.
        for one in &series {
            let Some((t, content @ None)) = newest.get_mut(&one.sid) else { continue };
            for since in search_order(one, *t).skip(1) {
                if content.is_none() {
                    *content = view.lookup(SeriesId(one.sid), one.record.metric, *t, since)?;
                }
            }
        }
        for section in series.chunks_mut(SECTION_SERIES) {
            let mut head = self.head.write();
            for Returning { sid, identity, record, line } in section {
                let line = line.take().unwrap_or_else(|| line_of(record, newest.get(&*sid).copied()));
                self.put_back(&mut head, *sid, record.metric, &record.labels, *identity, line);
            }
        }
        Ok(())
    }

    /// Reads who listed series are.
    fn read_back(&self, state: &Replicated, view: &StoreView, sids: &[u32]) -> Result<Vec<Returning>, StoreError> {
        let mut identifier = Identifier::new(state.map.placement_key);
        let records = sids.iter().zip(view.records(sids)?);
        let returning = records.map(|(sid, record)| {
            let identity = identifier.identify(&record.labels);
            Returning { sid: *sid, identity, record, line: None }
        });
        let mut series: Vec<Returning> = returning.collect();
        // Who is named by id is in the head of the leader, and may have left this one lately.
        let mut head = self.head.write();
        series.iter_mut().for_each(|series| series.line = head.take_ended(series.identity.fp128).map(|ended| ended.line()));
        Ok(series)
    }

    fn put_back(&self, head: &mut Head, sid: u32, metric: u32, labels: &Labels, identity: Identity, line: Line) {
        if head.slot_of_sid(sid).is_some() {
            return;
        }
        let Identity { fp128, placement } = identity;
        let pairs = self.index.write().insert(sid, labels.iter());
        head.insert(Series { sid, metric, fp128, placement, pairs: Pairs(&pairs) }, line);
    }
}

/// What the head knows of a series that was read back, by its newest sample in parts.
fn line_of(record: &SeriesRecord, stored: Option<(Timestamp, Option<Content>)>) -> Line {
    let last_ms = stored.map(|(t, _)| t);
    let newest_ms = last_ms.max(record.newest_ms);
    // Of one that a rewrite took out the record has the time alone.
    let content = stored.filter(|_| last_ms == newest_ms).and_then(|(_, content)| content);
    let (content, is_deleted) = (content.unwrap_or(Content::Float(0)), content.is_none());
    let newest = newest_ms.map(|timestamp_ms| NewestSample { timestamp_ms, content, is_deleted, is_plain: false });
    Line::all_stored(newest, last_ms.map(|t| (Timestamp::MIN, t)))
}
