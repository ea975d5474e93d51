//! Reads `prometheus.yml` with the files that it names, and the sources file. Everything is validated before any of it is used.

use super::inputs::{FileError, Inputs};
use super::sections::Sections;
use crate::definitions::{Pool, Problem};
use crate::owned_rules::{self, ChangeError, problem};
use alerting::rules::RuleFile;
use base::config::{Config as NodeConfig, QueryFeatures};
use meta::chosen;
use model::WorkspaceId;
use rule_definitions::{definition, upload};
use scrape_config::alertmanager::Alerting;
use scrape_config::config::{Author, Config, Global};
use scrape_config::destination::Destination;
use scrape_config::discovery::{Discovery, TargetGroup};
use scrape_config::job::Job;
use scrape_config::source::{Access, Sources};
use scrape_config::target::{alertmanagers, loopback_port};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A valid `prometheus.yml`.
pub(super) struct Loaded {
    pub(super) pools: Vec<Pool>,
    /// The rule files by namespace, which is the path relative to the configuration.
    pub(super) rule_files: BTreeMap<String, Vec<u8>>,
    pub(super) sections: Sections,
    pub(super) alerting: Arc<Alerting>,
    pub(super) remote_write: Arc<[Destination]>,
    /// Whether `remote_write` lacks invalid entries.
    pub(super) is_remote_write_partial: bool,
    pub(super) warnings: Vec<Problem>,
    /// The entries of `alerting.alertmanagers` that have a static target on a loopback address.
    pub(super) loopback_alertmanagers: Vec<String>,
    /// Names each job, rule group and section, to tell whether a later version removes one.
    pub(super) parts: BTreeSet<String>,
    pub(super) redacted: Arc<str>,
    pub(super) digest: u64,
}

impl std::fmt::Debug for Loaded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loaded").field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl Loaded {
    /// Whether there is anything to scrape or to store.
    pub(super) fn has_content(&self) -> bool {
        !self.parts.is_empty() || !self.rule_files.is_empty()
    }
}

pub(super) fn sources(path: &Path, inputs: &mut Inputs) -> Result<Sources, FileError> {
    Sources::parse(&inputs.read(path)?, &directory_of(path)?).map_err(|error| FileError::new(path, error))
}

pub(super) fn config(path: &Path, node: &NodeConfig, inputs: &mut Inputs) -> Result<Loaded, FileError> {
    check_workspace(&node.scrape.workspace).map_err(|error| FileError::new(path, format_args!("--scrape.workspace: {error}")))?;
    let (bytes, directory) = (inputs.read(path)?, directory_of(path)?);
    let QueryFeatures { native_histograms, extra_scrape_metrics, .. } = node.query.features;
    let mut global = Global::with_features(native_histograms, extra_scrape_metrics);
    global.is_lenient = node.replacement.is_none();
    global.signs_alerts = node.replacement.is_some();
    let config = Config::parse_with(&bytes, Author::Operator { directory: &directory }, global);
    let mut config = config.map_err(|error| FileError::new(path, error))?;
    config.expand_environment(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()));
    if node.is_trial() {
        config.remote_write.destinations.clear();
    }
    let mut warnings: Vec<Problem> = config.warnings.drain(..).map(|warning| problem(path.display(), warning)).collect();
    for file in matches(&config.scrape_config_files, inputs, &mut warnings)? {
        config.add_scrape_file(&inputs.read(&file)?, &directory_of(&file)?).map_err(|error| FileError::new(&file, error))?;
        warnings.extend(config.warnings.drain(..).map(|warning| problem(file.display(), warning)));
    }
    let sections = Sections::read(&config, path)?;
    let mut parts: BTreeSet<String> = sections.present().map(|section| section.name().to_owned()).collect();
    parts.extend(config.jobs.iter().map(|job| format!("job {}", job.name)));
    parts.extend(config.alerting.named().map(|(name, _)| name));
    parts.extend(config.remote_write.destinations.iter().map(|destination| format!("remote_write {}", destination.name)));
    let mut rule_files = BTreeMap::new();
    for file in matches(&config.rule_files, inputs, &mut warnings)? {
        let (name, content) = (file.strip_prefix(&directory).unwrap_or(&file).to_string_lossy().into_owned(), inputs.read(&file)?);
        let rules = check_rules(&name, &content, node).map_err(|error| FileError::new(&file, error))?;
        parts.extend(rules.groups.iter().map(|group| format!("group {name};{}", group.name)));
        warnings.extend(rules.warnings.iter().map(|warning| problem(file.display(), warning)));
        rule_files.insert(name, content);
    }
    let loopback_alertmanagers = loopback_alertmanagers(&config);
    let pool = |mut job: Job| {
        if node.scrape.add_external_labels {
            job.samples.external_labels.clone_from(&config.external_labels);
        }
        Pool { name: job.name.clone(), job: Arc::new(job), access: Access::Operator }
    };
    let pools = config.jobs.into_iter().map(pool).collect();
    let (alerting, redacted) = (Arc::new(config.alerting), scrape_config::config::redact(&bytes).into());
    let (remote_write, is_remote_write_partial) = (config.remote_write.destinations.into(), config.remote_write.is_partial);
    Ok(Loaded {
        pools,
        rule_files,
        sections,
        alerting,
        remote_write,
        is_remote_write_partial,
        warnings,
        loopback_alertmanagers,
        parts,
        redacted,
        digest: inputs.digest(),
    })
}

fn check_workspace(id: &str) -> Result<(), chosen::InvalidId> {
    if id == WorkspaceId::DEFAULT || id.starts_with(chosen::GENERATED_PREFIX) { Ok(()) } else { chosen::check(id) }
}

/// Symbolic links stay unresolved, because the directory that a ConfigMap's link leads to is removed with the next version.
fn directory_of(path: &Path) -> Result<PathBuf, FileError> {
    let mut directory = std::path::absolute(path).map_err(|error| FileError::new(path, error))?;
    directory.pop();
    Ok(directory)
}

/// Returns each file that matches once. As in Prometheus, a missing file is not an error.
fn matches(patterns: &[PathBuf], inputs: &mut Inputs, warnings: &mut Vec<Problem>) -> Result<Vec<PathBuf>, FileError> {
    let (mut files, mut seen) = (Vec::new(), BTreeSet::new());
    for pattern in patterns {
        let found = inputs.expand(pattern)?;
        if found.is_empty() && !pattern.to_string_lossy().contains(['*', '?', '[']) {
            warnings.push(problem(pattern.display(), "the file does not exist"));
        }
        files.extend(found.into_iter().filter(|file| seen.insert(file.clone())));
    }
    Ok(files)
}

fn check_rules(name: &str, content: &[u8], node: &NodeConfig) -> Result<RuleFile, ChangeError> {
    if content.is_empty() {
        return Ok(RuleFile::default());
    }
    owned_rules::check_name(name)?;
    upload::check_size(content.len())?;
    let file = definition::parse_bytes(content, node.query.parser_options()).map_err(upload::UploadError::from)?;
    owned_rules::check_sources(&file)?;
    Ok(file)
}

/// Looks at the addresses after relabeling.
fn loopback_alertmanagers(config: &Config) -> Vec<String> {
    let entries = config
        .alerting
        .named()
        .filter(|(_, entry)| alertmanagers(entry, static_groups(&entry.discovery)).active.iter().any(|url| loopback_port(url).is_some()));
    entries.map(|(name, _)| name).collect()
}

fn static_groups(discovery: &[Discovery]) -> impl Iterator<Item = &TargetGroup> {
    discovery.iter().filter_map(|discovery| if let Discovery::Static(groups) = discovery { Some(groups) } else { None }).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_a_warning_and_a_file_is_read_once() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.yml"), "").unwrap();
        let patterns = ["a.yml", "*.yml", "*.none", "missing.yml"].map(|name| dir.path().join(name));
        let mut warnings = Vec::new();
        assert_eq!(matches(&patterns, &mut Inputs::default(), &mut warnings).unwrap(), patterns[..1]);
        assert_eq!(warnings, [problem(patterns[3].display(), "the file does not exist")]);
    }
}
