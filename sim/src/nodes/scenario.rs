//! Scenarios: tests that script whole nodes step by step, in simulated time and with all invariants checked.
//!
//! A scenario is an async function of a [`Cluster`]. It is polled between two ticks of the simulation, outside any tokio runtime. It can
//! use the combinators of `futures`, but not tokio's timers or `spawn`.

mod cluster;
mod image;
mod node;
mod recorders;

pub use self::cluster::Cluster;
pub use self::image::Image;
pub use self::node::{Node, Response};
pub use super::bucket::{ObjectFault, StoreFault};
pub use super::filter::Filter;
pub use super::wire::Series;

use super::control::directory;
use crate::{interposed, panics, process};
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::task::{Context, Waker};

/// Set in the process that runs the scenario.
const CHILD_VARIABLE: &str = "SIM_SCENARIO_PROCESS";
/// Selects another seed than 1.
const SEED_VARIABLE: &str = "SIM_SEED";
/// A filter as in `RUST_LOG`, which makes the nodes log.
const LOG_VARIABLE: &str = "SIM_LOG";
/// Precedes the hash of the trace in the output of a scenario that has passed.
const PASSED: &str = "scenario passed with trace ";
/// The usual stack of a main thread, on which seeds run.
const STACK_BYTES: usize = 8 << 20;

/// Runs a scenario and returns the hash of its trace.
///
/// It executes the calling test again in a child process, which exits at the end of the first scenario. A test therefore has one scenario.
///
/// # Panics
/// The scenario or a node panics, or an invariant is violated.
#[allow(clippy::print_stdout, reason = "the test harness captures only this macro")]
pub fn run(scenario: impl AsyncFnOnce(&Cluster) + Send) -> String {
    if variable(CHILD_VARIABLE).is_some() {
        run_here(scenario);
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names the thread after its test");
    let mut command = Command::new(std::env::current_exe().expect("the test binary has a path"));
    command.args([test, "--exact", "--include-ignored", "--nocapture"]).env(CHILD_VARIABLE, "1");
    let output = command.output().expect("the test binary starts");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{stderr}{stdout}");
    let trace = stdout.split_once(PASSED).and_then(|(_, rest)| rest.split_whitespace().next());
    trace.unwrap_or_else(|| panic!("the scenario failed ({})", output.status)).to_owned()
}

#[allow(clippy::disallowed_methods, reason = "a test binary takes no arguments of its own")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns the seed that `SIM_SEED` selects, if it is set.
///
/// # Panics
/// Its value is not a number.
#[must_use]
pub fn selected_seed() -> Option<u64> {
    variable(SEED_VARIABLE).map(|seed| seed.parse().expect("the seed is a number"))
}

/// Runs the scenario in this process, prints the result and exits.
fn run_here(scenario: impl AsyncFnOnce(&Cluster) + Send) -> ! {
    let seed = selected_seed().unwrap_or(1);
    recorders::install();
    // A new thread has not yet seeded its hash maps.
    std::thread::scope(|scope| {
        let simulate = move || {
            let outcome = simulate(seed, scenario);
            let _ = std::fs::remove_dir_all(directory(std::process::id(), seed));
            let (simulated, cpu) = (interposed::elapsed().as_secs_f64(), process::cpu_time().as_secs_f64());
            let times = format!("(seed {seed}, {simulated:.3} s simulated, cpu {cpu:.2} s)");
            let _ = match &outcome {
                Ok(trace) => writeln!(io::stdout(), "{PASSED}{trace:016x} {times}"),
                Err(failure) => writeln!(io::stdout(), "scenario failed {times}: {failure}"),
            };
            std::process::exit(i32::from(outcome.is_err()))
        };
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, simulate).expect("a thread starts");
    });
    unreachable!("the thread ends the process")
}

/// Returns the hash of the trace, or the first failure.
fn simulate(seed: u64, scenario: impl AsyncFnOnce(&Cluster)) -> Result<u64, String> {
    process::enter(seed, variable(LOG_VARIABLE).as_deref()).map_err(|error| error.to_string())?;
    // Nodes cannot be dropped outside the simulated network, and the process is about to exit.
    let cluster: &Cluster = Box::leak(Box::new(Cluster::new(seed)?));
    let mut scenario = Box::pin(scenario(cluster));
    let drive = AssertUnwindSafe(|| {
        while scenario.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            cluster.step()?;
        }
        cluster.outcome()
    });
    catch_unwind(drive).unwrap_or_else(|_| Err(panics::take().unwrap_or_default()))
}
