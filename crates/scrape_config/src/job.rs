//! A validated scrape job, with the global settings filled in.

pub(crate) mod tenant;

pub use tenant::{TENANT_BODY_BYTES_DEFAULT, TENANT_INTERVAL_MS_MIN, TENANT_TARGETS_DEFAULT};

use crate::config::ConfigError;
use crate::discovery::Discovery;
use crate::http::HttpClient;
use crate::target::Target;
use relabel::RelabelRule;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// One entry of `scrape_configs`. Nodes send it to each other as JSON.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    /// `job_name`, which is also the name of the scrape pool.
    pub name: String,
    /// `scrape_interval`, more than 0.
    pub interval_ms: i64,
    /// The interval to which the shorter ones of its targets are raised. The operator's jobs have 0.
    pub interval_ms_min: i64,
    /// `scrape_timeout`, at most the interval.
    pub timeout_ms: i64,
    /// `scheme`.
    pub scheme: String,
    /// `metrics_path`.
    pub metrics_path: String,
    /// `params`.
    pub params: BTreeMap<String, Vec<String>>,
    /// `scrape_protocols`, most preferred first.
    pub protocols: Vec<Protocol>,
    /// `fallback_scrape_protocol`.
    pub fallback_protocol: Option<Protocol>,
    /// `enable_compression`.
    pub enable_compression: bool,
    /// `metric_name_escaping_scheme`, as the `Accept` header names it.
    pub escaping_scheme: String,
    /// `body_size_limit`, after decompression. 0 leaves only the node's own limit.
    pub body_bytes_max: u64,
    /// `target_limit`. 0 is unlimited.
    pub targets_max: u64,
    /// `keep_dropped_targets`. 0 leaves only the node's own limit.
    pub dropped_targets_max: u64,
    /// How targets are connected to.
    pub http: HttpClient,
    /// Where targets come from.
    pub discovery: Vec<Discovery>,
    /// `relabel_configs`.
    pub relabel: Vec<RelabelRule>,
    /// What becomes of the scraped samples.
    pub samples: SampleRules,
}

impl Default for Job {
    fn default() -> Self {
        Self {
            name: String::new(),
            interval_ms: 60_000,
            interval_ms_min: TENANT_INTERVAL_MS_MIN,
            timeout_ms: 10_000,
            scheme: "http".to_owned(),
            metrics_path: "/metrics".to_owned(),
            params: BTreeMap::new(),
            protocols: vec![Protocol::OpenMetrics1, Protocol::OpenMetrics0, Protocol::Text1, Protocol::Text0],
            fallback_protocol: None,
            enable_compression: true,
            escaping_scheme: "allow-utf-8".to_owned(),
            body_bytes_max: 0,
            targets_max: 0,
            dropped_targets_max: 0,
            http: HttpClient::default(),
            discovery: Vec::new(),
            relabel: Vec::new(),
            samples: SampleRules::default(),
        }
    }
}

impl Job {
    /// Checks a job that was built from a tenant's settings by other means than [`crate::config::Config::parse`].
    ///
    /// # Errors
    /// The job has a setting that tenants may not use, or an invalid interval, timeout or relabel rule. The error has no line.
    pub fn check_for_tenant(&self) -> Result<(), ConfigError> {
        tenant::check_settings(self).and_then(|()| tenant::check_rules(self)).map_err(|cause| cause.at(0))
    }

    /// Gives the limits that are not set their defaults for tenants.
    pub fn set_tenant_defaults(&mut self) {
        self.interval_ms_min = TENANT_INTERVAL_MS_MIN;
        if self.body_bytes_max == 0 {
            self.body_bytes_max = TENANT_BODY_BYTES_DEFAULT;
        }
        if self.targets_max == 0 {
            self.targets_max = TENANT_TARGETS_DEFAULT;
        }
    }

    /// Returns the job with the histogram settings of one of its targets.
    #[must_use]
    pub fn for_target(&self, target: &Target) -> Cow<'_, Self> {
        let Some(histograms) = target.histograms else { return Cow::Borrowed(self) };
        let mut job = self.clone();
        job.samples.native_histograms = histograms.native;
        job.samples.always_classic_histograms = histograms.always_classic;
        job.samples.convert_classic_histograms = histograms.convert_classic;
        Cow::Owned(job)
    }
}

/// The settings of a job that apply to the body of a scrape. A limit of 0 is unlimited.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SampleRules {
    /// `metric_relabel_configs`.
    pub relabel: Vec<RelabelRule>,
    /// `honor_labels`.
    pub honor_labels: bool,
    /// `honor_timestamps`.
    pub honor_timestamps: bool,
    /// `track_timestamps_staleness`.
    pub track_timestamps_staleness: bool,
    /// `scrape_native_histograms`.
    pub native_histograms: bool,
    /// `always_scrape_classic_histograms`.
    pub always_classic_histograms: bool,
    /// `convert_classic_histograms_to_nhcb`.
    pub convert_classic_histograms: bool,
    /// `extra_scrape_metrics`.
    pub extra_scrape_metrics: bool,
    /// Whether `metric_name_validation_scheme` is `legacy`.
    pub legacy_names: bool,
    /// `sample_limit`.
    pub samples_max: u64,
    /// `label_limit`.
    pub labels_max: u64,
    /// `label_name_length_limit`.
    pub label_name_bytes_max: u64,
    /// `label_value_length_limit`.
    pub label_value_bytes_max: u64,
    /// `native_histogram_bucket_limit`.
    pub buckets_max: u64,
    /// `native_histogram_min_bucket_factor`.
    pub bucket_factor_min: f64,
    /// External labels that are stored. Each is added to the series that lack it, after metric relabeling.
    pub external_labels: crate::LabelSet,
}

impl Default for SampleRules {
    fn default() -> Self {
        Self {
            relabel: Vec::new(),
            honor_labels: false,
            honor_timestamps: true,
            track_timestamps_staleness: false,
            native_histograms: false,
            always_classic_histograms: false,
            convert_classic_histograms: false,
            extra_scrape_metrics: false,
            legacy_names: false,
            samples_max: 0,
            labels_max: 0,
            label_name_bytes_max: 0,
            label_value_bytes_max: 0,
            buckets_max: 0,
            bucket_factor_min: 0.0,
            external_labels: crate::LabelSet::new(),
        }
    }
}

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Protocol {
    /// Delimited protobuf.
    #[serde(rename = "PrometheusProto")]
    Protobuf,
    /// OpenMetrics 1.0.0.
    #[serde(rename = "OpenMetricsText1.0.0")]
    OpenMetrics1,
    /// OpenMetrics 0.0.1.
    #[serde(rename = "OpenMetricsText0.0.1")]
    OpenMetrics0,
    /// The Prometheus text format 1.0.0.
    #[serde(rename = "PrometheusText1.0.0")]
    Text1,
    /// The Prometheus text format 0.0.4.
    #[serde(rename = "PrometheusText0.0.4")]
    Text0,
}
