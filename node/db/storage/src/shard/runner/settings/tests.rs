use super::*;
use meta::ingest::IngestRecord;
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaState, testing};
use model::seal::Seal;
use model::{LogPoint, ReplicaId, ShardId, WorkspaceId};
use tsdb::store::faults::FaultPlan;
use tsdb::{Db, DbOptions, ShardConfig, ShardIdentity};

const SET_LIMITS: u8 = 2;
const ENABLE_VERSION: u8 = 10;
const SET_TIMEOUT: u8 = 13;
const SET_KEEP_UNMATCHED: u8 = 27;

/// Applies all entries that are due and returns their kinds.
fn catch_up(shard: &Shard, state: &MetaState) -> Vec<u8> {
    let apply_next = || {
        let entry = due(shard, state, &state.workspaces["w"])?;
        let index = shard.applied().map_or(0, |point| point.index + 1);
        shard.apply(LogPoint { term: 1, leader: ReplicaId(1), index }, &entry).unwrap();
        Some(entry[1])
    };
    std::iter::from_fn(apply_next).take(10).collect()
}

fn set_timeout(state: &mut MetaState, timeout: Option<&str>) {
    let ha_failover_timeout = timeout.map(|text| text.to_owned().try_into().unwrap());
    let command = ServiceCommand::PutIngestRules { rules: IngestRecord { ha_failover_timeout, ..IngestRecord::default() } };
    state.apply(MetaCommand::Serve { id: "w".to_owned(), command, token: None, now_ms: 1 });
}

#[test]
fn c1_a_shard_gets_the_newest_write_rules_and_outdated_metadata_reverts_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let options = DbOptions { path: dir.path().to_path_buf(), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
    let identity = ShardIdentity { shard: ShardId(1), replica: ReplicaId(1), workspace: WorkspaceId::new("w") };
    let shard = Shard::open(Db::open(options).unwrap().create_shard(identity).unwrap(), ShardConfig::default()).unwrap();
    let mut state = testing::founded(&[""]);
    testing::workspace(&mut state, "w", 1);
    assert_eq!(shard.rules_version(), RulesVersion::V1);
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, ENABLE_VERSION]);
    assert_eq!(shard.rules_version(), RulesVersion::V6);

    let outdated = state.clone();
    set_timeout(&mut state, Some("2m"));
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, SET_TIMEOUT]);
    assert!(catch_up(&shard, &outdated).is_empty());
    assert_eq!(shard.ha_failover_timeout_ms(), Some(120_000));
    set_timeout(&mut state, None);
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, SET_TIMEOUT]);
    assert_eq!(shard.ha_failover_timeout_ms(), None);

    let outdated = state.clone();
    let command = ServiceCommand::PutIngestRules { rules: IngestRecord { ha_keep_unmatched: Some(true), ..IngestRecord::default() } };
    state.apply(MetaCommand::Serve { id: "w".to_owned(), command, token: None, now_ms: 1 });
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, SET_KEEP_UNMATCHED]);
    assert!(catch_up(&shard, &outdated).is_empty() && shard.ha_keeps_unmatched());

    set_timeout(&mut state, None);
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, SET_KEEP_UNMATCHED]);
    let outdated = state.clone();
    state.apply(MetaCommand::RaiseToFloor { level: LEVEL_SAFE_DEFAULTS });
    assert_eq!(catch_up(&shard, &state), [SET_LIMITS, ENABLE_VERSION, SET_KEEP_UNMATCHED], "both begin with their level");
    assert_eq!(shard.rules_version(), RulesVersion::V7);
    assert!(catch_up(&shard, &outdated).is_empty() && shard.ha_keeps_unmatched());
}

#[test]
fn commands_without_the_new_settings_have_no_new_fields_and_keep_the_version_of_the_limits() {
    let configure =
        r#"{"kind":"configure","retention_ms":1,"out_of_order_window_ms":null,"rule_query_offset_s":null,"label_set_limits":null}"#;
    let put_rules = r#"{"kind":"put_ingest_rules","rules":{"write_relabel_configs":[],"ha_deduplication":false}}"#;
    for json in [configure, put_rules] {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ServiceCommand>(json).unwrap()).unwrap(), json);
    }
    let mut state = testing::founded(&[""]);
    testing::workspace(&mut state, "w", 1);
    state.apply(MetaCommand::Serve { id: "w".to_owned(), command: serde_json::from_str(put_rules).unwrap(), token: None, now_ms: 1 });
    assert_eq!(state.workspaces["w"].limits.version, 1);
}
