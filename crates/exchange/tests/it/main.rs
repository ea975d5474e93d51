//! Tests of the formats against conformance data, and seeded property tests.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod block;
mod chunk;
mod frame;
mod json_lines;
mod text;

use std::path::PathBuf;

use proptest::test_runner::{Config, RngSeed};

/// The same cases in every run.
fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(30), failure_persistence: None, ..Config::default() }
}

fn conformance(path: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("FLOTILLA_CONFORMANCE").expect("FLOTILLA_CONFORMANCE is set")).join(path)
}

fn conformance_cases(path: &str) -> Vec<serde_json::Value> {
    std::fs::read_to_string(conformance(path)).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
