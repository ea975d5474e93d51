//! The requests to one of the two servers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use base::client::{Credentials, Trust};
use model::{Labels, MatchOp, Matcher, Timestamp};
use reqwest::Url;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use super::answer::{Answer, ApiResult};
use super::queries::Query;
use super::samples::StoredSeries;
use crate::transfer::{Progress, RequestError, Series, Server, TimeRange, TransferError};

const RETRY_FOR: Duration = Duration::from_secs(30);
/// The size of the chunks that are read for one check.
const CHUNK_BYTES_MAX: usize = 128 << 20;

#[derive(Deserialize)]
struct Reply<T> {
    data: T,
}

/// Why a server has not answered, although it can be reached.
pub(super) type Refusal = String;

pub(super) struct Side<'a> {
    server: Server,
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

impl<'a> Side<'a> {
    pub(super) fn connect(url: &Url, trust: &Trust, runtime: &'a Runtime, progress: &Progress) -> Result<Self, TransferError> {
        let mut base = url.clone();
        base.set_path(&format!("{}/api/v1/", url.path().trim_end_matches('/')));
        Ok(Self { server: Server::new(base, trust, &Credentials::None, HeaderMap::new(), RETRY_FOR, progress)?, runtime })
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

    pub(super) fn metric_names(&self, range: &TimeRange) -> Result<Vec<String>, TransferError> {
        self.get("label/__name__/values", &[("start", seconds(*range.start())), ("end", seconds(*range.end()))])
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

    /// Adds the samples of a selector to `found`, with stale markers and without external labels.
    pub(super) fn read(
        &self,
        matchers: &[Matcher],
        range: &TimeRange,
        found: &mut StoredSeries,
    ) -> Result<Result<(), Refusal>, TransferError> {
        let selector = format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        let form = [("match[]", selector), ("start", seconds(*range.start())), ("end", seconds(*range.end()))];
        let mut read = || {
            let listed = self.runtime.block_on(self.server.post_form::<Reply<Vec<BTreeMap<String, String>>>>("series", &form))?.data;
            let stored = StoredLabels::new(listed);
            let mut bytes: usize = found.values().flatten().map(|chunk| chunk.data.len()).sum();
            for series in self.server.read(self.runtime.handle(), range, &matchers.iter().map(as_pattern).collect::<Vec<_>>())? {
                let (labels, chunks) = series?;
                let mut series = Series { labels, chunks };
                series.trim(range, &[])?;
                bytes += series.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>();
                if bytes > CHUNK_BYTES_MAX {
                    return Err(TransferError::SeriesTooLarge { labels: series.labels, limit: CHUNK_BYTES_MAX });
                }
                if !series.chunks.is_empty() {
                    found.entry(stored.of(&series.labels)).or_default().extend(series.chunks);
                }
            }
            Ok(())
        };
        refusable(read())
    }
}

/// Remote read takes an equality with an external label to mean that the label is not stored. It takes a pattern literally.
fn as_pattern(matcher: &Matcher) -> Matcher {
    let escaped: String =
        matcher.value.chars().flat_map(|c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c])).collect();
    let is_affected = matcher.op == MatchOp::Equal && matcher.name != model::labels::METRIC_NAME;
    is_affected.then(|| Matcher::new(&matcher.name, MatchOp::Regex, escaped).ok()).flatten().unwrap_or_else(|| matcher.clone())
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
        Self { all: listed.iter().map(super::answer::labels_of).collect(), shapes }
    }

    fn of(&self, extended: &Labels) -> Labels {
        let mut parts = self.shapes.iter().map(|names| extended.filtered(|name| names.iter().any(|own| own == name)));
        parts.find(|part| self.all.contains(part)).unwrap_or_else(|| extended.clone())
    }
}
