//! What is read of a shard, what is found, and why nothing is.

use crate::read::changes::ShardChanges;
use crate::read::memory::{Claim, setting_hint};
use crate::read::stale::StaleReads;
use model::{Labels, Matcher, ShardId};
use promql::source::RawSeries;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tsdb::duplicates::Duplicates;
use tsdb::metadata::Known;

/// What is found exists this often at the peak: as it was read, and in the encoded response.
pub(crate) const COPIES: usize = 2;

/// What to read.
#[derive(Clone, Debug)]
pub enum ReadKind {
    /// Series with samples in `(start_ms, end_ms]`.
    Samples {
        /// Samples the answer may hold at most.
        samples_max: u64,
    },
    /// Label sets of series with samples in `[start_ms, end_ms]`.
    Series,
    /// Label sets of such series that have not ended: at most `limit`, spread evenly over all.
    SeriesSample,
    /// Label names of such series.
    LabelNames,
    /// Values of one label of such series.
    LabelValues {
        /// Which label.
        label: String,
    },
    /// What was written into `(start_ms, end_ms]`, and by which entries.
    Changes,
    /// Exemplars in `[start_ms, end_ms]` of series that match.
    Exemplars,
    /// What is known about metric families.
    Metadata {
        /// About this one only.
        family: Option<String>,
    },
    /// What the labels of the series in the head make that match and have a sample at `start_ms` or later, for the largest `limit` of each kind.
    Cardinality {
        /// How many shards are asked together.
        shards: usize,
        /// Of this label only.
        label: Option<String>,
    },
    /// The series in the head with a sample at `start_ms` or later that other shards may have too.
    MovedSeries,
    /// The series, samples and bytes of each metric on the day of `start_ms`.
    DayVolume,
}

/// An exemplar as stored.
#[derive(Clone, Debug, PartialEq)]
pub struct FoundExemplar {
    /// Milliseconds.
    pub timestamp_ms: i64,
    /// The observed value.
    pub value: f64,
    /// Its own labels.
    pub labels: Labels,
}

/// The exemplars of one series, in the order written.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// Labels of the series.
    pub labels: Labels,
    /// Its exemplars.
    pub exemplars: Vec<FoundExemplar>,
}

/// One read of one shard.
#[derive(Clone, Debug)]
pub struct ReadSpec {
    /// What.
    pub kind: ReadKind,
    /// Any of these sets; none means all series.
    pub matcher_sets: Vec<Vec<Matcher>>,
    /// See [`ReadKind`].
    pub start_ms: i64,
    /// Inclusive.
    pub end_ms: i64,
    /// Newest decided revision of the shard map that the asker knows.
    pub known_revision: u64,
    /// Most texts or label sets, if limited.
    pub limit: Option<usize>,
    /// Samples gathered so far by all reads of the query on this node.
    pub gathered: Arc<AtomicU64>,
    /// The series that [`ReadKind::Cardinality`] leaves out, because another shard counts them.
    pub duplicates: Arc<BTreeMap<ShardId, Duplicates>>,
    /// The claim that is charged for what is found. Without one, `scatter` holds a claim of its own until it returns.
    pub memory: Option<Claim>,
    /// Present if the request accepts stale reads.
    pub stale_reads: Option<Arc<StaleReads>>,
    /// Whether the replica answers with what it has applied, for a [stale read](crate::read::stale).
    pub skips_barrier: bool,
    /// For a repair, the argument of [`tsdb::ReadView::before_pending_deletes`].
    pub carries_after: Option<u64>,
}

impl ReadSpec {
    /// First and last millisecond that it reads.
    pub(super) fn meets(&self) -> (i64, i64) {
        let is_open = matches!(self.kind, ReadKind::Samples { .. } | ReadKind::Changes);
        (if is_open { self.start_ms.saturating_add(1) } else { self.start_ms }, self.end_ms)
    }

    /// A read of all series from `start_ms` to `end_ms`, whatever the shard map, without a limit.
    #[must_use]
    pub fn new(kind: ReadKind, start_ms: i64, end_ms: i64) -> Self {
        Self {
            kind,
            matcher_sets: Vec::new(),
            start_ms,
            end_ms,
            known_revision: 0,
            limit: None,
            gathered: Arc::default(),
            duplicates: Arc::default(),
            memory: None,
            stale_reads: None,
            skips_barrier: false,
            carries_after: None,
        }
    }

    /// Charges the read's claim until its attempt ends.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), ReadError> {
        self.memory.as_ref().map_or(Ok(()), |claim| claim.hold(bytes as u64))
    }

    /// Grows the read's claim ahead of an allocation of about `bytes`.
    pub(crate) fn anticipate(&self, bytes: u64) -> Result<(), ReadError> {
        self.memory.as_ref().map_or(Ok(()), |claim| claim.anticipate(bytes))
    }
}

/// What a read found.
#[derive(Clone, Debug)]
pub enum Found {
    /// Of [`ReadKind::Samples`].
    Samples(Vec<RawSeries>),
    /// Of [`ReadKind::Series`].
    Series(Vec<Labels>),
    /// Of [`ReadKind::SeriesSample`].
    SeriesSample {
        /// Some.
        series: Vec<Labels>,
        /// How many there are.
        of: u64,
    },
    /// Of [`ReadKind::LabelNames`] and [`ReadKind::LabelValues`], sorted and distinct.
    Texts(Vec<String>),
    /// Of [`ReadKind::Changes`].
    Changes(ShardChanges),
    /// Of [`ReadKind::Exemplars`].
    Exemplars(Vec<SeriesExemplars>),
    /// Of [`ReadKind::Metadata`].
    Metadata(Vec<(String, Known)>),
    /// Of [`ReadKind::Cardinality`]: something for [`tsdb::cardinality::Cardinality::merge`]. Of [`ReadKind::MovedSeries`]: a list for
    /// [`Duplicates::find`]. Of [`ReadKind::DayVolume`]: an encoded [`tsdb::volume::DayVolume`].
    Cardinality(Vec<u8>),
}

impl Found {
    /// Estimates the bytes of labels, texts and exemplars, with the copies that merging and encoding make. Samples are charged as they
    /// are read, and do not count.
    pub(crate) fn working_bytes(&self) -> usize {
        let labels = |labels: &Labels| size_of::<Labels>() + labels.heap_bytes();
        let exemplars = |all: &[FoundExemplar]| size_of_val(all) + all.iter().map(|one| one.labels.heap_bytes()).sum::<usize>();
        let bytes = match self {
            Self::Samples(_) | Self::Changes(_) => 0,
            Self::Series(series) | Self::SeriesSample { series, .. } => series.iter().map(labels).sum(),
            Self::Texts(texts) => texts.iter().map(|text| size_of::<String>() + text.len()).sum(),
            Self::Exemplars(series) => series.iter().map(|one| labels(&one.labels) + exemplars(&one.exemplars)).sum(),
            Self::Metadata(all) => all.iter().map(|(name, known)| size_of::<Known>() + name.len() + known.help.len()).sum(),
            Self::Cardinality(encoded) => encoded.len(),
        };
        COPIES * bytes
    }
}

/// Why a replica did not answer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ReadError {
    /// The replica is not here, lags, or its leader is not known: another attempt may succeed.
    #[error("shard {shard} is unavailable: {reason}")]
    Unavailable {
        /// Which shard.
        shard: ShardId,
        /// Why.
        reason: String,
    },
    /// The shard has a newer map than the asker.
    #[error("shard {shard} has a newer shard map")]
    StaleMap {
        /// Which shard.
        shard: ShardId,
    },
    /// The answer would hold more samples than it may.
    #[error("query processing would load too many samples into memory in query execution")]
    TooManySamples,
    /// The asker went away or its deadline passed.
    #[error("query timed out in expression evaluation")]
    Cancelled,
    /// The node that was asked does not know the operators of the fragment: the samples must be read instead.
    #[error("shard {shard} does not know the operators of the query")]
    Unsupported {
        /// Which shard.
        shard: ShardId,
    },
    /// The answer takes more than the query may hold.
    #[error("{}{}", .0, setting_hint(.0))]
    OverBudget(promql::EvalError),
    /// Other readers held the node's query memory until the deadline, or too many are waiting for it.
    #[error("other queries are using all of --query.memory, or the node is close to the memory limit of its machine")]
    MemoryBusy,
    /// The read needs something from the cold store, and its request may not download yet. See [`Claim::note_error`].
    #[error("the read needs days from the cold store")]
    NeedsDownload,
    /// The cold store failed, or an object is damaged. Another replica would read the same.
    #[error("{reason}")]
    Cold {
        /// The days, the shard and the cause.
        reason: String,
    },
    /// The request would read more from the cold store than it may.
    #[error("{reason}")]
    ColdLimit {
        /// The amount and the setting.
        reason: String,
    },
    /// The answer cannot be read.
    #[error("shard {shard}: {reason}")]
    BadAnswer {
        /// Which shard.
        shard: ShardId,
        /// What is wrong with it.
        reason: String,
    },
    /// Stored data could not be read.
    #[error("shard {shard}: {reason}")]
    Storage {
        /// Which shard.
        shard: ShardId,
        /// What storage said.
        reason: String,
    },
}
