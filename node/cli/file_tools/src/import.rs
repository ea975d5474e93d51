//! `flotilla tool import`: reads history from files and servers, and posts it as frames of chunks.
//!
//! Every source is read day by day, and a series' samples of a day are sent together, which is the cheapest order for the server.
//! Repeating any part of an import is harmless, so the saved position only has to be at or before the true one.

mod blocks;
mod cold;
mod conflicts;
mod data_directory;
mod discover;
mod estimate;
mod files;
mod head;
mod input;
mod labels;
mod merge;
mod regroup;
mod remote;
mod replica;
mod selected;
mod sender;
mod skipped;
mod spill;
mod state;
mod summary;
mod times;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use indicatif::HumanCount;
use model::time::{format_duration, format_time};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use xxhash_rust::xxh3::Xxh3;

use crate::transfer::{self, ConnectionArgs, Progress, Reply, Selection, SelectionArgs, TimeRange, TransferError, day_name, io_error};
pub use data_directory::DataDirectory;
use labels::LabelArgs;
use selected::Selected;
use sender::Sender;
use state::{Position, StateFile};
use summary::{Cause, LeftBehind, Summary};

/// Part of the fingerprint. It changes with the order in which an import proceeds, so that older positions are not used.
const ORDER_VERSION: u8 = 3;

/// Arguments of `flotilla tool import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A directory with TSDB blocks or a write-ahead log, a file of OpenMetrics, Prometheus text or JSON lines (- for standard input), the URL of a server
    /// with remote read or a query API, or the folder or bucket (s3://, gs://, az://) of a cold store.
    #[arg(value_name = "SOURCE", required = true)]
    sources: Vec<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    labels: LabelArgs,
    /// Show what would be imported, and send no samples. With --query-api, estimate how many samples would be queried.
    #[arg(long)]
    dry_run: bool,
    /// Report damaged lines, chunks and blocks and continue without them. By default the import stops at the first one.
    #[arg(long)]
    skip_damaged: bool,
    /// Start from the beginning even if the same import was interrupted before.
    #[arg(long)]
    restart: bool,
    /// Number of requests in flight.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    concurrency: u8,
    /// Directory for the position of an interrupted import. Default: ~/.local/state/flotilla.
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Directory for the temporary files in which samples are sorted. Default: TMPDIR, or /tmp.
    #[arg(long, value_name = "DIR")]
    tmp_dir: Option<PathBuf>,
    /// Print the summary as JSON.
    #[arg(long)]
    json: bool,
    /// For the import that `flotilla prometheus` runs: read only what Prometheus opens, resume at another port, and do not exit with 3
    /// for expired or conflicting samples.
    #[arg(long, hide = true)]
    takeover: bool,
    /// For the same import, which reads the head before the blocks: the part of each directory to read.
    #[arg(long, hide = true)]
    only: Option<DirectoryPart>,
    #[command(flatten)]
    blocks: blocks::BlocksArgs,
    #[command(flatten)]
    files: files::FilesArgs,
    #[command(flatten)]
    remote: remote::RemoteArgs,
    #[command(flatten)]
    cold: cold::ColdArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum DirectoryPart {
    Blocks,
    Head,
}

/// What the workspace accepts.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    now_ms: i64,
    retention_ms: i64,
    oldest_ms: i64,
    retention_rules: Vec<RetentionRule>,
    ha_deduplication: bool,
    /// Whether the workspace has remote write destinations.
    forwards: bool,
}

#[derive(Debug, Deserialize, Hash)]
struct RetentionRule {
    selector: String,
    days: u64,
}

/// The state of looking through the sources before anything is sent.
struct Survey<'a> {
    status: &'a Status,
    selection: &'a Selection,
    selected: &'a Selected<'a>,
    labels: &'a LabelArgs,
    progress: &'a Progress,
    skips_damage: bool,
    /// What was left out already.
    summary: Summary,
    /// Kept apart from the summary, because a resumed import finds these again.
    left_behind: Vec<LeftBehind>,
    /// Identifies the import: its target, its flags and the content of its sources.
    fingerprint: Xxh3,
}

impl Survey<'_> {
    fn damaged(&mut self, error: TransferError) -> Result<(), TransferError> {
        // A resumed import takes its counts from the saved state, which would hide new damage.
        "damaged".hash(&mut self.fingerprint);
        self.summary.damaged(error, self.skips_damage, self.progress)
    }

    /// Records the selected part of a time range that is not read.
    fn leave_behind(&mut self, source: String, cause: Cause, range: &TimeRange) {
        let selected = self.selection.range();
        let range = *range.start().max(selected.start())..=*range.end().min(selected.end());
        if !range.is_empty() {
            let left_behind = LeftBehind::new(source, cause, &range);
            self.progress.warn(&left_behind);
            self.left_behind.push(left_behind);
        }
    }

    /// Warns of history that the retention period excludes. `subject` ends with a noun such as "samples".
    fn warn_expired(&self, subject: impl std::fmt::Display) {
        self.progress.warn(format_args!(
            "{subject} from before {}, which the workspace's retention of {} excludes; to import them, raise the retention first",
            format_time(self.status.oldest_ms),
            format_duration(self.status.retention_ms),
        ));
    }
}

enum Source {
    Blocks(blocks::Blocks),
    Head(head::HeadSamples),
    Files(spill::Runs),
    Remote(Box<remote::Remote>),
    Cold(Box<cold::Cold>),
}

impl Source {
    /// Returns the days to read, each with an estimate of its samples. Those of a server and a cold store are only relative weights.
    fn days(&self) -> BTreeMap<i64, u64> {
        match self {
            Self::Blocks(blocks) => blocks.days(),
            Self::Head(head) => head.days(),
            Self::Files(runs) => runs.days(),
            Self::Remote(remote) => remote.days(),
            Self::Cold(cold) => cold.days(),
        }
    }

    fn plan(&self, progress: &Progress) -> Result<SourcePlan, TransferError> {
        let days = self.days();
        let in_days = Some(days.values().copied().fold(0, u64::saturating_add));
        let (kind, estimated_samples) = match self {
            Self::Blocks(_) => ("blocks", in_days),
            Self::Head(_) => ("write_ahead_log", in_days),
            Self::Files(_) => ("files", in_days),
            Self::Remote(remote) => ("server", remote.estimate(progress)?),
            Self::Cold(_) => ("cold_store", None),
        };
        let [first_day, last_day] = [days.keys().next(), days.keys().next_back()].map(|day| day.copied().map(day_name));
        let estimated_queried_samples = estimated_samples.filter(|_| matches!(self, Self::Remote(_))).map(remote::queried);
        Ok(SourcePlan { kind, first_day, last_day, estimated_samples, estimated_queried_samples })
    }

    /// Whether different series can get equal labels within `range`, which is part of one day.
    fn may_collide(&self, range: &TimeRange, labels: &LabelArgs) -> bool {
        match self {
            Self::Blocks(blocks) => blocks.may_collide(range, labels),
            Self::Head(_) | Self::Files(_) | Self::Remote(_) | Self::Cold(_) => !labels.is_empty(),
        }
    }

    fn send_day(&self, day: i64, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        match self {
            Self::Blocks(blocks) => blocks.send_day(day, selected, sender),
            Self::Head(head) => head.send_day(day, sender),
            Self::Files(runs) => runs.send_day(day, sender),
            Self::Remote(remote) => remote.send_day(day, selected, sender),
            Self::Cold(cold) => cold.send_day(day, selected, sender),
        }
    }
}

/// Runs the import and prints its summary.
pub(crate) fn run(args: &ImportArgs) -> ExitCode {
    transfer::run(|runtime, progress| {
        let outcome = import(args, runtime, progress)?;
        let text = match (args.json, args.dry_run) {
            (true, _) => format!("{}\n", serde_json::json!(outcome)),
            (false, true) => String::new(),
            (false, false) => outcome.summary.to_string(),
        };
        stdout().write_all(text.as_bytes()).map_err(io_error(Path::new("standard output")))?;
        Ok(args.dry_run || if args.takeover { !outcome.summary.has_unexpected_loss() } else { outcome.summary.is_complete() })
    })
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportOutcome {
    /// After a dry run, it has only what is known to be left out.
    #[serde(flatten)]
    summary: Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    dry_run: Option<Vec<SourcePlan>>,
}

/// What a dry run has found in a source.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct SourcePlan {
    kind: &'static str,
    first_day: Option<String>,
    last_day: Option<String>,
    estimated_samples: Option<u64>,
    /// What the source may bill.
    #[serde(skip_serializing_if = "Option::is_none")]
    estimated_queried_samples: Option<u64>,
}

fn import(args: &ImportArgs, runtime: &Runtime, progress: &Progress) -> Result<ImportOutcome, TransferError> {
    let server = args.connection.server(progress)?;
    let status = runtime.block_on(server.get::<Reply<Status>>("import/status", &[]))?.data;
    let selection = args.selection.resolve(status.now_ms)?;
    let (selected, tmp_dir) = (Selected::new(&selection, &args.labels), args.tmp_dir.clone().unwrap_or_else(std::env::temp_dir));
    let mut fingerprint = Xxh3::new();
    let target = if args.takeover { server.path().to_owned() } else { server.name("") };
    (ORDER_VERSION, target, status.retention_ms, &status.retention_rules, &args.selection, &args.labels, args.skip_damaged)
        .hash(&mut fingerprint);
    let merges_ha_pairs = status.ha_deduplication;
    merges_ha_pairs.hash(&mut fingerprint);
    let mut survey = Survey {
        status: &status,
        selection: &selection,
        selected: &selected,
        labels: &args.labels,
        progress,
        skips_damage: args.skip_damaged,
        summary: Summary::default(),
        left_behind: Vec::new(),
        fingerprint,
    };
    progress.start(runtime);
    let sources = open_sources(args, &tmp_dir, runtime, &mut survey)?;
    for rule in &status.retention_rules {
        progress.note(format_args!("The workspace refuses samples of {} that are older than {} days.", rule.selector, rule.days));
    }
    if args.dry_run {
        // Only files have been read by now.
        if matches!(sources[..], [Source::Files(_)]) {
            selected.warn_unused(&args.labels, progress);
        }
        let plans = sources.iter().map(|source| source.plan(progress)).collect::<Result<_, _>>()?;
        progress.finish();
        survey.summary.left_behind = survey.left_behind;
        return Ok(ImportOutcome { summary: survey.summary, dry_run: Some(plans) });
    }

    let state = StateFile::new(args.state_dir.as_deref(), survey.fingerprint.digest());
    let saved = if args.restart { None } else { state.load() };
    if let Some((position, summary)) = &saved {
        let (day, samples) = (day_name(position.day), HumanCount(summary.samples()));
        progress.note(format_args!("Resuming an interrupted import at {day}, after {samples} samples. Use --restart to start over."));
    }
    let is_resumed = saved.is_some();
    let (position, summary) = saved.unwrap_or((Position::START, survey.summary));
    let settings = sender::Settings {
        labels: &args.labels,
        merges_ha_pairs,
        tmp_dir: &tmp_dir,
        oldest_ms: status.oldest_ms,
        concurrency: args.concurrency.into(),
        skips_damage: args.skip_damaged,
    };
    let mut sender = Sender::new(server, runtime, progress, settings, state, summary);
    let sent = send(&sources, &position, &selected, &args.labels, &mut sender, progress);
    if sent.is_ok() && !is_resumed {
        sender.warn_unused_aliases();
    }
    let finished = sender.finish(sent);
    progress.finish();
    let mut summary = finished?;
    if status.forwards {
        progress.note("A destination that has passed their time does not get imported samples. To send them, run `flotilla ctl forward seek NAME TIME`.");
    }
    if !is_resumed {
        selected.warn_unused(&args.labels, progress);
    }
    summary.left_behind.splice(..0, survey.left_behind);
    if let [Source::Remote(remote)] = &sources[..]
        && summary.samples() == 0
        && summary.is_complete()
    {
        // Cortex and Mimir answer for a tenant that does not exist. A part of a history may well be empty.
        let error = TransferError::EmptyServer { url: remote.name().to_owned() };
        if args.selection.is_everything() {
            return Err(error);
        }
        progress.warn(&error);
    }
    Ok(ImportOutcome { summary, dry_run: None })
}

/// Recognizes the kind of each source. All blocks become one source, and so do all files.
fn open_sources(args: &ImportArgs, tmp_dir: &Path, runtime: &Runtime, survey: &mut Survey<'_>) -> Result<Vec<Source>, TransferError> {
    let (mut directories, mut files, mut urls) = (Vec::new(), Vec::new(), Vec::new());
    let mut stores = Vec::new();
    for path in &args.sources {
        if args.takeover {
            directories.push((path.as_path(), discover::data_directory(path)?));
            continue;
        }
        if let Some(url) = cold::url_of(path).filter(|_| !data_directory::has_head(path)) {
            stores.push(url);
            continue;
        }
        match path.to_str() {
            Some("-") => files.push(Path::new("/dev/stdin")),
            Some(text) if text.contains("://") => urls.push(transfer::parse_url(text)?),
            Some(text) if starts_with_address(text) && !path.exists() => return Err(TransferError::NoScheme { text: text.to_owned() }),
            _ if path.metadata().map_err(io_error(path))?.is_dir() => directories.push((path.as_path(), discover::find(path)?)),
            _ => files.push(path),
        }
    }
    let mut sources = Vec::new();
    if !directories.is_empty() && args.only != Some(DirectoryPart::Head) {
        sources.push(Source::Blocks(blocks::Blocks::open(&directories, &args.blocks, survey)?));
    }
    if args.only != Some(DirectoryPart::Blocks) {
        sources.extend(head::read_all(&directories, &args.blocks, tmp_dir, survey)?.into_iter().map(Source::Head));
    }
    if !args.labels.block_labels.is_empty() && directories.len() < args.sources.len() {
        survey.progress.warn(format_args!("--block-label selects only among blocks, and does not apply to files and servers"));
    }
    if !files.is_empty() {
        sources.push(Source::Files(files::read(&files, &args.files, tmp_dir, survey)?));
    }
    for url in &stores {
        let cluster = args.connection.cluster(survey.progress)?;
        sources.push(Source::Cold(Box::new(cold::Cold::open(url, &args.cold, cluster, runtime.handle(), survey)?)));
    }
    if !stores.is_empty() {
        survey.progress.warn(format_args!("a cold store does not record deletes, so series that were deleted may return"));
    }
    for url in urls {
        sources.push(Source::Remote(Box::new(remote::Remote::open(url, args, runtime.handle(), survey)?)));
    }
    Ok(sources)
}

/// Whether `text` starts with `HOST:PORT`.
fn starts_with_address(text: &str) -> bool {
    text.split('/').next().and_then(|address| address.rsplit_once(':')).is_some_and(|(_, port)| port.parse::<u16>().is_ok())
}

/// How many samples of a source are left.
#[derive(Debug)]
struct Estimate {
    /// The source's own estimates for the days that are left.
    days: BTreeMap<i64, u64>,
    /// For the days so far: the sum of those estimates, and the samples that were found.
    estimated: u64,
    found: u64,
    is_relative: bool,
}

impl Estimate {
    /// The days so far show how far the estimates are off, through selectors for example.
    fn left(&self) -> Option<u64> {
        let scale = if self.found > 0 { self.found as f64 / self.estimated.max(1) as f64 } else { 1.0 };
        let left = self.days.values().copied().fold(0, u64::saturating_add);
        (self.found > 0 || !self.is_relative || left == 0).then_some((left as f64 * scale) as u64)
    }
}

/// Sends one day of all sources after another, so that series from different sources can be merged.
fn send(
    sources: &[Source],
    from: &Position,
    selected: &Selected<'_>,
    labels: &LabelArgs,
    sender: &mut Sender<'_>,
    progress: &Progress,
) -> Result<(), TransferError> {
    let estimate = |(index, source): (usize, &Source)| {
        let days = source.days().into_iter().filter(|(day, _)| (*day, index) >= (from.day, from.source)).collect();
        Estimate { days, estimated: 0, found: 0, is_relative: matches!(source, Source::Remote(_) | Source::Cold(_)) }
    };
    let mut estimates: Vec<Estimate> = sources.iter().enumerate().map(estimate).collect();
    progress.restart(sender.samples(), None);
    for day in estimates.iter().flat_map(|estimate| estimate.days.keys().copied()).collect::<BTreeSet<_>>() {
        let before = sender.samples();
        progress.set_total(estimates.iter().try_fold(before, |total, estimate| Some(total.saturating_add(estimate.left()?))));
        progress.set_step(day_name(day));

        let today: Vec<(usize, u64)> =
            estimates.iter_mut().enumerate().filter_map(|(index, estimate)| Some((index, estimate.days.remove(&day)?))).collect();
        if today.iter().any(|(index, _)| sources[*index].may_collide(&selected.selection.range_on(day), labels)) {
            sender.regroup_day()?;
        }
        for (index, _) in &today {
            let after = from.after.clone().filter(|_| (*index, day) == (from.source, from.day));
            sender.start_source(Position { source: *index, day, after });
            sources[*index].send_day(day, selected, sender)?;
            sender.end_source()?;
        }
        sender.end_day()?;
        // The samples of a day are counted for all sources together.
        if let [(index, samples)] = today[..]
            && sender.samples() > before
            && (from.after.is_none() || day != from.day)
        {
            let estimate = &mut estimates[index];
            (estimate.estimated, estimate.found) = (estimate.estimated.saturating_add(samples), estimate.found + sender.samples() - before);
        }
    }
    Ok(())
}
