//! Sends one batch until each of its samples is accepted, refused or held back.
//!
//! A refusal is about the contents of a request, so a [search](crate::search) follows at once. A server error may be an outage too. It
//! is searched only while the destination accepts other samples, and the series that still fail are held back, not given up.

mod refusals;

use crate::batch::{Batch, has_histograms};
use crate::budget::{SearchBudget, Suspects};
use crate::client::Client;
use crate::handle::LastError;
use crate::response::{Failure, Verdict};
use crate::search::Search;
use refusals::Refusals;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tsdb::forward::{Cause, Hold, Totals};

/// The first and the longest pause while a setting is wrong.
const HOLD_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The server errors in a row after which the contents of a request are suspected.
const SERVER_ERRORS_MIN: usize = 3;
/// A prime, by which consecutive attempts choose series that are far apart.
const WITNESS_STRIDE: usize = 7919;
/// The characters of a series in a message.
const EXAMPLE_CHARS_MAX: usize = 200;

/// The circumstances of a batch.
#[derive(Clone, Copy)]
pub(crate) struct Circumstances<'a> {
    pub(crate) error: &'a LastError,
    pub(crate) suspects: &'a Suspects,
    /// Whether the destination may have stored it already.
    pub(crate) may_repeat: bool,
    /// Whether its series have been held back before.
    pub(crate) is_retry: bool,
}

/// What became of samples.
#[derive(Default)]
pub(crate) struct Delivered {
    pub(crate) totals: Totals,
    pub(crate) hold: Hold,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    TooLarge,
    Refused,
    ServerError { retry_after: Option<Duration> },
}

/// A request whose contents may be why it has failed.
pub(crate) struct Rejected {
    pub(crate) batch: Batch,
    pub(crate) kind: Rejection,
    pub(crate) message: String,
}

impl Rejected {
    pub(crate) fn is_server_error(&self) -> bool {
        matches!(self.kind, Rejection::ServerError { .. })
    }

    /// Returns whether the response is about histograms, as that of a Prometheus without native histograms is.
    fn blames_histograms(&self) -> bool {
        self.message.to_ascii_lowercase().contains("histogram")
    }
}

/// Adds one of the series of `batch` to a response.
fn with_example(message: &str, batch: &Batch) -> String {
    let labels = batch.series.first().map(|series| series.labels.to_string()).unwrap_or_default();
    let example: String = labels.chars().take(EXAMPLE_CHARS_MAX).collect();
    match batch.series.len() {
        1 => format!("{message} (series {example})"),
        count => format!("{message} (a request of {count} series, such as {example})"),
    }
}

/// The state of sending one batch.
pub(crate) struct Delivery<'a> {
    client: &'a Client,
    circumstances: Circumstances<'a>,
    delivered: Delivered,
    /// `None` until a request is not accepted in full.
    refusals: Option<Refusals>,
    has_met_server_error: bool,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(client: &'a Client, circumstances: Circumstances<'a>) -> Self {
        Self { client, circumstances, delivered: Delivered::default(), refusals: None, has_met_server_error: false }
    }

    pub(crate) async fn run(mut self, batch: Batch) -> Delivered {
        self.client.metrics.count_dropped("dropped_series", batch.dropped);
        self.delivered.totals.dropped = batch.dropped as u64;
        self.deliver(batch).await;
        if let Some(refusals) = self.refusals.take() {
            // After a server error that is no matter of contents, some of the samples may be stored.
            self.circumstances.may_repeat |= self.has_met_server_error && self.delivered.hold.series.is_empty();
            self.delivered.totals.add(Box::pin(refusals.count(self.client, self.circumstances)).await);
        }
        self.delivered
    }

    /// A batch that is too large is sent in parts, one after the other.
    async fn deliver(&mut self, batch: Batch) {
        let [others, suspects] = self.circumstances.suspects.separate(batch);
        for (batch, is_suspect) in [(others, false), (suspects, true)] {
            let mut parts = vec![batch];
            while let Some(mut part) = parts.pop() {
                let held = &self.delivered.hold.series;
                if !held.is_empty() {
                    [part, _] = part.partition(|series| !held.contains_key(&series.sid));
                }
                let is_sendable = part.samples <= 1 || part.fits(self.client.settings.queue.samples_max);
                let too_large = if is_sendable { self.deliver_part(part, is_suspect).await } else { Some(part) };
                parts.extend(too_large.into_iter().flat_map(|batch| batch.halves().into_iter().rev()));
            }
        }
    }

    /// Returns the samples without a result if the destination finds them too large.
    async fn deliver_part(&mut self, mut batch: Batch, is_suspect: bool) -> Option<Batch> {
        let mut pause = Duration::ZERO;
        let mut attempts = 0;
        loop {
            let mut rejected = self.send(batch).await?;
            if rejected.kind == Rejection::TooLarge {
                return Some(rejected.batch);
            }
            attempts += 1;
            rejected = Box::pin(self.resolve(rejected, attempts, is_suspect)).await?;
            let retry_after = if let Rejection::ServerError { retry_after } = rejected.kind { retry_after } else { None };
            self.back_off(Failure::Unavailable { message: rejected.message, retry_after }, rejected.batch.samples, &mut pause).await;
            batch = rejected.batch;
        }
    }

    /// Finds out what a rejection is about. Returns the samples that must be sent again after a pause.
    async fn resolve(&mut self, mut rejected: Rejected, attempts: usize, is_suspect: bool) -> Option<Rejected> {
        let Circumstances { may_repeat, is_retry, .. } = self.circumstances;
        let is_server_error = rejected.is_server_error();
        if is_server_error && !is_retry && (attempts < SERVER_ERRORS_MIN || !self.find_witness(&mut rejected, attempts).await) {
            return Some(rejected);
        }
        let client = self.client;
        let budget = SearchBudget::new(&client.search_budget, is_suspect || may_repeat || is_retry);
        let failed = Search { delivery: self, budget }.run(rejected).await?;
        if is_server_error {
            return self.hold_back(failed).await;
        }
        Some(failed)
    }

    /// Returns whether there is evidence that a server error is no outage. May deliver one series of `failed` to get it.
    async fn find_witness(&mut self, failed: &mut Rejected, attempts: usize) -> bool {
        let all = &failed.batch.series;
        if failed.blames_histograms() && all.iter().any(has_histograms) {
            return true;
        }
        if all.len() > 1 {
            let sid = all[attempts % all.len() * WITNESS_STRIDE % all.len()].sid;
            let [witness, rest] = take(&mut failed.batch).partition(|series| series.sid == sid);
            failed.batch = rest;
            match self.send_again(witness).await {
                Some(rejected) => failed.batch.append(rejected.batch),
                None => return true,
            }
        }
        self.client.accepts_control().await
    }

    /// Holds series back if they go on failing between requests that are accepted. Otherwise returns them, unless they are delivered.
    async fn hold_back(&mut self, mut failed: Rejected) -> Option<Rejected> {
        let is_certain = self.circumstances.is_retry || (failed.blames_histograms() && failed.batch.series.iter().all(has_histograms));
        if !is_certain {
            // The pattern is irregular, because a load balancer with one broken server fails at regular intervals.
            for attempts in [1, 2, 0] {
                // One lost response is no sign of an outage.
                let is_up = self.client.accepts_control().await || self.client.accepts_control().await;
                if !is_up {
                    return Some(failed);
                }
                for _ in 0..attempts {
                    failed = self.send_again(failed.batch).await?;
                    if !failed.is_server_error() {
                        return Some(failed);
                    }
                }
            }
        }
        let series = failed.batch.series.iter().filter_map(|series| Some((series.sid, series.samples.first()?.timestamp_ms))).collect();
        if !self.circumstances.is_retry {
            self.client.warn("the destination fails on some series; holding them back", &failed.message);
        }
        self.delivered.hold.add(Hold { series, message: with_example(&failed.message, &failed.batch) });
        None
    }

    /// Gives up the samples of a request.
    pub(crate) fn refuse(&mut self, Rejected { batch, message, .. }: Rejected) {
        if let [series] = &batch.series[..] {
            self.circumstances.suspects.add(series.sid);
        }
        self.refusals.get_or_insert_default().add(batch.samples, batch, message);
    }

    /// As [`Self::send`], for samples that have been in a request before.
    pub(crate) async fn send_again(&mut self, batch: Batch) -> Option<Rejected> {
        self.client.metrics.count_retried(batch.samples);
        self.send(batch).await
    }

    /// Repeats one request until the destination responds to its contents. Returns `None` if its samples have their result.
    async fn send(&mut self, batch: Batch) -> Option<Rejected> {
        let client = self.client;
        let mut batch = Arc::new(batch);
        let mut body = None;
        let mut pause = Duration::ZERO;
        loop {
            let (first_ms, _) = batch.range()?;
            let oldest_ms = client.settings.queue.age_ms_max.map(|age_ms| client.node.metadata.time().latest() - age_ms);
            if let Some(oldest_ms) = oldest_ms.filter(|oldest_ms| first_ms < *oldest_ms) {
                let [old, rest] = Arc::unwrap_or_clone(batch).split(|one| one.samples.partition_point(|one| one.timestamp_ms < oldest_ms));
                client.metrics.count_dropped("too_old", old.samples);
                self.delivered.totals.add_loss(client.loss(Cause::AgeLimit, &old));
                (batch, body) = (Arc::new(rest), None);
                continue;
            }
            let (kind, message) = match client.attempt(&batch, &mut body, first_ms).await {
                Ok(Verdict::Accepted) => {
                    self.note_accepted(&batch);
                    return None;
                }
                Ok(Verdict::Counted { written, message }) => {
                    *self.circumstances.error.lock() = None;
                    self.delivered.totals.sent += written as u64;
                    self.refusals.get_or_insert_default().add(batch.samples - written, Arc::unwrap_or_clone(batch), message);
                    return None;
                }
                Ok(Verdict::Refused { message }) => (Rejection::Refused, message),
                Ok(Verdict::TooLarge { message }) => (Rejection::TooLarge, message),
                Ok(Verdict::ServerError { message, retry_after }) => (Rejection::ServerError { retry_after }, message),
                Err(failure) => {
                    self.circumstances.may_repeat |= failure.may_have_arrived();
                    self.back_off(failure, batch.samples, &mut pause).await;
                    continue;
                }
            };
            let rejected = Rejected { batch: Arc::unwrap_or_clone(batch), kind, message };
            self.has_met_server_error |= rejected.is_server_error();
            self.refusals.get_or_insert_default();
            return Some(rejected);
        }
    }

    fn note_accepted(&mut self, batch: &Batch) {
        *self.circumstances.error.lock() = None;
        self.delivered.totals.sent += batch.samples as u64;
        self.client.keep_control(batch);
        self.circumstances.suspects.remove(batch);
        self.refusals.iter_mut().for_each(|refusals| refusals.note_accepted(batch));
    }

    /// Reports a failure, and waits. `pause` is the previous wait.
    async fn back_off(&self, failure: Failure, samples: usize, pause: &mut Duration) {
        let Client { workspace, settings, metrics, .. } = self.client;
        if self.circumstances.error.lock().replace(failure.to_string()).is_none() {
            tracing::warn!(workspace, name = settings.name, error = %failure, "cannot forward samples; retrying");
        }
        metrics.count_retried(samples);
        let (shortest, longest) =
            if failure.needs_action() { HOLD_BACKOFF } else { (settings.queue.backoff_min, settings.queue.backoff_max) };
        *pause = pause.saturating_mul(2).clamp(shortest, longest);
        sleep(failure.retry_after().unwrap_or_default().max(*pause)).await;
    }
}
