//! Translates the objects of the Prometheus Operator into jobs, rule files and routes, as version 0.93 of the Operator does.
//!
//! A monitor becomes the `scrape_configs` of a tenant, so [`Config::parse`] validates it like any other.

mod relabel;
mod routing;
mod rules;
mod scrape_config;
mod selector;
mod settings;
mod spec;
#[cfg(test)]
mod tests;

pub use rules::{RuleFile, rule_file, rule_namespace, rule_namespace_prefix};

use crate::LabelSet;
use crate::config::{Author, Config, ConfigError};
use crate::job::Job;
use http_config::Secret;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use settings::Reader;
use std::collections::BTreeSet;
use std::fmt;

/// The most endpoints of one monitor.
pub const ENDPOINTS_MAX: usize = 100;
/// The largest size of the jobs of one monitor, with their credentials.
pub const MONITOR_BYTES_MAX: usize = 1 << 20;
/// The Operator's default, which differs from that of Prometheus.
const DEFAULT_INTERVAL: &str = "30s";

/// A kind of object that can refer to Secrets. All but one define jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The endpoints of services.
    ServiceMonitor,
    /// The ports of pods.
    PodMonitor,
    /// Static targets or ingresses, through a prober.
    Probe,
    /// One job with its own discovery.
    ScrapeConfig,
    /// Routes and receivers for the alerts of a namespace.
    AlertmanagerConfig,
}

impl Kind {
    /// The first part of the names of its pools, which are `PREFIX/NAMESPACE/NAME` and may end in `/INDEX`.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::ServiceMonitor => "serviceMonitor",
            Self::PodMonitor => "podMonitor",
            Self::Probe => "probe",
            Self::ScrapeConfig => "scrapeConfig",
            Self::AlertmanagerConfig => "alertmanagerConfig",
        }
    }
}

/// The settings of the sources file for the translation of monitors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Added to the series that lack them.
    pub external_labels: LabelSet,
    /// Whether a ServiceMonitor for the kubelets finds them as nodes, so that it needs no Service.
    pub discovers_kubelets: bool,
}

/// One version of an object.
#[derive(Clone, Copy, Debug)]
pub struct Monitor<'a> {
    /// The kind.
    pub kind: Kind,
    /// `metadata.namespace`.
    pub namespace: &'a str,
    /// `metadata.name`.
    pub name: &'a str,
    /// `spec`.
    pub spec: &'a Value,
    /// The settings of its selection.
    pub options: &'a Options,
}

/// A kind of object that holds credentials or certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Store {
    /// A Secret.
    Secret,
    /// A ConfigMap.
    ConfigMap,
}

/// A key of a Secret or ConfigMap in the namespace of the monitor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The kind of the object.
    pub store: Store,
    /// The name of the object. It is a DNS name, so it is safe in the path of a URL.
    pub name: String,
    /// The key.
    pub key: String,
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the key {:?} of the {:?} {}", self.key, self.store, self.name)
    }
}

/// What an object stands for.
#[derive(Clone, Debug, Default)]
pub struct Translation {
    /// One job for each endpoint.
    pub jobs: Vec<Job>,
    /// The sections of `alertmanager.yml` for an AlertmanagerConfig. They are not validated yet.
    pub routing: Option<Secret>,
    /// Their size as text, at most [`MONITOR_BYTES_MAX`].
    pub bytes: usize,
}

/// Why an object cannot be translated.
#[derive(Debug, thiserror::Error)]
pub enum MonitorError {
    /// A field is unknown or missing, or has the wrong type.
    #[error("{field}: {cause}")]
    Malformed {
        /// The path of the field, or of the one that contains it.
        field: String,
        /// What does not fit.
        cause: serde_json::Error,
    },
    /// Flotilla lacks a field, or does not allow it to tenants.
    #[error("{field} is not supported")]
    Unsupported {
        /// The path of the field.
        field: String,
    },
    /// A field has a value that it cannot have.
    #[error("{field} must be {expected}")]
    Invalid {
        /// The path of the field.
        field: String,
        /// What it may be.
        expected: &'static str,
    },
    /// The caller has no value for a reference.
    #[error("{reference} is not available")]
    Unresolved {
        /// The reference.
        reference: Reference,
    },
    /// The monitor has more than [`ENDPOINTS_MAX`] endpoints.
    #[error("the monitor has {count} endpoints, and the limit is {ENDPOINTS_MAX}")]
    TooManyEndpoints {
        /// The number of endpoints.
        count: usize,
    },
    /// The translation exceeds [`MONITOR_BYTES_MAX`].
    #[error("the generated configuration and its credentials exceed {MONITOR_BYTES_MAX} bytes")]
    TooLarge,
    /// A generated job is invalid. The line is left out, because the author never sees the generated text.
    #[error("the job {job} is invalid: {}", without_line(cause))]
    Job {
        /// The name of the job.
        job: String,
        /// What the reader of configurations found.
        cause: Box<ConfigError>,
    },
}

impl Monitor<'_> {
    /// Returns the keys that [`Monitor::translate`] looks up.
    ///
    /// # Errors
    /// The monitor is invalid whatever their values are.
    pub fn references(&self) -> Result<BTreeSet<Reference>, MonitorError> {
        let mut references = BTreeSet::new();
        self.configs(&mut |reference| {
            references.insert(reference.clone());
            Some(Secret::default())
        })?;
        Ok(references)
    }

    /// Translates the object. This compiles the regular expressions of its jobs.
    ///
    /// # Errors
    /// The monitor is invalid, or `lookup` lacks one of its references.
    pub fn translate(&self, lookup: &mut dyn FnMut(&Reference) -> Option<Secret>) -> Result<Translation, MonitorError> {
        let mut translation = Translation::default();
        for config in self.configs(lookup)? {
            let is_routing = self.kind == Kind::AlertmanagerConfig;
            let job = config["job_name"].as_str().unwrap_or_default().to_owned();
            let file =
                if is_routing { config } else { json!({"global": {"scrape_interval": DEFAULT_INTERVAL}, "scrape_configs": [config]}) };
            let text = as_yaml(&file.to_string());
            translation.bytes += text.len();
            if translation.bytes > MONITOR_BYTES_MAX {
                return Err(MonitorError::TooLarge);
            }
            if is_routing {
                translation.routing = Some(text.into());
                continue;
            }
            let parsed = Config::parse(text.as_bytes(), Author::Tenant);
            translation.jobs.extend(parsed.map_err(|cause| MonitorError::Job { job, cause: Box::new(cause) })?.jobs);
        }
        for job in &mut translation.jobs {
            job.samples.external_labels.clone_from(&self.options.external_labels);
        }
        Ok(translation)
    }

    /// Returns entries of `scrape_configs`, or the one Alertmanager configuration.
    fn configs(&self, lookup: &mut dyn FnMut(&Reference) -> Option<Secret>) -> Result<Vec<Value>, MonitorError> {
        let mut reader = Reader::new(lookup);
        match self.kind {
            Kind::ServiceMonitor | Kind::PodMonitor => spec::endpoint_jobs(self, &mut reader),
            Kind::Probe => Ok(vec![spec::probe_job(self, &mut reader)?]),
            Kind::ScrapeConfig => Ok(vec![scrape_config::job(self, &mut reader)?]),
            Kind::AlertmanagerConfig => Ok(vec![routing::config(self, &mut reader)?]),
        }
    }
}

fn read<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, MonitorError> {
    T::deserialize(value).map_err(|cause| MonitorError::Malformed { field: field.to_owned(), cause })
}

fn invalid(field: impl Into<String>, expected: &'static str) -> MonitorError {
    MonitorError::Invalid { field: field.into(), expected }
}

/// Returns whether `name` can be the name of a Kubernetes object.
fn is_dns_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= 253 && name.split('.').all(|part| !part.is_empty() && part.bytes().all(is_allowed))
}

/// Escapes the characters that JSON allows in a string, but that YAML refuses or reads as a line break.
fn as_yaml(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if character < '\u{7f}' || yaml::print::is_printable(character) {
            text.push(character);
        } else {
            text += &format!("\\u{:04x}", u32::from(character));
        }
    }
    text
}

fn without_line(error: &ConfigError) -> String {
    let text = error.to_string();
    text.strip_prefix(&format!("line {}: ", error.line)).unwrap_or(&text).to_owned()
}
