//! An object store in memory.

use crate::chunk::{PageCoder, Samples};
use crate::cold::{ColdDay, ColdMiss, ColdSource, ThawBuilder};
use crate::import::{Batch, BatchPage};
use crate::store::{Day, StoredPage};
use crate::view::ColdNeeds;
use bytes::Bytes;
use model::{Labels, SeriesId};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The series of an object by ID, each with its batches of pages.
#[derive(Debug, Default)]
pub(super) struct Object(BTreeMap<u32, (Labels, Vec<Bytes>)>);

impl Object {
    pub(super) fn add(&mut self, day: Day, sid: u32, labels: &Labels, samples: &Samples) {
        let mut builder = ThawBuilder::new(day);
        builder.add(sid, samples).unwrap();
        let batches = builder.finish();
        if !batches.is_empty() {
            self.0.insert(sid, (labels.clone(), batches));
        }
    }

    pub(super) fn sids(&self) -> RoaringBitmap {
        self.0.keys().collect()
    }

    /// One list of batches for all series.
    pub(super) fn batches(&self) -> Vec<Bytes> {
        self.0.values().flat_map(|(_, batches)| batches.clone()).collect()
    }

    pub(super) fn series(&self) -> impl Iterator<Item = (u32, &Labels, Samples)> {
        self.0.iter().map(|(sid, (labels, batches))| {
            let (mut coder, mut samples) = (PageCoder::default(), Samples::default());
            each_page(batches, |page| page.decode(&mut coder, &mut samples).unwrap());
            (*sid, labels, samples)
        })
    }
}

fn each_page(batches: &[Bytes], mut visit: impl FnMut(&BatchPage<'_>)) {
    for batch in batches {
        Batch::read(batch).unwrap().series.iter().flat_map(|series| &series.pages).for_each(&mut visit);
    }
}

/// Objects by stem.
#[derive(Clone, Debug, Default)]
pub(super) struct Bucket(pub(super) BTreeMap<String, Arc<Object>>);

impl Bucket {
    /// A source that has only what a read has said that it needs.
    pub(super) fn fetch(&self, needs: ColdNeeds) -> Arc<dyn ColdSource> {
        let fetched = needs.into_iter().map(|(cold, sids)| (cold.object.stem.clone(), (Arc::clone(&self.0[&cold.object.stem]), sids)));
        Arc::new(Fetched(fetched.collect()))
    }
}

#[derive(Debug)]
struct Fetched(BTreeMap<String, (Arc<Object>, RoaringBitmap)>);

impl ColdSource for Fetched {
    fn pages(&self, day: &ColdDay, sids: &RoaringBitmap, visit: &mut dyn FnMut(StoredPage<'_>)) -> Result<(), ColdMiss> {
        let (object, fetched) = self.0.get(&day.object.stem).filter(|(_, fetched)| sids.is_subset(fetched)).ok_or(ColdMiss)?;
        // Like a block, this has more series than were asked for.
        for (sid, (_, batches)) in object.0.iter().filter(|(sid, _)| fetched.contains(**sid)) {
            each_page(batches, |&BatchPage { count, first_ms, last_ms, times, values }| {
                let sid = SeriesId(*sid);
                visit(StoredPage { sid, log_index: 0, count, first_ms, last_ms, times, column: 0, group: 0, values, is_final: false });
            });
        }
        Ok(())
    }
}
