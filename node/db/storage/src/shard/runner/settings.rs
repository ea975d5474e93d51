//! The entries that bring a shard's settings up to date with those of its workspace.

use bytes::Bytes;
use meta::ingest::FailoverTimeout;
use meta::quotas::IMPORTED_SERIES_PER_DAY_DEFAULT;
use meta::state::{self, WorkspaceRecord};
use meta::{LEVEL_SAFE_DEFAULTS, MetaState};
use tsdb::Shard;
use tsdb::entry::{self, Budget, Limits, RulesVersion};
use tsdb::forward::{ForwardEntry, Start};

/// Returns the next entry to propose, or `None` if the shard is up to date. `meta` must not be older than `workspace`.
pub(super) fn due(shard: &Shard, meta: &MetaState, workspace: &WorkspaceRecord) -> Option<Bytes> {
    let state::Limits { version, out_of_order_window_ms, late_window_ms, retention_ms, exemplars_max } = workspace.limits;
    let applied_version = shard.limits().version;
    if applied_version < version {
        return Some(entry::set_limits(&Limits { version, out_of_order_window_ms, late_window_ms, retention_ms, exemplars_max }));
    }
    let rules_version = if meta.level >= LEVEL_SAFE_DEFAULTS { RulesVersion::V7 } else { RulesVersion::V6 };
    if shard.rules_version() < rules_version {
        return Some(entry::enable_version(rules_version));
    }
    let forwarding = &workspace.service.forwarding;
    if shard.forwarding_version() < forwarding.version {
        let starts = forwarding.started().map(|(_, one)| Start { id: one.id, seeks: one.seeks, from_ms: one.from_ms }).collect();
        return Some(entry::forward(&ForwardEntry::Destinations { version: forwarding.version, starts }));
    }
    // A higher version in the shard means that this node's metadata is outdated.
    if applied_version != version {
        return None;
    }
    let ingest = &workspace.service.ingest;
    if shard.ha_keeps_unmatched() != meta.keeps_unmatched(workspace) {
        return Some(entry::set_ha_keep_unmatched(meta.keeps_unmatched(workspace)));
    }
    let timeout_ms = ingest.ha_failover_timeout.map(FailoverTimeout::as_ms);
    (shard.ha_failover_timeout_ms() != timeout_ms).then(|| entry::set_ha_failover_timeout(timeout_ms))
}

/// Returns the import quota of a workspace, divided equally among the shards of `generation`.
pub(super) fn import_quota(workspace: &WorkspaceRecord, generation: u64) -> Budget {
    let limit = workspace.quotas.max_imported_series_per_day.unwrap_or(IMPORTED_SERIES_PER_DAY_DEFAULT);
    let known = workspace.generations.iter().find(|known| known.generation == generation);
    let shards = known.map_or(workspace.current_shards(), |known| &known.shards).len();
    Budget { limit, share: limit.div_ceil(shards.max(1) as u64) }
}

#[cfg(test)]
mod tests;
