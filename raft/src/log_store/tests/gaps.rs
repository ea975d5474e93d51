//! Logs from which entries are missing, or in which they cannot be decoded.

use super::*;
use crate::error::{Halt, halt_of, is_missing_key};
use crate::types::point_of;
use std::io;

/// Stores one entry per element of `terms`, from index 0 on, except at the indexes in `missing`.
fn stored(terms: &[u64], missing: &[u64]) -> Arc<dyn LogEngine> {
    let codec = Codec { seal: Seal::identity(), shard: REPLICA.0, replica: REPLICA.1 };
    let put = |(index, term): (u64, &u64)| LogOp::PutEntry {
        replica: REPLICA.1,
        index,
        value: codec.encode_entry(&entry(*term, index, b"v")).unwrap(),
    };
    let engine: Arc<dyn LogEngine> = MemoryEngine::new();
    engine.write(&(0..).zip(terms).filter(|(index, _)| !missing.contains(index)).map(put).collect::<Vec<_>>(), true).unwrap();
    engine
}

/// Opens the log as a group does and returns its entries and its purge point.
async fn reopen(engine: &Arc<dyn LogEngine>, checkpoint: Option<LogId>) -> io::Result<(Vec<u64>, Option<LogId>)> {
    let mut store = open(engine, 0).store;
    if let Some(checkpoint) = checkpoint {
        store.follow_checkpoint(point_of(checkpoint))?;
    }
    store.verify()?;
    store.log.settle().await?;
    Ok((indices(&mut store).await, store.log.purged()))
}

#[tokio::test]
async fn a_gap_that_the_checkpoint_covers_is_purged_and_later_entries_stay() {
    let checkpoint = Some(id(3, 3));
    for missing in [&[0][..], &[1], &[1, 2], &[0, 2], &[3], &[0, 1, 2, 3]] {
        let engine = stored(&[1, 2, 3, 3, 3, 4], missing);
        for start in ["first", "second"] {
            assert_eq!(reopen(&engine, checkpoint).await.unwrap(), (vec![4, 5], checkpoint), "{missing:?}, {start} start");
        }
    }
}

#[tokio::test]
async fn a_complete_log_is_kept_for_lagging_followers() {
    assert_eq!(reopen(&stored(&[1, 3, 3, 3], &[]), Some(id(3, 2))).await.unwrap(), (vec![0, 1, 2, 3], None));
}

#[tokio::test]
async fn entries_of_an_earlier_leader_after_a_gap_at_the_checkpoint_are_truncated() {
    let checkpoint = Some(id(3, 2));
    assert_eq!(reopen(&stored(&[1, 1, 2, 2, 2], &[1, 2]), checkpoint).await.unwrap(), (vec![], checkpoint));
}

#[tokio::test]
async fn a_gap_after_the_checkpoint_is_damage_and_changes_nothing() {
    for (checkpoint, missing) in [(Some(id(3, 1)), [0, 3]), (None, [3, 4])] {
        let engine = stored(&[3; 6], &missing);
        let error = reopen(&engine, checkpoint).await.unwrap_err();
        assert_eq!((halt_of(&error), error.to_string()), (Some(Halt::Damage), "entry 3 is missing from the log".to_owned()));
        assert_eq!(engine.state(REPLICA.1, StateTag::Purged).unwrap(), None);
    }
}

#[tokio::test]
async fn a_truncated_entry_is_damage_and_a_newer_format_is_not() {
    let replaced = |index, change: fn(&mut Vec<u8>)| {
        let engine = stored(&[3; 6], &[]);
        let mut value = engine.entries(REPLICA.1, index, index + 1, 0).unwrap()[0].1.to_vec();
        change(&mut value);
        engine.write(&[LogOp::PutEntry { replica: REPLICA.1, index, value: value.into() }], true).unwrap();
        engine
    };
    let checkpoint = Some(id(3, 2));
    let halt = async |engine| reopen(&engine, checkpoint).await.err().as_ref().and_then(halt_of);
    assert_eq!(halt(replaced(4, |value| value.truncate(5))).await, Some(Halt::Damage));
    assert_eq!(reopen(&replaced(1, |value| value.truncate(5)), checkpoint).await.unwrap(), (vec![3, 4, 5], checkpoint));
    for index in [1, 4] {
        assert_eq!(halt(replaced(index, |value| value[1] = 99)).await, Some(Halt::UnknownFormat), "entry {index}");
    }
}

#[test]
fn a_missing_key_is_not_damage() {
    let error = io::Error::from(CodecError::Open(model::seal::OpenError::NoBoot(7)));
    assert_eq!((halt_of(&error), is_missing_key(&error)), (None, true));
}

#[test]
fn a_purge_is_synced_even_if_its_caller_does_not_ask() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
    engine.write(&[LogOp::PutEntry { replica: REPLICA.1, index: 0, value: Bytes::from_static(b"v") }], false).unwrap();
    assert!(engine.synced() < engine.reaches());
    engine.write(&[LogOp::Purge { replica: REPLICA.1, index: 0 }], false).unwrap();
    assert_eq!(engine.synced(), engine.reaches());
}
