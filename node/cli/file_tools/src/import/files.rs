//! Reads files of OpenMetrics, Prometheus text and JSON lines.
//!
//! All files are read before anything is sent, so a damaged line stops the import before it has changed anything.

use std::hash::Hash;
use std::io::Read;
use std::path::Path;

use clap::{Args, ValueEnum};
use exchange::json_lines::{self, SECONDS};
use exchange::lines::LineSplitter;
use exchange::sniff::is_json;
use exchange::text::{Entry, Format, Parser};
use indicatif::HumanCount;
use model::time::format_time;
use model::{Labels, Sample};

use super::Survey;
use super::input::{self, PIECE_BYTES};
use super::spill::{Runs, Spill};
use super::summary::{Cause, EXPIRED, IN_FUTURE, IN_SECONDS};
use crate::transfer::{DAY_MS, LineError, Mistake, TransferError, io_error};

/// Bytes of a line. VictoriaMetrics exports up to millions of samples of a series in one line.
const LINE_BYTES_MAX: usize = 256 << 20;

/// From here on, a timestamp in milliseconds has all its 13 digits, so a cut cannot have shortened it.
const WHOLE_MS_MIN: i64 = 1_000_000_000_000;
/// Further digits of a timestamp in seconds are not stored.
const MILLISECOND_DIGITS: usize = 3;
/// The comments that show a cut if a file ends within them.
const KEYWORDS: [&[u8]; 4] = [b"# EOF", b"# HELP", b"# TYPE", b"# UNIT"];

#[derive(Debug, Args)]
#[command(next_help_heading = "Files")]
pub(super) struct FilesArgs {
    /// Format of the files. By default it is recognized, and timestamps in text are seconds below 10^11 and milliseconds above.
    #[arg(long, value_name = "FORMAT")]
    format: Option<FileFormat>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
enum FileFormat {
    /// Timestamps are seconds.
    Openmetrics,
    /// Timestamps are milliseconds.
    Prometheus,
    /// The export format of VictoriaMetrics.
    JsonLines,
}

/// Reads all files and sorts their samples by day and series.
pub(super) fn read(paths: &[&Path], args: &FilesArgs, tmp_dir: &Path, survey: &mut Survey<'_>) -> Result<Runs, TransferError> {
    let mut spill = Spill::create(tmp_dir.to_owned())?;
    args.format.hash(&mut survey.fingerprint);
    for path in paths {
        survey.progress.set_step(format!("reading {}", path.display()));
        let time_format =
            args.format.map(|format| if format == FileFormat::Openmetrics { Format::OpenMetrics } else { Format::Prometheus });
        let is_json = args.format.map(|format| format == FileFormat::JsonLines);
        let found = Found { needs_eof: args.format == Some(FileFormat::Openmetrics), ..Found::default() };
        FileReader { path, survey, spill: &mut spill, parser: Parser::lenient(time_format), is_json, found }.read()?;
    }
    spill.finish()
}

/// What a file holds within the selection.
#[derive(Debug, Default)]
struct Found {
    samples: u64,
    range: Option<(i64, i64)>,
    expired: u64,
    in_future: u64,
    in_seconds: u64,
    exemplars: u64,
    /// The range of all samples, selected or not.
    whole_range: Option<(i64, i64)>,
    /// Whether samples follow the last `# EOF`.
    lacks_eof: bool,
    /// Whether the file is known to be OpenMetrics, through `--format` or an earlier `# EOF`.
    needs_eof: bool,
    /// Whether a cut was reported as damage.
    is_cut: bool,
    /// Whether a line was reported as damage.
    is_damaged: bool,
    /// The most digits that a timestamp in text has had before and after its decimal point.
    digits: Option<Digits>,
}

/// The digits of a timestamp before and after its decimal point.
#[derive(Clone, Copy, Debug)]
struct Digits {
    whole: usize,
    fraction: usize,
}

impl Digits {
    /// Those of the last word of a line.
    fn of(line: &[u8]) -> Self {
        let word = line.rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
        let whole = word.iter().position(|byte| *byte == b'.').unwrap_or(word.len());
        Self { whole, fraction: word.len().saturating_sub(whole + 1).min(MILLISECOND_DIGITS) }
    }

    fn max(self, other: Self) -> Self {
        Self { whole: self.whole.max(other.whole), fraction: self.fraction.max(other.fraction) }
    }

    fn covers(self, other: Self) -> bool {
        self.whole >= other.whole && self.fraction >= other.fraction
    }
}

struct FileReader<'a, 'b> {
    path: &'a Path,
    survey: &'a mut Survey<'b>,
    spill: &'a mut Spill,
    parser: Parser,
    /// `None` until a line shows the format.
    is_json: Option<bool>,
    found: Found,
}

impl FileReader<'_, '_> {
    fn read(mut self) -> Result<(), TransferError> {
        let mut input = input::open(self.path)?;
        let (mut lines, mut piece) = (LineSplitter::new(LINE_BYTES_MAX), Vec::new());
        let mut has_cr_line_ends = None;
        loop {
            piece.clear();
            let is_at_end = input.text.by_ref().take(PIECE_BYTES).read_to_end(&mut piece).map_err(io_error(self.path))? == 0;
            self.survey.fingerprint.update(&piece);
            if is_at_end && input.is_cut.get() {
                self.found.is_cut = true;
                self.survey.damaged(TransferError::GzipCut { path: self.path.to_owned(), line: lines.lines() })?;
                self.describe();
                return Ok(());
            }
            // Otherwise a file that starts with a comment would be read as one long comment.
            if *has_cr_line_ends.get_or_insert_with(|| piece.contains(&b'\r') && !piece.trim_ascii_end().contains(&b'\n')) {
                piece.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
            }
            if is_at_end {
                lines.close()
            } else {
                lines.push(&piece)
            }
            let before = self.found.samples;
            while let Some((line, text)) =
                lines.next_line().map_err(|source| TransferError::LineTooLong { path: self.path.to_owned(), source })?
            {
                // Only a line without a line break is left at the end.
                if let Err(source) = self.read_line(line, text, is_at_end) {
                    let mistake = self.mistake(&source, is_at_end);
                    self.found.is_damaged = true;
                    self.found.is_cut |= mistake == Some(Mistake::Cut);
                    self.survey.damaged(TransferError::Line { path: self.path.to_owned(), line, source, mistake })?;
                }
            }
            self.spill.flush_if_full()?;
            self.survey.progress.add(self.found.samples - before);
            if is_at_end {
                if self.found.whole_range.is_none() && !self.found.is_damaged {
                    return self.survey.damaged(TransferError::EmptyFile { path: self.path.to_owned() });
                }
                self.describe();
                return Ok(());
            }
        }
    }

    fn read_line(&mut self, line: u64, text: &[u8], is_unterminated: bool) -> Result<(), LineError> {
        let trimmed = text.trim_ascii();
        let is_comment = matches!(trimmed.first(), None | Some(b'#'));
        if !is_comment && self.is_json.unwrap_or_else(|| is_json(text)) {
            if let Some(parsed) = json_lines::parse_line(text)? {
                self.is_json = Some(true);
                self.add(line, &parsed.labels, &parsed.samples);
            }
        } else if let Some(Entry::Sample(sample)) = self.parser.parse_line(text)? {
            let timestamp_ms = sample.timestamp_ms.ok_or(LineError::NoTimestamp)?;
            // A cut cannot have shortened a timestamp that something follows, or that is as long as all before it.
            let digits = (!sample.has_exemplar).then(|| Digits::of(trimmed));
            if let Some(digits) = digits.filter(|_| is_unterminated && !text.last().is_some_and(u8::is_ascii_whitespace)) {
                let is_as_long = self.found.digits.is_none_or(|most| digits.covers(most)) && !trimmed.ends_with(b".");
                if timestamp_ms < WHOLE_MS_MIN || (self.parser.has_seconds() && !is_as_long) {
                    return Err(LineError::Unterminated);
                }
            }
            self.found.digits = digits.into_iter().chain(self.found.digits).reduce(Digits::max);
            (self.is_json, self.found.lacks_eof) = (Some(false), true);
            self.found.exemplars += u64::from(sample.has_exemplar);
            self.add(line, &sample.labels, &[Sample { timestamp_ms, value: sample.value }]);
        } else if trimmed.strip_prefix(b"#").is_some_and(|rest| rest.trim_ascii() == b"EOF") {
            (self.found.lacks_eof, self.found.needs_eof) = (false, true);
            return Ok(());
        } else if is_unterminated && is_keyword(trimmed) && self.found.lacks_eof && self.parser.has_seconds() {
            return Err(LineError::Unterminated);
        }
        if is_unterminated && !trimmed.is_empty() && self.is_json != Some(true) {
            self.survey.progress.warn(format_args!("{} does not end with a line break, so it may be cut off", self.path.display()));
        }
        Ok(())
    }

    /// Guesses why a line cannot be read.
    fn mistake(&self, error: &LineError, is_unterminated: bool) -> Option<Mistake> {
        match error {
            _ if is_unterminated => Some(Mistake::Cut),
            LineError::NoTimestamp if self.found.whole_range.is_none() => Some(Mistake::Scrape),
            _ => None,
        }
    }

    fn add(&mut self, line: u64, labels: &Labels, samples: &[Sample]) {
        let Survey { selection, selected, status, summary, .. } = &mut *self.survey;
        samples.iter().for_each(|sample| extend(&mut self.found.whole_range, sample.timestamp_ms));
        if !selected.matches(labels) {
            return;
        }
        for sample in samples.iter().filter(|sample| selection.range().contains(&sample.timestamp_ms)) {
            let time_ms = sample.timestamp_ms;
            let example = || format!("{}: line {line}: {labels} at {}", self.path.display(), format_time(time_ms));
            self.found.samples += 1;
            extend(&mut self.found.range, time_ms);
            if time_ms < status.oldest_ms && SECONDS.contains(&time_ms) {
                self.found.in_seconds += 1;
                summary.refuse(IN_SECONDS, 1, example);
            } else if time_ms < status.oldest_ms {
                self.found.expired += 1;
                summary.refuse(EXPIRED, 1, example);
            } else if time_ms > status.now_ms + DAY_MS {
                // The server decides on nearer times, since its clock advances during the import.
                self.found.in_future += 1;
                summary.refuse(IN_FUTURE, 1, example);
            } else {
                self.spill.add(labels, *sample);
            }
        }
    }

    fn describe(&mut self) {
        let name = self.path.display();
        if self.found.lacks_eof && self.parser.has_seconds() && !self.found.is_cut {
            if self.found.needs_eof {
                self.survey.leave_behind(name.to_string(), Cause::MissingEof, &(i64::MIN..=i64::MAX));
            } else {
                self.survey.progress.warn(format_args!("{name} does not end with # EOF; if it is OpenMetrics, it is cut off"));
            }
        }
        let (progress, found) = (self.survey.progress, &self.found);
        let Some((start_ms, end_ms)) = found.range else {
            let unselected = found.whole_range.map(|(start_ms, end_ms)| {
                let unit = if SECONDS.contains(&end_ms) { ", so its timestamps look like seconds instead of milliseconds" } else { "" };
                let (start, end) = (format_time(start_ms), format_time(end_ms));
                format!(": --match, --start and --end select none of its samples, which are from {start} to {end}{unit}")
            });
            return progress.warn(format_args!("{name} has no samples to import{}", unselected.unwrap_or_default()));
        };
        let (format, samples) = (if self.is_json == Some(true) { "JSON lines" } else { "text" }, HumanCount(found.samples));
        progress.note(format_args!("{name}: {format} with {samples} samples, from {} to {}", format_time(start_ms), format_time(end_ms)));
        if found.expired > 0 {
            self.survey.warn_expired(format_args!("{name} has {} samples", HumanCount(found.expired)));
        }
        if found.in_seconds > 0 && self.parser.has_seconds() {
            let samples = HumanCount(found.in_seconds);
            progress.warn(format_args!("{name} has {samples} samples from before 1974; their timestamps may be cut off"));
        } else if found.in_seconds > 0 {
            let fix = if self.is_json == Some(true) { "multiply them by 1000" } else { "use --format openmetrics" };
            let samples = HumanCount(found.in_seconds);
            progress.warn(format_args!("{name} has {samples} samples whose timestamps look like seconds instead of milliseconds; {fix}"));
        }
        if found.in_future > 0 {
            let fix = if self.parser.has_seconds() && start_ms / 1000 >= SECONDS.end {
                "its timestamps look like milliseconds, so use --format prometheus"
            } else {
                "check the unit of its timestamps"
            };
            progress.warn(format_args!("{name} has {} samples in the future; {fix}", HumanCount(found.in_future)));
        }
        if found.exemplars > 0 {
            progress.warn(format_args!("{name} has {} exemplars, which are not imported", HumanCount(found.exemplars)));
        }
    }
}

/// Whether a line is, or begins as, a comment that the format defines.
fn is_keyword(line: &[u8]) -> bool {
    !line.is_empty() && KEYWORDS.iter().any(|keyword| keyword.starts_with(line) || line.starts_with(keyword))
}

fn extend(range: &mut Option<(i64, i64)>, time_ms: i64) {
    *range = Some(range.map_or((time_ms, time_ms), |(start, end)| (start.min(time_ms), end.max(time_ms))));
}
