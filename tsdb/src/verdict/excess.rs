//! Series that a shard did not begin because of a limit (`invariants.md` C9).

use super::{put_ordinals, read_ordinals};
use crate::entry::Budget;
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint};
use model::Labels;

/// Which limit of active series another series would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum SeriesLimit {
    /// Of the workspace.
    Workspace = 0,
    /// Of a metric.
    Metric = 1,
    /// Of series that carry certain labels.
    LabelSet = 2,
    /// The workspace's share of the memory for series. From feature level 9 on.
    Memory = 3,
    /// The series that imports may create in a day. From feature level 9 on.
    Import = 4,
}

impl SeriesLimit {
    /// The kinds that have a counter of refused samples. The others count as [`Self::Workspace`].
    pub const ALL: [Self; 3] = [Self::Workspace, Self::Metric, Self::LabelSet];

    /// The word for metrics labels, which is that of AMP.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::Workspace | Self::Memory | Self::Import => "per_user_series_limit",
            Self::Metric => "per_metric_series_limit",
            Self::LabelSet => "per_labelset_series_limit",
        }
    }

    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().chain([Self::Memory, Self::Import]).find(|kind| *kind as u8 == byte)
    }

    /// The index in [`Self::ALL`] of the kind that this one counts as.
    pub(crate) fn counter(self) -> usize {
        match self {
            Self::Workspace | Self::Metric | Self::LabelSet => self as usize,
            Self::Memory | Self::Import => Self::Workspace as usize,
        }
    }
}

/// Why a workspace has no memory for a new series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemoryCause {
    /// The workspace has used its fair share.
    #[default]
    FairShare = 0,
    /// The series belongs to the metric or job that grew most.
    Growth = 1,
    /// A node holds more series than fit into its memory, and the workspace is among its largest.
    Overrun = 2,
    /// A much larger workspace has taken the memory.
    LargerWorkspace = 3,
}

impl MemoryCause {
    /// The number that stands for it in logs and between nodes.
    #[must_use]
    pub fn code(self) -> u32 {
        self as u32
    }

    /// The inverse of [`Self::code`]. An unknown number is [`Self::FairShare`].
    #[must_use]
    pub fn from_code(code: u64) -> Self {
        let known = [Self::Growth, Self::Overrun, Self::LargerWorkspace];
        known.into_iter().find(|cause| u64::from(cause.code()) == code).unwrap_or_default()
    }

    fn message(self) -> &'static str {
        match self {
            Self::FairShare => "the workspace has used its fair share of the memory for series",
            Self::Growth => "only what grew most is refused, to keep the rest of the workspace's fair share of the memory for series",
            Self::Overrun => "the workspace is among the largest, and beyond its fair share, on a node with more series than memory",
            Self::LargerWorkspace => "a larger workspace has taken most of the memory, and left this one only a small fair share",
        }
    }
}

/// Samples refused because they would have begun series beyond a limit, and the first of these series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excess {
    /// Samples by [`SeriesLimit`] number.
    pub samples: [u32; SeriesLimit::ALL.len()],
    /// Places of the series in the request.
    pub ordinals: Vec<u32>,
    /// Which limit the first of them would exceed.
    pub kind: SeriesLimit,
    /// That limit, of the whole workspace. For [`SeriesLimit::Memory`], the [code](MemoryCause::code) of the cause.
    pub limit: u64,
    /// What of it is this shard's.
    pub share: u64,
    /// The first series, printed as Prometheus prints it.
    pub labels: String,
    /// For [`SeriesLimit::Memory`], sentences about the fullest node and the metric or job that grew. Otherwise empty.
    pub growth: String,
}

/// The share by which an [`Excess`] says that the shard has used all its series IDs. No budget of that size can be exceeded.
const OUT_OF_IDS: u64 = u64::MAX;

impl Excess {
    /// Describes the first refused series, with no samples counted yet.
    pub(crate) fn new(kind: SeriesLimit, Budget { limit, share }: Budget, labels: &Labels) -> Self {
        let (samples, labels) = ([0; SeriesLimit::ALL.len()], labels.to_string());
        Self { samples, ordinals: Vec::new(), kind, limit, share, labels, growth: String::new() }
    }

    /// The refusal of a series for which the shard has no ID left.
    pub(crate) fn out_of_ids(labels: &Labels) -> Self {
        Self::new(SeriesLimit::Workspace, Budget { limit: u32::MAX.into(), share: OUT_OF_IDS }, labels)
    }

    /// Place of the first of the series in the request.
    #[must_use]
    pub fn first_ordinal(&self) -> u32 {
        self.ordinals.first().copied().unwrap_or(0)
    }

    /// Samples of all limits.
    #[must_use]
    pub fn total(&self) -> u32 {
        self.samples.iter().sum()
    }

    /// The message, which begins as that of Cortex and AMP for the limits that they have.
    #[must_use]
    pub fn message(&self) -> String {
        let Self { kind, limit, share, labels, growth, .. } = self;
        if *share == OUT_OF_IDS {
            return format!("the shard has used all {limit} series IDs and takes no new series until it is replaced, for series {labels}");
        }
        let kind = match kind {
            SeriesLimit::Workspace => "per-user",
            SeriesLimit::Metric => "per-metric",
            SeriesLimit::LabelSet => "per-labelset",
            SeriesLimit::Memory => {
                let cause = MemoryCause::from_code(*limit).message();
                return format!(
                    "series memory limit exceeded: {cause} (raise the node's memory, or --storage.memory if that is set). \
                     Existing series are still accepted. {growth}Rejected new series {labels}"
                );
            }
            SeriesLimit::Import if *share == 0 => {
                return format!("the workspace has no memory for the new series of a backlog, such as {labels}");
            }
            SeriesLimit::Import => {
                return format!(
                    "limit of {limit} imported series per day exceeded (max_imported_series_per_day, {share} in this shard) \
                     for series {labels}"
                );
            }
        };
        format!(
            "{kind} series limit of {limit} exceeded, please contact administrator to raise it. \
             (local limit: 0 global limit: {limit} actual local limit: {share}) for series {labels}"
        )
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Self { samples, ordinals, kind, limit, share, labels, growth } = self;
        samples.iter().for_each(|n| put_varint(out, u64::from(*n)));
        put_ordinals(out, ordinals);
        out.push(*kind as u8);
        put_varint(out, *limit);
        put_varint(out, *share);
        put_bytes(out, labels.as_bytes());
        if *kind == SeriesLimit::Memory {
            put_bytes(out, growth.as_bytes());
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let mut samples = [0; SeriesLimit::ALL.len()];
        for n in &mut samples {
            *n = r.varint_u32()?;
        }
        let ordinals = read_ordinals(r)?;
        let kind = SeriesLimit::from_byte(r.u8()?).ok_or_else(|| Corruption::new("known limit of series"))?;
        let (limit, share, labels) = (r.varint()?, r.varint()?, r.text()?.to_owned());
        let growth = if kind == SeriesLimit::Memory { r.text()?.to_owned() } else { String::new() };
        Ok(Self { samples, ordinals, kind, limit, share, labels, growth })
    }
}
