//! Why the body of a scrape was dropped.

use crate::decode::{DecodeError, Fault};
use exchange::text::TextError;

/// Why a body was dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// `sample_limit` was exceeded.
    #[error("sample limit exceeded")]
    SampleLimit,
    /// A histogram has more buckets than `native_histogram_bucket_limit` at every resolution.
    #[error("histogram bucket limit exceeded")]
    BucketLimit,
    /// `label_limit`, `label_name_length_limit` or `label_value_length_limit` was exceeded.
    #[error("{setting} exceeded ({actual} with a limit of {limit}) in series {series}")]
    LabelLimit {
        /// The name of the setting.
        setting: &'static str,
        /// The number of labels or bytes.
        actual: u64,
        /// The value of the setting.
        limit: u64,
        /// The series, shortened.
        series: String,
    },
    /// A limit of the node was exceeded.
    #[error("more than {limit} {what}")]
    TooLarge {
        /// What was counted.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The series do not fit into the node's memory for scrapes.
    #[error(
        "the target has more series than fit into the node's memory for scrapes ({pool_bytes} bytes for all targets); \
         reduce its series, or raise the node's memory, or --storage.memory if that is set"
    )]
    OutOfMemory {
        /// The size of the pool.
        pool_bytes: u64,
    },
    /// A series or a metric family is not valid.
    #[error("{cause}: {subject}")]
    Invalid {
        /// What is wrong.
        cause: &'static str,
        /// The series, the family or the details, shortened.
        subject: String,
    },
    /// The text does not follow its format.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The protobuf messages are malformed.
    #[error("malformed protobuf at byte {offset}: {fault}")]
    Protobuf {
        /// The position in the body.
        offset: usize,
        /// What is wrong there.
        fault: Fault,
    },
    /// An error in one line.
    #[error("line {number}: {error}")]
    Line {
        /// The number of the line, from 1.
        number: usize,
        /// What is wrong with it.
        error: Box<BodyError>,
    },
    /// The node could not process the body.
    #[error("the body was not processed: {cause}")]
    Internal {
        /// Why.
        cause: String,
    },
}

impl BodyError {
    /// Describes the error without quoting any part of the body.
    #[must_use]
    pub fn without_body(&self) -> String {
        match self {
            Self::SampleLimit | Self::BucketLimit | Self::TooLarge { .. } | Self::OutOfMemory { .. } => self.to_string(),
            Self::LabelLimit { setting, limit, .. } => format!("{setting} of {limit} exceeded"),
            Self::Invalid { cause, .. } => (*cause).to_owned(),
            Self::Text(TextError::Syntax { column, expected, .. }) => format!("expected {expected} at column {column}"),
            Self::Text(TextError::DuplicateLabel { .. }) => "a label occurs twice".to_owned(),
            Self::Text(error @ (TextError::NotUtf8 { .. } | TextError::TooManyLabels | TextError::AfterEof | TextError::MissingEof)) => {
                error.to_string()
            }
            // Field numbers and wire types are bits of the body.
            Self::Protobuf { offset, .. } => format!("malformed protobuf at byte {offset}"),
            Self::Line { number, error } => format!("line {number}: {}", error.without_body()),
            Self::Internal { .. } => "the body was not processed".to_owned(),
        }
    }

    pub(super) fn is_out_of_memory(&self) -> bool {
        match self {
            Self::Line { error, .. } => error.is_out_of_memory(),
            error => matches!(error, Self::OutOfMemory { .. }),
        }
    }

    /// Returns an error if `count` is more than `limit`.
    #[inline]
    pub(super) fn check(count: usize, limit: usize, what: &'static str) -> Result<(), Self> {
        if count > limit { Err(Self::TooLarge { what, limit }) } else { Ok(()) }
    }
}

impl From<DecodeError> for BodyError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Protobuf { offset, fault } => Self::Protobuf { offset, fault },
            other => Self::Internal { cause: other.to_string() },
        }
    }
}
