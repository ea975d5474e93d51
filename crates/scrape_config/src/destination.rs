//! A validated entry of `remote_write`.

use crate::LabelSet;
use crate::http::HttpClient;
use http_config::Secret;
use relabel::RelabelRule;
use std::time::Duration;

/// The section `remote_write`.
#[derive(Clone, Debug, Default)]
pub struct RemoteWrite {
    /// Its valid entries.
    pub destinations: Vec<Destination>,
    /// Whether a lenient reader has skipped an invalid entry.
    pub is_partial: bool,
}

/// An entry of `remote_write`.
#[derive(Clone, Debug, PartialEq)]
pub struct Destination {
    /// `name`, or a hash of the URL.
    pub name: String,
    /// `url`.
    pub url: Secret,
    /// `remote_timeout`.
    pub timeout: Duration,
    /// The HTTP settings, with `headers`.
    pub http: HttpClient,
    /// `sigv4`.
    pub sigv4: Option<AwsIdentity>,
    /// Whether `protobuf_message` selects protocol 2.0.
    pub is_version_2: bool,
    /// `global.external_labels`.
    pub external_labels: LabelSet,
    /// `write_relabel_configs`.
    pub relabel: Vec<RelabelRule>,
    /// `send_exemplars`.
    pub sends_exemplars: bool,
    /// `send_native_histograms`.
    pub sends_histograms: bool,
    /// `queue_config`.
    pub queue: Queue,
    /// `send_interval` and `max_samples_per_send` of `metadata_config`, unless `send` is off.
    pub metadata: Option<(Duration, usize)>,
    /// A setting that Flotilla lacks, and without which nothing can be sent.
    pub unsupported: Option<String>,
}

impl Destination {
    /// Returns the URL without its credentials and query.
    #[must_use]
    pub fn public_url(&self) -> String {
        http_config::without_credentials(self.url.expose()).unwrap_or_else(|| self.url.expose().to_owned())
    }
}

/// `queue_config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queue {
    /// `max_shards`: the concurrent requests of one node.
    pub requests_max: usize,
    /// `max_samples_per_send`.
    pub samples_max: usize,
    /// `batch_send_deadline`.
    pub interval: Duration,
    /// `min_backoff`.
    pub backoff_min: Duration,
    /// `max_backoff`.
    pub backoff_max: Duration,
    /// `sample_age_limit`.
    pub age_ms_max: Option<i64>,
}

/// Who signs requests to AWS. Texts are empty if they are not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwsIdentity {
    /// `region`.
    pub region: String,
    /// `access_key` and `secret_key`. Without them, the node's credentials are used.
    pub keys: Option<(String, Secret)>,
    /// `profile`.
    pub profile: String,
    /// `role_arn`.
    pub role_arn: String,
    /// `external_id`.
    pub external_id: String,
}
