//! From discovered labels to a target.

mod address;
mod alertmanager;
#[cfg(test)]
mod tests;

pub use address::{loopback_port, remote_host};
pub use alertmanager::{Alertmanagers, alertmanagers};

use crate::LabelSet;
use crate::discovery::TargetGroup;
use crate::job::Job;
use model::time::{format_duration, parse_duration};
use relabel::RelabelRule;
use relabel::{Relabel, Relabelled};
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The label with the host and port of a target.
pub const ADDRESS: &str = "__address__";
/// The label with which a user chooses the host whose nodes scrape a target.
pub const HOST: &str = "__scrape_host__";
const SCHEME: &str = "__scheme__";
const PATH: &str = "__metrics_path__";
const INTERVAL: &str = "__scrape_interval__";
const TIMEOUT: &str = "__scrape_timeout__";
const NATIVE: &str = "__scrape_native_histograms__";
const ALWAYS_CLASSIC: &str = "__always_scrape_classic_histograms__";
const CONVERT_CLASSIC: &str = "__convert_classic_histograms_to_nhcb__";
const PARAM_PREFIX: &str = "__param_";

/// The dropped targets of one job that are listed, and the memory of that list.
const DROPPED_MAX: usize = 1000;
const DROPPED_BYTES_MAX: usize = 4 << 20;
/// The errors of one job that are listed.
const ERRORS_MAX: usize = 20;
/// The characters of a label value that an error quotes.
const QUOTED_CHARS_MAX: usize = 200;
/// The discovered labels of one target, and their memory. The time of relabeling is quadratic in their number.
const LABELS_MAX: usize = 1000;
const LABELS_BYTES_MAX: usize = 1 << 20;
/// The text that rules may build for one target.
const RELABELED_BYTES_MAX: usize = 4 << 20;
/// The memory of the steps of one target.
const STEPS_BYTES_MAX: usize = 32 << 20;
/// The memory of the kept targets of one job. Each target has a copy of the labels of its group, so a small list can take much.
const ACTIVE_BYTES_MAX: usize = 256 << 20;

/// Labels that are sorted by name and have no empty value.
type Pairs<'a> = [(&'a str, &'a str)];

/// A target that relabeling has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The labels before relabeling.
    pub discovered: LabelSet,
    /// The final labels, without those that start with `__`.
    pub labels: LabelSet,
    /// The URL, with its parameters.
    pub url: String,
    /// The interval, more than 0.
    pub interval_ms: i64,
    /// The timeout, at most the interval.
    pub timeout_ms: i64,
    /// The histogram settings, if the target's labels make them differ from the job's. [`Job::for_target`] applies them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub histograms: Option<Histograms>,
    /// The value of [`HOST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// How the histograms of a target are scraped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Histograms {
    /// `scrape_native_histograms`.
    pub native: bool,
    /// `always_scrape_classic_histograms`.
    pub always_classic: bool,
    /// `convert_classic_histograms_to_nhcb`.
    pub convert_classic: bool,
}

/// The targets of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// The kept targets, without duplicates, sorted by labels and URL.
    pub active: Vec<Target>,
    /// Where the first dropped targets are. Many jobs drop the same targets, so [`Targets::dropped_labels`] copies them only on demand.
    pub dropped: Vec<TargetPosition>,
    /// The positions of the groups that have a target which is not dropped, in order.
    pub used_groups: Vec<usize>,
    /// The number of all dropped targets.
    pub dropped_count: u64,
    /// The number of targets whose interval was raised to [`Job::interval_ms_min`].
    pub raised_count: u64,
    /// Why the first invalid targets are invalid. If there are more, the last item counts them.
    pub errors: Vec<String>,
}

/// The place of a target in a list of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetPosition {
    group: usize,
    target: usize,
}

impl Targets {
    /// Returns the discovered labels of the first dropped targets, given the job and the groups that these targets are of.
    pub fn dropped_labels<'a>(&'a self, job: &Job, groups: &'a [impl Borrow<TargetGroup>]) -> impl Iterator<Item = LabelSet> + 'a {
        let defaults = job_labels(job);
        let mut listed_bytes = 0;
        self.dropped.iter().map_while(move |position| {
            let group = groups.get(position.group).filter(|_| listed_bytes < DROPPED_BYTES_MAX)?.borrow();
            let labels = discovered(group.targets.get(position.target)?, &group.labels, &defaults);
            listed_bytes += bytes(labels.iter().copied());
            Some(owned(&labels))
        })
    }
}

/// What one rule made of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelabelStep {
    /// The rule.
    pub rule: RelabelRule,
    /// The labels after the rule.
    pub output: LabelSet,
    /// Whether the target is still kept.
    pub is_kept: bool,
}

/// Why a target cannot be scraped.
#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("no address")]
    NoAddress,
    #[error("{0:?} is not a valid hostname")]
    Address(String),
    #[error("{label} is {value:?}, but must be {expected}")]
    Value { label: &'static str, value: String, expected: &'static str },
    #[error("scrape timeout cannot be greater than scrape interval ({} > {})", format_duration(*timeout_ms), format_duration(*interval_ms))]
    Timeout { timeout_ms: i64, interval_ms: i64 },
    #[error("__unix_socket__ is not supported")]
    UnixSocket,
    #[error("it has more than {LABELS_MAX} labels or {} MiB of labels", LABELS_BYTES_MAX >> 20)]
    TooLarge,
    #[error("relabeling sets more than {LABELS_MAX} labels or builds more than {} MiB of text", RELABELED_BYTES_MAX >> 20)]
    Growth,
    #[error("the targets of the job take more than {} MiB", ACTIVE_BYTES_MAX >> 20)]
    JobTooLarge,
}

/// Relabels the targets that were discovered for `job`. It can take seconds, so it belongs on a worker thread.
pub fn targets<'a>(job: &Job, groups: impl IntoIterator<Item = &'a TargetGroup>) -> Targets {
    targets_except(job, groups, |_| false)
}

/// As [`targets`], but does not relabel the groups of which `is_dropped` knows that the job drops all their targets.
pub fn targets_except<'a>(
    job: &Job,
    groups: impl IntoIterator<Item = &'a TargetGroup>,
    is_dropped: impl Fn(&TargetGroup) -> bool,
) -> Targets {
    let relabel = match Relabel::of_job(&job.relabel) {
        Ok(relabel) => relabel,
        Err(error) => return Targets { errors: vec![format!("relabel_configs: {error}")], ..Targets::default() },
    };
    let defaults = job_labels(job);
    let mut lists = Lists::new(job);
    for (at, group) in groups.into_iter().enumerate() {
        let positions = (0..group.targets.len()).map(|target| TargetPosition { group: at, target });
        if is_dropped(group) {
            positions.for_each(|position| lists.add_dropped(position));
            continue;
        }
        let dropped_before = lists.targets.dropped_count;
        let is_oversized = is_too_large(group.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        for (own, position) in group.targets.iter().zip(positions) {
            let address = own.get(ADDRESS).or_else(|| group.labels.get(ADDRESS)).map_or("", String::as_str);
            let added = if is_oversized {
                Err(Invalid::TooLarge)
            } else {
                lists.add(job, &relabel, &discovered(own, &group.labels, &defaults), position)
            };
            if let Err(error) = added {
                lists.add_error(address, &error);
            }
        }
        if lists.targets.dropped_count - dropped_before < group.targets.len() as u64 {
            lists.targets.used_groups.push(at);
        }
    }
    lists.finish()
}

/// Applies the rules of `job` to the `discovered` labels of a target, one at a time. The rule that drops it is the last step.
///
/// The steps end early if their labels take too much memory.
#[must_use]
pub fn relabel_steps(job: &Job, discovered: &LabelSet) -> Vec<RelabelStep> {
    let mut steps: Vec<RelabelStep> = Vec::new();
    let mut shown_bytes = 0;
    for (at, rule) in job.relabel.iter().enumerate() {
        let Ok(relabel) = Relabel::of_job(&job.relabel[at..=at]) else { break };
        let input = steps.last().map_or(discovered, |step| &step.output);
        let input: Vec<_> = input.iter().map(|(name, value)| (name.as_str(), value.as_str())).filter(|pair| !pair.1.is_empty()).collect();
        shown_bytes += bytes(input.iter().copied());
        if input.len() > LABELS_MAX || shown_bytes > STEPS_BYTES_MAX {
            break;
        }
        let Some(relabeled) = relabel.apply_within(&input, LABELS_MAX, RELABELED_BYTES_MAX) else { break };
        let (output, is_kept) = match relabeled {
            Relabelled::Dropped => (LabelSet::new(), false),
            Relabelled::Unchanged => (owned(&input), true),
            Relabelled::Changed(edited) => (owned(&edited.labels()), true),
        };
        steps.push(RelabelStep { rule: rule.clone(), output, is_kept });
        if !is_kept {
            break;
        }
    }
    steps
}

/// [`Targets`] while they are collected.
struct Lists {
    targets: Targets,
    dropped_max: usize,
    active_bytes: usize,
    error_count: usize,
}

impl Lists {
    fn new(job: &Job) -> Self {
        let dropped_max = usize::try_from(job.dropped_targets_max).ok().filter(|max| (1..DROPPED_MAX).contains(max)).unwrap_or(DROPPED_MAX);
        Self { targets: Targets::default(), dropped_max, active_bytes: 0, error_count: 0 }
    }

    fn add(&mut self, job: &Job, relabel: &Relabel, discovered: &Pairs<'_>, position: TargetPosition) -> Result<(), Invalid> {
        if is_too_large(discovered.iter().copied()) {
            return Err(Invalid::TooLarge);
        }
        match relabel.apply_within(discovered, LABELS_MAX, RELABELED_BYTES_MAX).ok_or(Invalid::Growth)? {
            Relabelled::Unchanged => self.add_active(job, discovered, discovered),
            Relabelled::Changed(edited) => self.add_active(job, discovered, &edited.labels()),
            Relabelled::Dropped => {
                self.add_dropped(position);
                Ok(())
            }
        }
    }

    fn add_dropped(&mut self, position: TargetPosition) {
        self.targets.dropped_count += 1;
        if self.targets.dropped.len() < self.dropped_max {
            self.targets.dropped.push(position);
        }
    }

    fn add_active(&mut self, job: &Job, discovered: &Pairs<'_>, relabeled: &Pairs<'_>) -> Result<(), Invalid> {
        if self.active_bytes > ACTIVE_BYTES_MAX {
            return Err(Invalid::JobTooLarge);
        }
        if is_too_large(relabeled.iter().copied()) {
            return Err(Invalid::TooLarge);
        }
        let mut target = target(job, discovered, relabeled)?;
        if target.interval_ms < job.interval_ms_min {
            self.targets.raised_count += 1;
            // The timeout keeps its ratio to the interval.
            target.timeout_ms = target.timeout_ms * job.interval_ms_min / target.interval_ms;
            target.interval_ms = job.interval_ms_min;
        }
        let labels = target.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        self.active_bytes += bytes(discovered.iter().copied().chain(labels)) + target.url.len();
        self.targets.active.push(target);
        Ok(())
    }

    fn add_error(&mut self, address: &str, error: &Invalid) {
        self.error_count += 1;
        // A job that is over its limit says so, whatever errors came before.
        let is_first_overflow = matches!(error, Invalid::JobTooLarge) && self.targets.errors.len() == ERRORS_MAX;
        if self.targets.errors.len() < ERRORS_MAX || is_first_overflow {
            self.targets.errors.push(format!("target {:?}: {error}", shortened(address)));
        }
    }

    fn finish(mut self) -> Targets {
        let unlisted = self.error_count - self.targets.errors.len();
        if unlisted > 0 {
            self.targets.errors.push(format!("{unlisted} more targets are invalid"));
        }
        // The sort is stable, so the first of equal targets stays, as in Prometheus.
        self.targets.active.sort_by(|a, b| (&a.labels, &a.url).cmp(&(&b.labels, &b.url)));
        self.targets.active.dedup_by(|a, b| a.url == b.url && a.labels == b.labels);
        self.targets
    }
}

/// The labels that a job gives to the targets that lack them.
fn job_labels(job: &Job) -> LabelSet {
    let settings = [
        ("job", job.name.clone()),
        (INTERVAL, format_duration(job.interval_ms)),
        (TIMEOUT, format_duration(job.timeout_ms)),
        (PATH, job.metrics_path.clone()),
        (SCHEME, job.scheme.clone()),
        (NATIVE, job.samples.native_histograms.to_string()),
        (ALWAYS_CLASSIC, job.samples.always_classic_histograms.to_string()),
        (CONVERT_CLASSIC, job.samples.convert_classic_histograms.to_string()),
    ];
    let params = job.params.iter().filter_map(|(name, values)| Some((format!("{PARAM_PREFIX}{name}"), values.first()?.clone())));
    settings.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(params).filter(|(_, value)| !value.is_empty()).collect()
}

/// An empty label of a target hides that of its group, but not that of the job.
fn discovered<'a>(own: &'a LabelSet, group: &'a LabelSet, job: &'a LabelSet) -> Vec<(&'a str, &'a str)> {
    let inherited = group.iter().filter(|(name, _)| !own.contains_key(*name));
    let all = own.iter().chain(inherited).chain(job).filter(|(_, value)| !value.is_empty());
    let mut labels: Vec<_> = all.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    labels.sort_by_key(|(name, _)| *name);
    labels.dedup_by_key(|(name, _)| *name);
    labels
}

fn target(job: &Job, discovered: &Pairs<'_>, relabeled: &Pairs<'_>) -> Result<Target, Invalid> {
    let address = get(relabeled, ADDRESS);
    if !get(relabeled, "__unix_socket__").is_empty() {
        return Err(Invalid::UnixSocket);
    }
    if address.is_empty() {
        return Err(Invalid::NoAddress);
    }
    if address.contains('/') {
        return Err(Invalid::Address(shortened(address)));
    }
    let (interval_ms, timeout_ms) = (duration(relabeled, INTERVAL)?, duration(relabeled, TIMEOUT)?);
    if timeout_ms > interval_ms {
        return Err(Invalid::Timeout { timeout_ms, interval_ms });
    }
    let mut labels: LabelSet =
        relabeled.iter().filter(|(name, _)| !name.starts_with("__")).map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    labels.entry("instance".to_owned()).or_insert_with(|| address.to_owned());
    let url = address::url(get(relabeled, SCHEME), address, get(relabeled, PATH), &params(job, relabeled));
    let host = Some(get(relabeled, HOST)).filter(|host| !host.is_empty()).map(shortened);
    Ok(Target { discovered: owned(discovered), labels, url, interval_ms, timeout_ms, histograms: histograms(job, relabeled)?, host })
}

/// A label replaces the first value of the job's parameter.
fn params<'a>(job: &'a Job, labels: &Pairs<'a>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut params: BTreeMap<&str, Vec<&str>> =
        job.params.iter().map(|(name, values)| (name.as_str(), values.iter().map(String::as_str).collect())).collect();
    for (name, value) in labels.iter().filter_map(|&(name, value)| Some((name.strip_prefix(PARAM_PREFIX)?, value))) {
        let values = params.entry(name).or_default();
        match values.first_mut() {
            Some(first) => *first = value,
            None => values.push(value),
        }
    }
    params
}

fn histograms(job: &Job, labels: &Pairs<'_>) -> Result<Option<Histograms>, Invalid> {
    let flag = |label: &'static str, default: bool| match get(labels, label) {
        "" => Ok(default),
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        value => Err(Invalid::Value { label, value: shortened(value), expected: "true or false" }),
    };
    let of_job = Histograms {
        native: job.samples.native_histograms,
        always_classic: job.samples.always_classic_histograms,
        convert_classic: job.samples.convert_classic_histograms,
    };
    let own = Histograms {
        native: flag(NATIVE, of_job.native)?,
        always_classic: flag(ALWAYS_CLASSIC, of_job.always_classic)?,
        convert_classic: flag(CONVERT_CLASSIC, of_job.convert_classic)?,
    };
    Ok((own != of_job).then_some(own))
}

fn duration(labels: &Pairs<'_>, label: &'static str) -> Result<i64, Invalid> {
    let value = get(labels, label);
    let invalid = || Invalid::Value { label, value: shortened(value), expected: "a duration greater than 0, such as 15s" };
    parse_duration(value).ok().filter(|ms| *ms > 0).ok_or_else(invalid)
}

fn get<'a>(labels: &Pairs<'a>, name: &str) -> &'a str {
    labels.binary_search_by_key(&name, |label| label.0).map_or("", |at| labels[at].1)
}

fn owned(labels: &Pairs<'_>) -> LabelSet {
    labels.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Estimates the memory of labels in a [`LabelSet`].
fn bytes<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> usize {
    labels.map(|(name, value)| 2 * size_of::<String>() + name.len() + value.len()).sum()
}

fn is_too_large<'a>(labels: impl ExactSizeIterator<Item = (&'a str, &'a str)>) -> bool {
    labels.len() > LABELS_MAX || bytes(labels) > LABELS_BYTES_MAX
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}
