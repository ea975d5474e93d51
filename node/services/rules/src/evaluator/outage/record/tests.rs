use super::{Outage, OutageRecord, RefusalSpan, intersection, suspected_outages};
use crate::evaluator::state::{Command, Commit, Cursor, Edit, GroupId, apply};
use crate::group::WorkspaceState;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const OUTAGE: Outage = Outage { start_ms: 1_000_000, end_ms: 1_600_000 };

/// One group, which has waited since the start of the outage.
fn waiting_state() -> WorkspaceState {
    let mut state = WorkspaceState::default();
    let group = GroupId { namespace: "n".to_owned(), name: "g".to_owned() };
    let cursor = Cursor { slot_ms: OUTAGE.start_ms, interval_ms: 60_000, query_offset_ms: 0 };
    apply(&mut state, 0, Command::Commit(Commit { group, sequence: 1, revision: 1, cursor, staged: 0, edits: Vec::new() }));
    state
}

/// The further outages on which nodes agree that know nothing from before their starts.
fn agreed(state: &WorkspaceState, record: &OutageRecord, starts_ms: &[i64]) -> Vec<Outage> {
    let unseen = |end_ms: i64| [Outage { start_ms: 0, end_ms }];
    let suspected = suspected_outages(&state.evaluator, &unseen(starts_ms[0]), record);
    starts_ms.iter().fold(suspected, |common, start_ms| intersection(&common, &unseen(*start_ms)))
}

#[test]
fn restarts_before_the_next_slot_never_extend_an_outage() {
    let mut random = StdRng::seed_from_u64(1);
    let state = waiting_state();
    for _ in 0..200 {
        let mut record = OutageRecord { ended: vec![OUTAGE], ..OutageRecord::default() };
        let nodes: usize = random.random_range(1..=5);
        let mut starts_ms = vec![OUTAGE.end_ms; nodes];
        let mut now_ms = OUTAGE.end_ms;
        for _ in 0..10 {
            now_ms += random.random_range(1000..30_000_i64);
            let restarted: usize = random.random_range(0..nodes);
            starts_ms[restarted] = now_ms;
            let before = record.ended.clone();
            let added = agreed(&state, &record, &starts_ms);
            record.ended.extend(added);
            Outage::join(&mut record.ended);
            assert!(record.ended.starts_with(&before), "{before:?} became {:?}", record.ended);
            assert_eq!(record.ended.last().map(|outage| outage.end_ms), starts_ms.iter().min().copied());
        }
    }
}

#[test]
fn a_new_leader_finds_the_start_of_an_outage_in_which_the_cursors_have_gone_on() {
    let mut state = waiting_state();
    let group = GroupId { namespace: "n".to_owned(), name: "g".to_owned() };
    let cursor = Cursor { slot_ms: OUTAGE.start_ms + 40_000, interval_ms: 5000, query_offset_ms: 0 };
    let edits = vec![Edit::SetWaiting { rules: [(1, OUTAGE.start_ms - cursor.interval_ms)].into() }];
    apply(&mut state, 0, Command::Commit(Commit { group, sequence: 2, revision: 1, cursor, staged: 0, edits }));
    assert_eq!(agreed(&state, &OutageRecord::default(), &[OUTAGE.end_ms]), [OUTAGE]);
}

#[test]
fn a_time_that_was_settled_before_the_clocks_went_back_hides_no_outage() {
    let mut state = waiting_state();
    apply(&mut state, 0, serde_json::from_str(r#"{"settle_outages":9000000}"#).unwrap());
    assert!(agreed(&state, &OutageRecord::default(), &[OUTAGE.end_ms]).is_empty());
    state.evaluator.step_back(OUTAGE.start_ms);
    assert_eq!(agreed(&state, &OutageRecord::default(), &[OUTAGE.end_ms]), [OUTAGE]);
}

#[test]
fn only_refusals_after_a_pause_begin_a_wait() {
    let mut record = OutageRecord { ended: vec![Outage { start_ms: 0, end_ms: 100_000 }], ..OutageRecord::default() };
    let mut begins_wait = |first_s: i64, last_s: i64| {
        let before = record.ended.len();
        record.note_refusals(RefusalSpan { first_ms: first_s * 1000, last_ms: last_s * 1000 }, last_s * 1000);
        record.ended.len() > before
    };
    assert!(!begins_wait(105, 105), "the backlog of the outage");
    assert!(!begins_wait(105, 400));
    assert!(!begins_wait(450, 450), "another node goes on refusing");
    assert!(begins_wait(600, 600) && !begins_wait(600, 610));
    assert!(!begins_wait(800, 900), "a new leader hears of old refusals");
}
