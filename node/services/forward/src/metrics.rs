//! The metrics of forwarding. A node reports them for the shards that it leads. A native histogram counts as one sample.

use crate::ForwardHandle;
use metrics::{Label, counter, describe_counter, describe_gauge, gauge};
use model::Timestamp;

const SAMPLES: &str = "prometheus_remote_storage_samples_total";
const FAILED: &str = "prometheus_remote_storage_samples_failed_total";
const RETRIED: &str = "prometheus_remote_storage_samples_retried_total";
const DROPPED: &str = "prometheus_remote_storage_samples_dropped_total";
const BYTES: &str = "prometheus_remote_storage_bytes_total";
const HIGHEST: &str = "prometheus_remote_storage_queue_highest_timestamp_seconds";
const HIGHEST_SENT: &str = "prometheus_remote_storage_queue_highest_sent_timestamp_seconds";
const LAG: &str = "flotilla_forward_lag_seconds";
const LAST_LOSS: &str = "flotilla_forward_last_loss_timestamp_seconds";

/// Describes the metrics.
pub fn describe() {
    describe_counter!(SAMPLES, "Samples in requests to a remote write destination, including retries.");
    describe_counter!(FAILED, "Samples that the destination has refused.");
    describe_counter!(RETRIED, "Samples in requests that failed and are retried.");
    describe_counter!(DROPPED, "Samples that relabeling, send_native_histograms or sample_age_limit has excluded.");
    describe_counter!(BYTES, "Compressed bytes of the requests with samples.");
    describe_gauge!(HIGHEST, "Timestamp of the newest stored sample.");
    describe_gauge!(HIGHEST_SENT, "Timestamp up to which samples have been sent.");
    describe_gauge!(LAG, "How far the destination is behind. 0 if all samples are sent.");
    describe_gauge!(LAST_LOSS, "Time at which samples were last refused or skipped, other than by a seek. 0 if none were.");
}

/// The labels of one destination.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metrics(Vec<Label>);

impl Metrics {
    pub(crate) fn new(workspace: &str, name: &str, url: &str) -> Self {
        let url = &egress::origin_of(url);
        Self([("workspace", workspace), ("remote_name", name), ("url", url)].map(|(key, value)| Label::new(key, value.to_owned())).into())
    }

    pub(crate) fn count_request(&self, samples: usize, bytes: usize) {
        counter!(SAMPLES, self.0.clone()).increment(samples as u64);
        counter!(BYTES, self.0.clone()).increment(bytes as u64);
    }

    pub(crate) fn count_refused(&self, samples: u64) {
        counter!(FAILED, self.0.clone()).increment(samples);
    }

    pub(crate) fn count_retried(&self, samples: usize) {
        counter!(RETRIED, self.0.clone()).increment(samples as u64);
    }

    pub(crate) fn count_dropped(&self, reason: &'static str, samples: usize) {
        counter!(DROPPED, [&self.0[..], &[Label::new("reason", reason)]].concat()).increment(samples as u64);
    }

    pub(crate) fn set_state(
        &self,
        now_ms: Timestamp,
        since_ms: Option<Timestamp>,
        newest_ms: Option<Timestamp>,
        loss_ms: Option<Timestamp>,
    ) {
        let (lag_ms, sent_ms) = (since_ms.map(|since_ms| now_ms - since_ms), since_ms.or(newest_ms).min(newest_ms));
        for (name, ms) in [(LAG, lag_ms), (HIGHEST, newest_ms), (HIGHEST_SENT, sent_ms), (LAST_LOSS, loss_ms)] {
            gauge!(name, self.0.clone()).set(ms.unwrap_or(0) as f64 / 1000.0);
        }
        // The first failure is then an increase.
        self.count_refused(0);
        self.count_retried(0);
    }

    pub(crate) fn remove(&self, node: &ForwardHandle) {
        node.local.exposition().iter().for_each(|exposition| exposition.remove(&self.0));
    }
}
