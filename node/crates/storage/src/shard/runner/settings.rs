//! The entries that bring a shard's settings up to date with those of its workspace.

use bytes::Bytes;
use meta::LEVEL_WRITE_RULES_V2;
use meta::ingest::FailoverTimeout;
use meta::state::{self, WorkspaceRecord};
use tsdb::Shard;
use tsdb::entry::{self, Limits, RulesVersion};

/// Returns the next entry to propose in a cluster of feature level `level`, or `None` if the shard is up to date.
pub(super) fn due(shard: &Shard, workspace: &WorkspaceRecord, level: u32) -> Option<Bytes> {
    let state::Limits { version, out_of_order_window_ms, late_window_ms, retention_ms, exemplars_max } = workspace.limits;
    let applied_version = shard.limits().version;
    if applied_version < version {
        return Some(entry::set_limits(&Limits { version, out_of_order_window_ms, late_window_ms, retention_ms, exemplars_max }));
    }
    if level < LEVEL_WRITE_RULES_V2 {
        return None;
    }
    if shard.rules_version() < RulesVersion::V2 {
        return Some(entry::enable_version(RulesVersion::V2));
    }
    let timeout_ms = workspace.service.ingest.ha_failover_timeout.map(FailoverTimeout::as_ms);
    // A higher version in the shard means that this node's metadata is outdated.
    (applied_version == version && shard.ha_failover_timeout_ms() != timeout_ms).then(|| entry::set_ha_failover_timeout(timeout_ms))
}

#[cfg(test)]
mod tests;
