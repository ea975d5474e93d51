//! Reads the raw samples of a running server, by remote read or through its query API.
//!
//! Unless the server streams, an answer must fit into its limits and into memory. So the reader lets the server count the samples of a
//! metric, divides them into pieces, and compares each answer with the count. A piece that the server refuses is divided further.

mod answer;
mod histogram;
mod piece;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use model::Matcher;
use model::labels::{METRIC_NAME, is_plain_label_name};
use model::time::format_time;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use super::{Reply, RequestError, Series, Server, TimeRange, TransferError};
use answer::{Answer, Printed, PrintedCount};
pub(crate) use piece::{MetricPieces, Piece, escaped};

/// Samples of one answer. As JSON, they take about 30 MB.
const SAMPLES_TARGET: u64 = 1_000_000;
/// How often a stream is requested before its breaking off is an error.
const STREAM_ATTEMPTS: usize = 3;
/// The labels whose values are listed to divide one piece.
const LISTED_LABELS_MAX: usize = 32;
/// These labels usually have many values, so they are listed first.
const DIVIDING_LABELS: [&str; 3] = [METRIC_NAME, "instance", "pod"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Protocol {
    Streamed,
    /// Remote read with one message of samples, as in Cortex.
    Unstreamed,
    /// It shows no stale markers, and histograms only in part.
    Query,
}

#[derive(Debug)]
pub(crate) enum Found {
    /// A series can come several times. Only after a broken stream do the times overlap.
    Series(Series),
    LostHistograms {
        labels: model::Labels,
        samples: u64,
    },
    Doubt(Doubt),
    /// Instead of the samples, if they are only counted.
    Counted(u64),
}

/// Why the samples of a piece may be incomplete.
#[derive(Debug)]
pub(crate) struct Doubt {
    selector: String,
    pub(crate) range: TimeRange,
    pub(crate) reason: DoubtReason,
}

#[derive(Debug)]
pub(crate) enum DoubtReason {
    Warning(String),
    Short { counted: u64, read: u64 },
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            DoubtReason::Warning(text) => write!(f, "the server warns {text:?}")?,
            DoubtReason::Short { counted, read } => write!(f, "the server counts {counted} samples and returns {read}")?,
        }
        write!(f, " from {} to {} for {:.200}", format_time(*self.range.start()), format_time(*self.range.end()), self.selector)
    }
}

enum Work {
    Open(Piece),
    Done { metric: String, found: Vec<Found> },
}

impl Work {
    fn done(piece: &Piece, found: Vec<Found>) -> Self {
        Self::Done { metric: piece.metric().unwrap_or_default().to_owned(), found }
    }

    fn doubt(piece: &Piece, reason: DoubtReason) -> Self {
        Self::done(piece, vec![Found::Doubt(Doubt { selector: piece.selector(), range: piece.range.clone(), reason })])
    }
}

/// Its methods block, so they must not be used on the runtime. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    server: Server,
    runtime: Handle,
    protocol: Protocol,
    /// Requests in flight. Streams are read one at a time.
    concurrency: usize,
    only_counts: bool,
}

impl Reader {
    /// Finds out which kind of remote read the server has. Fails early if the URL or the credentials are wrong.
    pub(crate) fn by_remote_read(server: &Server, runtime: &Handle, time_ms: i64, concurrency: usize) -> Result<Self, TransferError> {
        let probe = probe(time_ms);
        match server.read(runtime, &probe.range, &probe.matchers) {
            Err(TransferError::Request { source: RequestError::NotStreamed { content_type }, .. })
                if content_type.starts_with("application/x-protobuf") =>
            {
                Self::dividing(server, runtime, Protocol::Unstreamed, concurrency).checked(time_ms)
            }
            stream => {
                stream?.try_for_each(|series| series.map(drop))?;
                Ok(Self { server: server.clone(), runtime: runtime.clone(), protocol: Protocol::Streamed, concurrency, only_counts: false })
            }
        }
    }

    /// Fails early if the URL or the credentials are wrong.
    pub(crate) fn by_queries(server: &Server, runtime: &Handle, time_ms: i64, concurrency: usize) -> Result<Self, TransferError> {
        Self::dividing(server, runtime, Protocol::Query, concurrency).checked(time_ms)
    }

    fn dividing(server: &Server, runtime: &Handle, protocol: Protocol, concurrency: usize) -> Self {
        Self { server: server.for_divisible_reads(), runtime: runtime.clone(), protocol, concurrency, only_counts: false }
    }

    fn checked(self, time_ms: i64) -> Result<Self, TransferError> {
        self.runtime.block_on(self.fetch(&probe(time_ms), &mut Vec::new()))?;
        Ok(self)
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Returns the metrics that the server lists. Servers truncate such lists, ignore the time, or know only recent series.
    pub(crate) fn metric_names(&self, range: &TimeRange) -> Result<BTreeSet<String>, TransferError> {
        self.runtime.block_on(self.list("label/__name__/values", range, None))
    }

    /// Returns the number of samples. Prometheus 2 and Cortex also count those of the millisecond before each piece.
    pub(crate) fn count(&self, pieces: Vec<Piece>) -> Result<u64, TransferError> {
        let mut total = 0;
        Self { only_counts: true, ..self.clone() }.read(pieces, |_, found| {
            total += match found {
                Found::Counted(samples) | Found::LostHistograms { samples, .. } => samples,
                Found::Series(series) => series.sample_count(),
                Found::Doubt(_) => 0,
            };
            Ok(())
        })?;
        Ok(total)
    }

    /// Passes on what the pieces hold, in their order, with the name of the metric if the piece has one.
    pub(crate) fn read(
        &self,
        pieces: Vec<Piece>,
        mut take: impl FnMut(&str, Found) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        if self.protocol == Protocol::Streamed {
            return pieces.iter().try_for_each(|piece| self.stream(piece, &mut take));
        }
        // Only the front is worked on, so the answers that wait are bounded by the concurrency times the depth of the divisions.
        let mut queue: VecDeque<Work> = pieces.into_iter().map(Work::Open).collect();
        while let Some(front) = queue.pop_front() {
            if let Work::Done { metric, found } = front {
                found.into_iter().try_for_each(|found| take(&metric, found))?;
                continue;
            }
            let wave = [front].into_iter().chain(queue.drain(..queue.len().min(self.concurrency - 1)));
            let tasks: Vec<_> = wave.map(|work| self.runtime.spawn(self.clone().advance(work))).collect();
            for task in tasks.into_iter().rev() {
                self.runtime.block_on(task)??.into_iter().rev().for_each(|work| queue.push_front(work));
            }
        }
        Ok(())
    }

    fn stream(&self, piece: &Piece, take: &mut impl FnMut(&str, Found) -> Result<(), TransferError>) -> Result<(), TransferError> {
        let open = || self.server.read(&self.runtime, &piece.range, &piece.matchers);
        let (mut stream, mut attempts) = (open()?, 1);
        while let Some(next) = stream.next() {
            match next {
                Ok((labels, chunks)) => {
                    let mut series = Series { labels, chunks };
                    series.trim(&piece.range, &[])?;
                    take(piece.metric().unwrap_or_default(), Found::Series(series))?;
                }
                Err(TransferError::Request { source: RequestError::Broken(_), .. }) if attempts < STREAM_ATTEMPTS => {
                    (stream, attempts) = (open()?, attempts + 1);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns what takes the place of `work`.
    async fn advance(self, work: Work) -> Result<Vec<Work>, TransferError> {
        let Work::Open(mut piece) = work else { return Ok(vec![work]) };
        let mut warnings = Vec::new();
        let mut next = match self.attempt(&mut piece, &mut warnings).await {
            Err(TransferError::Request { url, source }) if source.is_limit() => {
                let halves = if source.is_range_limit() { None } else { self.by_series(&piece).await };
                let Some(halves) = halves.or_else(|| piece.by_time()) else {
                    let (selector, time_ms) = (piece.selector(), *piece.range.start());
                    return Err(TransferError::Indivisible { url, selector, time_ms, source: Box::new(source) });
                };
                halves.map(Work::Open).into()
            }
            result => result?,
        };
        next.extend(warnings.into_iter().next().map(|text| Work::doubt(&piece, DoubtReason::Warning(text))));
        Ok(next)
    }

    async fn attempt(&self, piece: &mut Piece, warnings: &mut Vec<String>) -> Result<Vec<Work>, TransferError> {
        // `count_over_time` drops the name, so it fails if the series of two metrics have the same labels.
        if piece.metric().is_some() && piece.counts.is_none() {
            match self.query::<Printed<PrintedCount>>("count_over_time", piece, warnings).await {
                Ok(printed) => piece.counts = Some(printed.counts()),
                // Remote read does not need a query API.
                Err(TransferError::Request { source, .. }) if self.protocol != Protocol::Query && source.is_no_route() => {}
                Err(error) => return Err(error),
            }
        }
        let counted = piece.counted();
        if self.only_counts && piece.counts.is_some() {
            return Ok(vec![Work::done(piece, vec![Found::Counted(counted)])]);
        }
        if let Some(halves) = (counted > SAMPLES_TARGET).then(|| piece.by_counts().or_else(|| piece.by_time())).flatten() {
            return Ok(halves.map(Work::Open).into());
        }
        let answer = self.fetch(piece, warnings).await?;
        let is_new = |name: &&str| piece.metric().is_none() && piece.allows(METRIC_NAME, name);
        let unlisted: BTreeSet<String> = answer.metrics().filter(is_new).map(str::to_owned).collect();
        if !unlisted.is_empty() {
            let MetricPieces { known, rest } = piece.by_metric(&unlisted)?;
            return Ok(known.into_iter().chain(rest).map(Work::Open).collect());
        }
        // Late samples can arrive after the count, and retention can delete some.
        let short = (answer.counted < counted).then_some(DoubtReason::Short { counted, read: answer.counted });
        if short.is_some() && !piece.is_repeated {
            return Ok(vec![Work::Open(Piece { counts: None, is_repeated: true, ..piece.clone() })]);
        }
        Ok([Work::done(piece, answer.found)].into_iter().chain(short.map(|reason| Work::doubt(piece, reason))).collect())
    }

    async fn fetch(&self, piece: &Piece, warnings: &mut Vec<String>) -> Result<Answer, TransferError> {
        if self.protocol == Protocol::Query {
            return Ok(Answer::of_query(self.query("", piece, warnings).await?, &piece.range));
        }
        let as_counted = piece.range.start() - 1..=*piece.range.end();
        Ok(Answer::of_remote_read(self.server.read_unstreamed(&as_counted, &piece.matchers).await?, &piece.range))
    }

    /// Applies `function` to the samples of a piece. Where the range is closed on the left, it has one more millisecond.
    async fn query<T: DeserializeOwned>(&self, function: &str, piece: &Piece, warnings: &mut Vec<String>) -> Result<T, TransferError> {
        let samples = format!("{}[{}ms]", piece.selector(), piece.range.end() - piece.range.start() + 1);
        let query = if function.is_empty() { samples } else { format!("{function}({samples})") };
        let reply: Reply<T> = self.server.post_form("query", &[("query", query), ("time", format_time(*piece.range.end()))]).await?;
        warnings.extend(reply.warnings);
        Ok(reply.data)
    }

    /// Divides a piece by the counted series, or else by the listed values of a label.
    async fn by_series(&self, piece: &Piece) -> Option<[Piece; 2]> {
        if piece.counts.is_some() {
            return piece.by_counts();
        }
        let mut names = Vec::from_iter(self.list_for("labels", piece).await);
        names.retain(|name| is_plain_label_name(name) && (name != METRIC_NAME || piece.metric().is_none()));
        names.sort_by_key(|name| !DIVIDING_LABELS.contains(&name.as_str()));
        names.truncate(LISTED_LABELS_MAX);
        for name in names {
            if let Some(halves) = piece.by_values(&name, &self.list_for(&format!("label/{name}/values"), piece).await) {
                return Some(halves);
            }
        }
        None
    }

    async fn list_for(&self, path: &str, piece: &Piece) -> BTreeSet<String> {
        if let Ok(listed) = self.list(path, &piece.range, Some(piece.selector())).await {
            return listed;
        }
        // In Cortex, the limit on series also applies to a list with a selector.
        self.list(path, &piece.range, None).await.unwrap_or_default()
    }

    async fn list(&self, path: &str, range: &TimeRange, selector: Option<String>) -> Result<BTreeSet<String>, TransferError> {
        let mut query = vec![("start", format_time(*range.start())), ("end", format_time(*range.end()))];
        query.extend(selector.map(|selector| ("match[]", selector)));
        let server = if self.protocol == Protocol::Streamed { self.server.without_retries() } else { self.server.clone() };
        Ok(server.get::<Reply<Option<BTreeSet<String>>>>(path, &query).await?.data.unwrap_or_default())
    }
}

/// A read that no limit refuses.
fn probe(time_ms: i64) -> Piece {
    Piece::new(vec![Matcher::equal(METRIC_NAME, "flotilla_no_such_metric")], time_ms..=time_ms)
}
