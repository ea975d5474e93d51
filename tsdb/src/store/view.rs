//! Reading what one manifest lists.

use super::dataset::Dataset;
use super::manifest::{Day, Manifest, StoredPart};
use super::pack::unpack;
use super::segment::Segment;
use super::series::{self, SeriesRecord};
use crate::error::StoreError;
use crate::keys::{Family, HeadKey, SeriesKey};
use crate::select::{Source, select};
use model::{Labels, LogPoint, Matcher, SeriesId};
use roaring::RoaringBitmap;
use std::sync::Arc;

/// What was listed when the view was made; it stays readable while the view, or a clone of it, lives.
#[derive(Clone, Debug)]
pub struct StoreView {
    pub(super) dataset: Arc<Dataset>,
    pub(super) manifest: Arc<Manifest>,
}

impl StoreView {
    pub(super) fn new(dataset: Arc<Dataset>, manifest: Arc<Manifest>) -> Self {
        Self { dataset, manifest }
    }

    /// The log point whose state the checkpoint holds; none before the first.
    #[must_use]
    pub fn point(&self) -> Option<LogPoint> {
        self.manifest.point
    }

    /// The bytes given to the commit.
    #[must_use]
    pub fn extra(&self) -> &[u8] {
        &self.manifest.extra
    }

    /// The listed parts, by day and number.
    #[must_use]
    pub fn parts(&self) -> &[StoredPart] {
        &self.manifest.parts
    }

    /// Hands over the checkpoint's pages in order.
    ///
    /// # Errors
    /// A page is missing or damaged, or `visit` failed.
    pub fn pages<E: From<StoreError>>(&self, mut visit: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        for page in 0..self.manifest.pages {
            visit(&self.checkpoint_page(page)?)?;
        }
        Ok(())
    }

    /// The number of pages of the checkpoint.
    #[must_use]
    pub fn page_count(&self) -> u32 {
        self.manifest.pages
    }

    /// Reads one page of the checkpoint. Pages are numbered from 0.
    ///
    /// # Errors
    /// The page is missing or damaged.
    pub fn checkpoint_page(&self, page: u32) -> Result<Vec<u8>, StoreError> {
        let key = HeadKey { local: self.dataset.local, generation: self.manifest.generation, page }.encode();
        let value = self.dataset.get(Family::Head, &key, |packed| Ok(unpack(packed)?.into_owned()))?;
        value.ok_or_else(|| StoreError::Missing { family: Family::Head.name(), key: key.to_vec() })
    }

    /// The series that satisfy all matchers and have flushed samples on a day that meets `start_ms..=end_ms`.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn select(&self, matchers: &[Matcher], start_ms: i64, end_ms: i64) -> Result<RoaringBitmap, StoreError> {
        let mut found = RoaringBitmap::new();
        for segment in self.segments(start_ms, end_ms) {
            found |= select(&segment?, matchers)?;
        }
        Ok(found)
    }

    pub(crate) fn segments(&self, start_ms: i64, end_ms: i64) -> impl Iterator<Item = Result<Segment<'_>, StoreError>> {
        self.manifest.parts_in(Family::Index, start_ms, end_ms).map(|part| Segment::open(&self.dataset, *part?))
    }

    /// Returns whether the index of a day shows that it has none of the series. Uses only what is in memory.
    pub(super) fn lacks_all(&self, day: Day, sids: &RoaringBitmap) -> bool {
        let mut parts = self.manifest.parts_in(Family::Index, day.first_ms(), day.last_ms()).peekable();
        parts.peek().is_some() && parts.all(|part| part.is_ok_and(|part| self.dataset.segments.lacks_all(part.id, sids)))
    }

    /// Whether a record of a series is listed. Looks at nothing on disk.
    pub(crate) fn lists_series(&self, sid: u32) -> bool {
        self.manifest.series.contains(sid)
    }

    /// The series that the index of a day lists; all that are listed at all if it cannot be read.
    pub(crate) fn series_of(&self, day: Day) -> RoaringBitmap {
        let mut found = RoaringBitmap::new();
        for segment in self.segments(day.first_ms(), day.last_ms()) {
            match segment {
                Ok(segment) => found |= segment.all(),
                Err(_) => return self.manifest.series.clone(),
            }
        }
        found
    }

    /// The record of a series, if one is listed.
    ///
    /// # Errors
    /// The record is missing or damaged.
    pub fn series(&self, sid: SeriesId) -> Result<Option<SeriesRecord>, StoreError> {
        if !self.lists_series(sid.0) {
            return Ok(None);
        }
        let key = SeriesKey { local: self.dataset.local, sid: sid.0 }.encode();
        match self.dataset.get(Family::Series, &key, SeriesRecord::decode)? {
            Some(record) => Ok(Some(record)),
            None => Err(StoreError::Missing { family: Family::Series.name(), key: key.to_vec() }),
        }
    }

    /// The labels of a series, if it is listed.
    ///
    /// # Errors
    /// See [`StoreView::series`].
    pub fn labels(&self, sid: SeriesId) -> Result<Option<Labels>, StoreError> {
        Ok(self.series(sid)?.map(|record| record.labels))
    }

    /// The listed series with this identity hash.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn find_by_fp128(&self, fp128: u128) -> Result<Option<SeriesId>, StoreError> {
        // A replica that has stored nothing yet goes on applying while its workspace's key is missing.
        if self.manifest.series.is_empty() {
            return Ok(None);
        }
        Ok(series::find(&self.dataset, fp128)?.into_iter().find(|sid| self.lists_series(*sid)).map(SeriesId))
    }

    /// The records of listed series, in the order of `sids`.
    pub(crate) fn records(&self, sids: &[u32]) -> Result<Vec<SeriesRecord>, StoreError> {
        let keys: Vec<_> = sids.iter().map(|sid| SeriesKey { local: self.dataset.local, sid: *sid }.encode()).collect();
        let found = self.dataset.get_many(Family::Series, &keys, SeriesRecord::decode)?;
        let missing = |key: &[u8]| StoreError::Missing { family: Family::Series.name(), key: key.to_vec() };
        found.into_iter().zip(&keys).map(|(record, key)| record.ok_or_else(|| missing(key))).collect()
    }

    /// The listed series among those with these identity hashes.
    pub(crate) fn find_all(&self, hashes: &[u128]) -> Result<RoaringBitmap, StoreError> {
        // As in [`StoreView::find_by_fp128`].
        if self.manifest.series.is_empty() {
            return Ok(RoaringBitmap::new());
        }
        Ok(series::find_all(&self.dataset, hashes)? & &self.manifest.series)
    }
}
