//! Reads a body of length-delimited `io.prometheus.client.MetricFamily` messages. Created timestamps are not used.

mod messages;

use super::BodyError;
use super::classic::{Classic, Member};
use super::sink::{Description, EXEMPLARS_MAX, Exposed, Point, Sink};
use crate::decode::wire::{Wire, WireType};
use exchange::text::{Exemplar, float_label};
use messages::{Bucket, Family, Histogram, Metric, each, exemplar, labels, number, quantile, summary};
use model::labels::METRIC_NAME;
use scrape_config::job::SampleRules;
use tsdb::metadata::MetricKind;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Hands the contents of `body` to `sink`. Keys are derived from `seed`.
pub(super) fn read(body: &[u8], settings: &SampleRules, seed: u64, sink: &mut impl Sink) -> Result<(), BodyError> {
    let (mut wire, seed) = (Wire::new(body), xxh3_64_with_seed(b"protobuf", seed));
    while !wire.rest().is_empty() {
        let message = wire.message(0, WireType::Bytes)?;
        let Some(family) = Family::read(message)? else { continue };
        sink.describe(family.name, Description::Help(family.help));
        if !family.unit.is_empty() {
            sink.describe(family.name, Description::Unit(family.unit));
        }
        sink.describe(family.name, Description::Kind(family.kind));
        let seed = xxh3_64_with_seed(family.name.as_bytes(), seed);
        each(message, 4, |metric| Reader { family: &family, metric: Metric::read(metric, family.kind, seed)?, settings, sink }.read())?;
    }
    Ok(())
}

/// Reads the series of one metric.
struct Reader<'a, 's, S> {
    family: &'s Family<'a>,
    metric: Metric<'a>,
    settings: &'s SampleRules,
    sink: &'s mut S,
}

impl<'a, S: Sink> Reader<'a, '_, S> {
    fn read(&mut self) -> Result<(), BodyError> {
        let data = self.metric.data;
        match self.family.kind {
            MetricKind::Histogram | MetricKind::GaugeHistogram => self.histogram(data),
            MetricKind::Summary => {
                let (count, sum) = summary(data)?;
                self.add("_count", None, Exposed::Float(count), &[])?;
                self.add("_sum", None, Exposed::Float(sum), &[])?;
                each(data, 3, |message| {
                    let (quantile, value) = quantile(message)?;
                    self.add("", Some(("quantile", quantile)), Exposed::Float(value), &[])
                })
            }
            kind => {
                let (value, exemplar) = number(data, kind == MetricKind::Counter)?;
                self.add("", None, Exposed::Float(value), exemplar.as_slice())
            }
        }
    }

    fn histogram(&mut self, data: Wire<'a>) -> Result<(), BodyError> {
        let Histogram { count, sum, has_buckets, has_exemplars, native } = Histogram::read(data, self.family.kind)?;
        let SampleRules { native_histograms, always_classic_histograms, convert_classic_histograms, .. } = *self.settings;
        let mut converted = None;
        if let Some(native) = native.filter(|_| native_histograms) {
            self.add("", None, Exposed::Histogram(Box::new(native)), &native_exemplars(data, has_exemplars)?)?;
            if !(always_classic_histograms && has_buckets) {
                return Ok(());
            }
        } else if convert_classic_histograms && self.family.kind == MetricKind::Histogram {
            converted = Some(Classic::default());
        }
        let mut add = |member: Member, value: f64, exemplar: Option<Exemplar<'a>>| {
            if let Some(classic) = converted.as_mut().filter(|_| !matches!(member, Member::Bucket(bound) if bound.is_nan())) {
                classic.add(member, value, exemplar.as_ref())?;
                if !always_classic_histograms {
                    return Ok(());
                }
            }
            let (suffix, label) = match member {
                Member::Count => ("_count", None),
                Member::Sum => ("_sum", None),
                Member::Bucket(bound) => ("_bucket", Some(("le", bound))),
            };
            self.add(suffix, label, Exposed::Float(value), exemplar.as_slice())
        };
        add(Member::Count, count, None)?;
        add(Member::Sum, sum, None)?;
        let mut is_complete = false;
        each(data, 3, |message| {
            let Bucket { bound, count, exemplar } = Bucket::read(message)?;
            if is_complete {
                return Ok(());
            }
            is_complete = bound == f64::INFINITY;
            add(Member::Bucket(bound), count, exemplar)
        })?;
        if !is_complete {
            add(Member::Bucket(f64::INFINITY), count, None)?;
        }
        converted.and_then(Classic::convert).map_or(Ok(()), |(value, exemplars)| self.add("", None, value, &exemplars))
    }

    /// Adds a sample of the series whose name ends in `suffix`, and which has one more `label`.
    fn add(&mut self, suffix: &str, label: Option<(&str, f64)>, value: Exposed, exemplars: &[Exemplar<'_>]) -> Result<(), BodyError> {
        // The suffixes differ in length, and the suffix decides the name of the label.
        let mut variant = [0; 10];
        variant[..2].copy_from_slice(&[suffix.len() as u8, u8::from(label.is_some())]);
        variant[2..].copy_from_slice(&label.map_or(0.0, |(_, number)| number).to_le_bytes());
        let key = xxh3_64_with_seed(&variant, self.metric.key);
        let series = match self.sink.find(key) {
            Some(series) => series,
            None => {
                let (name, label) = ([self.family.name, suffix].concat(), label.map(|(name, number)| (name, float_label(number))));
                let mut pairs = labels(self.metric.message)?;
                pairs.push((METRIC_NAME, &name));
                pairs.extend(label.as_ref().map(|(name, value)| (*name, value.as_str())));
                pairs.sort_unstable();
                self.sink.learn(key, 0, &pairs)?
            }
        };
        self.sink.add(series, Point { value, timestamp_ms: self.metric.timestamp_ms, exemplars })
    }
}

/// The exemplars with a timestamp: the histogram's own if it has any, else those of its classic buckets.
fn native_exemplars(data: Wire<'_>, has_own: bool) -> Result<Vec<Exemplar<'_>>, BodyError> {
    let mut exemplars = Vec::new();
    each(data, if has_own { 16 } else { 3 }, |message| {
        let found = if has_own { exemplar(message)? } else { Bucket::read(message)?.exemplar };
        let has_room = exemplars.len() < EXEMPLARS_MAX;
        exemplars.extend(found.filter(|exemplar| has_room && exemplar.timestamp_ms.is_some()));
        Ok(())
    })?;
    Ok(exemplars)
}
