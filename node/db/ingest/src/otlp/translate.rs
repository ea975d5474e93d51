//! Walks the resources, scopes and metrics of a request, and adds their series to a sink.

mod points;
mod series;

use super::attributes::{ATTRIBUTES_BYTES_MAX, Attributes, LabelSet};
use super::exemplars::Exemplars;
use super::names::{NameType, metadata_unit, metric_name};
use super::read::{CUMULATIVE, DELTA, Lists, Metric, Shape, each_message, field_of};
use super::{Invalid, OtlpError, Stop, quoted, recover, utf8};
use crate::decode::wire::Wire;
use crate::split::sink::Sink;
use crate::split::{SplitRequest, SplitRules, Splitter};
use hashbrown::HashTable;
use meta::otlp::{Delta, OtlpSettings};
use model::Timestamp;
use model::histogram::FloatHistogram;
use model::limits::LABELS_BYTES_MAX;
use series::{Base, Member};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;
use tsdb::metadata::MetricKind;
use tsdb::record::{Record, Value};

const SERVICE_NAME: &str = "service.name";
const SERVICE_NAMESPACE: &str = "service.namespace";
const SERVICE_INSTANCE: &str = "service.instance.id";
/// What a resource, scope, metric, rejected point or dropped exemplar costs of the budget, so that empty ones are bounded too.
const MESSAGE_BYTES: usize = 48;
/// The position of `target_info` among the families.
const TARGET_INFO: usize = 0;

/// What a translation depends on beside the request.
#[derive(Clone, Debug)]
pub struct Translation<'s> {
    /// The OTLP settings of the workspace.
    pub settings: &'s OtlpSettings,
    /// Whether all nodes know the [mark](model::sample::mark_delta) of a delta.
    pub marks_deltas: bool,
    /// The timestamps within the windows of the workspace. `target_info` covers the whole time between such points.
    pub accepted_ms: RangeInclusive<Timestamp>,
    /// The oldest timestamp that is stored. Before `accepted_ms`, `target_info` covers only the times of points, which may be months apart.
    pub backlog_from_ms: Timestamp,
    /// The interval between samples of `target_info`.
    pub target_info_step_ms: i64,
    /// Bytes that the series may take.
    pub budget: usize,
}

/// Splits the export request `message`.
///
/// # Errors
/// The message is malformed, or its series exceed the budget.
pub fn translate(
    splitter: &mut Splitter,
    message: &[u8],
    how: &Translation<'_>,
    rules: &SplitRules<'_>,
) -> Result<SplitRequest, OtlpError> {
    let mut points = 0;
    let split = splitter.split_produced(message.len(), rules, |sink| {
        let mut translator = Translator::new(sink, how);
        let walked = each_message(Wire::new(message), 1, |resource| translator.resource(resource));
        points = translator.points;
        match walked {
            Err(Stop::Request(error)) => return Err(error),
            Err(Stop::Points(invalid)) => sink.refuse(invalid.reason(), 0, || invalid.to_string()),
            Ok(()) => {}
        }
        Ok(())
    })?;
    Ok(SplitRequest { points, ..split })
}

/// A translated metric name with its metadata; computed once per request.
#[derive(Debug)]
struct Family<'b> {
    hash: u128,
    name: String,
    kind: MetricKind,
    help: &'b [u8],
    unit: String,
    is_described: bool,
    /// The last name that relabeling gave to one of its series.
    renamed: Vec<u8>,
}

/// What the current resource and scope add to the labels of their points.
#[derive(Debug, Default)]
struct Context {
    /// Promoted resource attributes; those of a point take precedence.
    promoted: LabelSet,
    /// `job` and `instance`.
    identifying: LabelSet,
    /// The `otel_scope_*` labels.
    scope: LabelSet,
    /// The first and last accepted timestamps of the resource's points.
    times_ms: Option<(Timestamp, Timestamp)>,
    /// The first of its older points in each step of `target_info`, by the number of the step.
    backlog_ms: BTreeMap<i64, Timestamp>,
}

impl Context {
    /// Whether a label value comes from the resource or the scope.
    fn has_value(&self, value: &[u8]) -> bool {
        [&self.promoted, &self.identifying, &self.scope].iter().any(|labels| labels.has_value(value))
    }
}

struct Translator<'t, 'g, 'b> {
    sink: &'t mut Sink<'g>,
    how: &'t Translation<'t>,
    settings_hash: u128,
    spent: usize,
    points: u32,
    families: Vec<Family<'b>>,
    family_by_hash: HashTable<usize>,
    context: Context,
    resource_attributes: Attributes<'b>,
    attributes: Attributes<'b>,
    lists: Lists,
    exemplars: Exemplars<'b>,
    histogram: Arc<FloatHistogram>,
    /// The labels that all series of the current point share, if `has_base`.
    base: LabelSet,
    has_base: bool,
    labels: LabelSet,
    hashed: Vec<u8>,
}

impl<'t, 'g, 'b> Translator<'t, 'g, 'b> {
    fn new(sink: &'t mut Sink<'g>, how: &'t Translation<'t>) -> Self {
        let mut settings = DefaultHasher::new();
        how.settings.hash(&mut settings);
        let target_info = Family::new(0, "target_info".to_owned(), MetricKind::Gauge, b"Target metadata", String::new());
        Self {
            settings_hash: sink.hash(&settings.finish().to_le_bytes()),
            sink,
            how,
            spent: 0,
            points: 0,
            families: vec![target_info],
            family_by_hash: HashTable::new(),
            context: Context::default(),
            resource_attributes: Attributes::default(),
            attributes: Attributes::default(),
            lists: Lists::default(),
            exemplars: Exemplars::default(),
            histogram: Arc::default(),
            base: LabelSet::default(),
            has_base: false,
            labels: LabelSet::default(),
            hashed: Vec::new(),
        }
    }

    /// Counts `bytes` against the budget, which bounds both memory and work.
    #[inline]
    fn spend(&mut self, bytes: usize) -> Result<(), Stop> {
        self.spent += bytes;
        if self.spent > self.how.budget { Err(Stop::Request(OtlpError::TooManySeries { limit: self.how.budget })) } else { Ok(()) }
    }

    /// Hashes `parts` under the hash of what contains them.
    fn hash(&mut self, outer: u128, parts: &[&[u8]]) -> u128 {
        self.hashed.clear();
        self.hashed.extend_from_slice(&outer.to_le_bytes());
        parts.iter().for_each(|part| self.hashed.extend_from_slice(&self.sink.hash(part).to_le_bytes()));
        self.sink.hash(&self.hashed)
    }

    fn resource(&mut self, resource_metrics: Wire<'b>) -> Result<(), Stop> {
        self.spend(MESSAGE_BYTES)?;
        let resource = field_of(resource_metrics, 1)?;
        let hash = recover(self.read_resource(resource))?.map(|()| self.hash(self.settings_hash, &[resource.rest()]));
        self.context.times_ms = None;
        self.context.backlog_ms.clear();
        each_message(resource_metrics, 2, |scope_metrics| {
            self.spend(MESSAGE_BYTES)?;
            let hash = match &hash {
                Ok(hash) => recover(self.read_scope(scope_metrics, *hash))?,
                Err(invalid) => Err(invalid.clone()),
            };
            each_message(scope_metrics, 2, |metric| self.metric(metric, &hash))
        })?;
        if let Ok(hash) = hash
            && let Err(invalid) = recover(self.target_info(hash))?
        {
            self.sink.refuse(invalid.reason(), 0, || format!("target_info is not stored: {invalid}"));
        }
        Ok(())
    }

    fn read_resource(&mut self, resource: Wire<'b>) -> Result<(), Stop> {
        self.resource_attributes.read_resource(resource)?;
        // The buffers of ordinary attributes are too small to count.
        self.spend(resource.rest().len().saturating_sub(ATTRIBUTES_BYTES_MAX))?;
        let (attributes, settings) = (&self.resource_attributes, self.how.settings);
        let Context { promoted, identifying, .. } = &mut self.context;
        promoted.clear();
        attributes.set_in(promoted, settings, "", |key| settings.promotes(key))?;
        identifying.clear();
        match (attributes.get(SERVICE_NAMESPACE), attributes.get(SERVICE_NAME)) {
            (Some(namespace), Some(name)) => identifying.set("job", &[namespace, "/", name]),
            (None, Some(name)) => identifying.set("job", &[name]),
            (_, None) => {}
        }
        identifying.set("instance", attributes.get(SERVICE_INSTANCE).as_slice());
        Ok(())
    }

    /// Returns the hash of the resource and the scope.
    fn read_scope(&mut self, scope_metrics: Wire<'b>, resource_hash: u128) -> Result<u128, Stop> {
        self.context.scope.clear();
        if !self.how.settings.promote_scope_metadata {
            return Ok(resource_hash);
        }
        let (scope, schema_url) = (field_of(scope_metrics, 1)?, field_of(scope_metrics, 3)?.rest());
        let name = field_of(scope, 1)?.rest();
        if name.is_empty() {
            return Ok(resource_hash);
        }
        self.attributes.read(scope, 3)?;
        self.attributes.set_in(&mut self.context.scope, self.how.settings, "otel_scope_", |_| true)?;
        let version = field_of(scope, 2)?.rest();
        self.spend(name.len() + version.len() + schema_url.len())?;
        for (label, value) in [("otel_scope_name", name), ("otel_scope_version", version), ("otel_scope_schema_url", schema_url)] {
            self.context.scope.set(label, &[&*utf8(value)]);
        }
        Ok(self.hash(resource_hash, &[scope.rest(), schema_url]))
    }

    fn metric(&mut self, metric: Wire<'b>, scope_hash: &Result<u128, Invalid>) -> Result<(), Stop> {
        self.spend(MESSAGE_BYTES)?;
        let Some(metric) = Metric::read(metric)? else { return Ok(()) };
        self.points += metric.points;
        let (family, scope_hash) = match (&recover(self.family(&metric))?, scope_hash) {
            (Ok(family), Ok(scope_hash)) => (*family, *scope_hash),
            (Err(invalid), _) | (_, Err(invalid)) => {
                self.refuse(&metric, invalid, metric.points);
                return Ok(());
            }
        };
        let hash = self.sink.hash([scope_hash, self.families[family].hash].map(u128::to_le_bytes).as_flattened());
        each_message(metric.data, 1, |point| {
            if let Err(invalid) = recover(self.point(point, &metric, family, hash))? {
                self.spend(MESSAGE_BYTES)?;
                self.refuse(&metric, &invalid, 1);
            }
            Ok(())
        })
    }

    fn refuse(&mut self, metric: &Metric<'_>, invalid: &Invalid, points: u32) {
        self.sink.refuse(invalid.reason(), points, || format!("metric {}: {invalid}", quoted(metric.name)));
    }

    /// Whether each point of the metric is a counter that began at its start time.
    fn is_delta_counter(&self, metric: &Metric<'_>) -> bool {
        metric.temporality == DELTA && self.how.settings.delta != Delta::Store && (metric.is_monotonic || metric.shape != Shape::Sum)
    }

    /// Returns the position of the metric's family.
    fn family(&mut self, metric: &Metric<'b>) -> Result<usize, Stop> {
        let Metric { name, help, unit, shape, temporality, is_monotonic, .. } = *metric;
        match (temporality, self.how.settings.delta) {
            (DELTA, Delta::Auto) if !self.how.marks_deltas => return Err(Invalid::Delta.into()),
            (CUMULATIVE | DELTA, _) => {}
            (other, _) => return Err(Invalid::Temporality(other).into()),
        }
        let hash = self.hash(0, &[name, unit, &[shape as u8, temporality as u8, is_monotonic.into()]]);
        if let Some(known) = self.family_by_hash.find(hash as u64, |at| self.families[*at].hash == hash) {
            return Ok(*known);
        }
        if name.is_empty() || name.len() + unit.len() > LABELS_BYTES_MAX {
            return Err(Invalid::MetricName.into());
        }
        self.spend(2 * size_of::<Family<'_>>() + name.len() + 2 * unit.len())?;
        let (name_type, kind) = match shape {
            Shape::Gauge => (NameType::Gauge, MetricKind::Gauge),
            Shape::Sum if is_monotonic => (NameType::MonotonicSum, MetricKind::Counter),
            Shape::Sum => (NameType::Other, MetricKind::Gauge),
            Shape::Histogram | Shape::Exponential => (NameType::Other, MetricKind::Histogram),
            Shape::Summary => (NameType::Other, MetricKind::Summary),
        };
        let kind = if temporality == DELTA && !self.is_delta_counter(metric) { MetricKind::Unknown } else { kind };
        let (name, unit) = (utf8(name), utf8(unit));
        let name = metric_name(&name, &unit, name_type, self.how.settings.translation_strategy).ok_or(Invalid::MetricName)?;
        let at = self.families.len();
        self.families.push(Family::new(hash, name, kind, help, metadata_unit(&unit)));
        self.family_by_hash.insert_unique(hash as u64, at, |at| self.families[*at].hash as u64);
        Ok(at)
    }

    /// Adds `target_info` for the current resource: from its first point at regular steps, and at its last point.
    fn target_info(&mut self, resource_hash: u128) -> Result<(), Stop> {
        if self.context.times_ms.is_none() && self.context.backlog_ms.is_empty() {
            return Ok(());
        }
        let has_own_labels = self.resource_attributes.iter().any(|(key, _)| !is_identifying(key));
        let is_named = |label| self.context.identifying.has(label) || self.resource_attributes.get(label).is_some_and(|v| !v.is_empty());
        if !has_own_labels || !(is_named("job") || is_named("instance")) {
            return Ok(());
        }
        self.has_base = false;
        self.exemplars.clear();
        let base = Base { hash: resource_hash, family: TARGET_INFO, point: None };
        let step_ms = usize::try_from(self.how.target_info_step_ms).unwrap_or(usize::MAX).max(1);
        let steps = self.context.times_ms.into_iter().flat_map(|(first_ms, last_ms)| (first_ms..last_ms).step_by(step_ms).chain([last_ms]));
        for timestamp_ms in std::mem::take(&mut self.context.backlog_ms).into_values().chain(steps) {
            self.add(&base, Member::Plain, Record { timestamp_ms, start_ms: 0, value: Value::Float(1.0) }, None)?;
        }
        Ok(())
    }
}

impl<'b> Family<'b> {
    fn new(hash: u128, name: String, kind: MetricKind, help: &'b [u8], unit: String) -> Self {
        Self { hash, name, kind, help, unit, is_described: false, renamed: Vec::new() }
    }
}

fn is_identifying(key: &str) -> bool {
    matches!(key, SERVICE_NAME | SERVICE_NAMESPACE | SERVICE_INSTANCE)
}
