//! The process of a simulation. It can run only one, because clocks, randomness and the panic hook are per process.

use crate::many::CPU_MAX;
use crate::{interposed, panics};
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::time::Duration;

/// Prepares the process and the calling thread for a simulation. With `log`, a filter as in `RUST_LOG`, nodes log to standard error.
///
/// # Errors
/// The binary does not link `interpose.rs`.
pub fn enter(seed: u64, log: Option<&str>) -> io::Result<()> {
    if let Some(filter) = log {
        // On this thread, it would seed the hash maps with real randomness, and the run would differ from one without a log.
        let install = || tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).with_ansi(false).init();
        std::thread::scope(|scope| _ = scope.spawn(install));
    }
    interposed::enter(seed);
    if !interposed::is_effective() {
        return Err(io::Error::other("this binary lacks the overrides of libc"));
    }
    let limit = Rlimit { current: Some(CPU_MAX.as_secs()), maximum: Some(CPU_MAX.as_secs() + 1) };
    let _ = setrlimit(Resource::Cpu, limit);
    model::threads::run_inline();
    panics::watch();
    Ok(())
}

/// Returns the CPU time that the process has used.
#[must_use]
pub fn cpu_time() -> Duration {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(u64::try_from(cpu.tv_sec).unwrap_or(0), u32::try_from(cpu.tv_nsec).unwrap_or(0))
}
