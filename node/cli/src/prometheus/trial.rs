//! `--trial`: the port, the directory and the bounds of a node that runs beside its Prometheus.

use super::FlagError;
use super::reserve::free_bytes;
use base::config::settings::{self as s, Setting};
use base::config::{Address, Config, Machine, Trial};
use base::data_directory::size_bytes;
use std::path::Path;

pub(super) const FLAG: &str = "trial";
pub(super) const DATA: &str = "flotilla-trial";
const PORT: u16 = 9480;
/// The settings with which a node sends something, or shares its data.
static REFUSED: [&Setting; 5] = [&s::CLUSTER_INITIAL_NODES, &s::BACKUP_URL, &s::COLD_URL, &s::EMERGENCY_WEBHOOK_URL, &s::TRACING_ENDPOINT];
/// The least `--storage.memory`.
const STORAGE_BYTES_MIN: u64 = 64 << 20;

/// What differs from the node that would replace the Prometheus.
#[derive(Debug)]
pub(super) struct TrialPlan {
    pub(super) bounds: Trial,
    /// The hosts of Prometheus, with the port of the trial.
    pub(super) listen_addresses: Vec<Address>,
    pub(super) defaults: Vec<(&'static Setting, String)>,
}

/// `port` is the value of the flag, which may be empty. `taken` are the addresses of Prometheus.
pub(super) fn plan(port: &str, taken: &[Address], data: &Path, is_given: impl Fn(&Setting) -> bool) -> Result<TrialPlan, FlagError> {
    if let Some(setting) = REFUSED.iter().find(|setting| is_given(setting)) {
        return Err(FlagError::NotInTrial { flag: setting.flag });
    }
    let port = if port.is_empty() { Some(PORT) } else { port.parse().ok() };
    let port = port.filter(|port| *port != 0 && taken.iter().all(|address| address.port() != *port));
    let port =
        port.ok_or(FlagError::Value { flag: FLAG.to_owned(), expected: "a port that Prometheus does not use, as in --trial=9491" })?;
    let mut listen_addresses: Vec<Address> = taken.iter().map(|address| Address::new(address.host(), port)).collect();
    listen_addresses.sort();
    listen_addresses.dedup();

    let unknown = FlagError::Value { flag: "data".to_owned(), expected: "a directory on a volume whose free space is known" };
    let own_bytes = if data.join(Trial::MARK).exists() { size_bytes(data) } else { 0 };
    let spare_bytes = free_bytes(data).ok_or(unknown)?.saturating_add(own_bytes);
    let memory_bytes = (Machine::read().memory_bytes / 4).min(Machine::available_memory_bytes().unwrap_or(u64::MAX) / 2);
    let defaults = vec![
        (&s::NODE_DATA, DATA.to_owned()),
        // An empty node joins only a cluster of its own name.
        (&s::CLUSTER_NAME, DATA.to_owned()),
        (&s::STORAGE_MIN_FREE, (spare_bytes / 2).to_string()),
        (&s::STORAGE_MEMORY, (memory_bytes / 4).max(STORAGE_BYTES_MIN).to_string()),
    ];
    Ok(TrialPlan { bounds: Trial { disk_bytes: spare_bytes / 4 }, listen_addresses, defaults })
}

/// Gives this thread and what it starts the lowest priority, and makes the process the first that the kernel ends for lack of memory.
pub fn give_way(config: &Config) {
    // The budgets are 13/16 of the memory for which their defaults are computed. The node enforces this limit itself.
    let limit_bytes = config.storage.memory_bytes.saturating_add(config.query.memory_bytes) / 13 * 16;
    let lowered = Machine::limit_memory(limit_bytes).and(base::task::take_lowest_priority());
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "1000").and(lowered) {
        tracing::warn!(%error, "the trial cannot lower its priority, so it competes with Prometheus");
    }
    tracing::warn!(memory_bytes = limit_bytes, "this is a trial: it scrapes every target a second time, and sends nothing else");
}
