//! Splits a request into one buffer of rows for each shard.

mod budget;
mod exemplars;
mod expected;
mod labels;
mod parts;
mod request;
mod rules;
mod scrape;
mod scratch;
mod shorten;
pub(crate) mod sink;

use crate::admit::{Refusal, admit_labels, series_text};
use crate::decode::{
    BadHistogram, BodyLimits, DecodeError, LabelBytes, RawSeries, Samples, SeriesBody, SeriesMetadata, SeriesReader, SnappyBuffer, Version,
    WriteRequestReader,
};
use crate::known::{Entry, Lookup, SymbolHashes};
pub use db_client::write::RuleSample;
pub(crate) use exemplars::encode_labels;
use labels::{as_stored, family_of, may_write, metric_name, unfit};
pub(crate) use labels::{bytes_of, texts_of};
use model::Sample;
use model::replicas::cluster_of_operator_shard;
use parking_lot::Mutex;
pub use parts::ShardWrite;
use parts::{Adding, Identified, OpenParts};
use relabel::Relabelled;
pub use request::{Contents, Findings, RELABEL, SplitRequest, SplitRules};
pub(crate) use rules::split_rule_samples;
use scratch::Scratch;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::metadata::FamilyMetadata;
use tsdb::record::{Record, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Idle splitters that keep their buffers.
const SPLITTERS_KEPT: usize = 8;

/// Splits requests one after another, reusing its buffers. One for each worker.
#[derive(Debug, Default)]
pub struct Splitter {
    snappy: SnappyBuffer,
    scratch: Scratch,
}

/// Splitters between requests.
#[derive(Debug, Default)]
pub struct Splitters {
    idle: Mutex<Vec<Splitter>>,
}

impl Splitters {
    /// Lends a splitter to `work`.
    pub fn with<T>(&self, work: impl FnOnce(&mut Splitter) -> T) -> T {
        let mut splitter = self.idle.lock().pop().unwrap_or_default();
        let result = work(&mut splitter);
        let mut idle = self.idle.lock();
        if idle.len() < SPLITTERS_KEPT && splitter.snappy.may_be_kept() {
            idle.push(splitter);
        }
        result
    }
}

impl Splitter {
    /// Decodes, validates and splits the body of one request. Nothing is written before the whole body has been read.
    ///
    /// # Errors
    /// The body as a whole is refused; series that are refused by themselves are in [`SplitRequest::rejected`].
    pub fn split(
        &mut self,
        version: Version,
        body: &[u8],
        limits: &BodyLimits,
        rules: &SplitRules<'_>,
    ) -> Result<SplitRequest, DecodeError> {
        let decoded = self.snappy.decode(body, limits)?;
        split_decoded(&mut self.scratch, version, decoded, rules)
    }

    /// As [`Splitter::split`], for a body that is decompressed already.
    ///
    /// # Errors
    /// [`DecodeError::Protobuf`].
    pub fn split_decoded(&mut self, version: Version, decoded: &[u8], rules: &SplitRules<'_>) -> Result<SplitRequest, DecodeError> {
        split_decoded(&mut self.scratch, version, decoded, rules)
    }
}

fn split_decoded(scratch: &mut Scratch, version: Version, decoded: &[u8], rules: &SplitRules<'_>) -> Result<SplitRequest, DecodeError> {
    let key = scratch.begin(rules);
    let mut reader = WriteRequestReader::of(version, decoded)?;
    let symbols = reader.symbols();
    let mut hashes = std::mem::take(&mut scratch.symbol_hashes);
    let known = rules.usable_cache().filter(|_| version == Version::V1 || hashes.hash(&key, &symbols));
    let mut splitting = Splitting::new(rules, decoded.len(), known.map(|known| known.lookup(&key)), version, symbols);
    let mut ordinal = 0u32;
    while let Some(raw) = reader.next_raw()? {
        if !splitting.expected(ordinal, &raw) {
            match splitting.find(&raw, &mut hashes) {
                Some((known, samples)) if known.is_dropped() => {
                    splitting.request.drop_series(Contents { samples: samples.len() as u32, ..Contents::default() });
                }
                Some((known, samples)) => {
                    if let Some((refusal, lost)) = splitting.known(ordinal, known, samples) {
                        let labels = reader.read(raw)?.labels;
                        let text = || as_stored(labels, rules, |labels| refusal.text(labels));
                        splitting.request.refuse_for(ordinal, refusal.reason(), lost, text);
                    }
                }
                None => splitting.series(scratch, ordinal, reader.read(raw)?)?,
            }
        }
        ordinal = ordinal.saturating_add(1);
        if ordinal.is_multiple_of(budget::CHECK_SERIES) {
            splitting.check_budget()?;
        }
    }
    // Metadata of version 1 belongs to no series, so a label scope cannot be checked for it.
    for metadata in reader.metadata().iter().filter(|_| rules.required.is_empty()) {
        splitting.family(metadata.family, metadata.says);
    }
    splitting.require_budget()?;
    let request = splitting.finish(rules.hash_key);
    (scratch.known_key, scratch.symbol_hashes) = (Some(key), hashes);
    Ok(request)
}

/// The state of one request while it is split.
struct Splitting<'g, 'b> {
    parts: OpenParts<'g>,
    request: SplitRequest,
    /// The last metadata of each metric family.
    families: BTreeMap<Cow<'b, str>, SeriesMetadata<'b>>,
    /// What they take, here and in the parts.
    family_bytes: usize,
    /// Of the rows that were only measured.
    discarded_bytes: usize,
    rules: &'g SplitRules<'g>,
    lookup: Option<Lookup<'g>>,
    version: Version,
    symbols: Arc<[&'b [u8]]>,
    exemplar_labels: Vec<LabelBytes<'b>>,
    exemplar_region: Vec<u8>,
    /// The metric name and the metadata of the last cached series.
    said: (u64, &'b [u8]),
    /// The HA replica of the last cached series: its number in the series cache, and in this request.
    twin: (u32, u32),
}

impl<'g, 'b> Splitting<'g, 'b> {
    fn new(rules: &'g SplitRules<'g>, body_bytes: usize, lookup: Option<Lookup<'g>>, version: Version, symbols: Arc<[&'b [u8]]>) -> Self {
        Self {
            parts: OpenParts::new(rules.generations, body_bytes),
            request: SplitRequest::default(),
            families: BTreeMap::new(),
            family_bytes: 0,
            discarded_bytes: 0,
            rules,
            lookup,
            version,
            symbols,
            exemplar_labels: Vec::new(),
            exemplar_region: Vec::new(),
            said: (0, &[]),
            twin: (0, 0),
        }
    }

    /// Looks a series up in the series cache, and records its metadata.
    fn find(&mut self, raw: &RawSeries<'b>, hashes: &mut SymbolHashes) -> Option<(Entry, Samples<'b>)> {
        let lookup = self.lookup.as_mut()?;
        if self.version == Version::V1 {
            return lookup.find(raw);
        }
        let (known, series, metric) = lookup.find_referring(raw, hashes)?;
        // The series of a metric are usually adjacent and have the same metadata.
        let says = (metric, series.metadata_bytes());
        if says != self.said && !known.is_dropped() {
            let metadata = series.metadata(&self.symbols)?;
            let name = usize::try_from(metric).ok().and_then(|metric| self.symbols.get(metric)).copied();
            if let (Some(metadata), Some(name)) = (metadata, name) {
                self.family(family_of(name, metadata.kind), metadata);
            }
            self.said = says;
        }
        Some((known, series.samples))
    }

    /// Adds a cached series. Returns the first error and the number of rejected samples.
    fn known(&mut self, ordinal: u32, known: Entry, samples: Samples<'_>) -> Option<(Refusal, u32)> {
        self.request.series += 1;
        let twin = if known.twin == self.twin.0 { self.twin.1 } else { self.twin_of_known(known.twin) };
        let identified = Identified { ordinal, fp128: known.fp128, placement: known.placement, region: &[], twin };
        let mut adding = Adding { series: &identified, current: None, refused: None };
        self.samples(&mut adding, samples);
        adding.refused
    }

    /// Converts the number of an HA replica in the series cache to its number in this request.
    fn twin_of_known(&mut self, number: u32) -> u32 {
        let twin = self.lookup.as_ref().and_then(|lookup| lookup.twin(number));
        let own = twin.and_then(|twin| self.request.twins.adopt(twin)).unwrap_or(0);
        self.twin = (number, own);
        own
    }

    fn samples(&mut self, adding: &mut Adding<'_>, samples: Samples<'_>) {
        for sample in samples {
            if let Some(part) = self.place(adding, sample) {
                self.parts.rows(part).sample(sample);
            }
        }
    }

    fn series(&mut self, scratch: &mut Scratch, ordinal: u32, series: SeriesReader<'_, 'b>) -> Result<(), DecodeError> {
        let SeriesReader { labels, label_count, refs, metadata, body } = series;
        // Each exemplar counts as dropped until it is in a part, whatever refuses its series on the way.
        self.request.exemplars_dropped += body.exemplars as u32;
        if let Err(error) = refs {
            let lost = body.sample_count();
            self.request.refuse_for(ordinal, "label_invalid", lost, || format!("parsing labels for series: {error}"));
            return Ok(());
        }
        let texts = if self.rules.relabel.is_empty() { None } else { texts_of(labels, label_count) };
        let Some(relabelled) = texts.as_deref().map_or(Some(Relabelled::Unchanged), |texts| self.rules.relabel.apply(texts)) else {
            self.request.refuse(ordinal, Refusal::RelabelGrowth, body.sample_count(), labels);
            return Ok(());
        };
        match relabelled {
            Relabelled::Dropped => {
                self.learn(ordinal, self.lookup.as_ref().and_then(Lookup::entry_of_dropped));
                let (samples, histograms, exemplars) = (body.samples.len() as u32, body.histograms as u32, body.exemplars as u32);
                self.request.exemplars_dropped -= exemplars;
                self.request.drop_series(Contents { samples, histograms, exemplars });
            }
            Relabelled::Unchanged => {
                if self.labelled(scratch, ordinal, labels, label_count, &body, metadata.is_some())?
                    && let Some((metadata, name)) = metadata.zip(metric_name(labels))
                {
                    self.family(family_of(name, metadata.kind), metadata);
                }
            }
            Relabelled::Changed(edited) => {
                let mut after = bytes_of(&edited.labels());
                let count = after.len();
                if self.version == Version::V2 && metric_name(&after) != metric_name(labels) {
                    // The metadata belongs to the new name, which a cache entry does not hold.
                    self.lookup.iter_mut().for_each(Lookup::forget_missed);
                }
                if self.labelled(scratch, ordinal, &mut after, count, &body, metadata.is_some())?
                    && let Some((metadata, name)) = metadata.zip(metric_name(&after))
                    && let Ok(family) = std::str::from_utf8(family_of(name, metadata.kind))
                {
                    self.keep_family(Cow::Owned(family.to_owned()), metadata);
                }
            }
        }
        Ok(())
    }

    /// Adds a series after relabeling. Returns whether it was admitted.
    fn labelled(
        &mut self,
        scratch: &mut Scratch,
        ordinal: u32,
        labels: &mut Vec<LabelBytes<'_>>,
        label_count: usize,
        body: &SeriesBody<'b>,
        has_metadata: bool,
    ) -> Result<bool, DecodeError> {
        let Some(twin) = self.admit(ordinal, labels, label_count, body.sample_count()) else { return Ok(false) };
        if self.version == Version::V2
            && let Some(text) = unfit(body, has_metadata)
        {
            self.request.refuse_for(ordinal, "series_invalid", body.sample_count(), || format!("{text} {}", series_text(labels)));
            return Ok(false);
        }
        self.request.series += 1;
        let identified = self.identify(scratch, ordinal, labels, twin);
        let mut adding = Adding { series: &identified, current: None, refused: None };
        if body.samples.has_starts {
            for (sample, start_ms) in Samples::with_starts(body) {
                self.record(&mut adding, Record { timestamp_ms: sample.timestamp_ms, start_ms, value: Value::Float(sample.value) });
            }
        } else {
            self.samples(&mut adding, body.samples.clone());
        }
        if body.histograms > 0 {
            self.histograms(&mut adding, body, labels)?;
            self.check_budget()?;
        }
        if body.exemplars > 0 {
            self.exemplars(&adding, body)?;
            self.check_budget()?;
        }
        if let Some((refusal, lost)) = adding.refused {
            self.request.refuse(ordinal, refusal, lost, labels);
        }
        self.said = (0, &[]);
        Ok(true)
    }

    /// Validates the labels, removes the HA replica label and applies the sender's policy. Returns the number of the HA replica, or `None`
    /// if the series is rejected.
    fn admit(&mut self, ordinal: u32, labels: &mut Vec<LabelBytes<'_>>, label_count: usize, samples: u32) -> Option<u32> {
        if let Err(refusal) = admit_labels(labels, label_count, self.rules.admit) {
            self.request.refuse(ordinal, refusal, samples, labels);
            return None;
        }
        let twin = self.twin_of(labels);
        if !may_write(self.rules.required, labels) {
            self.request.forbidden.get_or_insert_with(|| series_text(labels));
            return None;
        }
        Some(twin)
    }

    /// Hashes the labels of an admitted series, and notes it for the series cache.
    fn identify<'s>(&mut self, scratch: &'s mut Scratch, ordinal: u32, labels: &[LabelBytes<'_>], twin: u32) -> Identified<'s> {
        let identified = Identified { twin, ..scratch.identify(ordinal, labels) };
        let missed = self.lookup.as_ref().and_then(|lookup| lookup.entry_of_missed(identified.fp128, identified.placement, twin));
        self.learn(ordinal, missed);
        let was_routed = missed.is_some() && self.lookup.as_ref().is_some_and(|lookup| lookup.was_routed(identified.fp128));
        if was_routed { Identified { region: &[], ..identified } } else { identified }
    }

    /// Removes the HA replica label, and returns the number of the replica, or 0 if there is none.
    fn twin_of(&mut self, labels: &mut Vec<LabelBytes<'_>>) -> u32 {
        let Some((cluster, replica)) = self.rules.take_twin(labels) else { return 0 };
        let of_shard = self.rules.separates_operator_shards.then(|| cluster_of_operator_shard(cluster, replica)).flatten();
        self.request.twins.number(of_shard.as_deref().unwrap_or(cluster), replica).unwrap_or_else(|| {
            // With too many HA replicas, the series is accepted without deduplication, and is not cached.
            self.lookup.iter_mut().for_each(Lookup::forget_missed);
            0
        })
    }

    /// The part that a sample goes to; `None` if it is refused.
    fn place(&mut self, adding: &mut Adding<'_>, sample: Sample) -> Option<usize> {
        match self.parts.place(adding, sample, self.rules.admit) {
            Ok(part) => {
                self.request.samples += 1;
                Some(part)
            }
            Err(refusal) => {
                adding.refused = Some(adding.refused.map_or((refusal, 1), |(first, lost)| (first, lost + 1)));
                None
            }
        }
    }

    fn record(&mut self, adding: &mut Adding<'_>, record: Record) {
        if let Some(part) = self.place(adding, Sample { timestamp_ms: record.timestamp_ms, value: 0.0 }) {
            self.parts.rows(part).record(&record);
        }
    }

    fn histograms(&mut self, adding: &mut Adding<'_>, body: &SeriesBody<'b>, labels: &[LabelBytes<'_>]) -> Result<(), DecodeError> {
        let mut bad: Option<(BadHistogram, u32)> = None;
        body.each_histogram(|histogram| {
            let (timestamp_ms, start_ms) = (histogram.timestamp_ms, histogram.start_ms);
            match histogram.checked() {
                Ok(_) if self.is_part_over_budget(adding) => {}
                Ok(histogram) => self.record(adding, Record { timestamp_ms, start_ms, value: Value::Histogram(Arc::new(histogram)) }),
                Err(error) => bad = Some(bad.take().map_or((error, 1), |(first, lost)| (first, lost + 1))),
            }
        })?;
        if let Some((error, lost)) = bad {
            let text = || format!("{error} for series {}", series_text(labels));
            self.request.refuse_for(adding.series.ordinal, "histogram_invalid", lost, text);
        }
        Ok(())
    }

    fn family(&mut self, family: &'b [u8], says: SeriesMetadata<'b>) {
        if let Ok(family) = std::str::from_utf8(family) {
            self.keep_family(Cow::Borrowed(family), says);
        }
    }

    fn finish(mut self, hash_key: u64) -> SplitRequest {
        for (family, says) in std::mem::take(&mut self.families) {
            let (Ok(help), Ok(unit)) = (std::str::from_utf8(says.help), std::str::from_utf8(says.unit)) else { continue };
            if let Some(metadata) = (FamilyMetadata { family: &family, kind: says.kind, help, unit }).bounded() {
                self.parts.metadata(&metadata, xxh3_64_with_seed(family.as_bytes(), hash_key));
                self.request.metadata += 1;
            }
        }
        self.request.oldest_ms = self.parts.oldest_ms();
        self.request.parts = self.parts.finish(&self.request.twins);
        self.request
    }
}

#[cfg(test)]
mod tests;
