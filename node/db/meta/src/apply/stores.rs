//! What nodes tell of their stores: which there are, what their binaries can, their clocks and disks.

use crate::command::MetaResponse;
use crate::disk::{DiskPressure, DiskRecord, DiskReport};
use crate::state::{FIRST_ALLOCATED_REPLICA, MetaState, StoreRecord};
use std::collections::BTreeSet;

impl MetaState {
    pub(super) fn register_store(&mut self, mut record: StoreRecord) -> MetaResponse {
        if self.removed_stores.values().any(|incarnation| *incarnation == record.report.incarnation) {
            let reason = "the store was removed from the cluster: it can join again with an empty disk".to_owned();
            return MetaResponse::Conflict { id: record.store_id.to_string(), reason };
        }
        if record.report.level < self.level {
            let reason =
                format!("its binary is of feature level {}, the cluster of {}: it needs a newer one", record.report.level, self.level);
            return MetaResponse::Conflict { id: record.store_id.to_string(), reason };
        }
        if let Some(known) = self.stores.values_mut().find(|s| s.report.incarnation == record.report.incarnation) {
            if record.store_id != 0 && record.store_id != known.store_id {
                let reason = format!("its disk is known as store {}", known.store_id);
                return MetaResponse::Conflict { id: record.store_id.to_string(), reason };
            }
            record.store_id = known.store_id;
            record.reported_ms = known.reported_ms;
            record.is_draining = known.is_draining;
            (record.synced, record.disk) = (known.synced, known.disk);
            if *known != record {
                *known = record.clone();
                self.revision += 1;
            }
            return MetaResponse::Store { store: record };
        }
        if self.stores.contains_key(&record.store_id) || self.removed_stores.contains_key(&record.store_id) {
            let reason = "the store is known with another disk".to_owned();
            return MetaResponse::Conflict { id: record.store_id.to_string(), reason };
        }
        if record.store_id == 0 {
            record.store_id = self.next_store.max(1);
        }
        // Founders take 1..=n; whoever joins later must come after them even if some have not registered yet.
        self.next_store = self.next_store.max(record.store_id + 1).max(FIRST_ALLOCATED_REPLICA);
        self.stores.insert(record.store_id, record.clone());
        self.revision += 1;
        MetaResponse::Store { store: record }
    }

    pub(super) fn raise_level(&mut self, level: u32) -> MetaResponse {
        if let Some(behind) = self.stores.values().find(|store| store.report.level < level) {
            let reason = format!("store {} is of feature level {}", behind.store_id, behind.report.level);
            return MetaResponse::Conflict { id: level.to_string(), reason };
        }
        self.migrate_to(level)
    }

    /// Raises the level, whatever the stores have reported.
    pub(super) fn migrate_to(&mut self, level: u32) -> MetaResponse {
        if level > self.level {
            let begins_encrypting = (crate::LEVEL_KEYS..crate::LEVEL_ENCRYPTED_STATE).contains(&self.level)
                && level >= crate::LEVEL_ENCRYPTED_STATE
                && self.workspaces.values().any(|workspace| workspace.wrapped_key.is_some());
            if (self.level..level).contains(&(crate::LEVEL_SAFE_DEFAULTS - 1)) {
                self.begin_keeping_unmatched();
            }
            self.level = level;
            self.revision += 1;
            if begins_encrypting {
                // The unencrypted checkpoints are erased in the same way as an old wrapping.
                self.drop_wrapped_key();
            }
        }
        MetaResponse::Done
    }

    pub(super) fn report_time(&mut self, store_id: u64, now_ms: i64, synced: Option<u64>) -> MetaResponse {
        match self.stores.get_mut(&store_id) {
            Some(store) => {
                store.reported_ms = now_ms;
                store.synced = store.synced.max(synced.unwrap_or(0));
                if self.level >= crate::LEVEL_SMALL_STATE {
                    self.time_reports += 1;
                } else {
                    self.revision += 1;
                }
                MetaResponse::Done
            }
            None => MetaResponse::NotFound { id: store_id.to_string() },
        }
    }

    pub(super) fn report_silent(&mut self, stores: BTreeSet<u64>, now_ms: Option<i64>) -> MetaResponse {
        let since = |store: &u64| Some((*store, self.silent_since_ms.get(store).copied().or(now_ms)?));
        let since_ms = stores.iter().filter_map(since).collect();
        self.revision += u64::from(self.silent != stores || self.silent_since_ms != since_ms);
        (self.silent, self.silent_since_ms) = (stores, since_ms);
        MetaResponse::Done
    }

    pub(super) fn report_disk(&mut self, store_id: u64, report: DiskReport, now_ms: i64) -> MetaResponse {
        let Some(store) = self.stores.get_mut(&store_id) else { return MetaResponse::NotFound { id: store_id.to_string() } };
        let disk = Some(DiskRecord::after(store.disk.as_ref(), report, now_ms));
        if store.disk != disk {
            store.disk = disk;
            self.revision += 1;
        }
        MetaResponse::Done
    }

    pub(super) fn set_disk_pressure(&mut self, store_id: u64, pressure: DiskPressure) -> MetaResponse {
        let Some(store) = self.stores.get_mut(&store_id) else { return MetaResponse::NotFound { id: store_id.to_string() } };
        self.revision += u64::from(store.pressure.replace(pressure) != Some(pressure));
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::state::StoreReport;
    use crate::testing::{GROUPS_MAX, created, founded, make_known, register, workspace};

    #[test]
    fn new_shards_go_to_silent_stores_only_where_too_few_answer_and_are_not_led_there() {
        let mut state = founded(&["", "", ""]);
        workspace(&mut state, "old", 3);
        (4..=5).for_each(|store| register(&mut state, store, ""));
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("silent"), "an older binary can read it");
        for (id, silent) in [("two", vec![4, 5]), ("three", vec![3, 4, 5])] {
            state.apply(MetaCommand::ReportSilent { stores: silent.iter().copied().collect(), now_ms: None });
            workspace(&mut state, id, 3);
            for shard in state.shards.values().filter(|shard| shard.workspace == id) {
                assert_eq!(shard.replicas.iter().map(|replica| replica.store).collect::<BTreeSet<_>>(), BTreeSet::from([1, 2, 3]));
                assert!(!silent.contains(&shard.replicas[0].store), "{shard:?}");
            }
        }
        assert!(matches!(state.apply(created("large", GROUPS_MAX, None)), MetaResponse::Full { .. }), "their room is none");
        state.apply(MetaCommand::ReportSilent { stores: BTreeSet::new(), now_ms: None });
        workspace(&mut state, "large", GROUPS_MAX);
    }

    #[test]
    fn c12_a_wiped_disk_cannot_take_a_founders_id() {
        let mut state = founded(&["", "", ""]);
        assert!(matches!(make_known(&mut state, "new-disk", Some(2)), MetaResponse::Conflict { .. }));
        let MetaResponse::Store { store } = make_known(&mut state, "new-disk", None) else { panic!("refused") };
        assert!(store.store_id > 3);
        assert!(matches!(make_known(&mut state, "new-disk", None), MetaResponse::Store { store: again } if again == store));
    }

    #[test]
    fn pitfall_09_what_was_told_of_a_log_outlives_all_who_heard_it_and_never_goes_back() {
        let mut state = founded(&["", ""]);
        let tell = |state: &mut MetaState, synced| state.apply(MetaCommand::ReportTime { store_id: 1, now_ms: 9, synced });
        tell(&mut state, None);
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("synced"), "an older binary can read it");
        tell(&mut state, Some(7));
        tell(&mut state, Some(5));
        tell(&mut state, None);
        make_known(&mut state, "disk-1", Some(1));
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap().stores[&1].synced, 7);
    }

    #[test]
    fn the_feature_level_rises_once_all_can_and_no_older_binary_comes_back() {
        let mut state = founded(&["", ""]);
        let level = state.stores[&1].report.level;
        let newer = |id: u64| StoreReport { level: level + 1, ..state.stores[&id].report.clone() };
        let (one, two) = (newer(1), newer(2));
        state.apply(MetaCommand::RegisterStore { store_id: Some(1), report: one });
        assert!(matches!(state.apply(MetaCommand::RaiseLevel { level: level + 1 }), MetaResponse::Conflict { .. }), "one cannot yet");
        state.apply(MetaCommand::RegisterStore { store_id: Some(2), report: two });
        assert_eq!((state.apply(MetaCommand::RaiseLevel { level: level + 1 }), state.level), (MetaResponse::Done, level + 1));
        assert!(matches!(make_known(&mut state, "disk-1", Some(1)), MetaResponse::Conflict { .. }));
        state.apply(MetaCommand::RaiseLevel { level });
        assert_eq!(state.level, level + 1, "it never falls");
    }

    #[test]
    fn c1_the_floor_is_reached_by_the_same_migrations_without_the_absent_stores() {
        let with_reports = |mut state: MetaState, level| {
            state.stores.values_mut().for_each(|store| store.report.level = level);
            state
        };
        assert_eq!(encode(&MetaCommand::RaiseToFloor { level: 12 })[1..], *br#"{"kind":"raise_to_floor","level":12}"#);
        for level in 7..crate::FLOOR {
            let mut old = MetaState { level, ..founded(&["", "", ""]) };
            workspace(&mut old, "w", 3);
            old.workspaces.get_mut("w").unwrap().wrapped_key = Some("key".into());
            let (mut absent, mut upgraded) = (with_reports(old.clone(), level), with_reports(old, crate::FLOOR));
            assert!(matches!(absent.apply(MetaCommand::RaiseLevel { level: crate::FLOOR }), MetaResponse::Conflict { .. }));
            assert_eq!(absent.apply(MetaCommand::RaiseToFloor { level: crate::FLOOR }), MetaResponse::Done);
            assert_eq!(upgraded.apply(MetaCommand::RaiseLevel { level: crate::FLOOR }), MetaResponse::Done);
            assert!(absent.is_at_floor());
            assert_eq!(absent, with_reports(upgraded, level));
            let once = absent.clone();
            absent.apply(MetaCommand::RaiseToFloor { level });
            let report = absent.stores[&3].report.clone();
            assert!(matches!(absent.apply(MetaCommand::RegisterStore { store_id: Some(3), report }), MetaResponse::Conflict { .. }));
            assert_eq!(absent, once, "the level never falls, and an old binary does not come back");
        }
    }
}
