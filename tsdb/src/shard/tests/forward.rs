//! The rounds of forwarding.

use super::*;
use crate::entry::{Delete, Entry, RulesVersion};
use crate::forward::{Cause, ForwardEntry, Forwarding, Hold, Loss, Position, Progress, RoundId, Start, Totals};
use crate::import::BatchWriter;
use crate::record::Record;
use crate::wire::Reader;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

const DAY: i64 = 24 * HOUR;

impl Replica {
    fn forwarding_from(from_ms: i64) -> Self {
        let mut replica = Self::new();
        replica.apply(entry::enable_version(RulesVersion::NEWEST));
        replica.seek(0, from_ms);
        replica
    }

    fn seek(&mut self, seeks: u64, from_ms: i64) {
        self.apply(entry::forward(&ForwardEntry::Destinations { version: seeks + 1, starts: vec![Start { id: 9, seeks, from_ms }] }));
    }

    fn progress(&self) -> Progress {
        self.shard.forwarding().remove(0)
    }

    fn put(&mut self, time_ms: i64, samples: &[(u32, i64)]) {
        self.write(time_ms, self.log.len() as u128, &samples.iter().map(|(n, t)| (series(*n), *t, 1.0)).collect::<Vec<_>>());
    }

    fn begin_round(&mut self, to_ms: i64) {
        self.apply(entry::forward(&ForwardEntry::Begin { round: self.progress().round, to_ms }));
    }

    /// Reads a page of the open round, and returns its samples and its end.
    fn page(&self, from: Position, bytes_max: usize) -> (Vec<(String, i64)>, Position) {
        let view = self.shard.read_view();
        let page = view.read_unsent(&view.plan_unsent(self.progress().round, from).unwrap().unwrap(), bytes_max).unwrap().unwrap();
        let samples = page.series.iter().flat_map(|one| one.samples.iter().map(|record| (one.labels.to_string(), record.timestamp_ms)));
        (samples.collect(), page.next)
    }

    fn rest_of_round(&self) -> Vec<(String, i64)> {
        let (mut position, mut all) = (self.progress().position.unwrap_or(Position::END), Vec::new());
        while position != Position::END {
            let (samples, next) = self.page(position, usize::MAX);
            all.extend(samples);
            position = next;
        }
        all
    }

    /// Imports a forwarded backlog of one series.
    fn put_backlog(&mut self, time_ms: i64, n: u32, times: BTreeSet<i64>) {
        let records = times.into_iter().map(|timestamp_ms| Record::float(Sample { timestamp_ms, value: 1.0 })).collect();
        for payload in import::imports_by(BatchWriter::for_backlog, time_ms, self.log.len() as u128, None, &[(series(n), records)]) {
            self.apply(payload);
        }
    }

    fn retry(&mut self) {
        self.apply(entry::forward(&ForwardEntry::Retry { round: self.progress().round }));
    }

    /// Completes the open round, which is past its out-of-order samples, but holds back the series `n`. Returns the other samples.
    fn finish_round_without(&mut self, n: u32) -> Vec<(String, i64)> {
        let view = self.shard.read_view();
        let plan = view.plan_unsent(self.progress().round, self.progress().position.unwrap()).unwrap().unwrap();
        let page = view.read_unsent(&plan, usize::MAX).unwrap().unwrap();
        drop(view);
        let held = page.series.iter().filter(|one| one.labels == series(n)).map(|one| (one.sid, one.samples[0].timestamp_ms));
        let mut samples = self.rest_of_round();
        samples.retain(|(name, _)| *name != series(n).to_string());
        self.advance_holding(Position::END, Hold { series: held.collect(), message: "no".to_owned() });
        samples
    }

    fn advance(&mut self, to: Position) {
        self.advance_holding(to, Hold::default());
    }

    fn advance_holding(&mut self, to: Position, hold: Hold) {
        let Progress { round, position: Some(from), .. } = self.progress() else { return };
        self.apply(entry::forward(&ForwardEntry::Progress { round, from, to, totals: Totals::default(), hold }));
    }

    fn finish_round(&mut self) -> Vec<(String, i64)> {
        let samples = self.rest_of_round();
        self.advance(Position::END);
        samples
    }

    fn stored_samples(&self) -> BTreeSet<(String, i64)> {
        self.contents(&[]).into_iter().flat_map(|(name, samples)| samples.into_iter().map(move |(t, _)| (name.clone(), t))).collect()
    }

    fn losses(&self) -> Vec<(Cause, i64, i64)> {
        self.progress().totals.losses.iter().map(|loss| (loss.cause, loss.first_ms, loss.last_ms)).collect()
    }
}

#[derive(Clone, Debug)]
enum Action {
    /// Series, and the seconds by which their samples are late.
    Write(Vec<(u32, i64)>),
    /// A series, and the seconds by which its samples are late.
    Backlog(u32, Vec<i64>),
    Begin,
    Retry,
    SendPage,
    Hold(u32),
    Delete(i64),
    Evict,
    Checkpoint,
    Snapshot,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        10 => vec((0..6u32, prop_oneof![Just(0), -20..60i64]), 1..6).prop_map(Action::Write),
        6 => Just(Action::Begin),
        10 => Just(Action::SendPage),
        3 => (0..6u32, vec(prop_oneof![-20..60i64, 0..3000i64], 1..6)).prop_map(|(n, ages)| Action::Backlog(n, ages)),
        4 => Just(Action::Retry),
        4 => (0..6u32).prop_map(Action::Hold),
        1 => (0..60i64).prop_map(Action::Delete),
        1 => Just(Action::Evict),
        1 => Just(Action::Checkpoint),
        1 => Just(Action::Snapshot),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c18_each_sample_is_in_one_round_and_rounds_do_not_change(actions in vec(action(), 30..120)) {
        let (mut replica, mut now_ms, mut sent) = (Replica::forwarding_from(T0), T0, Vec::new());
        for action in actions {
            // No timestamp is used twice.
            now_ms += 3001;
            let mut expected = replica.rest_of_round();
            match (action, replica.progress().position) {
                (Action::Write(rows), _) => replica.put(now_ms, &rows.iter().map(|(n, s)| (*n, now_ms - s * 1000)).collect::<Vec<_>>()),
                (Action::Backlog(n, ages), _) => replica.put_backlog(now_ms, n, ages.iter().map(|s| now_ms - s * 1000).collect()),
                (Action::Retry, position) => {
                    replica.retry();
                    if position.is_none() {
                        continue;
                    }
                }
                (Action::Hold(n), Some(Position { is_in_order: true, .. })) => {
                    sent.extend(replica.finish_round_without(n));
                    expected.clear();
                }
                (Action::Hold(_), Some(_)) => {}
                (Action::Begin | Action::SendPage | Action::Hold(_), None) => {
                    replica.begin_round(now_ms - 2000);
                    continue;
                }
                (Action::Begin, Some(_)) => replica.begin_round(now_ms),
                (Action::SendPage, Some(from)) => {
                    let (samples, next) = replica.page(from, 300);
                    prop_assert_eq!(&expected.drain(..samples.len()).collect::<Vec<_>>(), &samples);
                    sent.extend(samples);
                    replica.advance(next);
                }
                (Action::Delete(age), _) => {
                    let (first_ms, last_ms) = (now_ms - age * 1000, now_ms - age * 500);
                    let matcher_sets = vec![vec![Matcher::new("__name__", model::MatchOp::Regex, ".+").unwrap()]];
                    replica.apply(entry::delete(&Delete { known_revision: 1, first_ms, last_ms, matcher_sets }).unwrap());
                    expected.retain(|(_, t)| !(first_ms..=last_ms).contains(t));
                }
                (Action::Evict, _) => {
                    now_ms += 4 * HOUR;
                    replica.apply(entry::evict_idle(now_ms));
                    replica.shard.checkpoint().unwrap();
                    replica.apply(entry::evict_idle(now_ms));
                }
                (Action::Checkpoint, _) => _ = replica.shard.checkpoint().unwrap(),
                (Action::Snapshot, _) => {
                    replica.shard.checkpoint().unwrap();
                    replica.reinstall();
                }
            }
            prop_assert_eq!(replica.rest_of_round(), expected);
        }
        let mut replica = replica.restart();
        let other = replica.full_replay();
        let forwarding = replica.shard.replicated.lock().forwarding.clone();
        prop_assert_eq!(&forwarding, &other.shard.replicated.lock().forwarding);
        sent.extend(replica.finish_round());
        replica.begin_round(now_ms + HOUR);
        sent.extend(replica.finish_round());
        while replica.progress().held.is_some() {
            replica.retry();
            sent.extend(replica.finish_round());
        }
        prop_assert_eq!(replica.progress().oldest_unsent_ms(), None);
        prop_assert_eq!(replica.losses(), []);
        let distinct: BTreeSet<_> = sent.iter().cloned().collect();
        prop_assert_eq!(distinct.len(), sent.len());
        prop_assert!(replica.stored_samples().is_subset(&distinct));
    }
}

#[test]
fn c18_a_round_with_many_pages_has_every_series_once() {
    let mut replica = Replica::forwarding_from(T0);
    for t in [T0, T0 + 15_000] {
        replica.put(t, &(0..17_000).map(|n| (n, t)).collect::<Vec<_>>());
        replica.begin_round(t);
        assert_eq!(replica.finish_round(), (0..17_000).map(|n| (series(n).to_string(), t)).collect::<Vec<_>>());
    }
}

#[test]
fn c18_retention_and_seeks_report_what_they_skip() {
    let (mut replica, midnight) = (Replica::forwarding_from(T0), T0 / DAY * DAY);
    for t in [T0, T0 + DAY, T0 + 5 * DAY, T0 + 6 * DAY] {
        replica.put(t, &[(0, t)]);
    }
    replica.begin_round(T0 + 1000);
    for day in [1, 2] {
        replica.apply(entry::drop_day(T0 + (150 + day) * DAY, midnight + day * DAY));
    }
    assert_eq!(replica.losses(), [(Cause::Retention, T0, midnight + 2 * DAY - 1)]);
    assert_eq!(replica.finish_round(), []);
    assert_eq!(replica.progress().next_ms, Some(midnight + 5 * DAY), "days without samples are skipped");

    replica.seek(1, T0 + 6 * DAY);
    assert_eq!(replica.losses()[1..], [(Cause::Seek, midnight + 5 * DAY, T0 + 6 * DAY - 1)]);
    replica.seek(2, 0);
    replica.seek(1, T0 + 6 * DAY);
    replica.begin_round(T0 + 7 * DAY);
    assert_eq!(replica.finish_round().len(), 2);
    replica.apply(entry::drop_day(T0 + 200 * DAY, midnight + 10 * DAY));
    assert_eq!(replica.losses().len(), 2, "sent samples expire without a report");
}

#[test]
fn c18_out_of_order_samples_beyond_the_limit_are_reported() {
    let mut replica = Replica::forwarding_from(T0);
    replica.put(T0, &(0..=1003).map(|age| (0, T0 - age)).collect::<Vec<_>>());
    assert_eq!(replica.losses(), [(Cause::Overflow, T0 - 1003, T0 - 1001)]);
    replica.begin_round(T0);
    assert_eq!(replica.finish_round().len(), 1001);
}

#[test]
fn c18_a_series_that_keeps_failing_does_not_delay_other_held_series() {
    let mut replica = Replica::forwarding_from(T0);
    for (n, t) in [(0, T0), (1, T0 + HOUR / 2), (1, T0 + HOUR)] {
        replica.put(t, &[(n, t)]);
        replica.begin_round(t);
        assert_eq!(replica.finish_round_without(n), []);
    }
    let mut sent = Vec::new();
    while !replica.progress().held.unwrap().is_pass_complete {
        replica.retry();
        let samples = replica.finish_round_without(0);
        assert!(samples.len() <= 1, "a retry covers ten minutes");
        sent.extend(samples);
    }
    assert_eq!(sent, [T0 + HOUR / 2, T0 + HOUR].map(|t| (series(1).to_string(), t)));
    assert_eq!(replica.progress().held.map(|held| (held.series, held.first_ms)), Some((1, T0)));

    let midnight = T0 / DAY * DAY + DAY;
    replica.apply(entry::drop_day(T0 + 151 * DAY, midnight));
    assert_eq!(replica.losses().iter().map(|loss| (loss.0, loss.1)).collect::<Vec<_>>(), [(Cause::Retention, T0)]);
    replica.retry();
    assert_eq!((replica.finish_round(), replica.progress().held), (Vec::new(), None));
}

#[test]
fn the_cursor_steps_back_with_entry_time() {
    let mut replica = Replica::forwarding_from(T0);
    replica.put(T0 + 9 * DAY, &[(0, T0 + 9 * DAY)]);
    replica.begin_round(T0 + 9 * DAY);
    replica.finish_round();
    replica.apply(entry::step_back(T0));
    replica.put(T0 + 5, &[(0, T0 + 5)]);
    assert_eq!((replica.progress().next_ms, replica.progress().late_ms), (Some(T0 + 5), None));
    replica.begin_round(T0 + 5);
    assert_eq!(replica.finish_round(), [(series(0).to_string(), T0 + 5)]);
}

#[test]
fn forwarding_encodings_are_frozen() {
    let round = RoundId { destination: 9, number: 4 };
    let loss = Loss { cause: Cause::Seek, first_ms: 1, last_ms: 2, samples: 7, at_ms: 3, message: "x".to_owned() };
    let totals = Totals { sent: 1, refused: 2, dropped: 3, losses: vec![loss] };
    let progress = ForwardEntry::Progress {
        round,
        from: Position { is_in_order: false, sid: 5 },
        to: Position::IN_ORDER,
        totals,
        hold: Hold::default(),
    };
    let hold = Hold { series: [(5, 6)].into(), message: "y".to_owned() };
    let holding = ForwardEntry::Progress { round, from: Position::default(), to: Position::IN_ORDER, totals: Totals::default(), hold };
    let entries: [(_, &[u8]); 5] = [
        (holding, &[2, 21, 3, 9, 4, 0, 0, 1, 0, 0, 0, 0, 0, 1, b'y', 1, 5, 12]),
        (ForwardEntry::Retry { round }, &[2, 21, 4, 9, 4]),
        (ForwardEntry::Destinations { version: 3, starts: vec![Start { id: 9, seeks: 1, from_ms: 5 }] }, &[2, 21, 0, 3, 1, 9, 1, 10]),
        (ForwardEntry::Begin { round, to_ms: 6 }, &[2, 21, 1, 9, 4, 12]),
        (progress, &[2, 21, 2, 9, 4, 0, 5, 1, 0, 1, 2, 3, 1, 3, 2, 4, 6, 7, 1, b'x']),
    ];
    for (forward, bytes) in entries {
        assert_eq!(entry::forward(&forward), bytes);
        assert!(matches!(Entry::decode(bytes), Ok(Entry::Forward(decoded)) if decoded == forward));
        assert!((0..bytes.len()).all(|end| Entry::decode(&bytes[..end]).is_err()));
    }

    let records: [&[u8]; 8] = [
        &[0, 3],
        &[1, 9, 1, 4, 2, 40, 1, 42, 1, 20, 40, 1, 5, 1, 2, 3, 0],
        &[2, 1, 8],
        &[3, 2, 10],
        &[4, 3, 4],
        &[5, 4, 6],
        &[6, 8, 1, 1, b'y'],
        &[7, 7, 10],
    ];
    let (mut state, mut written) = (Forwarding::default(), Vec::new());
    state.write(|_| panic!("earlier releases cannot read this record"));
    records.iter().for_each(|record| state.read(&mut Reader::new(record)).unwrap());
    state.write(|record| written.push(record.to_vec()));
    assert_eq!(written, records);
    let (open, arrived) = state.open_round(round).unwrap();
    assert!(arrived.covers(7, 5) && !arrived.covers(7, 4));
    assert!(
        open.range == TimeRange { after_ms: 10, to_ms: 20 } && open.behind.covers(4, 9) && arrived.covers(1, 4) && !arrived.covers(1, 5)
    );
}

#[test]
fn c18_imports_are_sent_ahead_of_the_cursor_and_reported_behind_it() {
    let mut replica = Replica::forwarding_from(T0 - HOUR);
    replica.begin_round(T0 - 1000);
    replica.finish_round();
    for (batch_id, t) in (1..).zip([T0 - 2 * HOUR, T0 - 5000, T0]) {
        replica.apply(import::float_imports(T0, batch_id, &[(series(0), t, 1.0)]).remove(0));
    }
    assert_eq!(replica.losses(), [(Cause::Import, T0 - 5000, T0 - 5000)]);
    replica.begin_round(T0);
    assert_eq!(replica.finish_round(), [(series(0).to_string(), T0)]);
}
