//! What holds for every seed holds for these. The determinism tests are also the quick runs of their modes.

use sim::many::{Many, report};
use sim::nodes::scenario::selected_seed;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

fn program() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_sim"))
}

/// The line of one seed, without its processor time.
fn line(arguments: &[&str], seed: u64) -> String {
    let output = Command::new(program()).args(["run", "--seed", &seed.to_string()]).args(arguments).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().find(|line| line.starts_with("seed ")).unwrap().rsplit_once(" cpu ").unwrap().0.to_owned()
}

pub(crate) fn hold(first: u64, seeds: u64, arguments: &[&str]) {
    let traces = tempfile::tempdir().unwrap().keep();
    let many = Many {
        program: program(),
        first,
        seeds,
        jobs: std::thread::available_parallelism().map_or(1, usize::from),
        arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
        planted: None,
        stop_at_first: false,
        patience: Duration::from_secs(1800),
        journal: None,
    };
    let mut told = Vec::new();
    let is_ok = report(&many, &traces, &mut told).unwrap();
    assert!(is_ok, "{}", String::from_utf8_lossy(&told));
    std::fs::remove_dir_all(traces).unwrap();
}

/// Runs the seed that `SIM_SEED` selects, or else this many seeds from 1.
pub(crate) fn sweep(seeds: u64, arguments: &[&str]) {
    match selected_seed() {
        Some(seed) => hold(seed, 1, arguments),
        None => hold(1, seeds, arguments),
    }
}

/// Runs each seed twice. Checks that it passes, that its runs are the same, and that the seeds differ.
fn repeats(seeds: RangeInclusive<u64>, arguments: &[&str]) {
    let mut traces = BTreeSet::new();
    for seed in seeds {
        let first = line(arguments, seed);
        assert!(first.ends_with(": ok"), "{first}");
        assert_eq!(first, line(arguments, seed));
        assert!(traces.insert(first.split_once(" trace ").unwrap().1.to_owned()), "{first}");
    }
}

#[test]
fn one_seed_always_gives_the_same_trace_and_another_gives_another() {
    repeats(1..=2, &["--storm", "3"]);
}

#[test]
fn one_seed_of_whole_nodes_always_gives_the_same_trace() {
    repeats(1..=1, &["--storm", "5", "--nodes"]);
}

#[test]
fn one_seed_with_a_cold_store_always_gives_the_same_trace() {
    repeats(1..=1, &["--storm", "5", "--nodes", "--cold"]);
}

#[test]
#[ignore = "slow"]
fn several_seeds_always_give_the_same_traces() {
    repeats(1..=6, &["--storm", "10"]);
    repeats(2..=3, &["--storm", "5", "--nodes"]);
    repeats(1..=1, &["--storm", "10", "--nodes", "--cold"]);
}

#[test]
fn a_journal_holds_each_seed_and_those_that_were_well_are_not_run_again() {
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("journal");
    let run = |seeds: u64| {
        let output = Command::new(program())
            .args(["many", "--first", "1", "--seeds", &seeds.to_string(), "--storm", "1", "--journal"])
            .arg(&journal)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), std::fs::read_to_string(&journal).unwrap().lines().count())
    };
    assert_eq!(run(2).1, 2);
    let (told, lines) = run(3);
    assert_eq!(lines, 3, "one more");
    assert!(told.starts_with("3 seeds from 1: 0 failed; "), "{told}");
    // One that failed is run again.
    let text = std::fs::read_to_string(&journal).unwrap().replacen(": ok cpu", ": VIOLATION of a rule cpu", 1);
    std::fs::write(&journal, text).unwrap();
    assert_eq!(run(3).1, 4);
}

#[test]
#[ignore = "slow"]
fn nodes_keep_their_promises_in_every_seed() {
    sweep(50, &["--storm", "10", "--nodes"]);
}

#[test]
#[ignore = "slow"]
fn drains_and_removals_survive_faults_in_every_seed() {
    sweep(2, &["--storm", "10", "--nodes", "--exits"]);
}

#[test]
fn rules_and_notifications_survive_faults_in_one_seed() {
    hold(1, 1, &["--storm", "5", "--nodes", "--alerts"]);
}

#[test]
#[ignore = "slow"]
fn rules_and_notifications_survive_faults_in_every_seed() {
    sweep(12, &["--storm", "20", "--nodes", "--alerts"]);
}

#[test]
fn scrapes_survive_faults_in_one_seed() {
    hold(1, 1, &["--storm", "5", "--nodes", "--scrapes"]);
}

#[test]
#[ignore = "slow"]
fn scrapes_survive_faults_in_every_seed() {
    sweep(12, &["--storm", "20", "--nodes", "--scrapes"]);
}

#[test]
#[ignore = "slow"]
fn cold_days_survive_faults_in_every_seed() {
    sweep(8, &["--storm", "30", "--nodes", "--cold"]);
}

#[test]
#[ignore = "slow"]
fn groups_keep_their_promises_in_every_seed() {
    sweep(150, &["--storm", "20"]);
}

#[test]
fn a_replica_that_comes_while_the_last_is_destroyed_stays() {
    hold(1234, 1, &["--storm", "20"]);
}

#[test]
fn a_leader_may_sync_a_later_vote_before_it_tells_that_it_follows() {
    hold(1322, 1, &["--storm", "20"]);
}

#[test]
fn a_shard_that_goes_may_apply_what_a_destroyed_replica_had_synced() {
    hold(1498, 1, &["--storm", "10", "--nodes"]);
}
