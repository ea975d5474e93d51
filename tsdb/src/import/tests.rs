use super::*;
use crate::chunk::Samples;
use crate::rows::push_label;
use proptest::collection::vec;
use proptest::prelude::*;

const DAY: Day = Day(20_000);

fn batches(series: &[(Vec<Timestamp>, Vec<f64>)]) -> Vec<Bytes> {
    let (mut writer, mut coder, mut labels) = (BatchWriter::new(DAY), PageCoder::default(), Vec::new());
    push_label(&mut labels, b"a", b"b");
    for (n, (times, values)) in series.iter().enumerate() {
        writer.add(&mut coder, Identity { fp128: n as u128, placement: 2 }, &labels, Run::Floats(times, values));
    }
    writer.finish()
}

fn samples_by_series(batches: &[Bytes], count: usize) -> Vec<Samples> {
    let mut found = vec![Samples::default(); count];
    for batch in batches {
        let batch = Batch::read(batch).unwrap();
        batch.verify().unwrap();
        for series in &batch.series {
            series.pages.iter().for_each(|page| page.decode(&mut PageCoder::default(), &mut found[series.fp128 as usize]).unwrap());
        }
    }
    found
}

#[test]
fn entry_has_golden_bytes() {
    let batch = batches(&[(vec![DAY.first_ms() + 5, DAY.first_ms() + 20], vec![1.0, 1.0])]).remove(0);
    let entry = crate::entry::import(3, 4, 5, &batch);
    let hex: String = entry.iter().map(|byte| format!("{byte:02x}")).collect();
    let head = "020e030000000000000004000000000000000000000000000000135e51bbd07264430500000000000000";
    let (columns, series) = ("204e0102050f08018a809ccdca641e", "00000000000000000000000000000000020000000000000004016101620102100200");
    assert_eq!(hex, [head, columns, series].concat());
}

#[test]
fn marks_of_ha_replicas_and_backlogs_have_golden_bytes() {
    let times = vec![DAY.first_ms()];
    let plain = batches(&[(times.clone(), vec![1.0])]).remove(0);
    let labels = [1, b'a', 1, b'b'];
    let (head, pages) = plain.split_at(plain.windows(4).position(|bytes| bytes == labels).unwrap() + 4);
    let named = [0, 1, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0];
    for (cluster, mark) in [(None, &[0u8, 0, 4, 0, 0, 0, 0, 0, 0, 0][..]), (Some(3), &named[..])] {
        let (mut writer, ha_replica) = (BatchWriter::new(DAY), Some(HaReplica { cluster, replica: 4 }));
        writer.add_marked(&mut PageCoder::default(), Identity { fp128: 0, placement: 2 }, &labels, ha_replica, Run::Floats(&times, &[1.0]));
        let marked = writer.finish().remove(0);
        assert_eq!(marked.to_vec(), [head, mark, pages].concat());
        assert_eq!(Batch::read(&marked).unwrap().series[0].ha_replica, ha_replica);
    }
    assert_eq!(Batch::read(&plain).unwrap().series[0].ha_replica, None);
    assert!(Batch::read(&[head, &[0, 3][..], pages].concat()).is_err());

    let mut writer = BatchWriter::for_backlog(DAY);
    let ha_replica = Some(HaReplica { cluster: Some(3), replica: 4 });
    writer.add_marked(&mut PageCoder::default(), Identity { fp128: 0, placement: 2 }, &labels, ha_replica, Run::Floats(&times, &[1.0]));
    let marked = writer.finish().remove(0);
    assert_eq!(marked.to_vec(), [head, &[0, 2], &named, pages].concat());
    let series = Batch::read(&marked).unwrap().series.remove(0);
    assert!(series.is_backlog && series.ha_replica == ha_replica && !Batch::read(&plain).unwrap().series[0].is_backlog);
}

#[test]
fn series_and_pages_beyond_the_limits_go_into_further_batches() {
    let one = (vec![DAY.first_ms()], vec![1.0]);
    assert_eq!(batches(&vec![one; SERIES_MAX + 1]).len(), 2);
    let times: Vec<Timestamp> = (0..WEIGHT_MAX as i64 + 1000).map(|i| DAY.first_ms() + i).collect();
    let encoded = batches(&[(times.clone(), vec![0.0; times.len()])]);
    assert_eq!(encoded.len(), 2);
    assert_eq!(samples_by_series(&encoded, 1)[0].ts, times);
}

#[test]
fn samples_of_another_day_are_not_a_batch() {
    for t in [DAY.first_ms() - 1, DAY.last_ms() + 1] {
        assert!(Batch::read(&batches(&[(vec![t], vec![1.0])])[0]).is_err());
    }
}

fn series() -> impl Strategy<Value = (Vec<Timestamp>, Vec<f64>)> {
    vec((1i64..60_000, any::<u64>()), 1..600).prop_map(|samples| {
        let mut t = DAY.first_ms() - 1;
        let sample = |(step, bits): (i64, u64)| {
            t += step;
            (t, f64::from_bits(bits))
        };
        samples.into_iter().map(sample).unzip()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn batches_round_trip_bit_for_bit(series in vec(series(), 1..4)) {
        let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
        for (found, (times, values)) in samples_by_series(&batches(&series), series.len()).iter().zip(&series) {
            prop_assert_eq!((&found.ts, bits(&found.values)), (times, bits(values)));
        }
    }

    #[test]
    fn damaged_batches_never_panic(series in series(), changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let mut bytes = batches(&[series])[0].to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        let _ = Batch::read(&bytes).and_then(|batch| batch.verify());
    }
}
