//! The entries for HA deduplication that are written from feature level 11 on.
//!
//! ```text
//! InheritElections:   time i64 | cluster | elections n, (length n | election)*      (see `state::elections::inherit`)
//! SetHaKeepUnmatched: is enabled u8
//! FollowElection:     time i64 | cluster | replica                                 (from feature level 13 on)
//! ```

use super::{Kind, Twin, begin};
use crate::error::Corruption;
use crate::state::InheritedElection;
use crate::wire::{Reader, put_bytes, put_varint};
use bytes::Bytes;
use model::Timestamp;

/// The elections of one HA cluster in other shards, in the order of preference.
#[derive(Debug)]
pub(crate) struct InheritElections<'a> {
    /// The time by which replicas count as silent. It does not advance entry time.
    pub(crate) time_ms: Timestamp,
    pub(crate) cluster: &'a str,
    pub(crate) elections: Vec<InheritedElection>,
}

impl<'a> InheritElections<'a> {
    pub(super) fn read(r: &mut Reader<'a>) -> Result<Self, Corruption> {
        let time_ms = i64::from_le_bytes(r.array()?);
        let cluster = r.text()?;
        let count = r.count(1)?;
        let elections = (0..count).map(|_| InheritedElection::decode(r.bytes()?)).collect::<Result<_, _>>()?;
        Ok(Self { time_ms, cluster, elections })
    }
}

/// Encodes the entry that offers a shard the results of [`Shard::election`](crate::Shard::election) in other shards.
///
/// # Errors
/// One of the elections is malformed.
pub fn inherit_elections(time_ms: Timestamp, cluster: &str, elections: &[Bytes]) -> Result<Bytes, Corruption> {
    let mut out = begin(Kind::InheritElections);
    out.extend_from_slice(&time_ms.to_le_bytes());
    put_bytes(&mut out, cluster.as_bytes());
    put_varint(&mut out, elections.len() as u64);
    for election in elections {
        InheritedElection::decode(election)?;
        put_bytes(&mut out, election);
    }
    Ok(out.into())
}

/// Encodes the entry that elects a replica because another shard has.
pub(crate) fn follow_election(time_ms: Timestamp, twin: Twin<'_>) -> Bytes {
    let mut out = begin(Kind::FollowElection);
    out.extend_from_slice(&time_ms.to_le_bytes());
    put_bytes(&mut out, twin.cluster.as_bytes());
    put_bytes(&mut out, twin.replica.as_bytes());
    out.into()
}

/// Encodes the entry that decides whether a shard stores series that the elected HA replica does not send.
#[must_use]
pub fn set_ha_keep_unmatched(is_enabled: bool) -> Bytes {
    let mut out = begin(Kind::SetHaKeepUnmatched);
    out.push(u8::from(is_enabled));
    out.into()
}

pub(super) fn read_keep_unmatched(r: &mut Reader<'_>) -> Result<bool, Corruption> {
    match r.u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(Corruption::new("flag of ha_keep_unmatched")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;
    use proptest::prelude::*;

    #[test]
    fn a_followed_election_has_golden_bytes() {
        assert_eq!(follow_election(258, Twin { cluster: "c", replica: "r1" })[..], [2, 40, 2, 1, 0, 0, 0, 0, 0, 0, 1, b'c', 2, b'r', b'1']);
    }

    proptest! {
        #[test]
        fn a_followed_election_survives_its_encoding(at_ms: i64, cluster: String, replica: String) {
            let written = Twin { cluster: &cluster, replica: &replica };
            let bytes = follow_election(at_ms, written);
            let is_same = matches!(Entry::decode(&bytes), Ok(Entry::FollowElection { time_ms, twin }) if (time_ms, twin) == (at_ms, written));
            prop_assert!(is_same);
        }
    }
}
