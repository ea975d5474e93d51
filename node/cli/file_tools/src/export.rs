//! `flotilla tool export`: writes the response of streamed remote read as blocks or text.

mod text;
mod way_back;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use exchange::block::{BlockWriter, ulid};
use exchange::chunk::Encoding;
use indicatif::HumanCount;
use model::clock::SystemClock;
use model::{Clock, Matcher};
use tokio::runtime::Runtime;

use crate::transfer::{
    self, ConnectionArgs, Merge, Progress, SelectionArgs, Series, Server, TimeRange, TransferError, day_name, day_of, io_error,
};
use text::TextOutput;
use way_back::WayBack;

/// Each selector is one stream, all are open at once, and servers limit the number of concurrent reads.
const SELECTORS_MAX: usize = 8;

/// Arguments of `flotilla tool export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Directory for blocks, or file for text (- for standard output). A name that ends in .gz is compressed. --start is required,
    /// unless this is the data directory of a Prometheus, which then gets all samples that were written since its newest block.
    #[arg(long, short, value_name = "PATH")]
    output: PathBuf,
    /// Format of the output.
    #[arg(long, value_name = "FORMAT", default_value = "blocks")]
    format: Format,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl ExportArgs {
    fn is_into_prometheus(&self) -> bool {
        self.format == Format::Blocks && self.output.join("wal").is_dir()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Prometheus TSDB blocks, one per day. Holds all samples.
    Blocks,
    /// OpenMetrics text. Cannot hold native histograms and stale markers.
    Openmetrics,
    /// The import format of VictoriaMetrics. Cannot hold native histograms.
    JsonLines,
}

/// Numbers of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    written: u64,
    omitted_histograms: u64,
    omitted_stale_markers: u64,
}

/// Runs the export and prints its summary to standard error.
pub(crate) fn run(args: &ExportArgs) -> ExitCode {
    if !args.selection.has_start() && !args.is_into_prometheus() {
        // The status of clap for a missing argument.
        Progress::new().note(format_args!("flotilla: {}", TransferError::NoStart));
        return ExitCode::from(2);
    }
    transfer::run(|runtime, progress| {
        let (counts, has_gaps) = export(args, runtime, progress)?;
        progress.finish();
        progress.note(format_args!("Exported {} samples to {}.", HumanCount(counts.written), args.output.display()));
        if counts == Counts::default() {
            progress.warn("nothing was selected; check --workspace, --match, --start and --end");
        }
        for (count, kind) in [(counts.omitted_histograms, "native histogram samples"), (counts.omitted_stale_markers, "stale markers")] {
            if count > 0 {
                progress.warn(format_args!("{} {kind} were left out because the format cannot hold them; blocks can", HumanCount(count)));
            }
        }
        Ok(counts.omitted_histograms == 0 && !has_gaps)
    })
}

/// Also returns whether the workspace lacks samples in the exported range.
fn export(args: &ExportArgs, runtime: &Runtime, progress: &Progress) -> Result<(Counts, bool), TransferError> {
    let now_ms = SystemClock::default().now_ms();
    let mut selection = args.selection.resolve(now_ms)?;
    let end_ms = *selection.end_ms.get_or_insert(now_ms);
    // An import of the blocks must find the same series.
    let server = args.connection.server(progress)?.omitting_external_labels(args.format == Format::Blocks);
    let way_back = args.is_into_prometheus().then(|| WayBack::plan(&args.output, &server, runtime)).transpose()?.unwrap_or_default();
    let start_ms = selection.start_ms.or(way_back.start_ms).ok_or(TransferError::NoStart)?;
    selection.start_ms = Some(start_ms);
    let reader = Reader { server, runtime, progress, selectors: selection.selectors() };
    if reader.selectors.len() > SELECTORS_MAX {
        return Err(TransferError::TooManySelectors { limit: SELECTORS_MAX });
    }
    // No sample is more than minutes ahead of the clock.
    let days = day_of(start_ms)..=day_of(end_ms).min(day_of(now_ms) + 1);
    let mut ranges: Vec<TimeRange> = days.flat_map(|day| way_back.split(selection.range_on(day))).collect();
    progress.start(runtime);
    if args.format == Format::Blocks {
        return Ok((export_blocks(&reader, &ranges, &args.output)?, reader.server.has_gaps()));
    }
    if args.format == Format::Openmetrics {
        // OpenMetrics requires the samples of a series to be adjacent.
        ranges = vec![selection.range()];
    }
    let mut output = TextOutput::create(&args.output, args.format)?;
    reader.each_range(&ranges, |range| reader.read(range, |series| output.write(series)))?;
    Ok((output.finish()?, reader.server.has_gaps()))
}

fn export_blocks(reader: &Reader<'_>, days: &[TimeRange], directory: &Path) -> Result<Counts, TransferError> {
    if directory == Path::new("-") {
        return Err(TransferError::BlocksToStdout);
    }
    std::fs::create_dir_all(directory).map_err(io_error(directory))?;
    let written = reader.each_range(days, |range| {
        let write = || {
            let name = ulid(SystemClock::default().now_ms(), uuid::Uuid::new_v4().as_u128());
            let mut writer = BlockWriter::create(directory, &name)?.out_of_order();
            let samples = reader.read(range, |series| Ok(writer.add(&series.labels, &series.chunks)?))?;
            writer.finish()?;
            // A day without samples has no block.
            let block = directory.join(&name);
            if block.exists() {
                base::file_modes::share_as_parent(&block).map_err(io_error(&block))?;
            }
            Ok(samples)
        };
        write().inspect_err(|_| {
            if range != &days[0] {
                let day = day_name(day_of(*range.start()));
                reader.progress.note(format_args!("The days before {day} are complete. To continue, use --start {day}."));
            }
        })
    })?;
    Ok(Counts { written, ..Counts::default() })
}

struct Reader<'a> {
    server: Server,
    runtime: &'a Runtime,
    progress: &'a Progress,
    selectors: Vec<Vec<Matcher>>,
}

impl Reader<'_> {
    /// Calls `export`, which returns a number of samples, for each range, and estimates the total from the ranges that had samples.
    fn each_range(
        &self,
        ranges: &[TimeRange],
        mut export: impl FnMut(&TimeRange) -> Result<u64, TransferError>,
    ) -> Result<u64, TransferError> {
        let (mut samples, mut ranges_with_samples) = (0u64, 0);
        for (index, range) in ranges.iter().enumerate() {
            self.progress.set_step(if ranges.len() > 1 { day_name(day_of(*range.start())) } else { "exporting".to_owned() });
            self.progress.set_total(samples.checked_div(ranges_with_samples).map(|mean| samples + mean * (ranges.len() - index) as u64));
            let found = export(range)?;
            samples += found;
            ranges_with_samples += u64::from(found > 0);
        }
        Ok(samples)
    }

    /// Calls `write` once for each selected series, in the order of labels, and returns the number of samples.
    ///
    /// The chunks are within `range`, in order of time, and in the encodings that every version of Prometheus reads.
    fn read(&self, range: &TimeRange, mut write: impl FnMut(&Series) -> Result<(), TransferError>) -> Result<u64, TransferError> {
        let streams = self.selectors.iter().map(|selector| self.server.read(self.runtime.handle(), range, selector));
        let mut total = 0;
        for merged in Merge::new(streams.collect::<Result<_, _>>()?) {
            let (labels, parts) = merged?;
            let mut series = Series { labels, chunks: parts.into_iter().next().map(|(_, chunks)| chunks).unwrap_or_default() };
            series.trim(range, &[])?;
            let is_classic = |encoding| matches!(encoding, Encoding::Xor | Encoding::Histogram | Encoding::FloatHistogram);
            if !series.chunks.is_sorted_by(|a, b| a.max_time_ms < b.min_time_ms)
                || !series.chunks.iter().all(|chunk| is_classic(chunk.encoding))
            {
                series.chunks = series.samples()?.encode();
            }
            write(&series)?;
            total += series.sample_count();
            self.progress.add(series.sample_count());
        }
        Ok(total)
    }
}
