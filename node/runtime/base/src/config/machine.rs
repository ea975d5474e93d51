//! What defaults are computed from.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::path::Path;

/// The machine, or the container, that the process runs in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// Host name; `flotilla` where the system has none.
    pub host_name: String,
    /// Memory that the process may use, in bytes: the machine's, or less where a control group or `ulimit -m` says so.
    pub memory_bytes: u64,
}

/// Assumed where the system does not tell.
const MEMORY_BYTES_UNKNOWN: u64 = 2 << 30;

impl Machine {
    /// Asks the system.
    pub fn read() -> Self {
        let host_name = read_trimmed("/proc/sys/kernel/hostname").filter(|name| super::value::name(name).is_ok());
        let total_bytes = meminfo_bytes("MemTotal:");
        let limits = [total_bytes, super::cgroup::memory_limit_bytes(Path::new("/")), getrlimit(Resource::Rss).current];
        Machine {
            host_name: host_name.unwrap_or_else(|| "flotilla".to_owned()),
            memory_bytes: limits.into_iter().flatten().min().unwrap_or(MEMORY_BYTES_UNKNOWN),
        }
    }

    /// Lowers the memory of this process, and of each that it starts, as `ulimit -m` does. Nodes enforce this limit; the kernel does not.
    ///
    /// # Errors
    /// The system refuses.
    pub fn limit_memory(limit_bytes: u64) -> std::io::Result<()> {
        let before = getrlimit(Resource::Rss);
        Ok(setrlimit(Resource::Rss, Rlimit { current: Some(limit_bytes.min(before.current.unwrap_or(u64::MAX))), ..before })?)
    }

    /// Returns the memory that other processes of the machine leave now, if the system reports it.
    pub fn available_memory_bytes() -> Option<u64> {
        meminfo_bytes("MemAvailable:")
    }
}

fn meminfo_bytes(field: &str) -> Option<u64> {
    let info = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = info.lines().find_map(|line| line.strip_prefix(field))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

fn read_trimmed(path: impl AsRef<Path>) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}
