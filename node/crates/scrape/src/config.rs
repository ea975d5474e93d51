//! Reads `prometheus.yml` and the configurations of scrapers.

use crate::LabelSet;
use crate::job::Job;
use std::path::{Path, PathBuf};

/// Who wrote a configuration. That decides what it may contain.
#[derive(Clone, Copy, Debug)]
pub enum Author<'a> {
    /// The operator of the cluster, who may name any file, proxy and address.
    Operator {
        /// The directory that paths are relative to.
        directory: &'a Path,
    },
    /// A user of a workspace, who may name no file but those of [`crate::source`], and no section but `global` and `scrape_configs`.
    Tenant,
}

/// A valid configuration.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The jobs. Their `external_labels` are empty.
    pub jobs: Vec<Job>,
    /// `global.external_labels`.
    pub external_labels: LabelSet,
    /// `global.evaluation_interval`, if it is set.
    pub evaluation_interval_ms: Option<i64>,
    /// `global.rule_query_offset`, if it is set.
    pub rule_query_offset_ms: Option<i64>,
    /// The absolute patterns of `rule_files`.
    pub rule_files: Vec<PathBuf>,
    /// The absolute patterns of `scrape_config_files`. Each file that matches goes to [`Config::add_scrape_file`].
    pub scrape_config_files: Vec<PathBuf>,
    /// The section `alerting`, unchecked.
    pub alerting: Option<yaml::Node>,
    /// The section `otlp`, unchecked.
    pub otlp: Option<yaml::Node>,
    /// What has no effect or is not supported, each with its line.
    pub warnings: Vec<String>,
}

/// Why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}")]
pub struct ConfigError {
    /// The line, from 1.
    pub line: u64,
}

impl Config {
    /// Reads a configuration.
    ///
    /// # Errors
    /// Prometheus would refuse it, or `author` may not write it.
    pub fn parse(_bytes: &[u8], _author: Author<'_>) -> Result<Self, ConfigError> {
        unimplemented!("SKELETON config")
    }

    /// Adds the jobs of one of the `scrape_config_files`, which is in `directory`.
    ///
    /// # Errors
    /// Prometheus would refuse the file.
    pub fn add_scrape_file(&mut self, _bytes: &[u8], _directory: &Path) -> Result<(), ConfigError> {
        unimplemented!("SKELETON config")
    }
}
