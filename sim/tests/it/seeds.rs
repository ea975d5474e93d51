//! What holds for every seed holds for these.

use sim::many::{Many, report};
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

#[test]
fn one_seed_always_gives_the_same_trace_and_another_gives_another() {
    let of = |seed| line(&["--storm", "10"], seed);
    let mut traces = std::collections::BTreeSet::new();
    for seed in 1..=6 {
        let trace = of(seed);
        assert_eq!(trace, of(seed));
        traces.insert(trace.split_once(" trace ").unwrap().1.to_owned());
    }
    assert_eq!(traces.len(), 6);
}

#[test]
fn one_seed_of_whole_nodes_always_gives_the_same_trace() {
    for seed in 1..=3 {
        let of = || line(&["--storm", "5", "--nodes"], seed);
        assert_eq!(of(), of());
    }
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
fn nodes_keep_their_promises_in_every_seed() {
    hold(1, 50, &["--storm", "10", "--nodes"]);
}

#[test]
fn rules_and_notifications_survive_faults_in_every_seed() {
    hold(1, 12, &["--storm", "20", "--nodes", "--alerts"]);
}

#[test]
fn scrapes_survive_faults_in_every_seed() {
    hold(1, 12, &["--storm", "20", "--nodes", "--scrapes"]);
}

#[test]
fn cold_days_survive_faults_in_every_seed() {
    hold(1, 8, &["--storm", "30", "--nodes", "--cold"]);
}

#[test]
fn one_seed_with_a_cold_store_always_gives_the_same_trace() {
    let of = || line(&["--storm", "10", "--nodes", "--cold"], 1);
    assert_eq!(of(), of());
}

#[test]
fn groups_keep_their_promises_in_every_seed() {
    hold(1, 150, &["--storm", "20"]);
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
