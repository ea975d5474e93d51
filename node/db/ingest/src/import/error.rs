//! Why an import ended early.

use exchange::chunk::ChunkError;
use exchange::frame::FrameError;
use exchange::json_lines::JsonLineError;
use exchange::lines::LineTooLong;
use std::fmt::Display;
use std::time::Duration;

/// Why an import ended early. Refused samples are not an error; the [`super::Summary`] counts them.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ImportError {
    /// A frame is damaged.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A remote write request is damaged.
    #[error(transparent)]
    Request(#[from] crate::decode::DecodeError),
    /// A chunk is damaged.
    #[error("frame at byte {offset}: chunk {chunk} of series {series}: {source}")]
    Chunk {
        /// The position of the frame in the body.
        offset: u64,
        /// The labels of the series.
        series: String,
        /// The number of the chunk within the series, from 1.
        chunk: usize,
        /// What is wrong with it.
        source: ChunkError,
    },
    /// A line is damaged.
    #[error("line {line}: {source}")]
    Line {
        /// The number of the line, from 1.
        line: u64,
        /// What is wrong with it.
        source: JsonLineError,
    },
    /// The last line is incomplete.
    #[error("line {line}: {source}; the body ends within this line, so it looks cut off")]
    CutLine {
        /// The number of the line, from 1.
        line: u64,
        /// What is wrong with it.
        source: JsonLineError,
    },
    /// Two series that cover the same time get the same labels.
    #[error("line {line}: extra_label gives {series} the labels of the other series in line {earlier}, so their samples would be mixed")]
    Collision {
        /// The number of the line, from 1.
        line: u64,
        /// The number of the other series' line.
        earlier: u64,
        /// The labels of the series in the line.
        series: String,
    },
    /// A line is too long.
    #[error(transparent)]
    LineTooLong(#[from] LineTooLong),
    /// The compressed stream is damaged or incomplete.
    #[error("gzip stream damaged or incomplete after line {line}")]
    Gzip {
        /// The number of complete lines before the damage.
        line: u64,
    },
    /// The connection broke.
    #[error("request body cut off")]
    CutOff,
    /// The client stopped sending.
    #[error("no part of the request body received for {} s", after.as_secs())]
    Idle {
        /// The time allowed.
        after: Duration,
    },
    /// A series is outside the caller's label policy.
    #[error("not authorized to perform: aps:ImportSamples for series {series}: only series within {scope} may be written")]
    Forbidden {
        /// The labels of the series.
        series: String,
        /// The series that the caller may write.
        scope: String,
    },
    /// The workspace was deleted.
    #[error("the workspace does not exist any more")]
    NoWorkspace,
    /// Other imports and writes hold the memory.
    #[error("too many imports are running on this node")]
    NoRoom,
    /// A batch has no final result.
    #[error("{reason}")]
    Unavailable {
        /// What the last attempt met.
        reason: String,
    },
}

impl ImportError {
    /// Whether the same import may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::NoRoom | Self::Unavailable { .. })
    }

    /// Whether the input does not have the expected format.
    #[must_use]
    pub fn is_malformed(&self) -> bool {
        matches!(self, Self::Frame(_) | Self::Line { .. } | Self::CutLine { .. } | Self::LineTooLong(_) | Self::Gzip { .. })
    }

    pub(super) fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }
}
