//! From the labels that a target exposes to those that are stored: the target's labels, metric relabeling, the job's limits, external
//! labels, and the workspace's rules and limits, in this order.

use super::catalog::{Fate, Stored};
use super::label_store::LabelWriter;
use super::{BodyError, JobRules, LINE_BYTES_MAX};
use crate::admit::{AdmitLimits, admit_labels, series_text};
use crate::split::bytes_of;
use meta::quotas::LABELS_KEPT_MAX;
use model::Labels;
use model::hash::Identifier;
use model::labels::{METRIC_NAME, is_plain_label_name, is_plain_metric_name};
use relabel::{Relabel, Relabelled};
use std::borrow::Cow;
use tsdb::rows::push_label;
use xxhash_rust::xxh3::xxh3_64_with_seed;

type Pair<'a> = (&'a str, &'a str);

/// What of the workspace decides the stored form of a series.
#[derive(Clone, Copy, Debug)]
pub struct WorkspaceRules<'a> {
    /// The labels that are admitted.
    pub admit: AdmitLimits,
    /// The ingest rules.
    pub relabel: &'a Relabel,
    /// The key of placement and identity hashes.
    pub hash_key: u64,
}

/// Resolves the new series of one scrape.
pub(super) struct Resolver<'a> {
    pub(super) job: &'a JobRules,
    pub(super) workspace: &'a WorkspaceRules<'a>,
    target: &'a Labels,
    /// Created for the first new series.
    hasher: Option<Identifier>,
    region: Vec<u8>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(job: &'a JobRules, target: &'a Labels, workspace: &'a WorkspaceRules<'a>) -> Self {
        Self { job, workspace, target, hasher: None, region: Vec::new() }
    }

    /// A hash of all settings that the results depend on. Keys are derived from it, so no series is found under other settings.
    pub(super) fn seed(&self) -> u64 {
        let WorkspaceRules { admit, relabel, hash_key } = self.workspace;
        let [a, b, c, d] = [admit.labels, admit.label_name_bytes, admit.label_value_bytes, admit.labels_bytes].map(|limit| limit as u64);
        xxh3_64_with_seed([a, b, c, d, relabel.fingerprint(), self.job.fingerprint].map(u64::to_le_bytes).as_flattened(), *hash_key)
    }

    pub(super) fn has_relabel_rules(&self) -> bool {
        !self.job.relabel.is_empty() || !self.workspace.relabel.is_empty()
    }

    /// Resolves a series of the body, whose labels are sorted.
    pub(super) fn scraped(&mut self, exposed: &[Pair<'_>], store: &mut LabelWriter) -> Result<(Fate, Stored), BodyError> {
        // As in Prometheus, a repeated label is no error if one of its values is empty, which sorts first, or if relabeling removes it.
        let mut repeated = by_name(exposed).filter(|same| same.len() > 1 && !same[0].1.is_empty()).map(|same| same[0].0);
        let merged = merge(exposed, self.target, self.job.settings.honor_labels);
        let merged: Vec<Pair<'_>> = merged.iter().map(|(name, value)| (&**name, *value)).collect();
        let relabelled = relabel(&self.job.relabel, &merged)?;
        match after(&relabelled, &merged).filter(|labels| !labels.is_empty()) {
            Some(labels) => {
                if repeated.any(|name| labels.binary_search_by(|label| label.0.cmp(name)).is_ok()) {
                    return Err(invalid("a label occurs twice", exposed));
                }
                self.validate(&labels)?;
                self.store(labels, store)
            }
            None => Ok((Fate::Dropped, Stored::default())),
        }
    }

    /// Resolves a report series, to which the job's rules and limits do not apply.
    pub(super) fn report(&mut self, name: &str, store: &mut LabelWriter) -> (Fate, Stored) {
        let mut labels: Vec<Pair<'_>> = self.target.iter().chain([(METRIC_NAME, name)]).collect();
        labels.sort_unstable();
        self.store(labels, store).unwrap_or((Fate::Discarded, Stored::default()))
    }

    fn validate(&self, labels: &[Pair<'_>]) -> Result<(), BodyError> {
        let settings = &self.job.settings;
        let Some((_, metric)) = labels.iter().find(|(name, _)| *name == METRIC_NAME) else {
            return Err(invalid("missing metric name (__name__ label)", labels));
        };
        let is_valid = |name: &str| if settings.legacy_names { is_plain_label_name(name) } else { !name.is_empty() };
        if !labels.iter().all(|(name, _)| is_valid(name)) || (settings.legacy_names && !is_plain_metric_name(metric)) {
            return Err(invalid("invalid metric name or label names", labels));
        }
        let longest = |bytes: fn(&Pair<'_>) -> usize| labels.iter().map(bytes).max().unwrap_or(0);
        for (setting, actual, limit) in [
            ("label_limit", labels.len(), settings.labels_max),
            ("label_name_length_limit", longest(|(name, _)| name.len()), settings.label_name_bytes_max),
            ("label_value_length_limit", longest(|(_, value)| value.len()), settings.label_value_bytes_max),
        ] {
            if limit > 0 && actual as u64 > limit {
                return Err(BodyError::LabelLimit { setting, actual: actual as u64, limit, series: series_text(&bytes_of(labels)) });
            }
        }
        Ok(())
    }

    fn store<'l>(&mut self, mut labels: Vec<Pair<'l>>, store: &mut LabelWriter) -> Result<(Fate, Stored), BodyError>
    where
        'a: 'l,
    {
        let (job, workspace) = (self.job, self.workspace);
        for (name, value) in job.settings.external_labels.iter().filter(|(_, value)| !value.is_empty()) {
            if let Err(at) = labels.binary_search_by(|label| label.0.cmp(name)) {
                labels.insert(at, (name, value));
            }
        }
        let relabelled = relabel(workspace.relabel, &labels)?;
        let Some(labels) = after(&relabelled, &labels) else { return Ok((Fate::Discarded, Stored::default())) };
        let fate = if admit_labels(&mut bytes_of(&labels), labels.len(), &workspace.admit).is_ok() { Fate::Stored } else { Fate::Refused };
        let identity = self.hasher.get_or_insert_with(|| Identifier::new(workspace.hash_key)).identify(labels.iter().copied());
        self.region.clear();
        labels.iter().for_each(|(name, value)| push_label(&mut self.region, name.as_bytes(), value.as_bytes()));
        Ok((fate, Stored::new(identity, store.push(&self.region))))
    }
}

fn by_name<'s, 'l>(sorted: &'s [Pair<'l>]) -> impl Iterator<Item = &'s [Pair<'l>]> {
    sorted.chunk_by(|a, b| a.0 == b.0)
}

/// Adds the target's labels, and returns the labels that have a value, sorted. A repeated label has its first value.
fn merge<'l>(exposed: &[Pair<'l>], target: &'l Labels, honors_labels: bool) -> Vec<(Cow<'l, str>, &'l str)> {
    let (mut merged, mut clashing) = (Vec::with_capacity(exposed.len() + target.len()), Vec::new());
    for (name, value) in by_name(exposed).map(|same| same[0]).filter(|(_, value)| !value.is_empty()) {
        if honors_labels || target.get(name).is_none() {
            merged.push((Cow::Borrowed(name), value));
        } else {
            clashing.push((name, value));
        }
    }
    // With `honor_labels`, an empty value also keeps the target's label out. The Pushgateway relies on that.
    let is_honored = |name: &str| honors_labels && exposed.binary_search_by(|label| label.0.cmp(name)).is_ok();
    merged.extend(target.iter().filter(|(name, _)| !is_honored(name)).map(|(name, value)| (Cow::Borrowed(name), value)));
    merged.sort_unstable();
    clashing.sort_by_key(|(name, _)| name.len());
    for (name, value) in clashing {
        let mut name = name.to_owned();
        let at = loop {
            name.insert_str(0, "exported_");
            if let Err(at) = merged.binary_search_by(|label| (*label.0).cmp(&name)) {
                break at;
            }
        };
        merged.insert(at, (Cow::Owned(name), value));
    }
    merged
}

fn relabel<'l>(rules: &Relabel, labels: &'l [Pair<'l>]) -> Result<Relabelled<'l>, BodyError> {
    rules.apply_within(labels, LABELS_KEPT_MAX, LINE_BYTES_MAX).ok_or_else(|| invalid("relabeling makes a series too large", labels))
}

fn after<'l>(relabelled: &'l Relabelled<'_>, before: &[Pair<'l>]) -> Option<Vec<Pair<'l>>> {
    match relabelled {
        Relabelled::Dropped => None,
        Relabelled::Unchanged => Some(before.to_vec()),
        Relabelled::Changed(edited) => Some(edited.labels()),
    }
}

fn invalid(cause: &'static str, labels: &[Pair<'_>]) -> BodyError {
    BodyError::Invalid { cause, subject: series_text(&bytes_of(labels)) }
}
