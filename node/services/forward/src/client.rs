//! Sends requests to one destination. All shards of a node share the client and its limits.

use crate::batch::{Batch, newest_of};
use crate::budget::SharedBudget;
use crate::metrics::Metrics;
use crate::response::{Failure, Verdict, classify};
use crate::settings::{SettingsError, unavailable};
use crate::{BACKLOG_HEADER, ForwardHandle, SOURCE_HEADER, encode, source_token};
use alerting::receivers::without_secrets;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use base::reach::Reach;
use bytes::Bytes;
use db_client::shards::{LedShard, Shards};
use fetch::aws::Sigv4Signer;
use fetch::{FetchError, Poster, SentSecrets};
use model::Timestamp;
use parking_lot::Mutex;
use relabel::Relabel;
use scrape_config::destination::Destination;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tsdb::forward::{Cause, Loss};
use tsdb::metadata::Known;

/// The memory of the batches that are being sent.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// A request with older samples has [`BACKLOG_HEADER`].
const BACKLOG_AGE_MS: i64 = 30 * 60_000;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const FAMILY_SUFFIXES: [&str; 7] = ["", "_total", "_bucket", "_sum", "_count", "_created", "_info"];

pub(crate) struct Client {
    pub(crate) node: Arc<ForwardHandle>,
    pub(crate) settings: Destination,
    /// `None` for a destination of the operator's file.
    pub(crate) reach: Option<Reach>,
    pub(crate) relabel: Relabel,
    poster: Poster,
    pub(crate) workspace: String,
    pub(crate) metrics: Metrics,
    pub(crate) search_budget: SharedBudget,
    signer: Option<Sigv4Signer>,
    in_flight_bytes: Semaphore,
    /// The sample that was accepted last.
    control: Mutex<Option<Arc<Batch>>>,
    warned_at: Mutex<Option<Instant>>,
}

/// Returns the URL at which a destination that was set through the API assumes its role, if it has one.
#[must_use]
pub fn sts_url(node: &ForwardHandle, destination: &Destination) -> Option<String> {
    let identity = destination.sigv4.as_ref().filter(|identity| !identity.role_arn.is_empty())?;
    Some(Sigv4Signer::new(node.local.config(), node.local.clock(), identity.clone(), &destination.http, true).sts_url(&identity.region))
}

impl Client {
    pub(crate) async fn new(
        node: &Arc<ForwardHandle>,
        workspace: &str,
        settings: Destination,
        reach: Option<Reach>,
    ) -> Result<Self, SettingsError> {
        let rules = settings.relabel.clone();
        let relabel = node.local.compute(move || Relabel::of_job(&rules)).await.map_err(unavailable)??;
        Ok(Self {
            node: Arc::clone(node),
            relabel,
            poster: Poster::new(&node.fetcher, node.local.config(), reach.clone(), settings.queue.requests_max),
            workspace: workspace.to_owned(),
            signer: settings
                .sigv4
                .clone()
                .map(|identity| Sigv4Signer::new(node.local.config(), node.local.clock(), identity, &settings.http, reach.is_some())),
            in_flight_bytes: Semaphore::new(IN_FLIGHT_BYTES_MAX),
            metrics: Metrics::new(workspace, &settings.name, &settings.public_url()),
            search_budget: SharedBudget::new(),
            control: Mutex::default(),
            warned_at: Mutex::default(),
            settings,
            reach,
        })
    }

    /// Waits for room for a batch. Each takes at least one of `max_shards` equal parts.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = bytes.clamp(IN_FLIGHT_BYTES_MAX / self.settings.queue.requests_max, IN_FLIGHT_BYTES_MAX);
        self.in_flight_bytes.acquire_many(bytes as u32).await.ok()
    }

    /// Remembers one sample of an accepted batch.
    pub(crate) fn keep_control(&self, accepted: &Batch) {
        *self.control.lock() = Some(Arc::new(newest_of(accepted.series.last())));
    }

    /// Repeats the sample that was accepted last, and returns whether it is accepted again. Even a strict receiver allows that repeat.
    pub(crate) async fn accepts_control(&self) -> bool {
        let Some(control) = self.control.lock().clone() else { return false };
        let Some((first_ms, _)) = control.range() else { return false };
        self.metrics.count_retried(control.samples);
        matches!(self.attempt(&control, &mut None, first_ms).await, Ok(Verdict::Accepted))
    }

    /// Logs what happens to some samples, at most once a minute.
    pub(crate) fn warn(&self, event: &str, response: &str) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(workspace = self.workspace, name = self.settings.name, response, "{event}");
        }
    }

    pub(crate) fn loss(&self, cause: Cause, batch: &Batch) -> Loss {
        let (first_ms, last_ms) = batch.range().unwrap_or_default();
        Loss { cause, first_ms, last_ms, samples: batch.samples as u64, at_ms: self.node.metadata.time().latest(), message: String::new() }
    }

    /// `body` keeps the encoded batch for the next attempt. `first_ms` is its first timestamp.
    pub(crate) async fn attempt(&self, batch: &Arc<Batch>, body: &mut Option<Bytes>, first_ms: Timestamp) -> Result<Verdict, Failure> {
        // The supervisor stops the senders only at its next check.
        if self.reach.is_some()
            && self.node.metadata.view().workspace(&self.workspace).is_some_and(|one| self.node.is_suspended(&one.record))
        {
            return Err(Failure::Unavailable { message: SettingsError::Suspended.to_string(), retry_after: None });
        }
        let body = match body {
            Some(body) => body.clone(),
            None => body.insert(self.encode(Arc::clone(batch)).await?).clone(),
        };
        self.metrics.count_request(batch.samples, body.len());
        let response = self.post(body, first_ms < self.node.metadata.time().latest() - BACKLOG_AGE_MS).await?;
        classify(&response, batch.samples, self.settings.is_version_2, self.node.local.clock().now_ms(), || describe(&response))
    }

    async fn encode(&self, batch: Arc<Batch>) -> Result<Bytes, Failure> {
        if !self.settings.is_version_2 {
            return self.compress(move || encode::version_1(&batch)).await;
        }
        let workspace = self.node.metadata.view().workspace(&self.workspace);
        let current = workspace.map(|workspace| workspace.record.current_shards().to_vec()).unwrap_or_default();
        let shards = Arc::clone(&self.node.shards);
        self.compress(move || encode::version_2(&batch, |name| family_of(&*shards, &current, name))).await
    }

    async fn compress(&self, encode: impl FnOnce() -> Vec<u8> + Send + 'static) -> Result<Bytes, Failure> {
        // The copy frees the room that the encoder has reserved for the worst case.
        let work = move || snap::raw::Encoder::new().compress_vec(&encode()).ok().map(|body| Bytes::copy_from_slice(&body));
        Ok(self.node.local.compute(work).await.ok().flatten().ok_or(FetchError::Busy)?)
    }

    async fn post(&self, body: Bytes, is_backlog: bool) -> Result<Response<Bytes>, Failure> {
        let Destination { url, http, is_version_2, .. } = &self.settings;
        let (content_type, version) = match is_version_2 {
            true => ("application/x-protobuf;proto=io.prometheus.write.v2.Request", "2.0.0"),
            false => ("application/x-protobuf", "0.1.0"),
        };
        let exchange = Box::pin(async {
            let mut headers = match &self.signer {
                Some(signer) => signer.sign(&self.poster, self.settings.url.expose(), content_type, &body).await?,
                None => HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]),
            };
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("snappy"));
            headers.insert("x-prometheus-remote-write-version", HeaderValue::from_static(version));
            headers.insert(SOURCE_HEADER, source_token(&self.node.metadata.view().get(), &self.workspace));
            if is_backlog {
                headers.insert(BACKLOG_HEADER, HeaderValue::from_static("true"));
            }
            if let Some(interceptor) = self.node.interceptor() {
                return Ok(interceptor(url.expose(), headers, body).await);
            }
            let response = self.poster.post(url.expose(), http, headers, body).await?;
            if let Some(signer) = self.signer.as_ref().filter(|_| response.status() == StatusCode::FORBIDDEN) {
                signer.note_refusal(response.body()).await;
            }
            Ok(response)
        });
        timeout(self.settings.timeout, exchange).await.unwrap_or(Err(Failure::Timeout { timeout: self.settings.timeout }))
    }

    /// With protocol 1.0, sends the metadata of a shard at each interval. A failure waits for the next one.
    pub(crate) async fn send_metadata(&self, local: &dyn LedShard) {
        let Some((interval, count_max)) = self.settings.metadata.filter(|_| !self.settings.is_version_2) else { return };
        loop {
            sleep(interval).await;
            let Some(_permit) = self.reserve(0).await else { return };
            let mut families = local.families();
            while !families.is_empty() {
                let part = families.split_off(families.len().saturating_sub(count_max));
                let send = async { self.post(self.compress(move || encode::metadata(&part)).await?, false).await };
                if !send.await.is_ok_and(|response| response.status().is_success()) {
                    break;
                }
            }
        }
    }
}

/// Returns the status and the start of the body, without the credentials of the request.
fn describe(response: &Response<Bytes>) -> String {
    let status = FetchError::Status { status: response.status().as_u16() };
    let secrets = response.extensions().get::<SentSecrets>().map(SentSecrets::expose).unwrap_or_default();
    let text = without_secrets(&String::from_utf8_lossy(response.body()), &secrets);
    if text.is_empty() || text.starts_with('<') { status.to_string() } else { format!("{status}: {text}") }
}

/// Finds the metadata of a metric in the replicas on this node.
fn family_of(shards: &dyn Shards, current: &[u64], name: &str) -> Option<Known> {
    FAMILY_SUFFIXES.into_iter().filter_map(|suffix| name.strip_suffix(suffix)).find_map(|family| shards.family(current, family))
}
