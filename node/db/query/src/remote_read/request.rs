//! Decodes and validates a `ReadRequest`.

use crate::scan::Selection;
use model::limits::QUERY_BYTES_MAX;
use model::regex::{Regex, RegexError, check_length};
use model::{MatchOp, Matcher};
use prost::Message;
use proto::remote_read::read_request::ResponseType;
use proto::remote_read::{LabelMatcher, Query, ReadRequest, label_matcher};

/// Bytes of a request, both as sent and after decompression.
pub const BODY_BYTES_MAX: usize = QUERY_BYTES_MAX;
/// Queries of a request.
const QUERIES_MAX: usize = 256;
/// Matchers of a query.
const MATCHERS_MAX: usize = 1024;
/// Memory for the compiled patterns of a request, and how much more for each of its bytes. PromQL has the same limits.
const PATTERNS_BYTES: usize = 32 << 20;
const PATTERNS_BYTES_PER_BYTE: usize = 64;

/// Why a request is invalid.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The body is not a Snappy block.
    #[error("cannot decompress the request: {0}")]
    Snappy(#[from] snap::Error),
    /// The body is too large after decompression.
    #[error("the request has {bytes} bytes after decompression, and the limit is {BODY_BYTES_MAX}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The body is not a `ReadRequest`.
    #[error("cannot decode the request: {0}")]
    Protobuf(#[from] prost::DecodeError),
    /// There are too many queries or matchers.
    #[error("{count} {what} exceed the limit of {limit}")]
    TooMany {
        /// What was counted.
        what: &'static str,
        /// How many there are.
        count: usize,
        /// How many there may be.
        limit: usize,
    },
    /// None of the accepted response types is known.
    #[error("server does not support any of the requested response types; supported: SAMPLES, STREAMED_XOR_CHUNKS")]
    ResponseTypes,
    /// A matcher has an unknown type.
    #[error("invalid matcher type {number}")]
    MatcherType {
        /// The type.
        number: i32,
    },
    /// A regular expression is invalid or too large.
    #[error("invalid matcher for label {}: {source}", model::labels::quote(name))]
    Regex {
        /// The label name.
        name: String,
        /// What is wrong.
        source: RegexError,
    },
    /// The regular expressions are too large together.
    #[error("the regular expressions of the request need too much memory together")]
    Patterns,
}

#[derive(Debug)]
pub(super) struct Request {
    /// One for each query.
    pub(super) selections: Vec<Selection>,
    pub(super) is_streamed: bool,
}

pub(super) fn decode(body: &[u8], regex_bytes_max: usize) -> Result<Request, RequestError> {
    let bytes = snap::raw::decompress_len(body)?;
    if bytes > BODY_BYTES_MAX {
        return Err(RequestError::TooLarge { bytes });
    }
    let request = ReadRequest::decode(&snap::raw::Decoder::new().decompress_vec(body)?[..])?;
    let response_type = match &request.accepted_response_types[..] {
        [] => ResponseType::Samples,
        accepted => accepted.iter().find_map(|number| ResponseType::try_from(*number).ok()).ok_or(RequestError::ResponseTypes)?,
    };
    check_count("queries", request.queries.len(), QUERIES_MAX)?;
    let mut patterns = Patterns { regex_bytes_max, cost_left: PATTERNS_BYTES + bytes * PATTERNS_BYTES_PER_BYTE };
    let selections = request.queries.into_iter().map(|query| selection(query, &mut patterns)).collect::<Result<_, _>>()?;
    Ok(Request { selections, is_streamed: response_type == ResponseType::StreamedXorChunks })
}

fn check_count(what: &'static str, count: usize, limit: usize) -> Result<(), RequestError> {
    if count > limit { Err(RequestError::TooMany { what, count, limit }) } else { Ok(()) }
}

fn selection(query: Query, patterns: &mut Patterns) -> Result<Selection, RequestError> {
    check_count("matchers", query.matchers.len(), MATCHERS_MAX)?;
    let matchers = query.matchers.into_iter().map(|matcher| patterns.compile(matcher)).collect::<Result<Vec<_>, _>>()?;
    // Prometheus sends the range of the whole PromQL query, and that of the selector as a hint.
    let hints = query.hints.unwrap_or_default();
    let hinted = |ms: i64| (ms != 0).then_some(ms);
    Ok(Selection {
        // As in Prometheus, a query without matchers selects nothing.
        matcher_sets: if matchers.is_empty() { Vec::new() } else { vec![matchers] },
        start_ms: query.start_timestamp_ms.max(hinted(hints.start_ms).unwrap_or(i64::MIN)),
        end_ms: query.end_timestamp_ms.min(hinted(hints.end_ms).unwrap_or(i64::MAX)),
        // The client uses only the labels.
        newest_only: hints.func == "series",
    })
}

struct Patterns {
    regex_bytes_max: usize,
    cost_left: usize,
}

impl Patterns {
    fn compile(&mut self, LabelMatcher { r#type: number, name, value }: LabelMatcher) -> Result<Matcher, RequestError> {
        let op = match label_matcher::Type::try_from(number).map_err(|_| RequestError::MatcherType { number })? {
            label_matcher::Type::Eq => MatchOp::Equal,
            label_matcher::Type::Neq => MatchOp::NotEqual,
            label_matcher::Type::Re => MatchOp::Regex,
            label_matcher::Type::Nre => MatchOp::NotRegex,
        };
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        let length = if is_regex { check_length(value.as_bytes(), self.regex_bytes_max) } else { Ok(()) };
        let matcher =
            length.and_then(|()| Matcher::new(name.as_str(), op, value)).map_err(|source| RequestError::Regex { name, source })?;
        self.cost_left = self.cost_left.checked_sub(matcher.regex().map_or(0, Regex::cost)).ok_or(RequestError::Patterns)?;
        Ok(matcher)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::remote_read::ReadHints;

    fn decoded(queries: Vec<Query>, accepted_response_types: Vec<i32>) -> Result<Request, RequestError> {
        let body = ReadRequest { queries, accepted_response_types }.encode_to_vec();
        decode(&snap::raw::Encoder::new().compress_vec(&body).unwrap(), 100)
    }

    fn query(r#type: i32, value: &str) -> Query {
        let matchers = vec![LabelMatcher { r#type, name: "job".to_owned(), value: value.to_owned() }];
        Query { start_timestamp_ms: 10, end_timestamp_ms: 90, matchers, hints: None }
    }

    #[test]
    fn the_first_known_response_type_wins() {
        let is_streamed = |accepted: &[i32]| decoded(Vec::new(), accepted.to_vec()).ok().map(|request| request.is_streamed);
        assert_eq!([&[][..], &[0, 1], &[7, 1, 0], &[7]].map(is_streamed), [Some(false), Some(false), Some(true), None]);
    }

    #[test]
    fn hints_only_narrow_the_range() {
        let range = |start_ms, end_ms| {
            let hinted = Query { hints: Some(ReadHints { start_ms, end_ms, func: String::new() }), ..query(0, "a") };
            let selection = decoded(vec![hinted], Vec::new()).unwrap().selections.remove(0);
            (selection.start_ms, selection.end_ms)
        };
        assert_eq!([range(0, 0), range(20, 30), range(5, 95)], [(10, 90), (20, 30), (10, 90)]);
    }

    #[test]
    fn invalid_requests_name_their_cause() {
        let error = |queries| decoded(queries, Vec::new()).unwrap_err().to_string();
        assert_eq!(error(vec![query(4, "a")]), "invalid matcher type 4");
        assert!(error(vec![query(2, "(")]).starts_with("invalid matcher for label \"job\": "));
        assert!(error(vec![query(3, &"a".repeat(101))]).contains("100"));
        assert_eq!(error(vec![Query::default(); 257]), "257 queries exceed the limit of 256");
        assert!(error(vec![query(0, &"a".repeat(BODY_BYTES_MAX))]).contains("after decompression"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode(&bytes, 100);
            let _ = decode(&snap::raw::Encoder::new().compress_vec(&bytes).unwrap(), 100);
        }
    }
}
