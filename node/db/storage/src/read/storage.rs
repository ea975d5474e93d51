//! The series of one shard, as the evaluator of queries reads them.

#[cfg(test)]
pub(super) mod tests;

use super::fragment_service::{ReadError, histogram_sample, storage_error};
use crate::shard::scrubber::Suspicion;
use model::{MatchOp, Matcher};
use parking_lot::Mutex;
use promql::source::{
    HistogramSample, Needs, RawSeries, Select, SeriesSet, SeriesSource, SeriesView, SourceError, Split, Thin, Visitor, Wanted,
};
use promql::{Budget, EvalError, TYPE_AND_UNIT};
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tsdb::view::{Detail, ReadError as StorageError, ReadView, SelectedSeries, Selection, TimeRange};

/// Bytes of samples between two looks at the budget while they are read.
const PROBE_BYTES: u64 = 4 << 20;

/// The series of one shard at one moment.
#[derive(Debug)]
pub struct ShardSeries<'a> {
    view: ReadView,
    suspicion: &'a Suspicion,
    budget: &'a Budget,
    cancelled: &'a AtomicBool,
    failed: Mutex<Option<ReadError>>,
}

impl<'a> ShardSeries<'a> {
    /// Reads `view` within `budget` and until `cancelled` is true; damage raises the `suspicion` of its replica.
    #[must_use]
    pub fn new(view: ReadView, suspicion: &'a Suspicion, budget: &'a Budget, cancelled: &'a AtomicBool) -> Self {
        Self { view, suspicion, budget, cancelled, failed: Mutex::default() }
    }

    /// Why storage failed, if it did; told once.
    pub fn take_failure(&self) -> Option<ReadError> {
        self.failed.lock().take()
    }

    /// Notes a failure of storage, and returns the error that ends the evaluation.
    fn fail(&self, error: &StorageError) -> SourceError {
        *self.failed.lock() = Some(storage_error(self.suspicion, error));
        SourceError::Storage { message: error.to_string() }
    }

    fn selection(&self, select: &Select) -> Result<Selection, SourceError> {
        let range = TimeRange { after_ms: select.start_ms, to_ms: select.end_ms };
        let found = if select.within.is_empty() {
            self.view.selection(&[&select.matchers], range)
        } else {
            self.view.selection(&selection_of(select).0, range)
        };
        found.map_err(|error| self.fail(&error))
    }

    /// Whether the series of `select` may differ in the label `name`, according to the index.
    fn differ_in(&self, select: &Select, name: &str) -> Result<bool, StorageError> {
        let Ok(has_label) = Matcher::new(name, MatchOp::NotEqual, "") else { return Ok(true) };
        let range = TimeRange { after_ms: select.start_ms, to_ms: select.end_ms };
        // Few series have the label. This lookup shows that without running a regular expression.
        let equalities = select.matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal);
        if self.view.matching(&equalities.cloned().chain([has_label]).collect::<Vec<_>>(), range)? == 0 {
            return Ok(false);
        }
        let mut values = BTreeSet::new();
        for mut set in selection_of(select).0 {
            match self.view.label_values(name, &set, range, 2) {
                // Next to a delete, the lookup reads samples that the query may not need.
                Err(StorageError::Cold { .. }) => return Ok(true),
                found => values.extend(found?),
            }
            set.push(Matcher::equal(name, ""));
            values.extend((self.view.matching(&set, range)? > 0).then(String::new));
        }
        Ok(values.len() > 1)
    }

    fn visit_part(&self, selection: &Selection, positions: Range<usize>, detail: Detail<'_>, visit: Visitor<'_>) -> Result<(), EvalError> {
        let mut ended = Ok(());
        let outcome = self.view.select_part(selection, positions, detail, |one| {
            let SelectedSeries { sid: _, labels, timestamps, values, start_timestamps, histograms, places } = one;
            let histograms: Vec<HistogramSample> = histograms.iter().filter_map(histogram_sample).collect();
            ended = visit(SeriesView { labels, timestamps, values, start_timestamps, histograms: &histograms, places });
            if ended.is_ok() && self.cancelled.load(Ordering::Relaxed) {
                ended = Err(EvalError::Cancelled);
            }
            if ended.is_err() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        ended?;
        outcome.map_err(|error| EvalError::Source(self.fail(&error)))
    }
}

/// The sets of matchers of a select, of which a series must match any, and its range.
pub(super) fn selection_of(select: &Select) -> (Vec<Vec<Matcher>>, TimeRange) {
    let range = TimeRange { after_ms: select.start_ms, to_ms: select.end_ms };
    if select.within.is_empty() {
        return (vec![select.matchers.clone()], range);
    }
    (select.within.iter().map(|set| [select.matchers.as_slice(), set].concat()).collect(), range)
}

fn detail<'a>(select: &Select, thin: Option<Thin<'a>>, needs: &'a Needs) -> Detail<'a> {
    Detail {
        newest_only: select.newest_only && thin.is_none(),
        counts_only: needs.counts_only,
        thinning: thin,
        is_wanted: None,
        label_names: needs.label_names.as_deref(),
    }
}

impl SeriesSource for ShardSeries<'_> {
    fn select(&self, select: &Select, thin: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let mut series: Vec<Arc<RawSeries>> = Vec::new();
        let (mut bytes, mut probed) = (0, 0);
        let outcome = self.visit(select, thin, &mut |one| {
            let raw = one.to_raw();
            bytes += raw.heap_bytes() as u64;
            series.push(Arc::new(raw));
            if bytes - probed < PROBE_BYTES {
                return Ok(());
            }
            // The evaluator takes the room once all is read; here is only looked whether there is enough.
            probed = bytes;
            self.budget.check().and_then(|()| self.budget.reserve(0, bytes).map(drop))
        });
        outcome.map_err(|error| match error {
            EvalError::Source(error) => error,
            error => SourceError::Refused(Box::new(error)),
        })?;
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(SeriesSet { series })
    }

    fn visit(&self, select: &Select, thin: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        let selection = self.selection(select)?;
        self.visit_part(&selection, 0..selection.series(), detail(select, thin, &Needs::default()), visit)
    }

    fn has_mixed_types(&self, select: &Select) -> Result<bool, SourceError> {
        let differ_in = |name| self.differ_in(select, name).map_err(|error| self.fail(&error));
        Ok(differ_in(TYPE_AND_UNIT[0])? || differ_in(TYPE_AND_UNIT[1])?)
    }

    fn split<'s>(&'s self, select: &'s Select) -> Result<Option<Split<'s>>, SourceError> {
        let selection = self.selection(select)?;
        Ok(Some(Split {
            series: selection.series(),
            visit: Box::new(move |positions, thin, needs, visit| {
                self.visit_part(&selection, positions, detail(select, thin, needs), visit)
            }),
        }))
    }

    fn split_wanted<'s>(&'s self, select: &'s Select, is_wanted: Wanted<'s>) -> Result<Option<Split<'s>>, SourceError> {
        let selection = self.selection(select)?;
        Ok(Some(Split {
            series: selection.series(),
            visit: Box::new(move |positions, thin, needs, visit| {
                self.visit_part(&selection, positions, Detail { is_wanted: Some(&*is_wanted), ..detail(select, thin, needs) }, visit)
            }),
        }))
    }
}
