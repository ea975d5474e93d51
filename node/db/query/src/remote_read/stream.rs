//! The response type `STREAMED_XOR_CHUNKS`.
//!
//! A task produces the frames, so that cancellation and timeouts free the query slot even if the client has stopped reading. The query
//! timeout applies to each step and not to the whole stream: to the first batch including the queue, to each further batch, and to each
//! wait for the client.
//!
//! Until its first frames are sent, a stream can restart like any query. It then pins the memory for the rest of its pages.

use crate::QueryHandle;
use crate::engine::QueryError;
use crate::scan::{STALL_DIVISOR, Scan, Selection, Session, with_external};
use bytes::Bytes;
use exchange::chunk::{Chunk, Encoder};
use exchange::frame::{FRAME_BYTES_TARGET, write_series};
use model::Labels;
use promql::EvalError;
use promql::source::RawSeries;
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// The frames of a response. Dropping this stops the read.
#[derive(Debug)]
pub struct Frames {
    first: Option<Bytes>,
    batches: mpsc::Receiver<Bytes>,
    outcome: Option<oneshot::Receiver<Result<(), QueryError>>>,
}

impl Frames {
    /// Returns the next frames, or `None` if the response is complete.
    ///
    /// # Errors
    /// The read failed, and the response is incomplete.
    pub async fn next_batch(&mut self) -> Result<Option<Bytes>, QueryError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if let Some(batch) = self.batches.recv().await {
            return Ok(Some(batch));
        }
        match self.outcome.take() {
            // A task that is dropped, as on shutdown, sends no outcome.
            Some(outcome) => outcome.await.unwrap_or(Err(QueryError::Aborted)).map(|()| None),
            None => Ok(None),
        }
    }
}

/// Starts the read and waits for its first frames.
pub(super) async fn start(
    node: &QueryHandle,
    mut session: Session,
    selections: Vec<Selection>,
    external: Labels,
) -> Result<Frames, QueryError> {
    let (sender, batches) = mpsc::channel(1);
    let (report, outcome) = oneshot::channel();
    let read = async move {
        let result = tokio::select! {
            result = produce_in_turn(&mut session, &selections, &external, &sender) => result,
            () = sender.closed() => return,
        };
        drop(session);
        // The client may have gone.
        let _ = report.send(result);
    };
    node.cluster().tasks().spawn("remote read", async move {
        base::task::isolated("remote read", read).await;
    });
    let mut frames = Frames { first: None, batches, outcome: Some(outcome) };
    frames.first = frames.next_batch().await?;
    Ok(frames)
}

async fn produce_in_turn(
    session: &mut Session,
    selections: &[Selection],
    external: &Labels,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), QueryError> {
    loop {
        let claim = session.next_attempt().await?;
        let outcome = claim.attempt(Box::pin(produce(session, &claim, selections, external, sender))).await;
        if let Some(result) = outcome {
            return result;
        }
    }
}

async fn send(session: &Session, claim: &Claim, frames: Vec<u8>, sender: &mpsc::Sender<Bytes>) -> Result<(), QueryError> {
    tokio::select! {
        biased;
        sent = sender.send(frames.into()) => sent.map_err(|_| EvalError::Cancelled.into()),
        () = claim.overdue(Instant::now() + session.timeout() / STALL_DIVISOR) => Err(ReadError::MemoryBusy.into()),
    }
}

async fn produce(
    session: &Session,
    claim: &Claim,
    selections: &[Selection],
    external: &Labels,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), QueryError> {
    let (mut deadline, mut is_pinned) = (session.deadline(), false);
    for (query_index, selection) in (0..).zip(selections) {
        let mut scan = session.within(deadline, Scan::open(session, selection, deadline)).await?;
        let mut writer = Writer { query_index, external: external.clone(), ..Writer::default() };
        loop {
            let batch = session.within(deadline, scan.next_batch(deadline)).await?;
            let is_end = batch.is_empty();
            let write = move || {
                let frames = writer.write(&batch);
                (writer, frames)
            };
            let frames;
            (writer, frames) = session.compute(write).await?;
            if !frames.is_empty() {
                if !std::mem::replace(&mut is_pinned, true) {
                    claim.anticipate(scan.growth_bytes())?;
                    claim.pin_as_is();
                }
                session.within(session.next_deadline(), send(session, claim, frames, sender)).await?;
            }
            deadline = session.next_deadline();
            if is_end {
                break;
            }
        }
    }
    Ok(())
}

/// Encodes the series of one query. It joins the parts of a series, because Prometheus's client takes each frame for a series of its own.
#[derive(Debug, Default)]
struct Writer {
    query_index: u64,
    labels: Labels,
    external: Labels,
    encoder: Encoder,
    chunks: Vec<Chunk>,
}

impl Writer {
    /// Returns the frames that a batch completes. An empty batch ends the last series.
    fn write(&mut self, batch: &[RawSeries]) -> Vec<u8> {
        let mut out = Vec::new();
        for part in batch {
            if part.labels != self.labels {
                self.end_series(&mut out);
                self.labels = part.labels.clone();
            }
            self.encode(part);
            self.chunks.extend(self.encoder.take_finished());
            if self.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>() >= FRAME_BYTES_TARGET {
                write_series(&mut out, self.query_index, &with_external(&self.labels, &self.external), &std::mem::take(&mut self.chunks));
            }
        }
        if batch.is_empty() {
            self.end_series(&mut out);
        }
        out
    }

    fn encode(&mut self, part: &RawSeries) {
        let mut histograms = part.histograms.iter().peekable();
        for (timestamp_ms, value) in part.timestamps.iter().zip(&part.values) {
            while let Some(sample) = histograms.next_if(|sample| sample.timestamp_ms < *timestamp_ms) {
                self.encoder.push_histogram(sample.timestamp_ms, &sample.histogram);
            }
            self.encoder.push_float(*timestamp_ms, *value);
        }
        histograms.for_each(|sample| self.encoder.push_histogram(sample.timestamp_ms, &sample.histogram));
    }

    fn end_series(&mut self, out: &mut Vec<u8>) {
        self.chunks.extend(self.encoder.finish());
        write_series(out, self.query_index, &with_external(&self.labels, &self.external), &std::mem::take(&mut self.chunks));
    }
}
