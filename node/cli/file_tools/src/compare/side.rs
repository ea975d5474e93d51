//! The requests to one of the two servers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher, Timestamp};
use reqwest::Url;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use super::answer::{Answer, ApiResult};
use super::queries::Query;
use super::samples::StoredSeries;
use crate::transfer::{
    Access, Found, Piece, Progress, Protocol, Reader, Reply, RequestError, Server, TimeRange, TransferError, escaped, labels_of,
};

const RETRY_FOR: Duration = Duration::from_secs(30);
/// The size of the chunks that are read for one check.
const CHUNK_BYTES_MAX: usize = 128 << 20;
/// A list is not divided into shorter times.
const LISTED_MS_MIN: i64 = 3_600_000;

/// Why a server has not answered, although it can be reached.
pub(super) type Refusal = String;

pub(super) struct Side<'a> {
    server: Server,
    reader: Reader,
    runtime: &'a Runtime,
}

fn seconds(time_ms: Timestamp) -> String {
    format!("{:.3}", time_ms as f64 / 1e3)
}

/// Keeps as an error only what makes all further requests fail too.
fn refusable<T>(result: Result<T, TransferError>) -> Result<Result<T, Refusal>, TransferError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error @ TransferError::Request { source: RequestError::Connection(_), .. }) => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// Returns the list for `range`. If the server finds the range too long, returns that of its latest part which is not empty.
fn list_within<T>(range: TimeRange, list: &impl Fn(TimeRange) -> Result<BTreeSet<T>, TransferError>) -> Result<BTreeSet<T>, TransferError> {
    let (start_ms, end_ms) = range.clone().into_inner();
    match list(range) {
        Err(TransferError::Request { source, .. }) if source.is_range_limit() && end_ms - start_ms > LISTED_MS_MIN => {
            let middle_ms = start_ms.midpoint(end_ms);
            let later = list_within(middle_ms + 1..=end_ms, list)?;
            if later.is_empty() { list_within(start_ms..=middle_ms, list) } else { Ok(later) }
        }
        result => result,
    }
}

impl<'a> Side<'a> {
    /// Samples are read by remote read if the server offers it, because that shows more than the query API.
    pub(super) fn connect(
        url: &Url,
        access: &Access,
        time_ms: Timestamp,
        runtime: &'a Runtime,
        progress: &Progress,
    ) -> Result<Self, TransferError> {
        let mut base = url.clone();
        base.set_path(&format!("{}/api/v1/", url.path().trim_end_matches('/')));
        let server = access.server(base, RETRY_FOR, progress)?;
        let reader = match refusable(Reader::by_remote_read(&server, runtime.handle(), time_ms, 1))? {
            Ok(reader) => reader,
            Err(_) => Reader::by_queries(&server, runtime.handle(), time_ms, 1)?,
        };
        Ok(Self { server, reader, runtime })
    }

    pub(super) fn has_remote_read(&self) -> bool {
        self.reader.protocol() != Protocol::Query
    }

    pub(super) fn name(&self) -> String {
        self.server.name("").trim_end_matches("/api/v1/").to_owned()
    }

    pub(super) fn sleep(&self, pause: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(pause).await });
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T, TransferError> {
        Ok(self.runtime.block_on(self.server.get::<Reply<T>>(path, query))?.data)
    }

    /// Returns `None` if the server does not have the endpoint.
    pub(super) fn get_optional<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<Option<T>, TransferError> {
        match self.get(path, query) {
            Err(TransferError::Request { source, .. }) if source.is_no_route() => Ok(None),
            result => result.map(Some),
        }
    }

    pub(super) fn metric_names(&self, range: &TimeRange) -> Result<Result<BTreeSet<String>, Refusal>, TransferError> {
        refusable(list_within(range.clone(), &|range| {
            let times = [("start", seconds(*range.start())), ("end", seconds(*range.end()))];
            self.get::<Option<_>>("label/__name__/values", &times).map(Option::unwrap_or_default)
        }))
    }

    /// Returns up to `limit` series of a metric, or all if the server ignores the limit.
    pub(super) fn some_series(
        &self,
        metric: &str,
        range: &TimeRange,
        limit: usize,
    ) -> Result<Result<BTreeSet<Labels>, Refusal>, TransferError> {
        refusable(list_within(range.clone(), &|range| {
            let listed = self.series(&Piece::new(vec![Matcher::equal(METRIC_NAME, metric)], range), Some(limit))?;
            Ok(listed.iter().map(labels_of).collect())
        }))
    }

    fn series(&self, piece: &Piece, limit: Option<usize>) -> Result<Vec<BTreeMap<String, String>>, TransferError> {
        let mut form = vec![("match[]", piece.selector()), ("start", seconds(*piece.range.start())), ("end", seconds(*piece.range.end()))];
        form.extend(limit.map(|limit| ("limit", limit.to_string())));
        Ok(self.runtime.block_on(self.server.post_form::<Reply<Option<_>>>("series", &form))?.data.unwrap_or_default())
    }

    /// A query that the server finds invalid has the answer [`Answer::Refused`]. One that has timed out is not repeated.
    pub(super) fn query(&self, query: &Query) -> Result<Result<Answer, Refusal>, TransferError> {
        let mut form = vec![("query", query.text.clone())];
        let path = if query.step_ms == 0 {
            form.push(("time", seconds(query.end_ms)));
            "query"
        } else {
            form.extend([("start", seconds(query.start_ms)), ("end", seconds(query.end_ms)), ("step", format!("{}ms", query.step_ms))]);
            "query_range"
        };
        match self.runtime.block_on(self.server.without_retries().post_form::<Reply<ApiResult>>(path, &form)) {
            Err(TransferError::Request { source: RequestError::Status { status, message, .. }, .. })
                if matches!(status.as_u16(), 400 | 422) =>
            {
                Ok(Ok(Answer::Refused(message)))
            }
            result => refusable(result.map(|reply| reply.data.into())),
        }
    }

    /// Adds the samples of a piece to `all`, without external labels.
    pub(super) fn read(&self, piece: &Piece, all: &mut StoredSeries) -> Result<Result<(), Refusal>, TransferError> {
        let mut refusal = None;
        let mut read = || {
            let (listed, piece) = if self.reader.protocol() == Protocol::Streamed {
                (self.series(piece, None)?, Piece::new(piece.matchers.iter().map(as_pattern).collect(), piece.range.clone()))
            } else {
                (Vec::new(), piece.clone())
            };
            let stored = StoredLabels::new(listed);
            let mut bytes: usize = all.values().flatten().map(|chunk| chunk.data.len()).sum();
            self.reader.read(vec![piece], |_, found| {
                match found {
                    Found::Series(series) if !series.chunks.is_empty() => {
                        bytes += series.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>();
                        if bytes > CHUNK_BYTES_MAX {
                            return Err(TransferError::SeriesTooLarge { labels: series.labels, limit: CHUNK_BYTES_MAX });
                        }
                        all.entry(stored.of(&series.labels)).or_default().extend(series.chunks);
                    }
                    Found::LostHistograms { labels, .. } => refusal = Some(format!("the histograms of {labels} cannot be rebuilt")),
                    Found::Doubt(doubt) => refusal = Some(doubt.to_string()),
                    Found::Series(_) | Found::Counted(_) => {}
                }
                Ok(())
            })
        };
        Ok(refusable(read())?.and(refusal.map_or(Ok(()), Err)))
    }
}

/// Remote read takes an equality with an external label to mean that the label is not stored. It takes a pattern literally.
fn as_pattern(matcher: &Matcher) -> Matcher {
    let is_affected = matcher.op == MatchOp::Equal && matcher.name != METRIC_NAME;
    is_affected
        .then(|| Matcher::new(&matcher.name, MatchOp::Regex, escaped(&matcher.value)).ok())
        .flatten()
        .unwrap_or_else(|| matcher.clone())
}

/// The labels that a server has stored. Remote read adds its external labels to them.
struct StoredLabels {
    all: HashSet<Labels>,
    /// The sets of names that occur, the largest first.
    shapes: Vec<Vec<String>>,
}

impl StoredLabels {
    fn new(listed: Vec<BTreeMap<String, String>>) -> Self {
        let mut shapes = Vec::from_iter(listed.iter().map(|labels| labels.keys().cloned().collect::<Vec<_>>()).collect::<BTreeSet<_>>());
        shapes.sort_by_key(|names| std::cmp::Reverse(names.len()));
        Self { all: listed.iter().map(labels_of).collect(), shapes }
    }

    fn of(&self, extended: &Labels) -> Labels {
        let mut parts = self.shapes.iter().map(|names| extended.filtered(|name| names.iter().any(|own| own == name)));
        parts.find(|part| self.all.contains(part)).unwrap_or_else(|| extended.clone())
    }
}
