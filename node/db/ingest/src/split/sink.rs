//! Splits series that a translator produces one by one, with the same steps as those of a remote write request.

use super::labels::{as_stored, bytes_of, metric_name, texts_of};
use super::parts::{Adding, Identified};
use super::scratch::Scratch;
use super::shorten::{shortened_values, with_values};
use super::{Contents, SplitRequest, SplitRules, Splitter, Splitting};
use crate::admit::{Refusal, admit_labels};
use crate::decode::{LabelBytes, Version};
use crate::known::{Entry, Key, Lookup};
use crate::otlp::endings::{Ending, Selector};
use crate::verdict::REFUSALS_LISTED_MAX;
use model::labels::quote;
use model::{Labels, Sample, Timestamp};
use relabel::Relabelled;
use std::ops::Range;
use std::sync::Arc;
use tsdb::metadata::{FamilyMetadata, MetricKind};
use tsdb::record::{Exemplar, Record, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of metadata that are taken from one request, so that every part fits a log entry.
pub(super) const METADATA_BYTES_MAX: usize = 1 << 20;

/// An exemplar whose labels are a range of [`Observation::exemplar_labels`].
#[derive(Clone, Debug)]
pub(crate) struct PointExemplar {
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) value: f64,
    pub(crate) labels: Range<usize>,
}

/// One sample of one series, with its exemplars.
#[derive(Debug)]
pub(crate) struct Observation<'a> {
    pub(crate) record: Record,
    pub(crate) exemplars: &'a [PointExemplar],
    /// Valid labels in the encoding of rows.
    pub(crate) exemplar_labels: &'a [u8],
}

/// Where the labels of a series come from.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A data point.
    Point {
        /// Whether a value comes from the resource or the scope, and may therefore be shortened.
        is_inherited: &'a dyn Fn(&[u8]) -> bool,
    },
    /// A resource. Any value may be shortened.
    TargetInfo,
    /// A stored series.
    Stored,
}

/// What became of a series whose labels were read.
#[derive(Debug)]
pub(crate) enum Added {
    /// It was dropped or rejected.
    No,
    /// It was admitted under its own metric name.
    Yes,
    /// Relabeling gave it this metric name.
    As(Vec<u8>),
}

/// Takes the series of one request. Each call of `add_known` or `add` is one series.
pub(crate) struct Sink<'g> {
    splitting: Splitting<'g, 'static>,
    scratch: &'g mut Scratch,
    key: &'g Key,
    ordinal: u32,
    metadata_bytes: usize,
    /// Always empty; only its allocation is used.
    labels: Vec<LabelBytes<'static>>,
}

impl Splitter {
    /// Splits the series that `produce` adds. `body_bytes` is the size of the request, from which buffers are sized.
    pub(crate) fn split_produced<E>(
        &mut self,
        body_bytes: usize,
        rules: &SplitRules<'_>,
        produce: impl FnOnce(&mut Sink<'_>) -> Result<(), E>,
    ) -> Result<SplitRequest, E> {
        let key = self.scratch.begin(rules);
        let lookup = rules.usable_cache().map(|known| known.lookup(&key));
        let splitting = Splitting::new(rules, body_bytes, lookup, Version::V2, Arc::default());
        let request = {
            let mut sink = Sink { splitting, scratch: &mut self.scratch, key: &key, ordinal: 0, metadata_bytes: 0, labels: Vec::new() };
            produce(&mut sink)?;
            sink.splitting.finish(rules.hash_key)
        };
        self.scratch.known_key = Some(key);
        Ok(request)
    }
}

impl Sink<'_> {
    /// Hashes with the key of the workspace's entries in the series cache.
    #[inline]
    pub(crate) fn hash(&self, bytes: &[u8]) -> u128 {
        self.key.hash(bytes)
    }

    /// Looks a series up by a hash of everything that its labels depend on.
    #[inline]
    pub(crate) fn find(&mut self, hash: u128) -> Option<Entry> {
        self.splitting.lookup.as_mut()?.find_hashed(hash)
    }

    /// Adds a series that was found. A refusal must be passed on to [`Sink::refuse_known`].
    #[inline]
    pub(crate) fn add_known(&mut self, known: Entry, observation: &Observation<'_>) -> Option<Refusal> {
        self.ordinal += 1;
        if known.is_dropped() {
            self.splitting.request.drop_series(observation.contents());
            return None;
        }
        let splitting = &mut self.splitting;
        let twin = if known.twin == splitting.twin.0 { splitting.twin.1 } else { splitting.twin_of_known(known.twin) };
        let series = Identified { ordinal: self.ordinal, fp128: known.fp128, placement: known.placement, region: &[], twin };
        splitting.observe(&series, observation)
    }

    /// Reports the refusal of the last known series.
    pub(crate) fn refuse_known<'l>(&mut self, refusal: Refusal, labels: impl Iterator<Item = (&'l str, &'l str)>) {
        let rules = self.splitting.rules;
        let text = || as_stored(&mut bytes_of(&labels.collect::<Vec<_>>()), rules, |labels| refusal.text(labels));
        self.splitting.request.refuse_for(self.ordinal, refusal.reason(), 1, text);
    }

    /// Adds the series that [`Sink::find`] missed last. A series that the sender may not write fails the request if it
    /// comes from a point, and is skipped otherwise.
    pub(crate) fn add<'l>(
        &mut self,
        labels: impl Iterator<Item = (&'l str, &'l str)>,
        observation: &Observation<'_>,
        origin: Origin<'_>,
    ) -> Added {
        self.ordinal += 1;
        let mut sent: Vec<LabelBytes<'l>> = std::mem::take(&mut self.labels);
        sent.extend(labels.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        let was_forbidden = self.splitting.request.forbidden.is_some();
        let added = self.relabel_and_add(&mut sent, observation, origin);
        if !matches!(origin, Origin::Point { .. }) && !was_forbidden {
            self.splitting.request.forbidden = None;
        }
        // Collecting an empty vector into one of the same layout keeps its allocation.
        sent.clear();
        self.labels = sent.into_iter().map(|_| LabelBytes::default()).collect();
        added
    }

    fn relabel_and_add(&mut self, sent: &mut Vec<LabelBytes<'_>>, observation: &Observation<'_>, origin: Origin<'_>) -> Added {
        let (relabel, count) = (self.splitting.rules.relabel, sent.len());
        let texts = if relabel.is_empty() { None } else { texts_of(sent, count) };
        let Some(relabelled) = texts.as_deref().map_or(Some(Relabelled::Unchanged), |texts| relabel.apply(texts)) else {
            self.splitting.request.refuse(self.ordinal, Refusal::RelabelGrowth, 1, sent);
            self.splitting.request.exemplars_dropped += observation.exemplars.len() as u32;
            return Added::No;
        };
        match relabelled {
            Relabelled::Dropped => {
                self.splitting.learn(self.ordinal, self.splitting.lookup.as_ref().and_then(Lookup::entry_of_dropped));
                self.splitting.request.drop_series(observation.contents());
                Added::No
            }
            Relabelled::Unchanged => self.shorten_and_add(sent, observation, origin),
            Relabelled::Changed(edited) => {
                let mut after = bytes_of(&edited.labels());
                let renamed = metric_name(&after).filter(|name| Some(*name) != metric_name(sent)).map(<[u8]>::to_vec);
                if renamed.is_some() {
                    // Metadata belongs to the new name, which the cache does not hold.
                    self.splitting.lookup.iter_mut().for_each(Lookup::forget_missed);
                }
                match (self.shorten_and_add(&mut after, observation, origin), renamed) {
                    (Added::Yes, Some(name)) => Added::As(name),
                    (added, _) => added,
                }
            }
        }
    }

    /// Values are shortened after relabeling, so that rules see them whole and can drop them.
    fn shorten_and_add(&mut self, labels: &mut Vec<LabelBytes<'_>>, observation: &Observation<'_>, origin: Origin<'_>) -> Added {
        let values = shortened_values(labels, self.splitting.rules.admit, origin);
        if values.is_empty() {
            return self.admit_and_add(labels, observation);
        }
        if matches!(origin, Origin::TargetInfo) {
            // A series in the cache gives no warning. Keeping one series of a resource out of it costs little.
            self.splitting.lookup.iter_mut().for_each(Lookup::forget_missed);
        }
        let added = self.admit_and_add(&mut with_values(labels, &values), observation);
        let warnings = &mut self.splitting.request.findings.warnings;
        for (at, value) in &values {
            if matches!(added, Added::No) || warnings.len() == REFUSALS_LISTED_MAX {
                break;
            }
            let (name, bytes) = (quote(&String::from_utf8_lossy(labels[*at].0)), labels[*at].1.len());
            let warning = format!("the value of label {name} is too long, and is shortened from {bytes} to {} bytes", value.len());
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        added
    }

    /// Selects the series that is stored for the sorted labels `sent`, with any value of the label `varying`. Returns `None` if such a
    /// series is dropped or rejected.
    pub(crate) fn selector(&self, sent: &[(&str, &str)], varying: Option<&'static str>, origin: Origin<'_>) -> Option<Selector> {
        let rules = self.splitting.rules;
        let relabelled = rules.relabel.apply(sent)?;
        let whole = match &relabelled {
            Relabelled::Dropped => return None,
            Relabelled::Unchanged => bytes_of(sent),
            Relabelled::Changed(edited) => bytes_of(&edited.labels()),
        };
        let values = shortened_values(&whole, rules.admit, origin);
        let mut stored = with_values(&whole, &values);
        admit_labels(&mut stored, whole.len(), rules.admit).ok()?;
        let twin = rules.take_twin(&mut stored);
        let replica = twin.map(|(_, replica)| replica.to_owned());
        let count = stored.len();
        let texts = texts_of(&mut stored, count)?;
        let varying = varying.filter(|varying| texts.iter().any(|(name, _)| name == varying));
        Some(Selector { labels: Labels::from_sorted(texts.into_iter().filter(|(name, _)| Some(*name) != varying)), varying, replica })
    }

    /// Notes a point whose series must be looked up and ended.
    pub(crate) fn end(&mut self, ending: Ending) {
        if !ending.selectors.is_empty() {
            self.splitting.request.findings.endings.push(ending);
        }
    }

    fn admit_and_add(&mut self, labels: &mut Vec<LabelBytes<'_>>, observation: &Observation<'_>) -> Added {
        let (splitting, count) = (&mut self.splitting, labels.len());
        let Some(twin) = splitting.admit(self.ordinal, labels, count, 1) else {
            splitting.request.exemplars_dropped += observation.exemplars.len() as u32;
            return Added::No;
        };
        let series = splitting.identify(self.scratch, self.ordinal, labels, twin);
        if let Some(refusal) = splitting.observe(&series, observation) {
            splitting.request.refuse(self.ordinal, refusal, 1, labels);
        }
        Added::Yes
    }

    /// Rejects `points` that produce no series.
    pub(crate) fn refuse(&mut self, reason: &'static str, points: u32, text: impl FnOnce() -> String) {
        self.ordinal += 1;
        self.splitting.request.refuse_for(self.ordinal, reason, points, text);
    }

    /// Counts exemplars that cannot be stored.
    pub(crate) fn drop_exemplars(&mut self, count: u32) {
        self.splitting.request.exemplars_dropped += count;
    }

    /// Adds metadata for the family of the series `name`; `name` is the family itself unless `is_series_name`.
    pub(crate) fn describe(&mut self, name: &[u8], is_series_name: bool, kind: MetricKind, help: &str, unit: &str) {
        let family = if is_series_name { super::family_of(name, kind) } else { name };
        let Ok(family) = std::str::from_utf8(family) else { return };
        let Some(metadata) = (FamilyMetadata { family, kind, help, unit }).bounded() else { return };
        self.metadata_bytes += family.len() + metadata.help.len() + metadata.unit.len() + 8;
        if self.metadata_bytes <= METADATA_BYTES_MAX {
            self.splitting.parts.metadata(&metadata, xxh3_64_with_seed(family.as_bytes(), self.splitting.rules.hash_key));
            self.splitting.request.metadata += 1;
        }
    }
}

impl Observation<'_> {
    fn contents(&self) -> Contents {
        let histograms = u32::from(matches!(self.record.value, Value::Histogram(_)));
        Contents { samples: 1 - histograms, histograms, exemplars: self.exemplars.len() as u32 }
    }
}

impl Splitting<'_, '_> {
    /// Adds the observation of an admitted series to its part.
    #[inline]
    pub(super) fn observe(&mut self, series: &Identified<'_>, observation: &Observation<'_>) -> Option<Refusal> {
        let Observation { record, exemplars, exemplar_labels } = observation;
        self.request.series += 1;
        let mut adding = Adding { series, current: None, refused: None };
        let Some(part) = self.place(&mut adding, Sample { timestamp_ms: record.timestamp_ms, value: 0.0 }) else {
            self.request.exemplars_dropped += exemplars.len() as u32;
            return adding.refused.map(|(refusal, _)| refusal);
        };
        let rows = self.parts.rows(part);
        match *record {
            Record { timestamp_ms, start_ms: 0, value: Value::Float(value) } => rows.sample(Sample { timestamp_ms, value }),
            _ => rows.record(record),
        }
        for PointExemplar { timestamp_ms, value, labels } in *exemplars {
            rows.exemplar(&Exemplar { timestamp_ms: *timestamp_ms, value: *value, labels: &exemplar_labels[labels.clone()] });
        }
        None
    }
}
