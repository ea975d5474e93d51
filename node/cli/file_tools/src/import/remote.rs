//! A running server as a source.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::Hash;

use base::client::Trust;
use clap::Args;
use indicatif::HumanCount;
use model::Labels;
use model::labels::METRIC_NAME;
use model::time::format_time;
use reqwest::Url;
use tokio::runtime::Handle;

use super::estimate::estimate;
use super::state::SeriesKey;
use super::summary::{Cause, LeftBehind, NOT_REBUILT};
use super::{ImportArgs, Selected, Sender, Survey};
use crate::transfer::{
    DoubtReason, Found, HISTORY_MS, MetricPieces, Piece, Progress, Protocol, Reader, Selection, Server, SourceAccessArgs, TimeRange,
    TransferError, day_of, slices_back,
};

/// The metrics of each slice of time that are counted to find expired samples.
const PROBED_METRICS_MAX: usize = 3;

#[derive(Debug, Args)]
#[command(next_help_heading = "Servers")]
pub(super) struct RemoteArgs {
    /// Read servers through their query API instead of remote read, as AMP requires. Stale markers and some native histograms are lost.
    #[arg(long)]
    query_api: bool,
    #[command(flatten)]
    access: SourceAccessArgs,
}

pub(super) struct Remote {
    server: Server,
    reader: Reader,
    /// The URL of the endpoint.
    name: String,
    /// Both of its times are set.
    selection: Selection,
}

/// Returns the samples that are queried to import so many. Each is counted, and then read.
pub(super) fn queried(samples: u64) -> u64 {
    samples.saturating_mul(2)
}

impl Remote {
    /// `url` is that of the server, or of its endpoint `api/v1/read` or `api/v1/query`.
    pub(super) fn open(mut url: Url, args: &ImportArgs, runtime: &Handle, survey: &mut Survey<'_>) -> Result<Self, TransferError> {
        let path = url.path().trim_end_matches('/');
        let root = path.trim_end_matches("/api/v1/query").trim_end_matches("/api/v1");
        url.set_path(&format!("{}/", path.strip_suffix("/read").map_or_else(|| format!("{root}/api/v1"), str::to_owned)));
        let access = args.remote.access.access(Trust::default());
        // Credentials can select a tenant. Passwords stay out of the fingerprint, since they could be guessed from it.
        let user = access.user.as_deref().and_then(|user| user.split(':').next());
        (url.username(), url.query(), user, &access.headers, &access.token).hash(&mut survey.fingerprint);
        let server = access.server(url, args.connection.retry_for(), survey.progress)?;
        let name = server.name(if args.remote.query_api { "query" } else { "read" });
        name.hash(&mut survey.fingerprint);

        let (wanted, status) = (survey.selection.range(), survey.status);
        let mut selection = survey.selection.clone();
        let (start_ms, end_ms) = (status.oldest_ms.max(*wanted.start()).max(0), status.now_ms.min(*wanted.end()));
        (selection.start_ms, selection.end_ms) = (Some(start_ms), Some(end_ms));
        let reader = if args.remote.query_api {
            Reader::by_queries(&server, runtime, end_ms, args.concurrency.into())
        } else {
            Reader::by_remote_read(&server, runtime, end_ms, args.concurrency.into()).map_err(with_remedy)
        };
        let reader = reader.map_err(|error| match error {
            TransferError::Request { url, source } if source.lacks_tenant() => TransferError::NoTenant { url, source },
            other => other,
        })?;
        let (how, loss) = if args.remote.query_api { ("queries", ", which show no stale markers") } else { ("remote read", "") };
        survey.progress.note(format_args!("{name}: {how} from {} to {}{loss}", format_time(start_ms), format_time(end_ms)));
        let remote = Self { server, reader, name: name.clone(), selection };

        let expired = (*wanted.start()).max(0)..=end_ms.min(status.oldest_ms - 1);
        match remote.has_samples(&expired, runtime) {
            Ok(true) => {
                survey.warn_expired(format_args!("{name} has samples"));
                survey.leave_behind(name, Cause::Retention, &(i64::MIN..=*expired.end()));
            }
            Ok(false) => {}
            Err(_) => survey.warn_expired(format_args!("{name} may have samples")),
        }
        Ok(remote)
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Reads only the start of each stream. Without streams, it counts a few of the metrics that are listed.
    fn has_samples(&self, range: &TimeRange, runtime: &Handle) -> Result<bool, TransferError> {
        for selector in self.selection.selectors() {
            if self.reader.protocol() == Protocol::Streamed {
                if !range.is_empty() && self.server.without_retries().read(runtime, range, &selector)?.next().transpose()?.is_some() {
                    return Ok(true);
                }
                continue;
            }
            for slice in slices_back(&((range.end() - HISTORY_MS).max(*range.start())..=*range.end())) {
                let names = self.reader.metric_names(&slice)?;
                let mut listed = Piece::new(selector.clone(), slice).by_metric(&names)?.known;
                listed.sort_by_key(|piece| piece.metric() != Some("up"));
                for piece in listed.into_iter().take(PROBED_METRICS_MAX) {
                    if self.reader.count(vec![piece])? > 0 {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Returns and prints an estimate of the samples, if they are read through the query API.
    pub(super) fn estimate(&self, progress: &Progress) -> Result<Option<u64>, TransferError> {
        if self.reader.protocol() != Protocol::Query {
            return Ok(None);
        }
        let found = estimate(&self.reader, &self.selection, &self.days(), progress)?;
        let [samples, queried, counted] = [found.samples, queried(found.samples), found.counted].map(HumanCount);
        progress.note(format_args!(
            "{}: about {samples} samples, estimated from {counted}. The import queries about {queried}, because it also counts them.",
            self.name
        ));
        Ok(Some(found.samples))
    }

    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        let range = self.selection.range();
        (day_of(*range.start())..=day_of(*range.end())).filter(|_| !range.is_empty()).map(|day| (day, 1)).collect()
    }

    /// Asks for one metric at a time, because servers limit the series and chunks of a read.
    ///
    /// The metrics that the server does not list come first and are never skipped, so a resumed import may get another list.
    pub(super) fn send_day(&self, day: i64, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        let (range, selectors) = (self.selection.range_on(day), self.selection.selectors());
        let names = self.reader.metric_names(&range).unwrap_or_default();
        // The last day may have grown when the import resumes.
        let is_resumable = range.end() < self.selection.range().end();
        for (index, selector) in selectors.iter().enumerate() {
            let send = |found: Found, sender: &mut Sender<'_>| {
                if let Found::Series(series) = &found {
                    // The server has selected the series. This only notes which selectors have matched.
                    selected.matches(&series.labels);
                    if selectors[..index].iter().any(|earlier| earlier.iter().all(|matcher| matcher.matches_labels(&series.labels))) {
                        return Ok(());
                    }
                }
                self.send(found, sender)
            };
            let MetricPieces { mut known, rest } = Piece::new(selector.clone(), range.clone()).by_metric(&names)?;
            self.reader.read(rest, |_, found| send(found, sender))?;
            let key_of = |piece: &Piece| key(index, piece.metric().unwrap_or_default());
            known.retain(|piece| !sender.was_sent(&key_of(piece)));
            known.sort_by_cached_key(key_of);
            let mut current: Option<String> = None;
            self.reader.read(known, |metric, found| {
                if is_resumable
                    && current.as_deref() != Some(metric)
                    && let Some(complete) = current.replace(metric.to_owned())
                {
                    sender.end_group(key(index, &complete))?;
                }
                send(found, sender)
            })?;
        }
        if self.server.has_gaps() {
            sender.left_out.leave_behind(LeftBehind::new(self.name.clone(), Cause::MissingInSource, &self.selection.range()));
        }
        Ok(())
    }

    fn send(&self, found: Found, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        match found {
            Found::Series(series) => sender.push(series)?,
            Found::LostHistograms { labels, samples } => sender.left_out.refuse(NOT_REBUILT, samples, || labels.to_string()),
            Found::Doubt(doubt) => {
                let cause = if matches!(doubt.reason, DoubtReason::Warning(_)) { Cause::SourceWarning } else { Cause::CountMismatch };
                sender.note_once(&format!("={cause:?} {}", day_of(*doubt.range.start())), || format!("warning: {doubt}"));
                sender.left_out.leave_behind(LeftBehind::new(self.name.clone(), cause, &doubt.range));
            }
            Found::Counted(_) => {}
        }
        Ok(())
    }
}

/// Orders the metrics of a day by the position of their selector, and then by name.
fn key(selector: usize, metric: &str) -> SeriesKey {
    [Labels::from_pairs([("selector", format!("{selector:09}").as_str())]), Labels::from_pairs([(METRIC_NAME, metric)])]
}

fn with_remedy(error: TransferError) -> TransferError {
    match error {
        TransferError::Request { url, source } if source.is_victoria_metrics() => TransferError::VictoriaMetrics { url },
        TransferError::Request { url, source } if source.is_no_route() => TransferError::NoRemoteRead { url, source },
        other => other,
    }
}
