//! Reads `prometheus.yml` and the configurations of scrapers.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `reader` | What an author may write, warnings, and the types of values |
//! | `job`, `client`, `discovery`, `kubernetes`, `relabel` | The parts of a job, and `global` |
//! | `alertmanagers`, `otlp`, [`remote_write`] | The sections `alerting`, `otlp` and `remote_write` |
//! | `sources` | The sources file |
//! | `environment` | Variables in external labels |
//! | `redact` | A file without its secrets |

mod alertmanagers;
mod client;
mod discovery;
mod environment;
mod error;
mod job;
mod kubernetes;
mod otlp;
mod reader;
mod redact;
mod relabel;
pub mod remote_write;
pub(crate) mod sources;
#[cfg(test)]
mod tests;

pub use error::{Cause, ConfigError};
pub use job::Global;
pub use redact::redact;

pub(crate) use reader::{labels, sections_of};

pub use reader::size as parse_size;

use crate::LabelSet;
use crate::alertmanager::Alerting;
use crate::destination::RemoteWrite;
use crate::job::{Job, tenant};
use reader::Reader;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use yaml::section::Section;
use yaml::{Kind, Node};

const KEYS: &str = "global scrape_configs scrape_config_files rule_files alerting otlp runtime storage tracing remote_write remote_read";
/// The sections that are not read, and why.
const IGNORED: [(&str, &str); 4] = [
    ("remote_read", "queries read only the samples that Flotilla stores"),
    (
        "storage",
        "retention and the windows for late samples are settings of Flotilla; only `flotilla prometheus` applies those of tsdb, when it starts",
    ),
    ("tracing", "Flotilla exports no traces"),
    ("runtime", "it configures the Go runtime"),
];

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
    /// `global.external_labels`, as written until [`Config::expand_environment`] is called.
    pub external_labels: LabelSet,
    /// `global.evaluation_interval`, if it is set.
    pub evaluation_interval_ms: Option<i64>,
    /// `global.rule_query_offset`, if it is set.
    pub rule_query_offset_ms: Option<i64>,
    /// The absolute patterns of `rule_files`.
    pub rule_files: Vec<PathBuf>,
    /// The absolute patterns of `scrape_config_files`. Each file that matches goes to [`Config::add_scrape_file`].
    pub scrape_config_files: Vec<PathBuf>,
    /// The section `alerting`.
    pub alerting: Alerting,
    /// The section `remote_write`.
    pub remote_write: RemoteWrite,
    /// The section `otlp`. Only its keys and its translation strategy are checked.
    pub otlp: Option<Node>,
    /// What has no effect or is not supported, each with its line.
    pub warnings: Vec<String>,
    /// The settings that jobs inherit.
    pub global: Global,
}

impl Config {
    /// Reads a configuration. The operator's `directory` should be absolute.
    ///
    /// # Errors
    /// Prometheus would refuse it, or `author` may not write it.
    pub fn parse(bytes: &[u8], author: Author<'_>) -> Result<Self, ConfigError> {
        Self::parse_with(bytes, author, Global::default())
    }

    /// Like [`Config::parse`], with other defaults for the section `global`.
    ///
    /// # Errors
    /// See [`Config::parse`].
    pub fn parse_with(bytes: &[u8], author: Author<'_>, global: Global) -> Result<Self, ConfigError> {
        let mut reader = Reader::new(author);
        reader.is_lenient = global.is_lenient;
        let root = reader.document(bytes)?;
        let file = Section::with_keys(&root, "the configuration", &[KEYS])?;
        if reader.is_tenant() {
            check_tenant_file(&root, &file)?;
        }
        let mut config = Self { global, ..Self::default() };
        if let Some(global) = file.nested("global", &[job::SHARED_KEYS, job::GLOBAL_KEYS])? {
            config.read_global(&global, &mut reader)?;
        }
        config.jobs = config.read_jobs(&file, &mut reader)?;
        config.rule_files = patterns(&file, "rule_files", "rule file path", &reader)?;
        config.scrape_config_files = patterns(&file, "scrape_config_files", "scrape config file path", &reader)?;
        config.alerting = alertmanagers::parse(&file, &config.global, &mut reader)?;
        otlp::check(&file, config.global.has_legacy_names())?;
        config.otlp = file.node("otlp").cloned();
        // The stored configuration of a scraper may have an empty section of any type.
        if !reader.is_tenant() {
            config.remote_write = remote_write::parse(&file, &config.external_labels, config.global.has_legacy_names(), &mut reader)?;
        }
        for (key, reason) in IGNORED {
            reader.ignore(&file, key, reason);
        }
        config.warnings = reader.into_warnings();
        Ok(config)
    }

    /// Adds the jobs of one of the `scrape_config_files`, which is in `directory`, and appends its warnings.
    ///
    /// # Errors
    /// Prometheus would refuse the file. The configuration is then unchanged.
    pub fn add_scrape_file(&mut self, bytes: &[u8], directory: &Path) -> Result<(), ConfigError> {
        let mut reader = Reader::new(Author::Operator { directory });
        reader.is_lenient = self.global.is_lenient;
        let root = reader.document(bytes)?;
        let jobs = self.read_jobs(&Section::with_keys(&root, "a scrape config file", &["scrape_configs"])?, &mut reader)?;
        self.jobs.extend(jobs);
        self.warnings.extend(reader.into_warnings());
        Ok(())
    }

    /// Replaces `${NAME}` and `$NAME` in the external labels with environment variables, and `$$` with `$`.
    ///
    /// Call it once, and only for the operator's file. A variable that is not set gives a warning, and an empty label is removed.
    pub fn expand_environment(&mut self, variable: impl Fn(&str) -> Option<String>) {
        let line = self.global.external_labels_line;
        for (label, value) in &mut self.external_labels {
            *value = environment::expand(value, |name| {
                variable(name).filter(|value| !value.is_empty()).unwrap_or_else(|| {
                    self.warnings.push(format!("line {line}: the environment variable {name:?} in the external label {label:?} is empty"));
                    String::new()
                })
            });
        }
        self.external_labels.retain(|_, value| !value.is_empty());
        self.remote_write.destinations.iter_mut().for_each(|destination| destination.external_labels.clone_from(&self.external_labels));
    }

    fn read_global(&mut self, global: &Section<'_>, reader: &mut Reader<'_>) -> Result<(), ConfigError> {
        self.global = self.global.overridden_by(global, reader)?;
        self.external_labels = labels(global, "external_labels", self.global.has_legacy_names())?;
        self.external_labels.retain(|_, value| !value.is_empty());
        self.evaluation_interval_ms = reader::duration(global, "evaluation_interval")?.filter(|ms| *ms > 0);
        self.rule_query_offset_ms = reader::duration(global, "rule_query_offset")?;
        if reader.is_tenant() {
            for key in ["evaluation_interval", "rule_query_offset"] {
                reader.ignore(global, key, "a scraper evaluates no rules");
            }
        }
        reader.ignore_file(global, "query_log_file", "the query log is a setting of Flotilla")
    }

    fn read_jobs(&self, file: &Section<'_>, reader: &mut Reader<'_>) -> Result<Vec<Job>, ConfigError> {
        let mut names: BTreeSet<String> = self.jobs.iter().map(|job| job.name.clone()).collect();
        let mut jobs = Vec::new();
        for section in reader::sections(file, "scrape_configs", &job::KEYS)? {
            let job = job::parse(&section, &self.global, reader)?;
            if !names.insert(job.name.clone()) {
                return Err(Cause::Duplicate { what: "scrape configs with job name", name: job.name }.at(section.line_of("job_name")));
            }
            jobs.push(job);
        }
        Ok(jobs)
    }
}

/// Checks the sections and the size of a tenant's configuration, before any work is spent on its jobs.
fn check_tenant_file(root: &Node, file: &Section<'_>) -> Result<(), ConfigError> {
    if let Some(key) = file.keys().find(|key| !matches!(*key, "global" | "scrape_configs") && file.is_set(key)) {
        return Err(tenant::refused(key, "only the sections global and scrape_configs are").at(file.line_of(key)));
    }
    if expanded_bytes(root) > tenant::EXPANDED_BYTES_MAX {
        return Err(Cause::TooMany { what: "bytes with its aliases expanded", max: tenant::EXPANDED_BYTES_MAX }.at(0));
    }
    match file.list("scrape_configs")?.get(tenant::JOBS_MAX) {
        Some(job) => Err(Cause::TooMany { what: "jobs", max: tenant::JOBS_MAX }.at(job.line)),
        None => Ok(()),
    }
}

/// Counts the text of a tree, and 16 bytes for each value. The YAML reader bounds its depth and size.
fn expanded_bytes(node: &Node) -> usize {
    16 + match &node.kind {
        Kind::Null => 0,
        Kind::Scalar { text, .. } => text.len(),
        Kind::List(items) => items.iter().map(expanded_bytes).sum(),
        Kind::Mapping(entries) => entries.iter().map(|entry| entry.key.len() + expanded_bytes(&entry.value)).sum(),
    }
}

fn patterns(file: &Section<'_>, key: &str, what: &'static str, reader: &Reader<'_>) -> Result<Vec<PathBuf>, ConfigError> {
    let mut patterns = Vec::new();
    for (line, pattern) in reader::texts(file, key)?.into_iter().filter(|(_, pattern)| !pattern.is_empty()) {
        if !reader::is_pattern(&pattern) {
            return Err(Cause::Invalid { what, value: pattern, expected: "a path that has * only in its last element" }.at(line));
        }
        patterns.push(reader.path(&pattern));
    }
    Ok(patterns)
}
