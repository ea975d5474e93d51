//! Builds one page of a scan.
//!
//! The size of a series is not known before it is read. So the requested series are read together, one day at a time, and the last of them
//! are dropped whenever the page is too large. If only the first is left and is still too large, the page ends within it.

use crate::read::fragment_service::raw_series;
use model::Timestamp;
use promql::source::RawSeries;
use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use tsdb::{ReadError, ReadView, TimeRange};

/// Bytes of a page, whatever the reader asks for. A series with more in one day is cut within the day.
const PAGE_BYTES_MAX: usize = 32 << 20;

/// The samples of the first series of a request.
#[derive(Debug, Default)]
pub struct Page {
    /// The series that have samples, in the order of the request, without start timestamps.
    pub series: Vec<RawSeries>,
    /// How many of the requested series are complete.
    pub complete: usize,
    /// If none is: the time up to which the first was read, inclusive.
    pub read_to_ms: Option<Timestamp>,
}

/// What a page may hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The page ends at a series or a day once it is larger than this.
    pub(super) bytes: usize,
    /// The page ends within a day if it is larger than this.
    pub(super) bytes_max: usize,
    pub(super) newest_only: bool,
}

impl Limits {
    pub(super) fn new(bytes: usize, newest_only: bool) -> Self {
        Self { bytes: bytes.min(PAGE_BYTES_MAX), bytes_max: PAGE_BYTES_MAX, newest_only }
    }
}

/// Reads a page. Returns `None` if it was cancelled.
pub(super) fn read(
    view: &ReadView,
    ids: &[u32],
    range: TimeRange,
    limits: Limits,
    cancelled: &AtomicBool,
) -> Result<Option<Page>, ReadError> {
    let positions: HashMap<u32, usize> = ids.iter().copied().zip(0..).collect();
    let mut kept: Vec<(Option<RawSeries>, usize)> = vec![(None, 0); ids.len()];
    let mut bytes = 0;
    for slice in view.day_slices(range) {
        view.select_ids(&ids[..kept.len()], slice, limits.newest_only, |selected| {
            if let Some((series, size)) = positions.get(&selected.sid).and_then(|position| kept.get_mut(*position)) {
                let mut next = RawSeries { start_timestamps: Vec::new(), ..raw_series(selected) };
                if limits.newest_only {
                    next = next.view().newest().to_raw();
                    (*series, bytes, *size) = (None, bytes - *size, 0);
                }
                let added = next.heap_bytes() + size_of::<RawSeries>();
                (*size, bytes) = (*size + added, bytes + added);
                append(series, next);
            }
            while bytes > limits.bytes && kept.len() > 1 {
                bytes -= kept.pop().map_or(0, |(_, size)| size);
            }
            if cancelled.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if cancelled.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let is_full = bytes > limits.bytes_max || (bytes > limits.bytes && slice.to_ms < range.to_ms);
        if is_full && !limits.newest_only {
            let series = kept.into_iter().find_map(|(series, _)| series).unwrap_or_default();
            return Ok(Some(partial(series, slice.to_ms, bytes.div_ceil(limits.bytes_max))));
        }
    }
    Ok(Some(Page { complete: kept.len(), series: kept.into_iter().filter_map(|(series, _)| series).collect(), read_to_ms: None }))
}

fn append(series: &mut Option<RawSeries>, next: RawSeries) {
    let Some(series) = series else { return *series = Some(next) };
    series.timestamps.extend(next.timestamps);
    series.values.extend(next.values);
    series.histograms.extend(next.histograms);
}

/// Returns a page that ends within a series, which was read up to `to_ms`. It holds the first of `parts` equal parts of the samples.
fn partial(series: RawSeries, to_ms: Timestamp, parts: usize) -> Page {
    if parts <= 1 {
        return Page { series: vec![series], complete: 0, read_to_ms: Some(to_ms) };
    }
    let floats_end = series.timestamps.get(series.timestamps.len() / parts).copied();
    let histograms_end = series.histograms.get(series.histograms.len() / parts).map(|sample| sample.timestamp_ms);
    let end_ms = floats_end.into_iter().chain(histograms_end).min().unwrap_or(to_ms);
    Page { series: vec![series.view().between(i64::MIN, end_ms).to_raw()], complete: 0, read_to_ms: Some(end_ms) }
}
