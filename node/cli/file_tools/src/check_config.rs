//! `flotilla tool check-config`. It reads files, and makes no connection.

#[cfg(test)]
mod tests;

use crate::check_rules::{self, EXIT_FAILURE, Features, matching_files, read};
use alerting::rules::FILE_BYTES_MAX;
use clap::Args;
use scrape_config::config::{Author, Config, Global};
use scrape_config::discovery::docker::Daemon;
use scrape_config::discovery::{Discovery, KubernetesApi, TargetGroup, parse_groups};
use scrape_config::http::{Authentication, HttpClient, Value};
use scrape_config::job::Job;
use scrape_config::source::{KubernetesSource, Sources};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct CheckConfigArgs {
    /// The configuration files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Do not read the files that a configuration names.
    #[arg(long)]
    syntax_only: bool,
    /// Check the configuration of a scraper, with the restrictions for tenants.
    #[arg(long, conflicts_with = "sources")]
    tenant: bool,
    /// Check a file for --scrape.sources-file.
    #[arg(long)]
    sources: bool,
    /// Fail for every invalid entry of `remote_write` or of discovery, as promtool and `flotilla prometheus` do.
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    features: Features,
}

/// The findings about one file on the command line.
#[derive(Default)]
struct Report {
    warnings: Vec<String>,
    errors: Vec<String>,
}

/// Returns the exit code.
pub(crate) fn run(args: &CheckConfigArgs, out: &mut dyn Write, errors: &mut dyn Write) -> io::Result<u8> {
    let mut code = 0;
    for path in &args.files {
        writeln!(out, "Checking {}", path.display())?;
        let mut report = Report::default();
        let summary = report.check(path, args);
        report.warnings.iter().try_for_each(|warning| writeln!(errors, "  WARNING: {warning}"))?;
        report.errors.iter().try_for_each(|error| writeln!(errors, "  FAILED: {error}"))?;
        match summary.filter(|_| report.errors.is_empty()) {
            Some(summary) => writeln!(out, "  SUCCESS: {summary}")?,
            None => code = EXIT_FAILURE,
        }
        writeln!(out)?;
    }
    Ok(code)
}

impl Report {
    /// Records the error of a result.
    fn note<T>(&mut self, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.errors.push(error.to_string())).ok()
    }

    /// Records the error of a result, with the file or job that it concerns.
    fn note_in<T>(&mut self, subject: impl Display, result: Result<T, impl Display>) -> Option<T> {
        self.note(result.map_err(|error| format!("{subject}: {error}")))
    }

    /// Returns what the file contains, unless it cannot be parsed.
    fn check(&mut self, path: &Path, args: &CheckConfigArgs) -> Option<String> {
        let bytes = self.note(read(Some(path)))?;
        let absolute = self.note_in(path.display(), std::path::absolute(path))?;
        let directory = absolute.parent().unwrap_or(&absolute);
        if args.sources {
            let sources = self.note_in(path.display(), Sources::parse(&bytes, directory))?;
            self.check_sources(&sources, !args.syntax_only);
            return Some(format!("{} sources found", sources.sources.len()));
        }
        let author = if args.tenant { Author::Tenant } else { Author::Operator { directory } };
        let global = if args.strict || args.tenant { Global::default() } else { Global::lenient() };
        let mut config = self.note_in(path.display(), Config::parse_with(&bytes, author, global))?;
        if !args.tenant {
            config.expand_environment(|name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()));
        }
        self.warnings.append(&mut config.warnings);
        // The files that a tenant names are on the server.
        let reads_files = !args.syntax_only && !args.tenant;
        if reads_files {
            self.add_scrape_files(&mut config);
        }
        config.jobs.iter().for_each(|job| self.check_job(job, reads_files));
        for (name, entry) in config.alerting.named() {
            let groups = self.check_discovery(&name, &entry.http, &entry.discovery, reads_files);
            self.errors.extend(scrape_config::target::alertmanagers(entry, &groups).errors.iter().map(|error| format!("{name}: {error}")));
        }
        let rules = if reads_files { format!(" and {} rules", self.check_rule_files(&config, args)) } else { String::new() };
        Some(format!("{} jobs{rules} found{}", config.jobs.len(), shortfall(&config.jobs)))
    }

    /// Returns the files that match a pattern, and warns if there is none.
    fn files(&mut self, key: &str, pattern: &Path) -> Vec<PathBuf> {
        let Some(files) = self.note_in(pattern.display(), matching_files(Path::new(""), &pattern.to_string_lossy())) else {
            return Vec::new();
        };
        if files.is_empty() {
            self.warnings.push(format!("{key}: no file matches {}", pattern.display()));
        }
        files
    }

    fn add_scrape_files(&mut self, config: &mut Config) {
        for pattern in config.scrape_config_files.clone() {
            for path in self.files("scrape_config_files", &pattern) {
                let Some(bytes) = self.note(read(Some(&path))) else { continue };
                self.note_in(path.display(), config.add_scrape_file(&bytes, path.parent().unwrap_or(&path)));
                self.warnings.extend(config.warnings.drain(..).map(|warning| format!("{}: {warning}", path.display())));
            }
        }
    }

    /// Returns the number of rules. As for promtool, a path without a wildcard must exist.
    fn check_rule_files(&mut self, config: &Config, args: &CheckConfigArgs) -> usize {
        let mut paths = BTreeSet::new();
        for pattern in &config.rule_files {
            let is_pattern = pattern.to_string_lossy().contains(['*', '?', '[']);
            paths.extend(if is_pattern { self.files("rule_files", pattern) } else { vec![pattern.clone()] });
        }
        let mut count = 0;
        for path in paths {
            let Some(file) = self.note(check_rules::load(Some(&path), args.features.enabled)) else { continue };
            if let Some(bytes) = path.metadata().ok().map(|file| file.len()).filter(|bytes| *bytes > FILE_BYTES_MAX as u64) {
                self.errors.push(format!("{}: a rule file has at most {FILE_BYTES_MAX} bytes, but this one has {bytes}", path.display()));
            }
            if file.groups.iter().any(|group| !group.mimir.source_tenants.is_empty()) {
                self.errors.push(format!("{}: source_tenants is accepted only through the API", path.display()));
            }
            let duplicates = check_rules::duplicates(&file);
            self.warnings.extend(file.warnings.iter().chain(&duplicates).map(|warning| format!("{}: {warning}", path.display())));
            count += file.groups.iter().map(|group| group.rules.len()).sum::<usize>();
        }
        count
    }

    /// Checks the files of a client and of its discovery, and returns the static and file targets.
    fn check_discovery(&mut self, subject: &str, http: &HttpClient, mechanisms: &[Discovery], reads_files: bool) -> Vec<TargetGroup> {
        let (mut groups, mut paths) = (Vec::new(), client_files(http));
        for discovery in mechanisms {
            match discovery {
                Discovery::Static(own) => groups.extend_from_slice(own),
                Discovery::File { patterns, .. } if reads_files => {
                    for pattern in patterns {
                        for path in self.files(subject, pattern) {
                            groups.extend(self.target_file(&path).unwrap_or_default());
                        }
                    }
                }
                Discovery::Http { http, .. } => paths.extend(client_files(http)),
                Discovery::Kubernetes(kubernetes) => paths.extend(api_files(&kubernetes.api)),
                Discovery::Consul(consul) => paths.extend(client_files(&consul.http)),
                Discovery::Ec2(ec2) => {
                    paths.extend(client_files(&ec2.http));
                    if ec2.region.is_empty() {
                        self.warnings.push(format!("{subject}: without region, ec2_sd_configs needs --aws.credentials=instance-role"));
                    } else if ec2.keys.is_none() {
                        self.warnings.push(format!("{subject}: without access_key and secret_key, ec2_sd_configs needs --aws.credentials"));
                    }
                }
                Discovery::Docker(docker) => {
                    if let Daemon::Server { http, .. } = &docker.daemon {
                        paths.extend(client_files(http));
                    }
                }
                Discovery::File { .. } | Discovery::Dns(_) | Discovery::Unsupported { .. } => {}
            }
        }
        if reads_files {
            self.check_readable(subject, paths);
        }
        groups
    }

    fn check_job(&mut self, job: &Job, reads_files: bool) {
        let subject = format!("job {:?}", job.name);
        let groups = self.check_discovery(&subject, &job.http, &job.discovery, reads_files);
        let targets = scrape_config::target::targets(job, &groups);
        self.errors.extend(targets.errors.iter().map(|error| format!("{subject}: {error}")));
        if job.targets_max > 0 && targets.active.len() as u64 > job.targets_max {
            self.warnings.push(format!("{subject}: {} targets exceed the target_limit of {}", targets.active.len(), job.targets_max));
        }
    }

    fn target_file(&mut self, path: &Path) -> Option<Vec<TargetGroup>> {
        let bytes = self.note(read(Some(path)))?;
        let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        let mut groups = self.note_in(path.display(), parse_groups(&bytes, is_json))?;
        for group in &mut groups {
            group.labels.insert("__meta_filepath".to_owned(), path.display().to_string());
        }
        Some(groups)
    }

    fn check_readable(&mut self, subject: &str, paths: BTreeSet<&Path>) {
        for path in paths {
            self.note_in(subject, read(Some(path)));
        }
    }

    fn check_sources(&mut self, sources: &Sources, reads_files: bool) {
        for source in &sources.sources {
            let subject = format!("source {:?}", source.name);
            if source.networks.is_empty() {
                self.warnings.push(format!("{subject}: networks is empty, so no target can be reached"));
            }
            if let Some(directory) = source.file_directory.as_ref().filter(|_| reads_files) {
                self.note_in(format!("{subject}: {}", directory.display()), directory.read_dir());
            }
            let Some(cluster) = source.kubernetes.as_ref().filter(|_| reads_files) else { continue };
            let own = [&cluster.scrape_token_file, &cluster.ca_file].into_iter().filter_map(|path| path.as_deref());
            self.check_readable(&subject, own.chain(api_files(&cluster.api)).collect());
            if sources.sources.iter().filter_map(|other| other.kubernetes.as_ref()).any(|other| has_token_of(cluster, other)) {
                self.errors
                    .push(format!("{subject}: scrape_token_file holds the token of a discovery account; use that of another account"));
            }
        }
    }
}

/// Returns the end of the summary, which counts the jobs that need something that Flotilla lacks. It is empty if there are none.
fn shortfall(jobs: &[Job]) -> String {
    let is_unsupported = |discovery: &Discovery| matches!(discovery, Discovery::Unsupported { .. });
    let affected = jobs.iter().filter(|job| job.discovery.iter().any(is_unsupported));
    let (stopped, partial): (Vec<_>, Vec<_>) = affected.partition(|job| job.discovery.iter().all(is_unsupported));
    let counts = [(stopped.len(), "will not run"), (partial.len(), "will run only in part")];
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, effect)| format!("; {count} jobs {effect}")).collect()
}

/// Finds a copy of the discovery account's token, or a link to it, which the paths do not reveal.
fn has_token_of(cluster: &KubernetesSource, other: &KubernetesSource) -> bool {
    let text = |path: &Path| String::from_utf8(read(Some(path)).ok()?).ok();
    let Some(token) = cluster.scrape_token_file.as_deref().and_then(text) else { return false };
    let is_delimiter = |c: char| c.is_whitespace() || "\"',{}".contains(c);
    let has_token = |account: String| account.split(is_delimiter).any(|word| !word.is_empty() && word == token.trim());
    other.account_file().and_then(text).is_some_and(has_token)
}

fn api_files(api: &KubernetesApi) -> BTreeSet<&Path> {
    match api {
        KubernetesApi::InCluster => BTreeSet::new(),
        KubernetesApi::Kubeconfig(path) => BTreeSet::from([path.as_path()]),
        KubernetesApi::Server { http, .. } => client_files(http),
    }
}

fn client_files(client: &HttpClient) -> BTreeSet<&Path> {
    let mut values: Vec<&Value> = client.headers.iter().map(|(_, value)| value).collect();
    let mut tls = vec![&client.tls];
    match &client.authentication {
        None => {}
        Some(Authentication::Basic { username, password }) => values.extend([username, password]),
        Some(Authentication::Header { credentials, .. }) => values.push(credentials),
        Some(Authentication::OAuth2(oauth2)) => {
            values.push(&oauth2.client_secret);
            tls.push(&oauth2.tls);
        }
    }
    values.extend(tls.into_iter().flat_map(|tls| [&tls.ca, &tls.cert, &tls.key]).flatten());
    values.into_iter().filter_map(|value| if let Value::File(path) = value { Some(path.as_path()) } else { None }).collect()
}
