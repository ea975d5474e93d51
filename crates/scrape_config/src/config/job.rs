//! Reads `global` and the entries of `scrape_configs`.

use super::reader::{Reader, duration, parsed, size, text_lists, texts, variant};
use super::{Cause, ConfigError, client, discovery, relabel};
use crate::discovery::Discovery;
use crate::job::{Job, Protocol, tenant};
use yaml::section::Section;

/// The keys that `global` and jobs have in common.
pub(super) const SHARED_KEYS: &str = "scrape_interval scrape_timeout scrape_protocols scrape_failure_log_file body_size_limit \
    sample_limit target_limit label_limit label_name_length_limit label_value_length_limit keep_dropped_targets \
    metric_name_validation_scheme metric_name_escaping_scheme scrape_native_histograms always_scrape_classic_histograms \
    convert_classic_histograms_to_nhcb extra_scrape_metrics";
pub(super) const GLOBAL_KEYS: &str = "evaluation_interval rule_query_offset query_log_file external_labels";
const JOB_KEYS: &str = "job_name honor_labels honor_timestamps track_timestamps_staleness params fallback_scrape_protocol metrics_path \
    scheme enable_compression native_histogram_bucket_limit native_histogram_min_bucket_factor relabel_configs metric_relabel_configs";
/// All keys of a job.
pub(super) const KEYS: [&str; 6] =
    [JOB_KEYS, SHARED_KEYS, http_config::KEYS, http_config::PROXY_KEYS, discovery::KEYS, discovery::UNSUPPORTED_KEYS];

const PROTOCOLS: &str = "PrometheusProto, OpenMetricsText1.0.0, OpenMetricsText0.0.1, PrometheusText1.0.0 or PrometheusText0.0.4";
const ALLOW_UTF8: &str = "allow-utf-8";

/// The settings of `global` that jobs inherit.
#[derive(Clone, Debug, Default)]
pub struct Global {
    /// A job that has only those settings.
    job: Box<Job>,
    /// Whether `scrape_protocols` is set. Otherwise the protocols depend on `scrape_native_histograms`.
    has_protocols: bool,
    pub(super) external_labels_line: u64,
    /// Whether `sigv4` of an Alertmanager is read.
    pub signs_alerts: bool,
    /// Whether an invalid entry of `remote_write`, or of the operator's Consul, EC2 or Docker discovery, is only a warning. Earlier versions
    /// started with such files.
    pub is_lenient: bool,
}

impl Global {
    /// Returns the defaults with the feature flags `native-histograms` and `extra-scrape-metrics` of Prometheus.
    #[must_use]
    pub fn with_features(native_histograms: bool, extra_scrape_metrics: bool) -> Self {
        let mut global = Self::default();
        (global.job.samples.native_histograms, global.job.samples.extra_scrape_metrics) = (native_histograms, extra_scrape_metrics);
        global
    }

    /// Returns the defaults of a [lenient](Self::is_lenient) reader.
    #[must_use]
    pub fn lenient() -> Self {
        Self { is_lenient: true, ..Self::default() }
    }

    pub(super) fn overridden_by(&self, section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Self, ConfigError> {
        let mut job = Job::clone(&self.job);
        let has_protocols = read_shared(section, &mut job, reader)?;
        Ok(Self { job: Box::new(job), has_protocols, external_labels_line: section.line_of("external_labels"), ..*self })
    }

    pub(super) fn has_legacy_names(&self) -> bool {
        self.job.samples.legacy_names
    }
}

pub(super) fn parse(section: &Section<'_>, global: &Global, reader: &mut Reader<'_>) -> Result<Job, ConfigError> {
    let mut job = Job::clone(&global.job);
    let has_protocols = read_shared(section, &mut job, reader)? || global.has_protocols;
    if !has_protocols && job.samples.native_histograms {
        job.protocols.insert(0, Protocol::Protobuf);
    }
    let rule = "utf8 metric names requested but validation scheme is not set to UTF8";
    section.ensure(!job.samples.legacy_names || job.escaping_scheme != ALLOW_UTF8, "metric_name_escaping_scheme", rule)?;
    read_request(section, &mut job, reader)?;
    read_samples(section, &mut job, reader)?;
    job.relabel = relabel::rules(section, "relabel_configs", job.samples.legacy_names, reader)?;
    job.discovery = discovery::parse(section, !job.relabel.is_empty(), reader)?;
    job.name = section.required("job_name", "job_name is empty")?;
    if let Some(key) = reader.missing_feature.take() {
        job.discovery = vec![Discovery::Unsupported { key }];
    }
    if reader.is_tenant() {
        job.set_tenant_defaults();
    } else {
        job.interval_ms_min = 0;
    }
    reader.restrict(section.line_of("job_name"), || tenant::check_settings(&job))?;
    Ok(job)
}

/// Overrides the inherited settings of `job`. A limit or duration of 0 is inherited. Returns whether the protocols are set.
fn read_shared(section: &Section<'_>, job: &mut Job, reader: &mut Reader<'_>) -> Result<bool, ConfigError> {
    if let Some(interval_ms) = duration(section, "scrape_interval")?.filter(|ms| *ms > 0) {
        job.interval_ms = interval_ms;
    }
    job.timeout_ms = duration(section, "scrape_timeout")?.filter(|ms| *ms > 0).unwrap_or(job.timeout_ms.min(job.interval_ms));
    section.ensure(job.timeout_ms <= job.interval_ms, "scrape_timeout", "scrape timeout greater than scrape interval")?;
    let body_bytes_max = parsed(section, "body_size_limit", "a size with a unit, such as 512KB or 10MB", size)?;
    job.body_bytes_max = body_bytes_max.filter(|bytes| *bytes > 0).unwrap_or(job.body_bytes_max);
    let samples = &mut job.samples;
    for (key, limit) in [
        ("sample_limit", &mut samples.samples_max),
        ("target_limit", &mut job.targets_max),
        ("label_limit", &mut samples.labels_max),
        ("label_name_length_limit", &mut samples.label_name_bytes_max),
        ("label_value_length_limit", &mut samples.label_value_bytes_max),
        ("keep_dropped_targets", &mut job.dropped_targets_max),
    ] {
        *limit = Some(count(section, key)?).filter(|count| *count > 0).unwrap_or(*limit);
    }
    for (key, flag) in [
        ("scrape_native_histograms", &mut samples.native_histograms),
        ("always_scrape_classic_histograms", &mut samples.always_classic_histograms),
        ("convert_classic_histograms_to_nhcb", &mut samples.convert_classic_histograms),
        ("extra_scrape_metrics", &mut samples.extra_scrape_metrics),
    ] {
        *flag = section.optional_bool(key)?.unwrap_or(*flag);
    }
    read_name_schemes(section, job)?;
    reader.ignore_file(section, "scrape_failure_log_file", "the targets API shows the last error of each target")?;
    let has_protocols = section.node("scrape_protocols").is_some();
    if has_protocols {
        job.protocols = protocols(section)?;
    }
    Ok(has_protocols)
}

/// A section that sets the validation scheme does not inherit the escaping scheme.
fn read_name_schemes(section: &Section<'_>, job: &mut Job) -> Result<(), ConfigError> {
    let one_of = |key, expected, values: &[&'static str]| {
        let found = parsed(section, key, expected, |text| values.iter().copied().chain([""]).find(|value| *value == text))?;
        Ok::<_, ConfigError>(found.filter(|value| !value.is_empty()))
    };
    if let Some(scheme) = one_of("metric_name_validation_scheme", "utf8 or legacy", &["utf8", "legacy"])? {
        job.samples.legacy_names = scheme == "legacy";
        job.escaping_scheme = if job.samples.legacy_names { "underscores" } else { ALLOW_UTF8 }.to_owned();
    }
    let schemes = [ALLOW_UTF8, "underscores", "dots", "values"];
    if let Some(scheme) = one_of("metric_name_escaping_scheme", "allow-utf-8, underscores, dots or values", &schemes)? {
        job.escaping_scheme = scheme.to_owned();
    }
    Ok(())
}

fn read_request(section: &Section<'_>, job: &mut Job, reader: &mut Reader<'_>) -> Result<(), ConfigError> {
    job.scheme = section.text_or("scheme", "http")?;
    if !matches!(job.scheme.to_ascii_lowercase().as_str(), "http" | "https") {
        reader.warn(section.line_of("scheme"), "scheme is neither http nor https, so scrapes fail unless a label replaces it");
    }
    job.metrics_path = section.text_or("metrics_path", "/metrics")?;
    if job.metrics_path.contains('?') {
        reader.warn(section.line_of("metrics_path"), "the ? in metrics_path is sent as %3F; put the query in params");
    }
    job.params = text_lists(section, "params")?.into_iter().collect();
    job.enable_compression = section.bool_or("enable_compression", true)?;
    let fallback = |text: &str| if text.is_empty() { Some(None) } else { variant(text).map(Some) };
    job.fallback_protocol = parsed(section, "fallback_scrape_protocol", PROTOCOLS, fallback)?.flatten();
    job.http = client::parse(section, reader)?;
    Ok(())
}

fn read_samples(section: &Section<'_>, job: &mut Job, reader: &mut Reader<'_>) -> Result<(), ConfigError> {
    const FACTOR: &str = "native_histogram_min_bucket_factor";
    let samples = &mut job.samples;
    samples.honor_labels = section.bool_or("honor_labels", false)?;
    samples.honor_timestamps = section.bool_or("honor_timestamps", true)?;
    samples.track_timestamps_staleness = section.bool_or("track_timestamps_staleness", false)?;
    samples.buckets_max = count(section, "native_histogram_bucket_limit")?;
    samples.bucket_factor_min = section.integer(FACTOR, "a number")?;
    // Jobs travel between nodes as JSON, which has only finite numbers.
    section.ensure(samples.bucket_factor_min.is_finite(), FACTOR, "native_histogram_min_bucket_factor must be finite")?;
    samples.relabel = relabel::rules(section, "metric_relabel_configs", samples.legacy_names, reader)?;
    Ok(())
}

fn count(section: &Section<'_>, key: &str) -> Result<u64, ConfigError> {
    Ok(section.integer(key, "a number that is not negative, without quotes")?)
}

fn protocols(section: &Section<'_>) -> Result<Vec<Protocol>, ConfigError> {
    let mut protocols = Vec::new();
    for (line, name) in texts(section, "scrape_protocols")? {
        match variant::<Protocol>(&name) {
            None => return Err(Cause::Invalid { what: "scrape protocol", value: name, expected: PROTOCOLS }.at(line)),
            Some(protocol) if protocols.contains(&protocol) => {
                return Err(Cause::Duplicate { what: "scrape_protocols with the name", name }.at(line));
            }
            Some(protocol) => protocols.push(protocol),
        }
    }
    section.ensure(!protocols.is_empty(), "scrape_protocols", "scrape_protocols cannot be empty")?;
    Ok(protocols)
}
