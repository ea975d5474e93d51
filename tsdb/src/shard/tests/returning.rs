//! Series that leave the head while others go on, and return, against such that never left.

use super::blocks::sent;
use super::life::{damage, delete, scrub};
use super::records::record_rows;
use super::*;
use crate::store::{Day, StoredPart};
use proptest::collection::vec;
use proptest::prelude::*;

const QUARTER: i64 = HOUR / 4;
/// Goes on all the time.
const STEADY: u32 = 100;
static RUNNING: AtomicBool = AtomicBool::new(false);

/// Three replicas of one log. No series leaves the first, which never writes a checkpoint. The second still knows who left lately. The
/// third has begun anew since and has to read everything.
struct Story {
    replicas: Vec<Replica>,
    now_ms: i64,
    batch: u128,
}

impl Story {
    fn new() -> Self {
        let mut story = Self { replicas: (0..3).map(|_| Replica::new()).collect(), now_ms: T0, batch: 0 };
        story.apply(&limits(1, 12 * HOUR, 24 * HOUR));
        story
    }

    /// Applies an entry everywhere; gives the answer, which must be the same.
    fn apply(&mut self, payload: &Bytes) -> ApplyResponse {
        let answer = |replica: &mut Replica| ApplyResponse::decode(&replica.apply(payload.clone())).unwrap();
        let mut answers: Vec<ApplyResponse> = self.replicas.iter_mut().map(answer).collect();
        assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
        answers.remove(0)
    }

    /// Writes rows as one of the replicas would propose them: it names by id who is in its head.
    fn write(&mut self, leader: usize, rows: &[u8]) -> PartVerdict {
        self.batch += 1;
        let payload = self.replicas[leader].entry_of(self.now_ms, self.batch, rows);
        self.apply(&payload).parts.remove(0)
    }

    /// Lets time pass in which one series goes on: others that had no sample for two hours leave.
    fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
        self.write(0, &encode_rows(&[(series(STEADY), self.now_ms, 1.0)]));
        for _ in 0..2 {
            self.apply(&entry::evict_idle(self.now_ms));
            for replica in &self.replicas[1..] {
                replica.shard.checkpoint().unwrap();
            }
        }
        let last = self.replicas.pop().unwrap();
        self.replicas.push(last.restart());
    }

    /// Applies a write; gives the number of values that each replica read for it.
    fn reads_of(&mut self, leader: usize, rows: &[u8]) -> [u64; 3] {
        let read = |story: &Self| [0, 1, 2].map(|n| story.replicas[n].db.values_read());
        let before = read(self);
        self.write(leader, rows);
        let after = read(self);
        [0, 1, 2].map(|n| after[n] - before[n])
    }

    fn in_heads(&self) -> [u64; 3] {
        [0, 1, 2].map(|n| self.replicas[n].shard.series_in_head())
    }
}

#[test]
fn c16_series_that_return_together_are_read_together_or_not_at_all() {
    const SERIES: u32 = 3000;
    /// Groups of samples, pages of the index.
    const SHARED: u64 = 200;
    let of = |first: u32, t: i64| encode_rows(&(first..first + SERIES).map(|n| (series(n), t, f64::from(n))).collect::<Vec<_>>());
    let each = u64::from(SERIES);
    let mut story = Story::new();
    story.write(0, &of(1000, T0));
    // Parts that hold nothing of them come after.
    (0..5).for_each(|_| story.pass(HOUR));
    assert_eq!(story.in_heads(), [each + 1, 1, 1]);
    let now_ms = story.now_ms;
    let [never_left, left, anew] = story.reads_of(1, &of(1000, now_ms));
    assert_eq!((never_left, left), (0, 0));
    assert!(anew <= 2 * each + SHARED, "{anew} reads: who each is, and little else");
    assert_eq!(story.in_heads(), [each + 1; 3]);

    (0..5).for_each(|_| story.pass(HOUR));
    assert_eq!(story.in_heads(), [each + 1, 1, 1]);
    let now_ms = story.now_ms;
    // Named by id they come without their labels.
    let [never_left, left, anew] = story.reads_of(0, &of(1000, now_ms));
    assert_eq!((never_left, left), (0, each));
    assert!(anew <= each + SHARED, "{anew} reads");
    assert_eq!(story.reads_of(1, &of(10_000, now_ms)), [0; 3], "nothing is read for who is new");
    assert!(story.replicas.iter().all(|replica| replica.shard.stats().series == 2 * each + 1), "who returns keeps the number it had");
}

#[test]
fn c14_newest_sample_deleted_while_its_series_was_away_is_gone_when_it_returns() {
    for is_rewritten in [false, true] {
        let mut story = Story::new();
        let rows = |value: f64| encode_rows(&[(series(1), T0, value), (series(2), T0, value)]);
        story.write(0, &rows(1.0));
        story.pass(3 * HOUR);
        story.apply(&delete(T0, T0, vec![Matcher::equal("instance", "host-1")]));
        if is_rewritten {
            story.replicas[1..].iter().for_each(|replica| replica.shard.clean_tombstones(&RUNNING).unwrap());
        }
        assert_eq!(story.in_heads(), [3, 1, 1]);
        let verdict = story.write(1, &rows(2.0));
        assert_eq!((verdict.accepted, verdict.rejected_total()), (1, 1), "the other one is a duplicate");
    }
}

/// Damages parts of a replica, and replaces those with samples by what another one tells, as its node does.
fn repair(replica: &Replica, other: &Replica, parts: &[StoredPart]) {
    let shard = &replica.shard;
    parts.iter().for_each(|part| damage(shard, part));
    assert_eq!(scrub(shard), parts.len());
    for (day, _) in shard.damaged_days().into_iter().filter(|(_, has_samples)| *has_samples) {
        let repair = shard.begin_repair(day).unwrap();
        shard.add_repaired(&repair, &repair.passes[0], sent(other, day)).unwrap();
        let newest = other.shard.newest_on(day, &shard.deleted_series(day).unwrap()).unwrap();
        shard.add_newest(&newest).unwrap();
        shard.finish_repair(&repair).unwrap();
    }
    // An index is made anew from the samples.
    while !shard.damaged_days().is_empty() {
        assert!(shard.rewrite_due(false, &RUNNING).unwrap().is_some());
    }
}

#[test]
fn c1_a_newest_sample_deleted_before_its_part_was_repaired_still_tells_what_is_out_of_order() {
    // The other replica has the series in its head, or the sample in a part, or only remembers that there was one.
    for (other, is_rewritten) in [(0, false), (1, false), (1, true)] {
        for is_index_damaged in [false, true] {
            let mut story = Story::new();
            story.apply(&limits(2, HOUR, 24 * HOUR));
            story.write(0, &encode_rows(&[(series(1), T0, 1.0)]));
            story.pass(3 * HOUR);
            assert_eq!(story.in_heads(), [2, 1, 1]);
            story.apply(&delete(T0, T0, vec![Matcher::equal("instance", "host-1")]));
            if is_rewritten {
                story.replicas[1].shard.clean_tombstones(&RUNNING).unwrap();
            }
            let mut parts = story.replicas[2].shard.store().view().parts().to_vec();
            parts.retain(|part| Some(part.day) == Day::of(T0) && (part.kind.has_samples() || is_index_damaged));
            assert_eq!(parts.len(), 1 + usize::from(is_index_damaged));
            repair(&story.replicas[2], &story.replicas[other], &parts);
            let last = story.replicas.pop().unwrap();
            story.replicas.push(last.restart());
            // Late enough for a series that begins, too late for one that had a sample since.
            let verdict = story.write(0, &encode_rows(&[(series(1), T0 - 1, 1.0)]));
            assert_eq!((verdict.accepted, verdict.rejected_total()), (0, 1), "{other} {is_rewritten} {is_index_damaged}");
        }
    }
}

#[derive(Clone, Debug)]
enum Event {
    /// (who proposes, (series, quarters of an hour before entry time, value))
    Floats(usize, Vec<(u32, i64, u8)>),
    /// (who proposes, (series, quarters of an hour before entry time, form)): see [`record_rows`].
    Records(usize, Vec<(u32, i64, u8)>),
    /// Quarters of an hour.
    Pass(i64),
    /// (series, quarters of an hour before entry time of the first and the last deleted sample)
    Delete(u32, i64, i64),
    Rewrite,
    Clean,
    /// (part of the third replica that is damaged, who helps)
    Repair(usize, usize),
}

fn event() -> impl Strategy<Value = Event> {
    let ago = || prop_oneof![2 => Just(0i64), 3 => 0i64..12, 1 => 0i64..60];
    prop_oneof![
        6 => (0usize..3, vec((0u32..8, ago(), 0u8..3), 1..12)).prop_map(|(leader, rows)| Event::Floats(leader, rows)),
        4 => (0usize..3, vec((0u32..8, ago(), 0u8..12), 1..8)).prop_map(|(leader, rows)| Event::Records(leader, rows)),
        6 => (1i64..30).prop_map(Event::Pass),
        1 => (0u32..8, 0i64..40, 0i64..40).prop_map(|(n, a, b)| Event::Delete(n, a.max(b), a.min(b))),
        1 => Just(Event::Rewrite),
        1 => Just(Event::Clean),
        1 => (0usize..9, 0usize..2).prop_map(|(part, other)| Event::Repair(part, other)),
    ]
}

impl Story {
    fn play(&mut self, event: Event) {
        let now_ms = self.now_ms;
        match event {
            Event::Floats(leader, rows) => {
                let rows: Vec<_> = rows.into_iter().map(|(n, ago, value)| (series(n), now_ms - ago * QUARTER, f64::from(value))).collect();
                self.write(leader, &encode_rows(&rows));
            }
            Event::Records(leader, rows) => {
                let rows: Vec<_> = rows.into_iter().map(|(n, ago, form)| (n, now_ms - ago * QUARTER, form)).collect();
                self.write(leader, &record_rows(&rows));
            }
            Event::Pass(quarters) => self.pass(quarters * QUARTER),
            Event::Delete(n, from, to) => {
                let of_one = vec![Matcher::equal("instance", format!("host-{n}"))];
                self.apply(&delete(now_ms - from * QUARTER, now_ms - to * QUARTER, of_one));
            }
            Event::Rewrite => {
                for replica in &self.replicas[1..] {
                    replica.shard.rewrite_due(true, &RUNNING).unwrap();
                }
            }
            Event::Clean => self.replicas[1..].iter().for_each(|replica| replica.shard.clean_tombstones(&RUNNING).unwrap()),
            Event::Repair(part, other) => {
                let parts = self.replicas[2].shard.store().view().parts().to_vec();
                if let Some(part) = parts.get(part % parts.len().max(1)) {
                    repair(&self.replicas[2], &self.replicas[other], &[*part]);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn c6_series_that_left_and_returned_are_judged_as_if_they_had_stayed(events in vec(event(), 2..16)) {
        let mut story = Story::new();
        events.into_iter().for_each(|event| story.play(event));
        let young = |replica: &Replica| replica.shard.read_view().series_sample(&[Vec::new()], TimeRange::ALL, 100).unwrap();
        prop_assert!(story.replicas.iter().all(|replica| young(replica) == young(&story.replicas[0])));
        // Everybody returns.
        story.pass(3 * HOUR);
        let all: Vec<_> = (0..8).flat_map(|n| (0..16).map(move |ago| (n, ago, (ago % 3) as u8))).collect();
        story.play(Event::Floats(1, all));
        let told = |replica: &Replica| (replica.contents(&[]), others_of(&replica.shard), replica.shard.digest().unwrap());
        let expected = told(&story.replicas[0]);
        for replica in &story.replicas[1..] {
            prop_assert_eq!(&told(replica), &expected);
            assert_newest(&replica.shard.read_view(), &[], TimeRange::ALL);
        }
    }
}
