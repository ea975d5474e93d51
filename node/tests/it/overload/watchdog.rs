//! Watches the memory of a node, in place of the kernel's limit.

use crate::support::{Single, Up};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, thread};

/// The limit of anonymous memory. The rest of 512 MiB is for the code, of which a build for tests maps far more than a release.
const LIMIT_MIB: u64 = 480;
/// A node is killed at this size, to protect the machine. Up to it, a failure reports the real peak.
const KILL_MIB: u64 = 4 * LIMIT_MIB;
const INTERVAL: Duration = Duration::from_millis(5);
/// The system allocator of a build for tests keeps freed memory for each thread. These options make it return that, as jemalloc does.
const ALLOCATOR_OPTIONS: [(&str, &str); 2] = [("MALLOC_ARENA_MAX", "1"), ("MALLOC_TRIM_THRESHOLD_", "131072")];

/// Tells the nodes that this test starts their limit, from which they derive their budgets. `flotilla up` divides it among them.
fn announce_limit(nodes: u16) {
    setrlimit(Resource::Rss, Rlimit { current: Some((LIMIT_MIB << 20) * u64::from(nodes)), ..getrlimit(Resource::Rss) }).unwrap();
}

/// Starts nodes of 512 MiB, and waits until they are ready.
pub(crate) fn small_cluster(nodes: u16, dir: &tempfile::TempDir, flags: &[&str]) -> Up {
    announce_limit(nodes);
    let options = ALLOCATOR_OPTIONS.map(|(name, value)| (name, value.into()));
    let mut up = Up::start_with_env(nodes, dir, flags, &options);
    up.wait_ready();
    up
}

/// Starts one such node without a supervisor.
pub(super) fn small_node(flags: &[&str]) -> Single {
    announce_limit(1);
    let options = ALLOCATOR_OPTIONS.map(|(name, value)| format!("{name}={value}")).join(" ");
    Single::start_with(&format!("export {options}"), "127.0.0.1", flags)
}

/// Follows one process until it ends or this is dropped.
pub(super) struct Watchdog {
    peak_mib: Arc<AtomicU64>,
}

impl Watchdog {
    pub(super) fn start(pid: Pid) -> Self {
        let peak_mib = Arc::new(AtomicU64::new(anonymous_mib(pid).expect("the node runs")));
        let shared = Arc::downgrade(&peak_mib);
        thread::spawn(move || {
            while let Some((peak_mib, mib)) = shared.upgrade().zip(anonymous_mib(pid)) {
                peak_mib.fetch_max(mib, Ordering::Relaxed);
                if mib >= KILL_MIB {
                    let _ = writeln!(std::io::stderr(), "the node is killed at {mib} MiB");
                    let _ = kill_process(pid, Signal::KILL);
                    return;
                }
                drop(peak_mib);
                thread::sleep(INTERVAL);
            }
        });
        Self { peak_mib }
    }

    /// Prints the peak so far, and fails the test if the kernel would have killed the node.
    #[track_caller]
    pub(super) fn assert_within_limit(&self, what: &str) {
        let peak_mib = self.peak_mib.load(Ordering::Relaxed);
        let _ = writeln!(std::io::stderr(), "{what}: the peak is {peak_mib} MiB");
        assert!(peak_mib <= LIMIT_MIB, "{what}: {peak_mib} MiB");
    }
}

fn anonymous_mib(pid: Pid) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let kib: u64 = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()?;
    Some(kib >> 10)
}
