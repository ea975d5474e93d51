//! Runs one after another, each a process of its own with a fresh seed, and their figures together; and a run once more.
//!
//! A soak may come in pieces: the sum stays where the episodes go, and the next piece adds to it.

use crate::report::property::{self, Verdict};
use crate::report::tally::{Tally, percentile};
use crate::run::RunError;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::Instant;

/// The file of a run's directory with the arguments that repeat it, one a line.
pub const ARGUMENTS: &str = "arguments.txt";
/// The file of a run's directory with its [`Tally`].
pub const TALLY: &str = "tally.json";

/// What to soak.
#[derive(Debug, Clone)]
pub struct Soak {
    /// How long all episodes take together; the last one is finished.
    pub duration: Duration,
    /// The seed of the first episode; each has the next one.
    pub seed: u64,
    /// Where the sum goes, and the directories of episodes that did not pass or in which a heal missed a goal.
    pub out: PathBuf,
    /// Arguments of each run but `--seed` and `--out`.
    pub arguments: Vec<String>,
}

/// Runs episodes; `say` gets a line for each. The sum of all that had a verdict, here and in earlier pieces.
///
/// # Errors
/// If a run cannot be started or leaves no figures behind although it had a verdict, or the sum cannot be kept.
pub async fn soak(plan: &Soak, say: impl Fn(&str)) -> Result<Tally, RunError> {
    let end = Instant::now() + plan.duration;
    let mut sum = if plan.out.join(TALLY).exists() { tally_of(&plan.out)? } else { Tally::default() };
    if sum.runs + sum.without_verdict > 0 {
        say(&format!("{} s of {} runs are there already, seeds begin at {}", sum.seconds, sum.runs + sum.without_verdict, plan.seed));
    }
    let mut seed = plan.seed;
    while Instant::now() < end {
        let out = fresh(&plan.out.join(format!("seed-{seed}")));
        let mut arguments = vec!["run".to_string()];
        arguments.extend(plan.arguments.iter().cloned());
        arguments.extend(["--seed".to_string(), seed.to_string(), "--out".to_string(), out.to_string_lossy().into_owned()]);
        let (code, text) = start(&arguments).await?;
        let episode = match code {
            Some(0 | 1) => tally_of(&out)?,
            _ => Tally { without_verdict: 1, ..Tally::default() },
        };
        sum.add(&episode);
        keep(&plan.out, &sum)?;
        say(&format!("seed {seed}: {}", text.lines().last().unwrap_or("no output")));
        if code == Some(0) && !episode.has_slow_heal() {
            let _left = std::fs::remove_dir_all(&out);
        } else {
            say(&text);
        }
        seed += 1;
    }
    Ok(sum)
}

/// Runs what the directory of an earlier run says, into a new directory beside it; its exit code.
///
/// # Errors
/// If the directory is none of a run, or the run cannot be started.
pub async fn replay(directory: &Path, say: impl Fn(&str)) -> Result<u8, RunError> {
    let path = directory.join(ARGUMENTS);
    let text = std::fs::read_to_string(&path).map_err(|source| RunError::File { path, source })?;
    let mut arguments: Vec<String> = text.lines().map(str::to_string).collect();
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let again = fresh(&directory.with_file_name(format!("{name}-again")));
    arguments.extend(["--out".to_string(), again.to_string_lossy().into_owned()]);
    let (code, text) = start(&arguments).await?;
    say(text.trim_end());
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(2))
}

/// Runs this program with other arguments.
async fn start(arguments: &[String]) -> Result<(Option<i32>, String), RunError> {
    let own = std::env::current_exe().map_err(|source| RunError::File { path: "/proc/self/exe".into(), source })?;
    let child = Command::new(&own).args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = child.await.map_err(|source| RunError::File { path: own, source })?;
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    Ok((output.status.code(), text))
}

/// The last line of a soak, and its exit code: 1 if a promise was broken or the cluster came back too late after heals, 2 if `rare` tells that too
/// little happened or a run had no verdict.
#[must_use]
pub fn verdict(sum: &Tally, rare: &[String]) -> (String, u8) {
    let late = sum.late();
    let lacks = [rare, &property::lacking(&sum.properties)].concat();
    let word = Verdict::of(sum.passed == sum.runs && late.is_empty(), sum.runs > 0 && sum.without_verdict == 0 && lacks.is_empty());
    let [lost, duplicated, phantom, wrong] = sum.broken_samples();
    let [leaders, writes, equal] =
        [&sum.leader_ms, &sum.write_ms, &sum.equal_ms].map(|ms| percentile(ms, 99).map_or("unknown".to_string(), |ms| ms.to_string()));
    let line = format!(
        "{word} runs={} seconds={} acked={} compared={} lost={lost} duplicated={duplicated} phantom={phantom} wrong={wrong} faults={} \
         leaders_p99_ms={leaders} writes_p99_ms={writes} equal_p99_ms={equal} not_checked={}",
        sum.runs,
        sum.seconds,
        sum.acked,
        sum.compared,
        sum.faults.values().sum::<u64>(),
        property::unchecked(&sum.properties).count(),
    );
    let late: String = late.into_iter().map(|what| what + "\n").collect();
    (property::too_little(&lacks) + &late + &line, word as u8)
}

/// A directory like this one at which nothing is yet: what an earlier run left would count as the next one's.
#[must_use]
pub fn fresh(directory: &Path) -> PathBuf {
    let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let mut free = directory.to_path_buf();
    for number in 2.. {
        if !free.exists() {
            break;
        }
        free.set_file_name(format!("{name}-{number}"));
    }
    free
}

/// Keeps the sum for the next piece, whole or not at all.
fn keep(out: &Path, sum: &Tally) -> Result<(), RunError> {
    let (path, written) = (out.join(TALLY), out.join("tally.new"));
    let text = serde_json::to_vec_pretty(sum).unwrap_or_default();
    let kept = std::fs::create_dir_all(out).and_then(|()| std::fs::write(&written, text)).and_then(|()| std::fs::rename(&written, &path));
    kept.map_err(|source| RunError::File { path, source })
}

/// The figures that a run left behind, or a soak.
fn tally_of(out: &Path) -> Result<Tally, RunError> {
    let path = out.join(TALLY);
    let read = std::fs::read(&path).and_then(|bytes| serde_json::from_slice(&bytes).map_err(std::io::Error::other));
    read.map_err(|source| RunError::File { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_of_a_soak_tells_its_figures_and_what_broke_it() {
        let good = Tally { runs: 2, passed: 2, seconds: 600, acked: 7, leader_ms: vec![40; 100], ..Tally::default() };
        let told = "runs=2 seconds=600 acked=7 compared=0 lost=0 duplicated=0 phantom=0 wrong=0 faults=0 \
                    leaders_p99_ms=40 writes_p99_ms=unknown equal_p99_ms=unknown not_checked=0";
        assert_eq!(verdict(&good, &[]), (format!("OK {told}"), 0));
        assert_eq!(verdict(&good, &["no pause".to_string()]), (format!("too little happened: no pause\nNO VERDICT {told}"), 2));
        assert_eq!(verdict(&Tally { without_verdict: 1, ..good.clone() }, &[]).1, 2);
        assert_eq!((verdict(&Tally::default(), &[]).1, verdict(&Tally { passed: 1, ..good.clone() }, &[]).1), (2, 1));
        let (text, code) = verdict(&Tally { leader_ms: vec![3001; 100], ..good }, &[]);
        assert!(code == 1 && text.starts_with("leaders came back after 3001 ms, 3000 ms allowed\nFAILED "), "{text}");
    }

    #[test]
    fn a_soak_goes_on_with_what_is_kept_and_no_run_meets_what_another_left() {
        let directory = tempfile::tempdir().unwrap();
        let (out, sum) = (directory.path().join("soak"), Tally { runs: 3, seconds: 9, ..Tally::default() });
        keep(&out, &sum).unwrap();
        assert_eq!(tally_of(&out).unwrap(), sum);
        let episode = out.join("seed-7");
        assert_eq!(fresh(&episode), episode);
        std::fs::create_dir(&episode).unwrap();
        std::fs::create_dir(out.join("seed-7-2")).unwrap();
        assert_eq!(fresh(&episode), out.join("seed-7-3"));
    }
}
