//! Targets for coverage-guided fuzzing of the parsers. `docs/internals/fuzzing.md` describes how to run them.
//!
//! libFuzzer ignores arguments that start with two dashes, so the program takes its own in that form:
//!
//! | argument | effect |
//! |---|---|
//! | `--list` | Print the names of the targets and exit. |
//! | `--target=NAME` | Select the target. |
//! | `--prepare=DIR` | Write the target's seeds to `DIR/corpus` and its dictionary to `DIR/dictionary`, and exit. |

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a target reports a finding by panicking")]

mod allocator;
mod message;
mod samples;
mod targets;

pub use allocator::Limited;

use std::fs;
use std::path::Path;
use std::sync::OnceLock;
use targets::TARGETS;

/// The time at which all targets run.
const NOW_MS: i64 = 1_767_225_600_000;

static SELECTED: OnceLock<&Target> = OnceLock::new();

/// A parser and the properties that are checked on its results.
struct Target {
    name: &'static str,
    /// Panics if a property is violated. Returns `None` if the parser rejected the input.
    check: fn(&[u8]) -> Option<()>,
    /// Valid inputs to start from.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Tokens for the mutator, separated by white space.
    words: fn() -> String,
    /// Heap memory that one input may use.
    heap_bytes_max: usize,
}

/// Acts on the command line.
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "this is the output of the program")]
pub fn start() {
    let argument = |prefix| std::env::args().find_map(|argument| argument.strip_prefix(prefix).map(str::to_owned));
    if argument("--list").is_some() {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0);
    }
    let name = argument("--target=").unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        eprintln!("unknown target {name:?}; the targets are {:?}", TARGETS.map(|target| target.name));
        std::process::exit(2);
    };
    if let Some(directory) = argument("--prepare=") {
        prepare(target, Path::new(&directory));
        std::process::exit(0);
    }
    SELECTED.get_or_init(|| target);
}

/// Runs the selected target on one input.
pub fn run(input: &[u8]) {
    let target = SELECTED.get().unwrap();
    allocator::with_limit(target.heap_bytes_max, || (target.check)(input));
}

fn prepare(target: &Target, directory: &Path) {
    fs::create_dir_all(directory.join("corpus")).unwrap();
    for (index, seed) in (target.seeds)().iter().enumerate() {
        // A seed that the parser rejects would leave the code behind the parser untested.
        assert!((target.check)(seed).is_some(), "seed {index} of {} is rejected: {}", target.name, seed.escape_ascii());
        fs::write(directory.join(format!("corpus/seed-{index}")), seed).unwrap();
    }
    let entry = |word: &[u8]| format!("\"{}\"\n", word.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
    let words = (target.words)();
    let entries = words.split_ascii_whitespace().map(|word| entry(word.as_bytes()));
    fs::write(directory.join("dictionary"), entries.chain(extremes().map(|bytes| entry(&bytes))).collect::<String>()).unwrap();
}

/// Numbers at the limits of their types, as text, as varints and in fixed width.
fn extremes() -> impl Iterator<Item = Vec<u8>> {
    let floats = [f64::INFINITY, f64::MAX, f64::NAN, model::sample::stale_nan()].map(f64::to_bits);
    [0x7fff_ffff, 0xffff_ffff, (1 << 63) - 1, 1 << 63, u64::MAX].into_iter().chain(floats).flat_map(|number| {
        let mut varint = Vec::new();
        tsdb::wire::put_varint(&mut varint, number);
        [number.to_string().into_bytes(), varint, number.to_le_bytes().to_vec()]
    })
}

fn texts(seeds: &[&str]) -> Vec<Vec<u8>> {
    seeds.iter().map(|seed| seed.as_bytes().to_vec()).collect()
}

/// Puts a byte of options in front of an input.
fn with_options(options: u8, input: &[u8]) -> Vec<u8> {
    [&[options], input].concat()
}

/// Formats the error of a parser, because that is input-dependent code too.
fn accepted<T>(result: Result<T, impl ToString>) -> Option<T> {
    result.map_err(|error| std::hint::black_box(error.to_string())).ok()
}
