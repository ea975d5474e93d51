//! A running server's remote read as a source.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::path::PathBuf;
use std::time::Duration;

use base::client::Trust;
use clap::Args;
use model::Matcher;
use model::labels::METRIC_NAME;
use model::time::format_time;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};
use tokio::runtime::Handle;

use super::summary::{Cause, LeftBehind};
use super::{Reply, Selected, Sender, Survey};
use crate::transfer::{RequestError, Selection, Series, Server, TimeRange, TransferError, credentials, day_of};

/// How often a stream is requested before its breaking off stops the import.
const STREAM_ATTEMPTS: usize = 3;

/// Part of the answer of VictoriaMetrics to a path that it does not serve.
const VICTORIA_NO_ROUTE: &str = "unsupported path requested";

#[derive(Debug, Args)]
#[command(next_help_heading = "Remote read")]
pub(super) struct RemoteArgs {
    /// User and password for the source server. The credentials of the cluster are never sent to it.
    #[arg(long, value_name = "USER:PASSWORD", env = "FLOTILLA_SOURCE_USER", hide_env_values = true)]
    source_user: Option<String>,
    /// Bearer token for the source server.
    #[arg(long, value_name = "TOKEN", env = "FLOTILLA_SOURCE_TOKEN", hide_env_values = true, conflicts_with = "source_user")]
    source_token: Option<String>,
    /// Header for the source server, such as 'X-Scope-OrgID: team-a'. Can be repeated.
    #[arg(long, value_name = "NAME: VALUE", value_parser = parse_header)]
    source_header: Vec<(HeaderName, HeaderValue)>,
    /// PEM file with the CAs that verify the source server. Default: the system's CAs.
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// PEM file with the client certificate for the source server.
    #[arg(long, value_name = "FILE", requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a header such as 'X-Scope-OrgID: team-a'")]
struct NotAHeader;

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), NotAHeader> {
    text.split_once(':').and_then(|(name, value)| name.trim().parse().ok().zip(value.trim().parse().ok())).ok_or(NotAHeader)
}

pub(super) struct Remote {
    server: Server,
    runtime: Handle,
    /// Both of its times are set.
    selection: Selection,
}

impl Remote {
    /// `url` is that of the server, or of its endpoint `api/v1/read`.
    pub(super) fn open(
        mut url: Url,
        args: &RemoteArgs,
        retry_for: Duration,
        runtime: &Handle,
        survey: &mut Survey<'_>,
    ) -> Result<Self, TransferError> {
        let path = url.path().trim_end_matches('/');
        let api = path.strip_suffix("/read").map_or_else(|| format!("{}/api/v1", path.trim_end_matches("/api/v1")), str::to_owned);
        url.set_path(&format!("{api}/"));
        let credentials = credentials(args.source_user.as_deref(), args.source_token.as_deref(), |_| None);
        // Credentials can select a tenant. Passwords stay out of the fingerprint, since they could be guessed from it.
        let user = args.source_user.as_deref().and_then(|user| user.split(':').next());
        (url.username(), url.query(), user, &args.source_header, &args.source_token).hash(&mut survey.fingerprint);
        let trust = Trust { ca_file: args.source_ca.clone(), certificate: args.source_cert.clone().zip(args.source_key.clone()) };
        let server = Server::new(url, &trust, &credentials, args.source_header.iter().cloned().collect(), retry_for, survey.progress)?;
        let name = server.name("read");
        name.hash(&mut survey.fingerprint);

        let (wanted, status) = (survey.selection.range(), survey.status);
        let mut selection = survey.selection.clone();
        let (start_ms, end_ms) = (status.oldest_ms.max(*wanted.start()).max(0), status.now_ms.min(*wanted.end()));
        (selection.start_ms, selection.end_ms) = (Some(start_ms), Some(end_ms));
        let remote = Self { server, runtime: runtime.clone(), selection };
        // Fails early if the URL or the credentials are wrong.
        match remote.server.read(runtime, &(end_ms..=end_ms), &[Matcher::equal(METRIC_NAME, "up")]) {
            Err(TransferError::Request { url, source: RequestError::Status { message, .. } }) if message.contains(VICTORIA_NO_ROUTE) => {
                return Err(TransferError::VictoriaMetrics { url });
            }
            stream => stream?.try_for_each(|series| series.map(drop))?,
        }
        survey.progress.note(format_args!("{name}: remote read from {} to {}", format_time(start_ms), format_time(end_ms)));

        let expired = (*wanted.start()).max(0)..=end_ms.min(status.oldest_ms - 1);
        match remote.has_samples(&expired) {
            Ok(true) => {
                survey.warn_expired(format_args!("{name} has samples"));
                survey.leave_behind(name, Cause::Retention, &(i64::MIN..=*expired.end()));
            }
            Ok(false) => {}
            Err(_) => survey.warn_expired(format_args!("{name} may have samples")),
        }
        Ok(remote)
    }

    /// Reads only the start of each response.
    fn has_samples(&self, range: &TimeRange) -> Result<bool, TransferError> {
        let server = self.server.without_retries();
        for selector in self.selection.selectors() {
            if !range.is_empty() && server.read(&self.runtime, range, &selector)?.next().transpose()?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the range that was read, if the server has reported that it lacks samples.
    pub(super) fn gaps(&self) -> Option<LeftBehind> {
        self.server.has_gaps().then(|| LeftBehind::new(self.server.name("read"), Cause::MissingInSource, &self.selection.range()))
    }

    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        let range = self.selection.range();
        (day_of(*range.start())..=day_of(*range.end())).filter(|_| !range.is_empty()).map(|day| (day, 1)).collect()
    }

    /// Asks for one metric at a time if the server lists their names, because Mimir limits the chunks of a query.
    pub(super) fn send_day(&self, day: i64, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        let (range, selectors) = (self.selection.range_on(day), self.selection.selectors());
        let names = self.metric_names(&range);
        for (index, selector) in selectors.iter().enumerate() {
            let queries = names.as_ref().map_or_else(
                || vec![selector.clone()],
                |names| {
                    let query = |name: &String| {
                        Some([Matcher::given(selector, METRIC_NAME, name)?, vec![Matcher::equal(METRIC_NAME, name)]].concat())
                    };
                    names.iter().filter_map(query).collect()
                },
            );
            for query in queries {
                self.send_query(&range, &query, &selectors[..index], selected, sender)?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the server has no such list, or warns that it is incomplete.
    fn metric_names(&self, range: &TimeRange) -> Option<Vec<String>> {
        let times = [("start", format_time(*range.start())), ("end", format_time(*range.end()))];
        let reply: Reply<Vec<String>> = self.runtime.block_on(self.server.without_retries().get("label/__name__/values", &times)).ok()?;
        // Some servers list names only for recent times, so an empty list is checked by a remote read.
        (reply.warnings.is_empty() && !reply.data.is_empty()).then_some(reply.data)
    }

    /// Skips the series of the `earlier` selectors. After a broken stream, the series that are sent again count as already present.
    fn send_query(
        &self,
        range: &TimeRange,
        query: &[Matcher],
        earlier: &[Vec<Matcher>],
        selected: &Selected<'_>,
        sender: &mut Sender<'_>,
    ) -> Result<(), TransferError> {
        let mut attempts = 1;
        let mut stream = self.server.read(&self.runtime, range, query)?;
        while let Some(next) = stream.next() {
            if let Ok((labels, _)) = &next {
                // The server has selected the series. This only notes which selectors have matched.
                selected.matches(labels);
            }
            match next {
                Ok((labels, _)) if earlier.iter().any(|selector| selector.iter().all(|matcher| matcher.matches_labels(&labels))) => {}
                Ok((labels, chunks)) => {
                    let mut series = Series { labels, chunks };
                    series.trim(range, &[])?;
                    sender.push(series)?;
                }
                Err(TransferError::Request { source: RequestError::Broken(_), .. }) if attempts < STREAM_ATTEMPTS => {
                    attempts += 1;
                    stream = self.server.read(&self.runtime, range, query)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
