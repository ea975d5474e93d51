//! Several senders of the same series (`invariants.md` C10).

use super::records::record_rows;
use super::*;
use crate::entry::{Entry, RulesVersion, Twin};

const A: Origin<'_> = Origin::Twin(Twin { cluster: "eu", replica: "a" });
const B: Origin<'_> = Origin::Twin(Twin { cluster: "eu", replica: "b" });
const SCRAPE: i64 = 15_000;

impl Replica {
    fn write_by(&mut self, origin: Origin<'_>, time_ms: i64, batch_id: u128, rows: &[u8]) -> PartVerdict {
        let payload = self.entry_by(origin, time_ms, batch_id, rows);
        ApplyResponse::decode(&self.apply(payload)).unwrap().parts.remove(0)
    }
}

/// Rows of one scrape of three targets.
fn scrape(at_ms: i64) -> Bytes {
    encode_rows(&(0..3).map(|n| (series(n), at_ms, at_ms as f64)).collect::<Vec<_>>())
}

/// Whether a part of the only one in an entry came without its rows.
fn is_left_out(payload: &[u8]) -> bool {
    let Ok(Entry::Write { mut parts, .. }) = Entry::decode(payload) else { panic!("kind") };
    parts.next_part().unwrap().unwrap().left_out.is_some()
}

#[test]
fn c10_a_series_follows_one_sender_at_a_time_and_another_soon_after_the_first_fell_silent() {
    let mut replica = Replica::new();
    let (mut taken, mut passed_over) = (Vec::new(), 0);
    // Both scrape every 15 s, b 7 s after a, and a dies after its tenth scrape.
    for n in 0..40 {
        for (sender, at_ms) in [(A, T0 + n * SCRAPE), (B, T0 + n * SCRAPE + 7000)] {
            if sender == A && n >= 10 {
                continue;
            }
            if n == 25 {
                replica.shard.checkpoint().unwrap();
                replica = replica.restart();
            }
            let verdict = replica.write_by(sender, at_ms + 100, at_ms as u128, &scrape(at_ms));
            assert_eq!((verdict.accepted + verdict.deduplicated, verdict.is_final()), (3, true));
            if verdict.accepted == 3 { taken.push((sender, at_ms)) } else { passed_over += 1 }
        }
    }
    assert_eq!(replica.contents(&[]).len(), 3);
    for samples in replica.contents(&[]).values() {
        assert!(samples.iter().map(|(t, _)| *t).eq(taken.iter().map(|(_, t)| *t)), "what was passed over is not there");
    }
    let turn = taken.iter().position(|(sender, _)| *sender == B).unwrap();
    assert!(taken[..turn].iter().all(|(sender, _)| *sender == A) && taken[turn..].iter().all(|(sender, _)| *sender == B));
    assert_eq!((turn, passed_over), (10, 11));
    let gap = taken[turn].1 - taken[turn - 1].1;
    assert!(gap <= 30_000 + SCRAPE, "{gap} ms without a sample");
    assert_eq!(replica.shard.accepted_samples(), 3 * taken.len() as u64, "twins count in no usage");
}

#[test]
fn c10_what_will_be_passed_over_stays_out_of_the_log_and_is_judged_the_same_where_it_does_not() {
    let mut replica = Replica::new();
    // What only one sender has is asked for in no labels.
    let mut unlabelled = RowsBuilder::default();
    unlabelled.series(0, hash::fp128(&series(9), KEY), hash::placement_hash(&series(9), KEY), &[]);
    unlabelled.sample(Sample { timestamp_ms: T0, value: 1.0 });
    let unlabelled = unlabelled.finish();
    let rows: Vec<_> = (0..48).map(|n| (n % 8, T0 + i64::from(n), (n % 11) as u8)).collect();
    let rows = record_rows(&rows);
    let before_election = replica.entry_by(B, T0 + 1, 2, &rows);
    let first = replica.write_by(A, T0, 1, &rows);
    assert!(first.accepted > 40 && first.histograms > 0 && first.exemplars > 0);
    let after_election = replica.entry_by(B, T0 + 1, 3, &rows);
    assert_eq!([&before_election, &after_election].map(|payload| is_left_out(payload)), [false, true]);
    assert!(after_election.len() < 100 && before_election.len() > 1000, "{} bytes", after_election.len());
    let expected = replica.contents(&[]);
    let verdicts = [before_election, after_election].map(|payload| ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0));
    assert_eq!(verdicts[0], verdicts[1]);
    assert_eq!((verdicts[0].accepted, verdicts[0].unchanged, verdicts[0].deduplicated), (0, 0, 48));
    assert_eq!(replica.write_by(B, T0 + 2, 4, &unlabelled).deduplicated, 1);
    assert_eq!(replica.contents(&[]), expected);
}

#[test]
fn c10_rows_that_were_left_out_in_vain_are_asked_for() {
    let mut replica = Replica::new();
    replica.write_by(A, T0, 1, &scrape(T0));
    let payload = replica.entry_by(B, T0 + 29_999, 2, &scrape(T0 + 20_000));
    assert!(is_left_out(&payload));
    // An entry of the leader before told a later time.
    replica.apply(entry::tick(T0 + 30_000));
    let verdict = ApplyResponse::decode(&replica.apply(payload)).unwrap().parts.remove(0);
    assert_eq!(verdict, PartVerdict { unresolved: true, ..PartVerdict::default() });
    assert_eq!(replica.write_by(B, T0 + 30_000, 2, &scrape(T0 + 20_000)).accepted, 3);
    // Under a map that the leader did not know, some of them might belong elsewhere.
    let payload = replica.entry_by(A, T0 + 30_001, 3, &scrape(T0 + 30_000));
    assert!(is_left_out(&payload));
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms: T0 + HOUR, shards: vec![SHARD, ShardId(8)] }));
    assert!(ApplyResponse::decode(&replica.apply(payload)).unwrap().parts[0].unresolved);
    assert_eq!(replica.write_by(A, T0 + 30_001, 3, &scrape(T0 + 30_000)).deduplicated, 3);
}

#[test]
fn c8_rows_of_another_shard_are_told_of_whoever_sends_them() {
    let moves = |n: &u32| hash::jump_hash(hash::placement_hash(&series(*n), KEY), 2) == 1;
    let (stays, moved) = ((0..).find(|n| !moves(n)).unwrap(), (0..).find(moves).unwrap());
    let mut replica = Replica::new();
    replica.apply(entry::fence(T0, &Generation { generation: 2, rev: 2, from_ms: T0 + 1000, shards: vec![SHARD, ShardId(8)] }));
    let rows = encode_rows(&[(series(stays), T0 + 1000, 1.0), (series(moved), T0 + 1000, 1.0), (series(moved), T0 + 999, 1.0)]);
    let first = replica.write_by(A, T0 + 1000, 1, &rows);
    assert_eq!((first.accepted, &first.stale_rows), (2, &vec![1]));
    // The other shard may follow b.
    let second = replica.write_by(B, T0 + 1000, 2, &rows);
    assert_eq!((second.accepted, second.deduplicated, &second.stale_rows), (0, 2, &vec![1]));
}

/// Writes one sample of each of `pairs` from the replica `name`. Returns how many were stored.
fn scrape_pairs(replica: &mut Replica, pairs: std::ops::Range<u32>, name: &str, at_ms: i64) -> u32 {
    let write = |pair: u32| {
        let (cluster, batch_id) = (pair.to_string(), u128::from(pair) << 64 | at_ms as u128);
        let rows = encode_rows(&[(series(pair), at_ms, 1.0)]);
        replica.write_by(Origin::Twin(Twin { cluster: &cluster, replica: name }), at_ms, batch_id, &rows).accepted
    };
    pairs.map(write).sum()
}

#[test]
fn c10_any_number_of_pairs_is_deduplicated_and_fails_over_from_version_7_on() {
    for (version, pairs, doubled) in [(RulesVersion::V6, 600, 100), (RulesVersion::V7, 600, 0), (RulesVersion::V7, 6000, 0)] {
        let mut replica = Replica::new();
        replica.apply(entry::enable_version(version));
        replica.apply(entry::set_ha_failover_timeout(Some(30_000)));
        assert_eq!(scrape_pairs(&mut replica, 0..pairs, "a", T0), pairs);
        replica.shard.checkpoint().unwrap();
        let mut replica = replica.restart();
        assert_eq!(scrape_pairs(&mut replica, 0..pairs, "b", T0 + 1000), doubled, "{version:?}");
        (1..=15).for_each(|step| _ = replica.apply(entry::tick(T0 + step * 2000)));
        assert_eq!(scrape_pairs(&mut replica, 0..pairs, "b", T0 + 31_000), pairs, "{version:?}");
    }
}

#[test]
fn c16_elections_take_series_memory_until_they_have_been_silent_for_a_week() {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V7));
    scrape_pairs(&mut replica, 0..100, "a", T0);
    let bytes = replica.shard.told.election_bytes();
    assert!(bytes > 100 * 400 && replica.shard.series_memory().label_bytes > bytes);
    let mut elections_after = |hours: i64| {
        let now_ms = T0 + hours * HOUR;
        scrape_pairs(&mut replica, 0..10, "a", now_ms);
        (1..=60).for_each(|step| _ = replica.apply(entry::tick(now_ms + step * 2000)));
        replica.apply(entry::evict_idle(now_ms + 120_000));
        (0..100).filter(|pair| replica.shard.election(&pair.to_string()).is_some()).count()
    };
    assert_eq!([elections_after(167), elections_after(169)], [100, 10]);
    // Both copies of each remaining election have two more spans, of 24 bytes.
    assert!(replica.shard.told.election_bytes() <= bytes / 10 + 10 * 2 * 2 * 24);
}

#[test]
fn c16_clusters_without_series_of_their_own_do_not_fill_the_memory() {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(RulesVersion::V7));
    let clusters: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    for (number, cluster) in (0..).zip(&clusters) {
        let origin = Origin::Twin(Twin { cluster, replica: "a" });
        assert_eq!(replica.write_by(origin, T0 + number, number as u128, &scrape(T0 + number)).accepted, 3);
    }
    assert_eq!(clusters.iter().filter(|cluster| replica.shard.election(cluster).is_some()).count(), 503);
}
