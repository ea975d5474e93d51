//! Series of another source, all with one more label than it knows.

use super::{Needs, RawSeries, Select, SeriesSet, SeriesSource, SeriesView, SourceError, Split, Thin, Visitor};
use crate::error::EvalError;
use model::Labels;
use model::labels::LabelsBuilder;
use std::sync::Arc;

/// Put in front of the name of a stored label that a [`CommonLabel`] displaces, as in Mimir, so that series stay distinct.
pub(crate) const DISPLACED_PREFIX: &str = "original_";

/// A label, and its value on every series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommonLabel {
    pub(crate) name: String,
    pub(crate) value: String,
}

/// Returns the labels of a series as a [labelled](crate::Fragment::labelled) fragment shows them.
#[must_use]
pub fn with_common_label(labels: &Labels, name: &str, value: &str) -> Labels {
    let mut all = LabelsBuilder::from_labels(labels);
    if let Some(stored) = labels.get(name) {
        all.set(&format!("{DISPLACED_PREFIX}{name}"), stored);
    }
    all.set(name, value);
    all.build()
}

impl CommonLabel {
    fn beside(&self, labels: &Labels) -> Labels {
        with_common_label(labels, &self.name, &self.value)
    }

    /// A displaced label is stored under the name of this one.
    fn stored_needs(&self, needs: &Needs) -> Needs {
        let mut needs = needs.clone();
        if let Some(names) = &mut needs.label_names
            && names.iter().any(|name| name.strip_prefix(DISPLACED_PREFIX) == Some(self.name.as_str()))
            && let Err(at) = names.binary_search(&self.name)
        {
            names.insert(at, self.name.clone());
        }
        needs
    }

    /// A series with the label; copies its samples only if others hold them.
    pub(crate) fn on(&self, series: Arc<RawSeries>) -> Arc<RawSeries> {
        let series = Arc::unwrap_or_clone(series);
        Arc::new(RawSeries { labels: self.beside(&series.labels), ..series })
    }
}

/// A source whose series have a label that it does not store. What is selected says nothing of that label.
pub(crate) struct Labelled<'a> {
    pub(crate) source: &'a dyn SeriesSource,
    pub(crate) label: &'a CommonLabel,
}

impl SeriesSource for Labelled<'_> {
    fn select(&self, select: &Select, thin: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let mut series: Vec<_> = self.source.select(select, thin)?.series.into_iter().map(|one| self.label.on(one)).collect();
        // A label more can change the order: {A} < {A,B}, but {A,B,x} < {A,x}.
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(SeriesSet { series })
    }

    fn visit(&self, select: &Select, thin: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        self.source
            .visit(select, thin, &mut |series: SeriesView<'_>| visit(SeriesView { labels: &self.label.beside(series.labels), ..series }))
    }

    fn has_mixed_types(&self, select: &Select) -> Result<bool, SourceError> {
        self.source.has_mixed_types(select)
    }

    fn split<'s>(&'s self, select: &'s Select) -> Result<Option<Split<'s>>, SourceError> {
        let (Some(Split { series, visit: stored }), label) = (self.source.split(select)?, self.label) else { return Ok(None) };
        Ok(Some(Split {
            series,
            visit: Box::new(move |positions, thin, needs, visit| {
                let needs = &label.stored_needs(needs);
                stored(positions, thin, needs, &mut |series| visit(SeriesView { labels: &label.beside(series.labels), ..series }))
            }),
        }))
    }
}
