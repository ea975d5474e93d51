//! Sends spans to an OTLP/HTTP endpoint. A request never waits for it, and spans that cannot be delivered are dropped and counted.

use super::context::new_span_id;
use super::{OpenSpan, StageSite, Tracer};
use crate::client::{ClientError, HttpClient, Trust};
use crate::config::Config;
use crate::metrics;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Request, StatusCode};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::trace::{AnyValue, ExportReply, ExportRequest, KeyValue, Resource, ResourceSpans, ScopeSpans, Span, SpanStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The most spans that wait, and that one export carries. It stays below the 4 MiB that collectors accept.
pub(super) const QUEUED_SPANS_MAX: usize = 4096;
const BATCH_WAIT: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 64 << 10;
const KIND_INTERNAL: i32 = 1;
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;

/// The spans that wait for the exporter.
#[derive(Debug, Default)]
pub(super) struct SpanQueue {
    spans: Mutex<Vec<Span>>,
    arrived: Notify,
}

impl SpanQueue {
    /// Adds a request with all its stages, or drops it.
    pub(super) fn push(&self, request: &OpenSpan, trace_id: u128, duration: Duration) {
        let spans = to_wire(request, trace_id, duration);
        let mut queued = self.spans.lock();
        if queued.len() + spans.len() > QUEUED_SPANS_MAX {
            return metrics::count_dropped_spans("queue_full", spans.len() as u64);
        }
        queued.extend(spans);
        self.arrived.notify_one();
    }

    pub(super) fn take(&self) -> Vec<Span> {
        std::mem::take(&mut *self.spans.lock())
    }
}

fn attribute(key: &str, value: impl ToString) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { string_value: value.to_string() }) }
}

/// Returns a span for each stage, and last that of the request.
fn to_wire(request: &OpenSpan, trace_id: u128, duration: Duration) -> Vec<Span> {
    let start = Duration::from_millis(request.tracer.clock.now_ms().unsigned_abs()).saturating_sub(duration);
    let trace_id = Bytes::copy_from_slice(&trace_id.to_be_bytes());
    let span = |name: &str, offset: Duration, length: Duration| Span {
        trace_id: trace_id.clone(),
        span_id: new_span_id().into(),
        name: name.to_owned(),
        kind: KIND_INTERNAL,
        start_time_unix_nano: (start + offset).as_nanos() as u64,
        end_time_unix_nano: (start + offset + length).as_nanos() as u64,
        ..Span::default()
    };
    let mut root = span(request.name, Duration::ZERO, duration);
    root.kind = KIND_SERVER;
    root.parent_span_id = request.parent.map(|parent| Bytes::copy_from_slice(&parent.span_id.to_be_bytes())).unwrap_or_default();
    root.status = request.failure.map(|failure| SpanStatus { message: failure.to_owned(), code: STATUS_ERROR });
    root.attributes.extend(request.workspace().map(|id| attribute("flotilla.workspace", id)));
    root.attributes.extend(request.detail().map(|text| attribute("flotilla.detail", text)));
    root.attributes.extend((request.omitted_stages > 0).then(|| attribute("flotilla.omitted_stages", request.omitted_stages)));
    let mut spans = Vec::with_capacity(request.stages.len() + 1);
    for stage in &request.stages {
        let mut child = span(stage.name, stage.began.saturating_duration_since(request.began), stage.duration);
        child.parent_span_id = root.span_id.clone();
        if let Some(StageSite { node, shard }) = stage.site {
            child.attributes = vec![attribute("flotilla.node", node.0), attribute("flotilla.shard", shard.0)];
        }
        spans.push(child);
    }
    spans.push(root);
    spans
}

#[derive(Debug, thiserror::Error)]
enum SpanExportError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the endpoint responded with {status}")]
    Refused { status: StatusCode },
}

/// The client of the OTLP endpoint.
#[derive(Debug)]
pub struct SpanExporter {
    client: HttpClient,
    url: String,
    resource: Resource,
}

impl SpanExporter {
    /// Returns the exporter, if an endpoint is configured. Reads files.
    ///
    /// # Errors
    /// The CA file cannot be used.
    pub fn new(config: &Config) -> Result<Option<Self>, ClientError> {
        let Some(url) = config.tracing.endpoint.clone() else { return Ok(None) };
        let client = HttpClient::new(&Trust { ca_file: config.tracing.ca_file.clone(), certificate: None }, TIMEOUT, REPLY_BYTES_MAX)?;
        let attributes = vec![
            attribute("service.name", "flotilla"),
            attribute("service.namespace", &config.cluster.name),
            attribute("service.instance.id", &config.node.name),
            attribute("service.version", env!("CARGO_PKG_VERSION")),
        ];
        Ok(Some(Self { client, url, resource: Resource { attributes } }))
    }

    /// Exports the spans of `tracer`. Runs until dropped.
    pub async fn run(self, tracer: Arc<Tracer>) {
        let mut is_failing = false;
        loop {
            tracer.queue.arrived.notified().await;
            tokio::time::sleep(BATCH_WAIT).await;
            let spans = tracer.queue.take();
            let count = spans.len() as u64;
            if count == 0 {
                continue;
            }
            let result = self.send(&tracer, spans).await;
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(%error, "cannot export spans");
            }
            is_failing = result.is_err();
            let lost = result.unwrap_or(count).min(count);
            metrics::count_dropped_spans("export_failed", lost);
            metrics::count_exported_spans(count - lost);
        }
    }

    /// Returns the number of spans that the endpoint has rejected.
    async fn send(&self, tracer: &Tracer, spans: Vec<Span>) -> Result<u64, SpanExportError> {
        let resource_spans = vec![ResourceSpans { resource: Some(self.resource.clone()), scope_spans: vec![ScopeSpans { spans }] }];
        let body = Bytes::from(ExportRequest { resource_spans }.encode_to_vec());
        let mut request = Request::post(&self.url).body(body).map_err(ClientError::from)?;
        request.headers_mut().clone_from(&tracer.config.headers);
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let response = self.client.send(request).await?;
        if !response.status().is_success() {
            return Err(SpanExportError::Refused { status: response.status() });
        }
        let reply = ExportReply::decode(response.into_body()).unwrap_or_default();
        Ok(reply.partial_success.map_or(0, |partial| partial.rejected_spans.unsigned_abs()))
    }
}
