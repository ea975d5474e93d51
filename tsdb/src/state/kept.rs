//! The series that a shard stores from an HA replica other than the elected one, under `ha_keep_unmatched` (`invariants.md` C10).
//!
//! From version 7 of the write rules on, a further shard of the Prometheus Operator owns its series too: see [`OperatorClaim`].

use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Beyond this number, the replica with the oldest claim loses its series. It claims them again if it still sends them.
const OWNERS_MAX: usize = 4096;
/// The series in one record of a checkpoint.
const RECORD_SERIES: usize = 4096;

/// Each kept series has one owner, because several replicas other than the elected one may send it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct KeptSeries {
    is_enabled: bool,
    /// By the hash of the replica's name, or by [`OperatorClaim::id`].
    owners: BTreeMap<u64, OwnedSeries>,
    /// The series of all owners.
    all: RoaringBitmap,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct OwnedSeries {
    sids: RoaringBitmap,
    /// Entry time of the last claim.
    claimed_ms: Timestamp,
}

/// Whose samples a series takes, as one replica sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeriesOwner {
    /// The series is not kept, and follows the election.
    Elected,
    Sender,
    Other,
}

/// Says that a series follows the election of a further shard of the Prometheus Operator, and how often that shard writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OperatorClaim {
    pub(crate) shard: u32,
    /// The interval of the series is at most two to this power, in milliseconds. So a shard has few different claims.
    interval_log2: u8,
}

impl OperatorClaim {
    /// From 16 seconds to 9 minutes.
    const INTERVALS_MS: RangeInclusive<u64> = 1 << 14..=1 << 19;
    /// Over four minutes, until the series has two samples of its owner.
    const ASSUMED_INTERVAL_MS: u64 = 1 << 18;
    const INTERVAL_BITS: u32 = 5;

    pub(crate) fn new(shard: u32, interval_ms: Option<u64>) -> Self {
        let interval_ms = interval_ms.unwrap_or(Self::ASSUMED_INTERVAL_MS).clamp(*Self::INTERVALS_MS.start(), *Self::INTERVALS_MS.end());
        Self { shard, interval_log2: interval_ms.next_power_of_two().ilog2() as u8 }
    }

    /// An upper bound of the interval.
    pub(crate) fn interval_ms(self) -> i64 {
        1 << self.interval_log2
    }

    /// Stands in for the hash of a replica, which is hardly ever as small.
    pub(crate) fn id(self) -> u64 {
        (u64::from(self.shard) << Self::INTERVAL_BITS) | u64::from(self.interval_log2)
    }

    fn from_id(id: u64) -> Option<Self> {
        Some(Self { shard: u32::try_from(id >> Self::INTERVAL_BITS).ok()?, interval_log2: (id % (1 << Self::INTERVAL_BITS)) as u8 })
    }
}

impl KeptSeries {
    /// Returns a set without series.
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    pub(crate) fn has_owner(&self, replica: u64) -> bool {
        self.owners.contains_key(&replica)
    }

    pub(crate) fn owner(&self, sid: u32, sender: u64) -> SeriesOwner {
        if !self.all.contains(sid) {
            SeriesOwner::Elected
        } else if self.owners.get(&sender).is_some_and(|owned| owned.sids.contains(sid)) {
            SeriesOwner::Sender
        } else {
            SeriesOwner::Other
        }
    }

    /// Returns the claim of a shard of the Prometheus Operator to a series.
    pub(crate) fn operator_claim(&self, sid: u32) -> Option<OperatorClaim> {
        let mut claims = self.owners.iter().map_while(|(id, owned)| Some((OperatorClaim::from_id(*id)?, owned)));
        claims.find_map(|(claim, owned)| owned.sids.contains(sid).then_some(claim))
    }

    /// Whether a single replica owns a series.
    pub(crate) fn is_of_standby(&self, sid: u32) -> bool {
        self.all.contains(sid) && self.operator_claim(sid).is_none()
    }

    /// Makes `replica` the owner of a series.
    pub(crate) fn claim(&mut self, sid: u32, replica: u64, now_ms: Timestamp) {
        self.release(sid);
        if self.owners.len() >= OWNERS_MAX && !self.has_owner(replica) {
            let oldest = self.owners.iter().min_by_key(|(_, owned)| owned.claimed_ms).map(|(oldest, _)| *oldest);
            self.all -= oldest.and_then(|oldest| self.owners.remove(&oldest)).unwrap_or_default().sids;
        }
        let owned = self.owners.entry(replica).or_default();
        owned.sids.insert(sid);
        owned.claimed_ms = now_ms;
        self.all.insert(sid);
    }

    /// Lets a series follow the election again.
    pub(crate) fn release(&mut self, sid: u32) {
        if self.all.remove(sid) {
            self.owners.retain(|_, owned| !owned.sids.remove(sid) || !owned.sids.is_empty());
        }
    }

    /// Returns a copy without some series, if it has any of them.
    pub(crate) fn without(&self, sids: &RoaringBitmap) -> Option<Self> {
        if self.all.is_disjoint(sids) {
            return None;
        }
        let mut rest = self.clone();
        rest.all -= sids;
        rest.owners.retain(|_, owned| {
            owned.sids -= sids;
            !owned.sids.is_empty()
        });
        Some(rest)
    }

    /// Writes nothing unless enabled, and otherwise `0` and then records `1 | replica u64 | claimed_ms i64 | series n, distance n*`.
    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        let Self { is_enabled, owners, all: _ } = self;
        if *is_enabled {
            record(&[0]);
        }
        for (replica, OwnedSeries { sids, claimed_ms }) in owners {
            for chunk in sids.iter().collect::<Vec<u32>>().chunks(RECORD_SERIES) {
                let mut out = [&[1][..], &replica.to_le_bytes(), &claimed_ms.to_le_bytes()].concat();
                put_varint(&mut out, chunk.len() as u64);
                let mut previous = 0;
                for sid in chunk {
                    put_varint(&mut out, u64::from(sid - previous));
                    previous = *sid;
                }
                record(&out);
            }
        }
    }

    /// Reads one record of [`KeptSeries::write`].
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        self.is_enabled = true;
        match r.u8()? {
            0 => return Ok(()),
            1 => {}
            _ => return Err(Corruption::new("kind of a record of kept series")),
        }
        let owned = self.owners.entry(r.u64_le()?).or_default();
        owned.claimed_ms = i64::from_le_bytes(r.array()?);
        let mut sid = 0u32;
        for _ in 0..r.count(1)? {
            sid = sid.checked_add(r.varint_u32()?).ok_or(Corruption::new("ID of a kept series"))?;
            owned.sids.insert(sid);
            self.all.insert(sid);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn encode(kept: &KeptSeries) -> Vec<u8> {
        let mut bytes = Vec::new();
        kept.write(|record| bytes.extend_from_slice(record));
        bytes
    }

    #[test]
    fn encoding_is_frozen() {
        let mut kept = KeptSeries::new(true);
        kept.claim(5, 9, 3);
        kept.claim(7, 9, 4);
        assert_eq!(encode(&kept), [0, 1, 9, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 2, 5, 2]);
        assert!(encode(&KeptSeries::default()).is_empty());
        assert_eq!([Some(15_000), None, Some(u64::MAX)].map(|interval_ms| OperatorClaim::new(2, interval_ms).id()), [78, 82, 83]);
    }

    #[test]
    fn c10_the_oldest_owner_makes_room() {
        let mut kept = KeptSeries::new(true);
        (0..=OWNERS_MAX as u32).for_each(|n| kept.claim(n, n.into(), n.into()));
        assert_eq!((kept.owners.len(), kept.owner(0, 0), kept.owner(1, 1)), (OWNERS_MAX, SeriesOwner::Elected, SeriesOwner::Sender));
    }

    proptest! {
        #[test]
        fn c10_a_series_has_its_last_owner_and_survives_a_checkpoint(steps in vec((0u32..12, 0u64..5), 0..40)) {
            let mut kept = KeptSeries::new(true);
            let mut model = BTreeMap::new();
            for (sid, step) in steps {
                model.remove(&sid);
                match step {
                    3 => kept.release(sid),
                    4 => kept = kept.without(&RoaringBitmap::from([sid])).unwrap_or(kept),
                    replica => {
                        kept.claim(sid, replica, sid.into());
                        model.insert(sid, replica);
                    }
                }
            }
            for sid in 0..12 {
                let expected = model.get(&sid).map_or(SeriesOwner::Elected, |owner| [SeriesOwner::Other, SeriesOwner::Sender][usize::from(*owner == 1)]);
                prop_assert_eq!(kept.owner(sid, 1), expected);
            }
            prop_assert_eq!(kept.is_empty(), model.is_empty());
            let bytes = encode(&kept);
            let mut reader = Reader::new(&bytes);
            let mut restored = KeptSeries::default();
            while !reader.rest().is_empty() {
                restored.read(&mut reader).unwrap();
            }
            prop_assert_eq!(restored, kept);
        }
    }
}
