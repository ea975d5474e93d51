//! Records readings of cluster time, and corrects the times that a wrong clock left in the state.

use crate::clock::{ClockState, JUMP_MS, is_ahead};
use crate::{MetaResponse, MetaState};
use auth::retry::SESSION_HELD_MS_MAX;
use model::Timestamp;

impl MetaState {
    pub(super) fn set_clock(&mut self, from: Option<ClockState>, to: ClockState) -> MetaResponse {
        if self.clock != Some(to) {
            if self.clock != from {
                return MetaResponse::Conflict { id: "clock".to_owned(), reason: "cluster time was recorded again meanwhile".to_owned() };
            }
            self.clock = Some(to);
            if from.is_some_and(|from| from.jump_ms() != 0 || to.jump_ms() != 0 || is_ahead(from.now_ms, to.now_ms)) {
                self.observation.restart(to.now_ms);
            }
            if to.jump_ms() >= 0 {
                self.step_back(to.now_ms);
            }
            self.backup.restored_sessions.take_if(|restored| to.now_ms.saturating_sub(restored.at_ms) > SESSION_HELD_MS_MAX);
            self.backup.forget_holds(to.safe_ms.min(to.now_ms));
            self.revision += 1;
        }
        MetaResponse::Revision { revision: self.revision }
    }

    /// Moves each time that is ahead of `now_ms`, and that something waits for, back to it. O(stores + workspaces + tokens + roles).
    fn step_back(&mut self, now_ms: Timestamp) {
        let move_back = |time_ms: &mut Timestamp| {
            if is_ahead(*time_ms, now_ms) {
                *time_ms = now_ms;
            }
        };
        self.tokens.update_all(|token| move_back(&mut token.created_ms));
        let mut times: Vec<&mut Timestamp> = self.silent_since_ms.values_mut().collect();
        for store in self.stores.values_mut() {
            times.push(&mut store.reported_ms);
            times.extend(store.disk.as_mut().and_then(|disk| disk.short_since_ms.as_mut()));
        }
        // A mutable access copies the directory.
        if self.directory.roles.values().any(|role| is_ahead(role.not_before_ms, now_ms)) {
            times.extend(self.directory.roles.values_mut().map(|role| &mut role.not_before_ms));
        }
        times.extend(self.backup.jobs.iter_mut().flat_map(|job| [&mut job.started_ms, &mut job.updated_ms]));
        times.extend(self.backup.last_good.as_mut().map(|(started_ms, _)| started_ms));
        times.extend(self.backup.last_scheduled.as_mut().map(|(started_ms, _)| started_ms));
        times.extend(self.backup.lowered_retentions.values_mut().flatten());
        times.extend(self.backup.deleted_workspaces.values_mut().flatten());
        times.extend(self.backup.restored_sessions.as_mut().map(|restored| &mut restored.at_ms));
        let mut reshardings = Vec::new();
        self.workspaces.update_all(|workspace| {
            move_back(&mut workspace.created_ms);
            move_back(&mut workspace.keys.made_ms);
            workspace.service.removals.step_back(now_ms);
            workspace.service.versions.list.iter_mut().for_each(|version| move_back(&mut version.replaced_ms));
            for record in &mut workspace.service.retention_rules {
                if record.deleted_before_ms.is_some_and(|done_ms| done_ms > record.rule.expired_before_ms(now_ms.saturating_add(JUMP_MS))) {
                    record.deleted_before_ms = Some(record.rule.expired_before_ms(now_ms));
                }
                move_back(&mut record.set_ms);
                record.rule.cost_plan.values_mut().for_each(|metric| move_back(&mut metric.since_ms));
                record.deleted_before_ms = record.deleted_before_ms.filter(|_| !record.rule.is_pending(now_ms));
            }
            let pending = workspace.pending.as_ref().filter(|pending| is_ahead(pending.began_ms, now_ms));
            reshardings.extend(pending.map(|pending| (workspace.id.clone(), pending.generation.rev)));
        });
        times.into_iter().for_each(move_back);
        if self.hidden.values().any(|hidden| is_ahead(hidden.at_ms, now_ms)) {
            for hidden in self.hidden.values_mut().filter(|hidden| is_ahead(hidden.at_ms, now_ms)) {
                hidden.until_ms -= hidden.at_ms - now_ms;
                hidden.at_ms = now_ms;
            }
        }
        self.rests.retain(|_, until_ms| until_ms.saturating_sub(now_ms) <= JUMP_MS);
        for (id, rev) in reshardings {
            self.abort_scale(id, rev);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::clock::EARLIEST_MS;
    use crate::command::{decode, encode};
    use crate::state::ScaleReason;
    use crate::testing::{created, founded, workspace};

    const T0: i64 = EARLIEST_MS + 1000;
    const AHEAD: i64 = T0 + 365 * 24 * JUMP_MS;

    fn read(state: &mut MetaState, now_ms: i64) {
        let to = state.clock.map_or(ClockState::new(now_ms), |clock| clock.advance(now_ms, 0));
        assert!(matches!(state.apply(MetaCommand::SetClock { from: state.clock, to }), MetaResponse::Revision { .. }));
    }

    #[test]
    fn the_clock_has_golden_bytes_and_changes_by_compare_and_set() {
        let mut state = founded(&[""]);
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("clock"), "an older binary can read it");
        let command = MetaCommand::SetClock { from: None, to: ClockState::new(7) };
        let golden = br#"{"kind":"set_clock","from":null,"to":{"now_ms":7,"safe_ms":7,"floor_ms":1735689600000,"running_ms":0}}"#;
        assert_eq!(encode(&command)[1..], *golden);
        assert_eq!(state.apply(decode(&encode(&command)).unwrap()), state.apply(command), "a repetition changes nothing");
        assert!(matches!(state.apply(MetaCommand::SetClock { from: None, to: ClockState::new(8) }), MetaResponse::Conflict { .. }));
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap().clock, Some(ClockState::new(7)));
    }

    #[test]
    fn c5_nothing_waits_for_a_time_that_the_clocks_have_left() {
        let mut state = founded(&[""]);
        read(&mut state, AHEAD);
        workspace(&mut state, "w", 1);
        state.apply(MetaCommand::ReportTime { store_id: 1, now_ms: AHEAD, synced: None });
        let (id, reason) = ("w".to_owned(), ScaleReason::Asked);
        state.apply(MetaCommand::BeginScale {
            id,
            shards: 2,
            replace: Vec::new(),
            from_ms: AHEAD,
            decide_by_ms: AHEAD,
            interval_ms: 0,
            reason,
            now_ms: AHEAD,
        });
        state.workspaces.get_mut("w").unwrap().created_ms = AHEAD;
        (state.backup.last_scheduled, state.rests) = (Some((AHEAD, true)), [(1, AHEAD)].into());
        read(&mut state, 0);
        assert!(state.workspaces["w"].pending.is_some() && state.confirmed_ms() == Some(AHEAD), "1970 changes nothing");
        read(&mut state, T0);
        assert_eq!((&state.workspaces["w"].pending, state.workspaces["w"].created_ms), (&None, T0));
        assert_eq!((state.confirmed_ms(), state.backup.last_scheduled, state.rests.len()), (Some(T0), Some((T0, true)), 0));
    }

    #[test]
    fn c5_a_provisional_jump_forgets_no_client_token() {
        let create = |state: &mut MetaState, id: &str, at_ms: i64| {
            let mut command = created(id, 1, Some("token"));
            if let MetaCommand::CreateWorkspace { now_ms, .. } = &mut command {
                *now_ms = at_ms;
            }
            state.apply(command)
        };
        let mut state = founded(&[""]);
        read(&mut state, T0);
        assert_eq!(create(&mut state, "a", T0), create(&mut state, "b", AHEAD));
    }
}
