//! The gaps that HA failovers have left in series, and that the deposed replicas may fill (`invariants.md` C10). Empty before version 6 of
//! the write rules.
//!
//! ```text
//! record:   0 | cluster | until_ms zigzag | has deposed u8 | deposed u64?
//!           1 | gaps n | (series ID n | until_ms - before_ms zigzag | before_ms - after_ms zigzag)*     (of the last handover)
//! ```

use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A handover takes about 40 bytes for each series of its cluster. Beyond this number, the oldest one ends.
const PER_CLUSTER_MAX: usize = 4;
/// The gaps in one record of a checkpoint.
const RECORD_GAPS: usize = 4096;

/// The time between two samples of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeriesGap {
    /// The last sample before it, or [`Self::NO_SAMPLE_MS`].
    pub(crate) after_ms: Timestamp,
    /// The first sample of the successor.
    pub(crate) before_ms: Timestamp,
}

impl SeriesGap {
    /// Earlier than any sample.
    pub(crate) const NO_SAMPLE_MS: Timestamp = -1;
}

/// One change of the elected replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Handover {
    cluster: Box<str>,
    /// The hash of the replica's name. `None` stands for any standby, in a shard that has inherited the successor.
    deposed: Option<u64>,
    /// The time of the failover. Up to it, the deposed replica continues the series that the successor has not written.
    pub(crate) until_ms: Timestamp,
    /// By the ID of each series that the successor has written. Copied on the first change after a checkpoint froze it.
    pub(crate) gaps: Arc<BTreeMap<u32, SeriesGap>>,
}

/// The indexes of some handovers of one cluster, newest first.
pub(crate) type HandoverIndexes = [Option<usize>; PER_CLUSTER_MAX];

/// The handovers of a shard, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Handovers(pub(crate) Vec<Handover>);

impl Handovers {
    /// Begins a handover in a shard that has so many `elections`.
    pub(crate) fn open(&mut self, cluster: &str, deposed: Option<u64>, until_ms: Timestamp, elections: usize) {
        let handovers_max = PER_CLUSTER_MAX * elections.max(super::elections::CLUSTERS_MAX);
        let of_cluster = self.0.iter().enumerate().filter(|(_, handover)| *handover.cluster == *cluster);
        let oldest = of_cluster.map(|(at, _)| at).nth_back(PER_CLUSTER_MAX - 1);
        if let Some(at) = oldest.or((self.0.len() >= handovers_max).then_some(0)) {
            self.0.remove(at);
        }
        self.0.push(Handover { cluster: cluster.into(), deposed, until_ms, gaps: Arc::default() });
    }

    /// The index of the handover to the elected replica of `cluster`.
    pub(crate) fn latest(&self, cluster: &str) -> Option<usize> {
        self.0.iter().rposition(|handover| *handover.cluster == *cluster)
    }

    /// The handovers whose gaps `replica` may fill.
    pub(crate) fn deposing(&self, cluster: &str, replica: u64) -> HandoverIndexes {
        let deposes = |handover: &Handover| *handover.cluster == *cluster && handover.deposed.is_none_or(|deposed| deposed == replica);
        let mut indexes = (0..self.0.len()).rev().filter(|at| deposes(&self.0[*at]));
        std::array::from_fn(|_| indexes.next())
    }

    /// Ends the handovers from before `oldest_ms`.
    pub(crate) fn expire(&mut self, oldest_ms: Timestamp) {
        self.0.retain(|handover| handover.until_ms >= oldest_ms);
    }

    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        self.0.retain(|handover| handover.until_ms <= now_ms);
    }

    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        for Handover { cluster, deposed, until_ms, gaps } in &self.0 {
            let mut out = vec![0];
            put_bytes(&mut out, cluster.as_bytes());
            put_zigzag(&mut out, *until_ms);
            out.push(u8::from(deposed.is_some()));
            out.extend(deposed.iter().flat_map(|deposed| deposed.to_le_bytes()));
            record(&out);
            let mut gaps = gaps.iter();
            while gaps.len() > 0 {
                out = vec![1];
                put_varint(&mut out, gaps.len().min(RECORD_GAPS) as u64);
                for (sid, gap) in gaps.by_ref().take(RECORD_GAPS) {
                    put_varint(&mut out, u64::from(*sid));
                    put_zigzag(&mut out, until_ms.wrapping_sub(gap.before_ms));
                    put_zigzag(&mut out, gap.before_ms.wrapping_sub(gap.after_ms));
                }
                record(&out);
            }
        }
    }

    /// Reads one record of [`Handovers::write`].
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        match (r.u8()?, self.0.last_mut()) {
            (0, _) => {
                let cluster = r.text()?.into();
                let until_ms = r.zigzag()?;
                let deposed = if r.u8()? == 0 { None } else { Some(r.u64_le()?) };
                self.0.push(Handover { cluster, deposed, until_ms, gaps: Arc::default() });
            }
            (1, Some(handover)) => {
                let gaps = Arc::make_mut(&mut handover.gaps);
                for _ in 0..r.count(3)? {
                    let sid = r.varint_u32()?;
                    let before_ms = handover.until_ms.wrapping_sub(r.zigzag()?);
                    gaps.insert(sid, SeriesGap { after_ms: before_ms.wrapping_sub(r.zigzag()?), before_ms });
                }
            }
            _ => return Err(Corruption::new("record of an HA handover")),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn records(handovers: &Handovers) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        handovers.write(|record| records.push(record.to_vec()));
        records
    }

    #[test]
    fn the_format_is_frozen() {
        let mut handovers = Handovers::default();
        handovers.open("eu", Some(7), 50, 1);
        Arc::make_mut(&mut handovers.0[0].gaps).insert(9, SeriesGap { after_ms: 40, before_ms: 52 });
        assert_eq!(records(&handovers), [&b"\x00\x02eu\x64\x01\x07\0\0\0\0\0\0\0"[..], &[1, 1, 9, 3, 24]]);
    }

    #[test]
    fn c16_a_cluster_keeps_its_last_four_handovers_until_they_expire() {
        let mut handovers = Handovers::default();
        for (cluster, replica) in [("us", 0), ("eu", 1), ("eu", 2), ("eu", 3), ("eu", 4), ("eu", 3)] {
            handovers.open(cluster, Some(replica), replica.cast_signed(), 2);
        }
        assert_eq!([1, 3].map(|replica| handovers.deposing("eu", replica)), [[None; 4], [Some(4), Some(2), None, None]]);
        handovers.expire(3);
        assert_eq!(["us", "eu"].map(|cluster| handovers.latest(cluster)), [None, Some(2)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn handovers_round_trip(deposed: Option<u64>, until_ms: i64, after_ms: i64, before_ms: i64, series in 0..10_000u32) {
            let mut handovers = Handovers::default();
            handovers.open("us", None, 0, 2);
            handovers.open("eu", deposed, until_ms, 2);
            handovers.0[1].gaps = Arc::new((0..series).map(|sid| (sid, SeriesGap { after_ms, before_ms })).collect());
            let mut read = Handovers::default();
            records(&handovers).iter().for_each(|record| read.read(&mut Reader::new(record)).unwrap());
            prop_assert_eq!(read, handovers);
        }
    }
}
