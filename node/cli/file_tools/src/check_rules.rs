//! `flotilla tool check-rules`.

use alerting::rules::{FileErrors, RuleFile, parse_file};
use base::config::QueryFeatures;
use clap::{Args, ValueEnum};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// promtool's exit codes.
pub(crate) const EXIT_FAILURE: u8 = 1;
const EXIT_LINT: u8 = 3;
/// Bytes of a rule file or a test file.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct CheckRulesArgs {
    /// The rule files. Without any, standard input is read.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// What to warn about besides errors.
    #[arg(long, value_name = "CHECK", default_value = "duplicate-rules")]
    lint: Lint,
    /// Exit with 3 if --lint finds something.
    #[arg(long)]
    lint_fatal: bool,
    #[command(flatten)]
    features: Features,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Lint {
    All,
    DuplicateRules,
    None,
}

#[derive(Debug, Args)]
pub(crate) struct Features {
    /// Experimental PromQL features, separated by commas, as for `flotilla serve`.
    #[arg(long = "enable-feature", value_name = "NAMES", default_value = "", hide_default_value = true, value_parser = QueryFeatures::parse)]
    pub(crate) enabled: QueryFeatures,
}

/// Why a rule file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("{file}: {error}")]
    Read { file: String, error: io::Error },
    #[error("{}", errors.0.iter().map(|error| format!("{file}: {error}")).collect::<Vec<_>>().join("\n"))]
    Invalid { file: String, errors: FileErrors },
}

fn name(path: Option<&Path>) -> String {
    path.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string())
}

/// Reads a file, or standard input.
pub(crate) fn read(path: Option<&Path>) -> Result<Vec<u8>, LoadError> {
    let read = || {
        let source: Box<dyn Read> = if let Some(path) = path { Box::new(File::open(path)?) } else { Box::new(io::stdin()) };
        let mut bytes = Vec::new();
        if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("the file is larger than {} MiB", FILE_BYTES_MAX >> 20)));
        }
        Ok(bytes)
    };
    read().map_err(|error| LoadError::Read { file: name(path), error })
}

/// Returns the files that match a pattern in Go's syntax, which is relative to `directory`.
pub(crate) fn matching_files(directory: &Path, pattern: &str) -> Result<Vec<PathBuf>, glob::PatternError> {
    let base = PathBuf::from(glob::Pattern::escape(&directory.to_string_lossy()));
    // In Go's patterns `**` means the same as `*`, and `[^` negates a class.
    let full = base.join(pattern.replace("**", "*").replace("[^", "[!"));
    Ok(glob::glob(&full.to_string_lossy())?.flatten().collect())
}

/// Reads and validates a rule file, or standard input.
pub(crate) fn load(path: Option<&Path>, features: QueryFeatures) -> Result<RuleFile, LoadError> {
    let check = |expr: &str| promql::parse_with(expr, features.parser_options()).map(drop).map_err(|errors| errors.to_string());
    parse_file(&read(path)?, &check).map_err(|errors| LoadError::Invalid { file: name(path), errors })
}

/// Returns the exit code.
pub(crate) fn run(args: &CheckRulesArgs, out: &mut dyn Write, errors: &mut dyn Write) -> io::Result<u8> {
    let (mut has_failed, mut has_duplicates) = (false, false);
    for path in args.files.iter().map(|path| Some(path.as_path())).chain(args.files.is_empty().then_some(None)) {
        writeln!(out, "Checking {}", name(path))?;
        match load(path, args.features.enabled) {
            Ok(file) => {
                let duplicates = if args.lint == Lint::None { Vec::new() } else { duplicates(&file) };
                has_duplicates |= !duplicates.is_empty();
                file.warnings.iter().chain(&duplicates).try_for_each(|warning| writeln!(errors, "  WARNING: {warning}"))?;
                if args.lint_fatal && !duplicates.is_empty() {
                    writeln!(errors, "  FAILED: {} duplicate rule(s) found", duplicates.len())?;
                } else {
                    writeln!(out, "  SUCCESS: {} rules found", file.groups.iter().map(|group| group.rules.len()).sum::<usize>())?;
                }
            }
            Err(error) => {
                has_failed = true;
                writeln!(errors, "  FAILED:\n{error}")?;
            }
        }
        writeln!(out)?;
    }
    Ok(match (has_failed, has_duplicates && args.lint_fatal) {
        (true, _) => EXIT_FAILURE,
        (false, true) => EXIT_LINT,
        (false, false) => 0,
    })
}

/// Describes the rules that have the same name and labels, and so may write the same series.
pub(crate) fn duplicates(file: &RuleFile) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for rule in file.groups.iter().flat_map(|group| &group.rules) {
        *counts.entry((&rule.name, rule.labels())).or_default() += 1;
    }
    let repeated = counts.into_iter().filter(|(_, count)| *count > 1);
    repeated.map(|((name, labels), count)| format!("{count} rules have the name {name:?} and the labels {labels:?}")).collect()
}
