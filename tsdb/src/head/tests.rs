use super::*;
use crate::chunk::Samples;
use crate::record::{Content, Record, Value};
use model::Sample;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

const DAY: i64 = 86_400_000;

fn float(bits: u64) -> Found {
    Found::Content(Content::Float(bits))
}

fn contents(line: &Line) -> BTreeMap<i64, u64> {
    let mut scratch = Samples::default();
    for chunk in line.open().map(|(open, _)| open).into_iter().chain(line.sealed().iter().map(|s| &s.chunk)) {
        let before = scratch.ts.len();
        chunk.decode(&mut scratch).unwrap();
        let added = &scratch.ts[before..];
        assert_eq!(day_of(added[0]), day_of(*added.last().unwrap()), "a chunk lies in one day");
    }
    let pending = line.out_of_order().into_iter().flat_map(|p| p.samples.iter().copied());
    scratch.ts.iter().copied().zip(scratch.values.iter().map(|v| v.to_bits())).chain(pending).collect()
}

proptest! {
    #[test]
    fn line_holds_and_finds_every_sample(samples in vec((0i64..3 * DAY, any::<u64>()), 1..400), dense: bool) {
        let (mut line, mut model, mut scratch) = (Line::default(), BTreeMap::new(), Decoded::default());
        let mut bytes = 0u64;
        for (n, (t, bits)) in samples.into_iter().enumerate() {
            let t = if dense { DAY - 200 * 15_000 + n as i64 * 15_000 - (t % 40_000) } else { t };
            let sample = Sample { timestamp_ms: t, value: f64::from_bits(bits) };
            if line.latest_ms().is_none_or(|newest| t > newest) {
                bytes = bytes.wrapping_add_signed(line.append(sample, n as u64));
                prop_assert!(model.insert(t, bits).is_none());
            } else if let std::collections::btree_map::Entry::Vacant(place) = model.entry(t) {
                let before = line.bytes();
                line.insert(sample, n as u64);
                bytes = bytes + line.bytes() - before;
                place.insert(bits);
            }
            prop_assert_eq!(bytes, line.bytes());
        }
        prop_assert_eq!(&contents(&line), &model);
        for (t, bits) in &model {
            prop_assert_eq!(line.find(*t, 0, &mut scratch).unwrap(), float(*bits));
            let beside = if model.contains_key(&(t + 1)) { float(model[&(t + 1)]) } else { Found::Absent };
            prop_assert_eq!(line.find(t + 1, 0, &mut scratch).unwrap(), beside);
        }
        line.seal_open();
        line.seal_out_of_order();
        prop_assert_eq!(contents(&line), model);
    }
}

#[test]
fn a_chunk_is_sealed_by_the_sample_that_fills_it() {
    let (mut line, mut scratch, mut bytes) = (Line::default(), Decoded::default(), 0);
    for n in 0..SEAL_SAMPLES as i64 {
        assert_eq!((line.sealed().len(), line.open().is_some()), (0, n > 0), "before sample {n}");
        bytes += line.append(Sample { timestamp_ms: n * 1000, value: n as f64 }, 7);
    }
    assert_eq!((line.sealed().len(), line.open().is_none(), line.sealed()[0].min_index), (1, true, 7));
    assert_eq!(bytes.cast_unsigned(), line.bytes());
    let HeadChunk::Floats(sealed) = &line.sealed()[0].chunk else { panic!("floats") };
    assert_eq!(sealed.heap_bytes(), sealed.bytes(), "it has no room for more");
    let last = (SEAL_SAMPLES as i64 - 1) * 1000;
    assert_eq!((line.newest_ms(), line.newest_float().map(|s| s.timestamp_ms)), (Some(last), Some(last)));
    assert_eq!(line.find(last, 0, &mut scratch).unwrap(), float((last as f64 / 1000.0).to_bits()));
    assert_eq!(line.find(last - 1000, 0, &mut scratch).unwrap(), float((last as f64 / 1000.0 - 1.0).to_bits()));
    line.append(Sample { timestamp_ms: last + 1, value: 0.5 }, 8);
    assert_eq!((line.sealed().len(), line.open().unwrap().1, line.newest_ms()), (1, 8, Some(last + 1)));
}

#[test]
fn listed_chunks_are_looked_up_in_parts_once_they_are_dropped() {
    let mut line = Line::default();
    let mut scratch = Decoded::default();
    for n in 0..300 {
        line.append(Sample { timestamp_ms: n * 1000, value: n as f64 }, n as u64);
    }
    assert_eq!((line.sealed().len(), line.unlisted().len()), (2, 2));
    line.mark_listed(2);
    assert_eq!((line.unlisted().len(), line.find(5000, 0, &mut scratch).unwrap()), (0, float(5f64.to_bits())));
    line.drop_listed(2);
    assert_eq!(line.sealed().len(), 0);
    assert_eq!(line.find(5000, 0, &mut scratch).unwrap(), Found::MaybeStored);
    assert_eq!(line.find(250_000, 0, &mut scratch).unwrap(), float(250f64.to_bits()));
    assert_eq!(line.find(250_001, 0, &mut scratch).unwrap(), Found::Absent);
    assert_eq!(line.find(299_000, 0, &mut scratch).unwrap(), float(299f64.to_bits()));
}

#[test]
fn c3_chunks_listed_by_two_checkpoints_go_one_after_the_other() {
    let mut line = Line::default();
    let append = |line: &mut Line, n: i64| {
        line.append(Sample { timestamp_ms: n * 1000, value: 0.0 }, 1);
    };
    (0..361).for_each(|n| append(&mut line, n));
    let first = line.next_sealed();
    line.mark_listed(first);
    // The second checkpoint froze while the first one's chunks were still there, and marks after they went.
    (361..481).for_each(|n| append(&mut line, n));
    let second = line.next_sealed();
    assert_eq!((first, second, line.unlisted().len()), (3, 4, 1));
    line.drop_listed(first);
    (481..601).for_each(|n| append(&mut line, n));
    line.mark_listed(second);
    assert_eq!((line.sealed().len(), line.unlisted().len()), (2, 1), "what was sealed since the freeze stays unlisted");
    line.drop_listed(second);
    assert_eq!((line.sealed().len(), line.unlisted().len(), line.stored()), (1, 1, Some((0, 479_000))));
}

#[test]
fn slots_are_used_again_and_tables_follow() {
    let mut head = Head::default();
    let series = |sid: u32| Series { sid, metric: 0, fp128: u128::from(sid) << 70 | 5, placement: 1, pairs: Pairs(&[1, 2]) };
    for sid in 0..200 {
        assert_eq!(head.insert(series(sid), Line::default()), sid);
    }
    assert_eq!(head.remove(100).unwrap().0, 100);
    assert!(head.remove(100).is_none());
    assert_eq!((head.live(), head.slot_of_sid(100), head.slot_of_fp(100 << 70 | 5)), (199, None, None));
    let frozen = head.freeze();
    assert_eq!(head.insert(series(900), Line::default()), 100);
    assert_eq!((head.slot_of_sid(900), head.slot_of_fp(900 << 70 | 5), head.live()), (Some(100), Some(100), 200));
    assert_eq!((0..200).filter_map(|slot| frozen.get(slot)).count(), 199);
}

#[test]
fn free_slots_are_taken_in_order_and_whole_pages_of_them_take_no_memory() {
    let mut head = Head::default();
    let series = |sid: u32| Series { sid, metric: 0, fp128: u128::from(sid) << 70 | 5, placement: 1, pairs: Pairs(&[1, 2]) };
    for sid in 0..300 {
        head.insert(series(sid), Line::default());
    }
    let (full, frozen) = (head.bytes(), head.freeze());
    for slot in 70..290 {
        assert_eq!(head.remove(slot).unwrap().0, slot);
    }
    let without_pairs = full - 220 * 2;
    assert_eq!(head.bytes(), without_pairs);
    // The second time there is nothing more to give up.
    for _ in 0..2 {
        head.give_up_pages(0, 300);
        assert_eq!(head.bytes(), without_pairs - 2 * PAGE as u64 * SLOT_BYTES, "of five pages two have free slots alone");
    }
    assert!(head.series(130).is_none() && head.remove(130).is_none());
    // As the leader expects the series of a request: one behind the other.
    let taken: Vec<u32> = (900..1100).map(|sid| head.insert(series(sid), Line::default())).collect();
    assert_eq!(taken, (70..270).collect::<Vec<_>>());
    assert_eq!(head.bytes(), full - 20 * 2);
    assert_eq!(head.series(130).map(|series| series.sid), Some(960));
    assert_eq!((0..400).filter_map(|slot| frozen.get(slot)).map(|series| series.sid).collect::<Vec<_>>(), (0..300).collect::<Vec<_>>());
}

#[test]
fn c16_lines_that_are_copied_beside_a_checkpoint_take_what_was_accounted_for_them() {
    let mut head = Head::default();
    for sid in 0..3u32 {
        let mut line = Line::default();
        for n in 0..5 {
            line.append(Sample { timestamp_ms: n * 1000, value: 0.1 }, 1);
        }
        line.insert(Sample { timestamp_ms: 1, value: 0.1 }, 1);
        if sid == 1 {
            let with_start = |timestamp_ms| Record { timestamp_ms, start_ms: 1, value: Value::Float(0.1) };
            (5..8).for_each(|n| line.append_record(&with_start(n * 1000), 1));
            line.insert_record(with_start(2), 1);
        }
        head.insert(Series { sid, metric: 0, fp128: u128::from(sid), placement: 1, pairs: Pairs(&[1]) }, line);
    }
    let held = |head: &Head| (0..head.slot_count()).filter_map(|slot| head.line(slot)).map(Line::bytes).sum::<u64>();
    assert_eq!(head.sample_bytes, held(&head));
    for _ in 0..3 {
        head.freeze();
        (0..3).for_each(|slot| head.change(slot, |_| ()));
        assert_eq!(head.sample_bytes, held(&head), "each checkpoint would add to the difference until the head is full by it");
        head.thaw();
    }
}

#[test]
fn a_chunk_is_decoded_anew_when_it_has_grown_or_another_has_its_times() {
    let (mut line, mut scratch) = (Line::default(), Decoded::default());
    let sample = |timestamp_ms, value| Sample { timestamp_ms, value };
    line.append(sample(1, 1.0), 1);
    for t in 2..=4 {
        line.append(sample(t, 1.0), 1);
        assert_eq!(line.find(t - 1, 0, &mut scratch).unwrap(), float(1f64.to_bits()));
    }
    // Entry 2 deleted the first and the last, and entry 3 writes them anew.
    line.seal_open();
    line.append(sample(5, 1.0), 3);
    line.insert(sample(1, 2.0), 3);
    line.insert(sample(4, 2.0), 3);
    line.seal_out_of_order();
    for (t, since, value) in [(1, 2, 2f64), (2, 0, 1.0), (4, 2, 2.0)] {
        assert_eq!(line.find(t, since, &mut scratch).unwrap(), float(value.to_bits()));
    }
}

#[test]
fn a_detached_series_stays_unknown_when_the_table_of_hashes_grows() {
    let mut head = Head::default();
    let series = |sid: u32| Series { sid, metric: 0, fp128: sid.into(), placement: 1, pairs: Pairs(&[1]) };
    for sid in 0..100 {
        head.insert(series(sid), Line::default());
        (0..sid % 3).for_each(|_| head.detach(sid));
    }
    for sid in 0..100u32 {
        assert_eq!(head.slot_of_fp(sid.into()), sid.is_multiple_of(3).then_some(sid));
    }
}
