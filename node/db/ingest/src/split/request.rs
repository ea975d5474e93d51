//! What decides a split, and what comes of it.

use super::parts::ShardWrite;
use crate::admit::{AdmitLimits, Refusal};
use crate::decode::LabelBytes;
use crate::known::{KnownSeries, Learned};
use crate::otlp::Ending;
use crate::twins::{self, Twins};
use crate::verdict::Rejections;
use model::{GenerationList, Matcher, Timestamp};
use relabel::Relabel;
use std::collections::BTreeSet;

/// What of the workspace decides a split.
#[derive(Clone, Copy, Debug)]
pub struct SplitRules<'a> {
    /// What is admitted.
    pub admit: &'a AdmitLimits,
    /// Where samples go.
    pub generations: &'a GenerationList,
    /// The workspace's constant key of placement and identity hashes.
    pub hash_key: u64,
    /// Series whose labels need not be read and are left out of the rows; with `None` every row has its labels.
    pub known: Option<&'a KnownSeries>,
    /// Sets of matchers of which each series must fit one, whatever else is sent; none if the sender may write any series.
    pub required: &'a [Vec<Matcher>],
    /// What is done to the labels of each series before anything else.
    pub relabel: &'a Relabel,
    /// Whether of senders with the same series one is followed at a time; else the label that tells them apart is one like others.
    pub follows_twins: bool,
    /// See [`meta::MetaState::counts_pairs_once`].
    pub counts_pairs_once: bool,
    /// See [`meta::MetaState::separates_operator_shards`].
    pub separates_operator_shards: bool,
    /// The memory that splitting a remote write body may take beside the body.
    pub bytes_max: usize,
    /// Beyond `bytes_max`, rows are only measured, up to this size.
    pub measured_bytes_max: usize,
}

impl<'a> SplitRules<'a> {
    /// Takes every series as it is, from whoever sends it.
    #[must_use]
    pub fn new(admit: &'a AdmitLimits, generations: &'a GenerationList, hash_key: u64) -> Self {
        Self {
            admit,
            generations,
            hash_key,
            known: None,
            required: &[],
            relabel: Relabel::NONE,
            follows_twins: false,
            counts_pairs_once: false,
            separates_operator_shards: false,
            bytes_max: usize::MAX,
            measured_bytes_max: usize::MAX,
        }
    }

    /// The series cache, unless the sender has a label policy: an entry says that the workspace admits a series, not who may write it.
    pub(super) fn usable_cache(&self) -> Option<&'a KnownSeries> {
        self.known.filter(|_| self.required.is_empty())
    }

    /// Tells what becomes of labels from what becomes of them under other rules.
    pub(super) fn fingerprint(&self) -> u64 {
        let switches = [self.separates_operator_shards, self.counts_pairs_once, self.follows_twins];
        self.relabel.fingerprint() ^ switches.into_iter().fold(0, |bits, is_on| (bits << 1) | u64::from(is_on))
    }

    /// Removes the labels that tell the replicas of an HA pair apart, and returns the cluster and the replica if there are any.
    pub(super) fn take_twin<'l>(&self, labels: &mut Vec<LabelBytes<'l>>) -> Option<(&'l str, &'l str)> {
        let (cluster, replica) = self.follows_twins.then(|| twins::take_from(labels))??;
        if self.counts_pairs_once {
            twins::merge_replicas(labels, replica);
        }
        Some((cluster, replica))
    }
}

/// Floats, histograms and exemplars.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Contents {
    pub samples: u32,
    pub histograms: u32,
    pub exemplars: u32,
}

pub use db_client::import_summary::RELABEL;

/// What the translation of an OTLP request finds beside its samples.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// What is stored differently than it was sent; the first few distinct messages.
    pub warnings: Vec<String>,
    /// The points whose series must be looked up and ended.
    pub endings: Vec<Ending>,
}

/// A write request, ready for its shards.
#[derive(Clone, Debug, Default)]
pub struct SplitRequest {
    /// One part for each shard that gets a sample or metadata; several if they are large.
    pub parts: Vec<ShardWrite>,
    /// What was refused here; shards may refuse more.
    pub rejected: Rejections,
    /// Samples refused or dropped here, by [`Refusal::reason`] or [`RELABEL`].
    pub discarded: Vec<(&'static str, u32)>,
    /// What rules drop, which is no error.
    pub dropped: Contents,
    /// Exemplars that reach no shard because they are invalid or too old, or their series was refused.
    pub exemplars_dropped: u32,
    /// Floats and histograms in the parts.
    pub samples: u32,
    /// The oldest timestamp in the parts of a remote write or OTLP request.
    pub oldest_ms: Option<Timestamp>,
    /// Data points of an OTLP request; 0 for other sources.
    pub points: u32,
    /// Empty for sources other than OTLP.
    pub findings: Findings,
    /// Families in the parts.
    pub metadata: u32,
    /// Admitted series, with samples or without.
    pub series: u32,
    /// What [`KnownSeries::learn`] should take in once the shards have judged the parts.
    pub learned: Vec<Learned>,
    /// Senders with twins, by the numbers in `learned`.
    pub twins: Twins,
    /// The first series that fits no set of [`SplitRules::required`]: then nothing of the request may be written.
    pub forbidden: Option<String>,
}

impl SplitRequest {
    /// Returns about the memory that it holds.
    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.rows.len()).sum::<usize>() + self.learned.len() * size_of::<Learned>()
    }

    /// Learns nothing of the series at these places: their shards did not begin them, and would ask for their labels each time.
    pub fn unlearn(&mut self, ordinals: &BTreeSet<u32>) {
        self.learned.retain(|learned| !ordinals.contains(&learned.ordinal));
    }

    pub(super) fn refuse(&mut self, ordinal: u32, refusal: Refusal, samples: u32, labels: &[LabelBytes<'_>]) {
        self.refuse_for(ordinal, refusal.reason(), samples, || refusal.text(labels));
    }

    pub(super) fn refuse_for(&mut self, ordinal: u32, reason: &'static str, samples: u32, text: impl FnOnce() -> String) {
        self.rejected.push(ordinal, samples, text);
        self.discard(reason, samples);
    }

    pub(super) fn drop_series(&mut self, Contents { samples, histograms, exemplars }: Contents) {
        self.discard(RELABEL, samples.saturating_add(histograms));
        self.dropped.samples += samples;
        self.dropped.histograms += histograms;
        self.dropped.exemplars += exemplars;
    }

    fn discard(&mut self, reason: &'static str, samples: u32) {
        match self.discarded.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, discarded)) => *discarded = discarded.saturating_add(samples),
            None => self.discarded.push((reason, samples)),
        }
    }
}
