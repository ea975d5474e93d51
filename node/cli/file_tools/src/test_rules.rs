//! `flotilla tool test-rules`: evaluates rules over series in memory, with the code that a cluster uses.
//!
//! | module | holds |
//! |---|---|
//! | `file` | the format of test files |
//! | `store` | the series of a test, and queries over them |
//! | `refusal` | the results of rules that are not stored |
//! | `scenario` | one test: evaluations at each interval |
//! | `expect` | the comparison with expected alerts and samples |
//! | `failure` | why a test fails |

mod expect;
mod failure;
mod file;
mod refusal;
mod scenario;
mod store;
#[cfg(test)]
mod tests;

use crate::check_rules::{EXIT_FAILURE, Features, load, matching_files, read};
use alerting::rules::RuleGroup;
use base::config::QueryFeatures;
use clap::Args;
use failure::Failure;
use file::TestFile;
use model::regex::Search;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct TestRulesArgs {
    /// The test files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Run only the tests whose name contains a match of this regular expression. Can be repeated.
    #[arg(long, value_name = "REGEX", value_parser = Search::new)]
    run: Vec<Search>,
    /// Accept results of rules that are older than the default late window, for workspaces that have a longer one.
    #[arg(long)]
    ignore_limits: bool,
    #[command(flatten)]
    features: Features,
}

/// Returns the exit code.
pub(crate) fn run(args: &TestRulesArgs, out: &mut dyn Write, errors: &mut dyn Write) -> io::Result<u8> {
    let mut code = 0;
    for path in &args.files {
        writeln!(out, "Testing {}", path.display())?;
        let mut warnings = Vec::new();
        let result = run_file(path, args, &mut warnings).unwrap_or_else(|failure| vec![failure.to_string()]);
        warnings.iter().try_for_each(|warning| writeln!(errors, "  WARNING: {warning}"))?;
        if result.is_empty() {
            writeln!(out, "  SUCCESS")?;
        } else {
            writeln!(errors, "  FAILED:\n{}", result.join("\n"))?;
            code = EXIT_FAILURE;
        }
        writeln!(out)?;
    }
    Ok(code)
}

/// Returns a report for each test that fails.
fn run_file(path: &Path, args: &TestRulesArgs, warnings: &mut Vec<String>) -> Result<Vec<String>, Failure> {
    let file = TestFile::parse(&read(Some(path))?, warnings).map_err(|error| Failure::Format { file: path.to_owned(), error })?;
    let mut order = BTreeMap::new();
    for (position, name) in file.group_eval_order.iter().enumerate() {
        if order.insert(name, position).is_some() {
            return Err(Failure::RepeatedGroup { name: name.clone() });
        }
    }
    let is_selected = |name: &str| args.run.is_empty() || args.run.iter().any(|pattern| pattern.is_match(name));
    let tests: Vec<_> = file.tests.iter().zip(1..).filter(|(test, _)| is_selected(&test.name)).collect();
    if tests.is_empty() {
        warnings.push("no test was run".to_owned());
        return Ok(Vec::new());
    }
    let features = args.features.enabled;
    let mut groups = load_groups(path.parent().unwrap_or(Path::new("")), &file.rule_files, features, warnings)?;
    groups.sort_by_key(|group| order.get(&group.name).copied().unwrap_or(0));
    let mut reports = Vec::new();
    for (test, number) in tests {
        let failures = scenario::run(&file, test, &groups, features, args.ignore_limits).unwrap_or_else(|failure| vec![failure]);
        let name = if test.name.is_empty() { format!("test {number}") } else { format!("name: {}", test.name) };
        reports.extend(failures.iter().map(|failure| format!("    {name},\n    {failure}")));
    }
    Ok(reports)
}

/// Loads the files that match `patterns`, which are relative to `directory`.
fn load_groups(
    directory: &Path,
    patterns: &[String],
    features: QueryFeatures,
    warnings: &mut Vec<String>,
) -> Result<Vec<RuleGroup>, Failure> {
    let (mut groups, mut loaded) = (Vec::new(), BTreeSet::new());
    for pattern in patterns {
        let paths = matching_files(directory, pattern).map_err(|error| Failure::Pattern { pattern: pattern.clone(), error })?;
        if paths.is_empty() {
            warnings.push(format!("no file match pattern {}", directory.join(pattern).display()));
        }
        for path in paths.into_iter().filter(|path| loaded.insert(path.canonicalize().unwrap_or_else(|_| path.clone()))) {
            let file = load(Some(&path), features)?;
            warnings.extend(file.warnings.iter().map(|warning| format!("{}: {warning}", path.display())));
            groups.extend(file.groups);
        }
    }
    Ok(groups)
}
