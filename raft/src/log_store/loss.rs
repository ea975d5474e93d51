//! What a log is known to have lost, remembered for as long as the log lives.
//!
//! The ledger can tell only once that the log ended too early: what is written afterwards moves the log's end past its number. So the
//! loss is noted in a file of its own before anything else is written.
//!
//! Form: `magic [8] | latest u64le | ledger u64le | replica u64le… | crc32c u32le`.

use crate::error::OpenError;
use model::ReplicaId;
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

const FILE: &str = "LOSS";
const MAGIC: &[u8; 8] = b"FLOTLOSS";

/// Acknowledged records that a log no longer holds. Which replicas they belonged to cannot be told, so all that were here are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLoss {
    /// Last number found, as [`super::LogEngine::synced`] counts.
    pub latest: u64,
    /// Last number known to have been synced.
    pub ledger: u64,
    /// The replicas of which something was found. One whose every record was lost is not among them.
    pub replicas: BTreeSet<ReplicaId>,
}

/// The loss noted in `directory`, if any.
pub(super) fn read(directory: &Path) -> Result<Option<LogLoss>, OpenError> {
    let path = directory.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => parse(&bytes).map(Some).ok_or(OpenError::LossDamaged { path }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(OpenError::File { path, source }),
    }
}

fn parse(bytes: &[u8]) -> Option<LogLoss> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return None;
    }
    let (words, []) = body.strip_prefix(MAGIC)?.as_chunks::<8>() else { return None };
    let mut words = words.iter().copied().map(u64::from_le_bytes);
    Some(LogLoss { latest: words.next()?, ledger: words.next()?, replicas: words.map(ReplicaId).collect() })
}

/// Notes a loss beside those noted before, durably.
pub(super) fn note(directory: &Path, former: Option<LogLoss>, mut loss: LogLoss) -> io::Result<LogLoss> {
    loss.replicas.extend(former.into_iter().flat_map(|former| former.replicas));
    atomic_file::replace(&directory.join(FILE), &encode(&loss))?;
    Ok(loss)
}

fn encode(loss: &LogLoss) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    let words = [loss.latest, loss.ledger].into_iter().chain(loss.replicas.iter().map(|replica| replica.0));
    bytes.extend(words.flat_map(u64::to_le_bytes));
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_loss_that_was_changed_or_cut_is_refused_and_none_is_made_up(
            (latest, ledger, replicas) in (any::<u64>(), any::<u64>(), btree_set(any::<u64>(), 0..9)),
            (at, flip) in (any::<prop::sample::Index>(), 1u8..),
            made_up in vec(any::<u8>(), 0..60),
        ) {
            let loss = LogLoss { latest, ledger, replicas: replicas.into_iter().map(ReplicaId).collect() };
            let mut bytes = encode(&loss);
            prop_assert_eq!(parse(&bytes), Some(loss));
            let at = at.index(bytes.len());
            prop_assert_eq!(parse(&bytes[..at]), None);
            bytes[at] ^= flip;
            prop_assert_eq!(parse(&bytes), None);
            prop_assert_eq!(parse(&made_up), None);
            // Behind the magic and under a right checksum whole words are a loss, and nothing else is.
            let mut bytes: Vec<u8> = MAGIC.iter().chain(&made_up).copied().collect();
            bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
            let is_loss = made_up.len() >= 16 && made_up.len().is_multiple_of(8);
            prop_assert_eq!(parse(&bytes).is_some(), is_loss);
        }
    }

    #[test]
    fn losses_add_up_and_a_flipped_bit_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()).unwrap(), None);
        let first = LogLoss { latest: 5, ledger: 9, replicas: [ReplicaId(1), ReplicaId(1024)].into() };
        assert_eq!(note(directory.path(), None, first.clone()).unwrap(), first);
        assert_eq!(read(directory.path()).unwrap(), Some(first.clone()));
        let second = LogLoss { latest: 20, ledger: 21, replicas: [ReplicaId(1025)].into() };
        note(directory.path(), Some(first), second).unwrap();
        let both = LogLoss { latest: 20, ledger: 21, replicas: [ReplicaId(1), ReplicaId(1024), ReplicaId(1025)].into() };
        assert_eq!(read(directory.path()).unwrap(), Some(both));
        let path = directory.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[20] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(matches!(read(directory.path()), Err(OpenError::LossDamaged { .. })));
    }
}
