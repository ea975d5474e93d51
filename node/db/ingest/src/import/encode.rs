//! Turns decoded series into batches: relabels and validates them, applies retention, and places them by day and generation.

use super::ImportError;
use crate::admit::{AdmitLimits, admit_labels};
use crate::decode::{BUCKETS_MAX, BadHistogram};
use crate::split::bytes_of;
use crate::twins;
use base::scope::Scope;
use bytes::Bytes;
use cluster::view::Workspace;
use db_client::import_summary::{RETENTION_RULE, Summary, TOO_OLD, message};
use exchange::json_lines::SECONDS;
use meta::retention::RetentionRule;
use model::generation::GenerationList;
use model::hash::{Identifier, Identity};
use model::histogram::CounterResetHint;
use model::limits::FUTURE_MS_MAX;
use model::sample::is_stale;
use model::{FloatHistogram, Labels, Matcher, Sample, ShardId, Timestamp};
use relabel::{Relabel, Relabelled};
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::chunk::{PageCoder, Samples};
use tsdb::import::{BatchWriter, HaReplica, Run};
use tsdb::record::{Record, Value};
use tsdb::rows::push_label;
use tsdb::store::Day;
use tsdb::verdict::Refusal;

/// Bytes of batches after which a step ends.
const STEP_BYTES: usize = 2 << 20;
/// [`Run::weight`] after which a step ends, whatever became of the samples.
const STEP_WEIGHT: usize = 4 << 20;
/// The weight of a series besides its samples.
const SERIES_WEIGHT: usize = 64;
/// How far beyond the limit for future samples the router leaves the decision to the shard's clock.
const FUTURE_MARGIN_MS: i64 = 3_600_000;

/// What one step is encoded by.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) workspace: Arc<Workspace>,
    pub(super) scope: Scope,
    /// Whether the samples are the backlog of a sender, which destinations get as they get live samples.
    pub(super) is_backlog: bool,
    /// The name of the HA replica that all series come from.
    pub(super) ha_replica: Option<Arc<str>>,
    pub(super) now_ms: Timestamp,
    /// The time that a majority has reached. Only this expires samples under the workspace's retention (`invariants.md` C5).
    pub(super) confirmed_ms: Option<Timestamp>,
}

/// A batch with its destination.
#[derive(Debug)]
pub(super) struct Routed {
    pub(super) shard: ShardId,
    pub(super) generation: u64,
    pub(super) batch: Bytes,
    /// The settings that it was encoded by.
    pub(super) workspace: Arc<Workspace>,
}

/// The result of a step.
#[derive(Debug)]
pub(super) struct Encoded {
    pub(super) batches: Vec<Routed>,
    /// The samples that are in no batch.
    pub(super) summary: Summary,
}

/// What becomes of the samples of a series.
#[derive(Debug)]
pub(super) enum Fate {
    /// With the HA replica that scraped it, if any.
    Kept(Labels, Option<HaReplica>),
    Dropped,
    Refused {
        reason: &'static str,
        text: String,
    },
}

/// Encodes one step of an import.
pub(super) struct Encoder<'a> {
    plan: &'a Plan,
    generations: &'a GenerationList,
    relabel: &'a Relabel,
    admit: AdmitLimits,
    /// Sorted by days, so the first match is the shortest.
    rules: Vec<(&'a RetentionRule, Vec<Matcher>)>,
    identifier: Identifier,
    coder: PageCoder,
    writers: BTreeMap<(Day, u64, ShardId), BatchWriter>,
    pub(super) summary: Summary,
    bytes: usize,
    weight: usize,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(plan: &'a Plan) -> Result<Self, ImportError> {
        let Workspace { record, generations, relabel } = &*plan.workspace;
        let generations = generations.as_ref().map_err(ImportError::unavailable)?;
        let retained_ms = plan.confirmed_ms.map_or(0, |now_ms| now_ms.saturating_sub(record.limits.retention_ms));
        let in_effect = record.service.retention_rules.iter().filter(|record| !record.rule.is_pending(plan.now_ms));
        let rules = in_effect.map(|record| record.rule.compile().map(|matchers| (&record.rule, matchers)));
        let mut rules = rules.collect::<Result<Vec<_>, _>>().map_err(ImportError::unavailable)?;
        rules.sort_by_key(|(rule, _)| rule.days);
        Ok(Self {
            plan,
            generations,
            relabel: relabel.get().map_err(ImportError::unavailable)?,
            admit: AdmitLimits { allows_tenant_id: true, ..AdmitLimits::of(&record.quotas, retained_ms.max(generations.from_ms()).max(0)) },
            rules,
            identifier: Identifier::new(record.placement_key),
            coder: PageCoder::default(),
            writers: BTreeMap::new(),
            summary: Summary::default(),
            bytes: 0,
            weight: 0,
        })
    }

    /// Whether the step should end.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= STEP_BYTES || self.weight >= STEP_WEIGHT
    }

    /// Counts input, so that a step ends in bounded time even if the input has no samples.
    pub(super) fn count_input(&mut self, bytes: usize) {
        self.weight += bytes / 16;
    }

    /// Relabels and validates the labels of a series, as the write path does. `is_internal` skips relabel rules and the label policy.
    pub(super) fn admit(&self, labels: &mut Vec<(&str, &str)>, is_internal: bool) -> Result<Fate, ImportError> {
        labels.sort_by_key(|(name, _)| *name);
        let is_sound = labels.is_sorted_by(|a, b| a.0 < b.0) && labels.first().is_none_or(|(name, _)| !name.is_empty());
        if is_sound {
            labels.retain(|(_, value)| !value.is_empty());
        }
        let relabelled = if is_sound && !is_internal { self.relabel.apply(labels) } else { Some(Relabelled::Unchanged) };
        let Some(relabelled) = relabelled else {
            let refusal = crate::admit::Refusal::RelabelGrowth;
            return Ok(Fate::Refused { reason: refusal.reason(), text: refusal.text(&bytes_of(labels)) });
        };
        let mut stored = match &relabelled {
            Relabelled::Dropped => return Ok(Fate::Dropped),
            Relabelled::Unchanged => bytes_of(labels),
            Relabelled::Changed(edited) => bytes_of(&edited.labels()),
        };
        let count = stored.len();
        if let Err(refusal) = admit_labels(&mut stored, count, &self.admit) {
            return Ok(Fate::Refused { reason: refusal.reason(), text: refusal.text(&stored) });
        }
        let follows_twins = !is_internal && self.plan.workspace.record.service.ingest.ha_deduplication;
        let twin = if follows_twins { twins::take_from(&mut stored) } else { None };
        let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
        let labels = Labels::from_sorted(stored.iter().map(|(name, value)| (text(name), text(value))));
        if !is_internal {
            self.check_scope(&labels)?;
        }
        Ok(Fate::Kept(labels, self.replica_of(twin)))
    }

    /// Refuses a series that the label policy does not allow.
    pub(super) fn check_scope(&self, labels: &Labels) -> Result<(), ImportError> {
        let scope = &self.plan.scope;
        if scope.is_all() || scope.sets().iter().any(|set| matches_all(set, labels)) {
            return Ok(());
        }
        let series = crate::admit::series_text(&bytes_of(&labels.iter().collect::<Vec<_>>()));
        Err(ImportError::Forbidden { series, scope: scope.to_string() })
    }

    /// Returns the HA replica of a series whose labels have named this cluster and replica, or none.
    pub(super) fn replica_of(&self, twin: Option<(&str, &str)>) -> Option<HaReplica> {
        let key = self.plan.workspace.record.placement_key;
        let id = |name: &str| HaReplica::id(name, key);
        let labeled = twin.map(|(cluster, replica)| HaReplica { cluster: Some(HaReplica::cluster_id(cluster, key)), replica: id(replica) });
        labeled.or_else(|| Some(HaReplica { cluster: None, replica: id(self.plan.ha_replica.as_deref()?) }))
    }

    /// Takes samples of a series in any order, and leaves `samples` empty.
    pub(super) fn add(&mut self, fate: &Fate, samples: &mut Samples) {
        let count = samples.ts.len() + samples.records.len();
        self.weight += SERIES_WEIGHT + samples.ts.len() + Run::Records(&samples.records).weight();
        match fate {
            Fate::Dropped => self.summary.dropped += count as u64,
            Fate::Refused { reason, text } => self.summary.refuse(reason, count, || text.clone()),
            Fate::Kept(labels, replica) if samples.records.is_empty() && samples.ts.is_sorted_by(|a, b| a < b) => {
                let run = self.retained(labels, Run::Floats(&samples.ts, &samples.values));
                self.place(labels, *replica, run);
            }
            Fate::Kept(labels, replica) => self.add_records(labels, *replica, samples),
        }
        samples.clear();
    }

    /// The general case of [`Encoder::add`]. The first sample of a timestamp wins.
    fn add_records(&mut self, labels: &Labels, replica: Option<HaReplica>, samples: &mut Samples) {
        let floats = samples.ts.iter().zip(&samples.values).map(|(t, value)| Record::float(Sample { timestamp_ms: *t, value: *value }));
        let mut records: Vec<Record> = floats.collect();
        for record in samples.records.drain(..) {
            let timestamp_ms = record.timestamp_ms;
            match checked(record) {
                Ok(record) => records.push(record),
                Err(error) => {
                    self.summary.refuse("histogram_invalid", 1, || format!("timestamp {timestamp_ms} of series {labels}: {error}"))
                }
            }
        }
        records.sort_by_key(|record| record.timestamp_ms);
        let Run::Records(retained) = self.retained(labels, Run::Records(&records)) else { return };
        let mut unique: Vec<Record> = Vec::with_capacity(retained.len());
        for record in retained {
            match unique.last().filter(|last| last.timestamp_ms == record.timestamp_ms) {
                None => unique.push(record.clone()),
                Some(last) if is_same(&last.value, &record.value) => self.summary.present += 1,
                Some(_) => self.summary.conflict(1, || message(Refusal::Duplicate, labels, record.timestamp_ms)),
            }
        }
        self.place(labels, replica, Run::Records(&unique));
    }

    /// Refuses the samples that are too old or too far in the future, and returns the others.
    fn retained<'r>(&mut self, labels: &Labels, run: Run<'r>) -> Run<'r> {
        let first_of = |run: Run<'_>| run.first_ms().unwrap_or_default();
        let (expired, run) = run.split(self.admit.oldest_ms);
        // These get their own reason, because expired samples alone are not an error.
        let in_seconds = expired.split(SECONDS.end).0.split(SECONDS.start).1;
        self.summary.refuse("timestamp_in_seconds", in_seconds.len(), || {
            format!("timestamp {} of series {labels} is in 1970 to 1973: timestamps are in milliseconds, not seconds", first_of(in_seconds))
        });
        self.summary.refuse(TOO_OLD, expired.len() - in_seconds.len(), || message(Refusal::TooOld, labels, first_of(expired)));
        let (run, future) = run.split(self.plan.now_ms.saturating_add(FUTURE_MS_MAX + FUTURE_MARGIN_MS));
        let kind = Refusal::TooFarInFuture;
        self.summary.refuse(kind.reason(), future.len(), || message(kind, labels, first_of(future)));
        let Some((rule, _)) = self.rules.iter().find(|(_, matchers)| matches_all(matchers, labels)) else { return run };
        let (expired, run) = run.split(rule.oldest_ms(self.plan.now_ms));
        self.summary.refuse(RETENTION_RULE, expired.len(), || {
            format!(
                "timestamp {} of series {labels} is older than the {}d of the retention rule {}",
                first_of(expired),
                rule.days,
                rule.selector
            )
        });
        run
    }

    /// Cuts a run where a day or a generation ends, and adds each piece to the batch of its shard.
    fn place(&mut self, labels: &Labels, replica: Option<HaReplica>, mut run: Run<'_>) {
        let (identity, mut encoded): (Identity, _) = (self.identifier.identify(labels), Vec::new());
        labels.iter().for_each(|(name, value)| push_label(&mut encoded, name.as_bytes(), value.as_bytes()));
        while let Some(first_ms) = run.first_ms() {
            let (Some(day), Some(place)) = (Day::of(first_ms), self.generations.shard_of(first_ms, identity.placement)) else {
                let kind = Refusal::TooFarInFuture;
                return self.summary.refuse(kind.reason(), run.len(), || message(kind, labels, first_ms));
            };
            let next_generation_ms = self.generations.as_slice().get(place.index + 1).map_or(Timestamp::MAX, |next| next.from_ms);
            let (piece, rest) = run.split(next_generation_ms.min(day.last_ms() + 1));
            run = rest;
            let create = if self.plan.is_backlog { BatchWriter::for_backlog } else { BatchWriter::new };
            let writer = self.writers.entry((day, place.generation, place.shard)).or_insert_with(|| create(day));
            self.bytes += writer.add_marked(&mut self.coder, identity, &encoded, replica, piece);
        }
    }

    pub(super) fn finish(self) -> Encoded {
        let mut batches = Vec::new();
        for ((_, generation, shard), writer) in self.writers {
            let routed = |batch| Routed { shard, generation, batch, workspace: Arc::clone(&self.plan.workspace) };
            batches.extend(writer.finish().into_iter().map(routed));
        }
        Encoded { batches, summary: self.summary }
    }
}

fn matches_all(matchers: &[Matcher], labels: &Labels) -> bool {
    matchers.iter().all(|matcher| matcher.matches_labels(labels))
}

/// Validates a histogram and brings it into the form in which it is stored.
fn checked(mut record: Record) -> Result<Record, BadHistogram> {
    let Value::Histogram(histogram) = &mut record.value else { return Ok(record) };
    if histogram.is_stale() {
        return Ok(Record::stale_histogram(record.timestamp_ms));
    }
    let FloatHistogram { positive_buckets, negative_buckets, custom_values, positive_spans, negative_spans, .. } = &**histogram;
    let buckets = positive_buckets.len() + negative_buckets.len() + custom_values.len();
    if buckets.max(positive_spans.len() + negative_spans.len()) > BUCKETS_MAX {
        return Err(BadHistogram::TooManyBuckets { buckets });
    }
    histogram.validate()?;
    // This hint is about the previous sample in the source. Here another sample may come between, and the hint would hide a reset.
    if histogram.counter_reset_hint == CounterResetHint::NotReset {
        Arc::make_mut(histogram).counter_reset_hint = CounterResetHint::Unknown;
    }
    Ok(record)
}

fn is_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        (Value::Histogram(a), Value::Histogram(b)) => a.equals(b),
        (Value::Float(float), Value::Histogram(histogram)) | (Value::Histogram(histogram), Value::Float(float)) => {
            is_stale(*float) && histogram.is_stale()
        }
    }
}
