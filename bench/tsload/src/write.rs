//! The remote write sender. Each connection owns a range of the series and sends their steps in order.

use crate::client::{ClientArgs, parse_url};
use crate::data::{Cursor, Data, DataArgs};
use crate::error::{Error, with_causes};
use crate::wire::Request;
use clap::Args;
use parking_lot::Mutex;
use reqwest::{Client, StatusCode};
use serde_json::json;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// How far a connection may be ahead of the slowest one. Real senders share a clock, and servers reject samples that are too old.
const LEAD_STEPS_MAX: u32 = 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(crate) struct WriteArgs {
    #[command(flatten)]
    data: DataArgs,
    /// Remote write URLs, which are assigned to the connections in turn
    #[arg(long, required = true, value_delimiter = ',', value_parser = parse_url)]
    url: Vec<String>,
    /// Parallel connections
    #[arg(long, default_value = "4")]
    connections: NonZeroUsize,
    /// Samples per request
    #[arg(long, default_value = "2000")]
    batch: NonZeroUsize,
    /// Samples per second, divided equally among the connections; 0 means as fast as the server accepts them
    #[arg(long, default_value_t = 0)]
    rate: u64,
    #[command(flatten)]
    client: ClientArgs,
    /// Retry a request for up to this many seconds after a network error or a status of 5xx or 429
    #[arg(long, default_value_t = 60)]
    retry_s: u64,
    /// Write a line "STEP FIRST END" to this file for each acknowledged range of series
    #[arg(long)]
    acks: Option<PathBuf>,
}

/// The state that all connections share.
struct Sender {
    args: WriteArgs,
    data: Data,
    started: Instant,
    /// The current step of each connection.
    progress: Vec<AtomicU32>,
    totals: Mutex<Totals>,
    acks: Option<(PathBuf, Mutex<BufWriter<File>>)>,
}

#[derive(Default)]
struct Totals {
    samples_acked: u64,
    samples_failed: u64,
    requests_retried: u64,
    bytes_sent: u64,
    /// Of successful attempts.
    latencies: Vec<Duration>,
    first_error: Option<String>,
}

/// An unsuccessful attempt.
struct Failure {
    is_retriable: bool,
    message: String,
}

pub(crate) async fn run(args: WriteArgs) -> Result<ExitCode, Error> {
    let data = Data::load(&args.data)?;
    let acks = match &args.acks {
        Some(path) => Some((path.clone(), Mutex::new(BufWriter::new(File::create(path).map_err(Error::file(path))?)))),
        None => None,
    };
    let connections = args.connections.get();
    let progress = (0..connections).map(|_| AtomicU32::new(0)).collect();
    let sender = Arc::new(Sender { args, data, started: Instant::now(), progress, totals: Mutex::default(), acks });
    let mut tasks: JoinSet<_> = (0..connections).map(|connection| Arc::clone(&sender).run_connection(connection)).collect();
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    let wall_s = sender.started.elapsed().as_secs_f64();
    if let Some((path, file)) = &sender.acks {
        file.lock().flush().map_err(Error::file(path))?;
    }

    let mut totals = sender.totals.lock();
    totals.latencies.sort_unstable();
    let latency = |quantile| quantile_ms(&totals.latencies, quantile);
    crate::print(&json!({
        "series": sender.data.series.len(),
        "samples_acked": totals.samples_acked,
        "samples_failed": totals.samples_failed,
        "requests_retried": totals.requests_retried,
        "wall_s": wall_s,
        "samples_per_s": totals.samples_acked as f64 / wall_s,
        "bytes_sent": totals.bytes_sent,
        "request_ms": {"p50": latency(0.5), "p90": latency(0.9), "p99": latency(0.99), "max": latency(1.0)},
        "first_error": totals.first_error,
    }))?;
    Ok(ExitCode::from(u8::from(totals.samples_failed > 0)))
}

impl Sender {
    async fn run_connection(self: Arc<Self>, connection: usize) -> Result<(), Error> {
        let client = self.args.client.builder().pool_max_idle_per_host(1).timeout(REQUEST_TIMEOUT).build()?;
        let url = &self.args.url[connection % self.args.url.len()];
        let owned = partition(self.data.series.len(), self.progress.len(), connection);
        let batch = self.args.batch.get();
        let mut cursors = vec![Cursor::default(); owned.len()];
        let mut request = Request::default();
        let mut encoder = snap::raw::Encoder::new();
        let mut own_samples_acked = 0;
        for step in 0..self.data.args.steps {
            self.begin_step(connection, step).await;
            for (first, cursors) in owned.clone().step_by(batch).zip(cursors.chunks_mut(batch)) {
                let end = first + cursors.len();
                request.clear();
                for (series, cursor) in self.data.series[first..end].iter().zip(cursors) {
                    if let Some((timestamp_ms, value)) = self.data.next_sample(series, cursor) {
                        request.push(&series.encoded_labels, timestamp_ms, value);
                    }
                }
                if request.samples() == 0 {
                    continue;
                }
                let is_acked = self.deliver(&client, url, &encoder.compress_vec(request.body())?, request.samples()).await;
                if is_acked && let Some((path, file)) = &self.acks {
                    writeln!(file.lock(), "{step} {first} {end}").map_err(Error::file(path))?;
                }
                if is_acked {
                    self.limit_rate(connection, own_samples_acked, request.samples()).await;
                    own_samples_acked += request.samples();
                }
            }
        }
        Ok(())
    }

    /// Waits until the slowest connection is close enough to `step`.
    async fn begin_step(&self, connection: usize, step: u32) {
        self.progress[connection].store(step, Relaxed);
        while self.progress.iter().any(|other| other.load(Relaxed).saturating_add(LEAD_STEPS_MAX) < step) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Sends a request with retries and records the result. Returns whether the request was acknowledged.
    async fn deliver(&self, client: &Client, url: &str, body: &[u8], samples: u64) -> bool {
        self.totals.lock().bytes_sent += body.len() as u64;
        let first_attempt = Instant::now();
        loop {
            let attempt = Instant::now();
            let result = post(client, url, body).await;
            {
                let mut totals = self.totals.lock();
                let Err(failure) = result else {
                    totals.latencies.push(attempt.elapsed());
                    totals.samples_acked += samples;
                    return true;
                };
                totals.first_error.get_or_insert(failure.message);
                if !failure.is_retriable || first_attempt.elapsed().as_secs() >= self.args.retry_s {
                    totals.samples_failed += samples;
                    return false;
                }
                totals.requests_retried += 1;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Waits for the next turn of a connection whose last request had `samples`, after `earlier_samples` in those before it.
    ///
    /// Each connection has its own schedule, as separate senders do. With a common one, those with a lower latency would displace the others.
    async fn limit_rate(&self, connection: usize, earlier_samples: u64, samples: u64) {
        if self.args.rate > 0 {
            let samples_due = earlier_samples * self.progress.len() as u64 + samples * (connection as u64 + 1);
            let due = self.started + Duration::from_secs_f64(samples_due as f64 / self.args.rate as f64);
            if due > Instant::now() {
                sleep_until(due).await;
            }
        }
    }
}

async fn post(client: &Client, url: &str, body: &[u8]) -> Result<(), Failure> {
    let request = client
        .post(url)
        .header("Content-Encoding", "snappy")
        .header("Content-Type", "application/x-protobuf")
        .header("X-Prometheus-Remote-Write-Version", "0.1.0")
        .body(body.to_vec());
    let response = request.send().await.map_err(|error| Failure { is_retriable: true, message: with_causes(&error) })?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let message = format!("{status}: {}", response.text().await.unwrap_or_default());
    Err(Failure { is_retriable: status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS, message })
}

/// Returns the indexes of the series that `connection` sends.
fn partition(series: usize, connections: usize, connection: usize) -> Range<usize> {
    let size = series.div_ceil(connections);
    (connection * size).min(series)..((connection + 1) * size).min(series)
}

/// Returns 0 if there are no latencies.
fn quantile_ms(sorted: &[Duration], quantile: f64) -> f64 {
    let rank = (sorted.len() as f64 * quantile) as usize;
    sorted.get(rank).or(sorted.last()).map_or(0.0, |latency| latency.as_micros() as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_belongs_to_one_connection() {
        for (series, connections) in [(0, 1), (2, 5), (8, 4), (9, 4), (613, 6)] {
            let owned = (0..connections).flat_map(|connection| partition(series, connections, connection));
            assert!(owned.eq(0..series), "{series} series, {connections} connections");
        }
    }

    #[test]
    fn quantiles_cover_the_maximum_and_an_empty_run() {
        let latencies: Vec<_> = (1..=200).map(Duration::from_millis).collect();
        assert_eq!([0.5, 0.99, 1.0].map(|quantile| quantile_ms(&latencies, quantile)), [101.0, 199.0, 200.0]);
        assert_eq!(quantile_ms(&[], 0.5), 0.0);
    }
}
