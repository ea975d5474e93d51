//! The ledger: a small file that remembers how far the log was once synced.
//!
//! RocksDB's point-in-time recovery stops silently at a damaged record, which also drops the acknowledged ones behind it. A log that ends
//! before the ledger's number has lost acknowledged records, and none of the replicas it held then may vote: see [`super::loss`].
//!
//! Form: `magic [8] | sequence number u64le | crc32c u32le`. The first is written beside and renamed, synced with its directory. Later ones
//! overwrite it: they lie within one sector, which a disk writes whole or not at all, as PostgreSQL trusts for `pg_control`.

use crate::error::OpenError;
use parking_lot::{Condvar, Mutex};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

const FILE: &str = "LEDGER";
const MAGIC: &[u8; 8] = b"FLOTLEDG";
const LENGTH: usize = 20;
const INTERVAL: Duration = Duration::from_millis(100);

/// Reads the ledger of `directory`; `None` if there is none.
pub(super) fn read(directory: &Path) -> Result<Option<u64>, OpenError> {
    let path = directory.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(OpenError::File { path, source }),
    };
    parse(&bytes).map(Some).map_err(|reason| OpenError::LedgerDamaged { path, reason })
}

fn parse(bytes: &[u8]) -> Result<u64, &'static str> {
    let bytes: &[u8; LENGTH] = bytes.try_into().map_err(|_| "wrong length")?;
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or("wrong length")?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return Err("checksum differs");
    }
    let number = body.strip_prefix(MAGIC).ok_or("wrong magic")?;
    let number: [u8; 8] = number.try_into().map_err(|_| "wrong length")?;
    Ok(u64::from_le_bytes(number))
}

/// Replaces the ledger, durably.
pub(super) fn write(directory: &Path, sequence: u64) -> io::Result<()> {
    // A new file costs two syncs, and a discard where the file system trims: the log's own syncs would wait behind them ten times a second.
    match File::options().write(true).open(directory.join(FILE)) {
        Ok(file) if file.metadata()?.len() == LENGTH as u64 => overwrite(&file, sequence),
        _ => atomic_file::replace(&directory.join(FILE), &encode(sequence)),
    }
}

fn overwrite(file: &File, sequence: u64) -> io::Result<()> {
    file.write_all_at(&encode(sequence), 0)?;
    file.sync_data()
}

fn encode(sequence: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(LENGTH);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&sequence.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

#[derive(Debug, Default)]
struct State {
    synced: u64,
    written: u64,
    stopped: bool,
    failed: Option<io::ErrorKind>,
}

/// Keeps the ledger behind the log by at most [`INTERVAL`] and one write, beside the writer thread.
#[derive(Debug)]
pub(super) struct Ledger {
    shared: Arc<(Mutex<State>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

impl Ledger {
    /// Starts from `sequence`, which the ledger holds already. The file stays open, so updates need no free file descriptor.
    pub(super) fn start(directory: PathBuf, sequence: u64) -> io::Result<Self> {
        let file = File::options().write(true).open(directory.join(FILE))?;
        let shared = Arc::new((Mutex::new(State { synced: sequence, written: sequence, ..State::default() }), Condvar::new()));
        #[allow(clippy::disallowed_methods, reason = "a thread that blocks; no simulation keeps a ledger")]
        let thread = std::thread::Builder::new().name("raft-ledger".to_owned()).spawn({
            let shared = Arc::clone(&shared);
            move || run(&file, &shared)
        })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Takes note that everything up to `sequence` is synced.
    ///
    /// # Errors
    /// An earlier write of the ledger failed.
    pub(super) fn synced(&self, sequence: u64) -> io::Result<()> {
        let (state, changed) = &*self.shared;
        let mut state = state.lock();
        if let Some(kind) = state.failed {
            return Err(io::Error::new(kind, "the ledger could not be written"));
        }
        // With something to write already, the thread is at it or waits for its interval to end.
        if state.synced == state.written {
            changed.notify_one();
        }
        state.synced = state.synced.max(sequence);
        Ok(())
    }
}

impl Ledger {
    /// The number that is synced at least.
    pub(super) fn number(&self) -> u64 {
        self.shared.0.lock().synced
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        let (state, changed) = &*self.shared;
        state.lock().stopped = true;
        changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(file: &File, shared: &(Mutex<State>, Condvar)) {
    let (state, changed) = shared;
    let mut guard = state.lock();
    loop {
        while guard.synced == guard.written && !guard.stopped {
            changed.wait(&mut guard);
        }
        if guard.synced == guard.written {
            return;
        }
        let sequence = guard.synced;
        match parking_lot::MutexGuard::unlocked(&mut guard, || overwrite(file, sequence)) {
            Ok(()) => guard.written = sequence,
            Err(error) => {
                guard.failed = Some(error.kind());
                return;
            }
        }
        if !guard.stopped {
            changed.wait_while_for(&mut guard, |state| !state.stopped, INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_ledger_that_was_changed_cut_or_made_up_is_refused(
            sequence: u64,
            (at, flip) in (any::<prop::sample::Index>(), 1u8..),
            mut made_up in vec(any::<u8>(), 0..2 * LENGTH),
        ) {
            let mut bytes = encode(sequence);
            prop_assert_eq!(parse(&bytes), Ok(sequence));
            let at = at.index(bytes.len());
            prop_assert!(parse(&bytes[..at]).is_err());
            bytes[at] ^= flip;
            prop_assert!(parse(&bytes).is_err());
            prop_assert!(parse(&made_up).is_err());
            // Under a right checksum too: it lacks the magic.
            made_up.resize(LENGTH - 4, 0);
            made_up.extend(crc32c::crc32c(&made_up).to_le_bytes());
            prop_assert_eq!(parse(&made_up), Err("wrong magic"));
        }
    }

    #[test]
    fn number_comes_back_and_a_flipped_bit_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()).unwrap(), None);
        write(directory.path(), 77).unwrap();
        assert_eq!(read(directory.path()).unwrap(), Some(77));
        let path = directory.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[9] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(matches!(read(directory.path()), Err(OpenError::LedgerDamaged { reason: "checksum differs", .. })));
    }

    #[test]
    fn a_ledger_stays_the_same_file_unless_its_length_is_wrong() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        write(directory.path(), 1).unwrap();
        fs::hard_link(directory.path().join(FILE), &link).unwrap();
        write(directory.path(), 2).unwrap();
        assert_eq!(parse(&fs::read(&link).unwrap()), Ok(2));
        fs::write(&link, [0; 2 * LENGTH]).unwrap();
        write(directory.path(), 3).unwrap();
        assert_eq!(read(directory.path()).unwrap(), Some(3));
    }

    #[test]
    fn a_running_ledger_does_not_open_its_file_again() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), 0).unwrap();
        let ledger = Ledger::start(directory.path().to_owned(), 0).unwrap();
        let moved = directory.path().join("moved");
        fs::rename(directory.path().join(FILE), &moved).unwrap();
        ledger.synced(7).unwrap();
        drop(ledger);
        assert_eq!(parse(&fs::read(moved).unwrap()), Ok(7));
    }

    #[test]
    fn last_number_is_on_disk_once_the_ledger_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), 0).unwrap();
        let ledger = Ledger::start(directory.path().to_owned(), 0).unwrap();
        for number in 1..=50 {
            ledger.synced(number).unwrap();
        }
        drop(ledger);
        assert_eq!(read(directory.path()).unwrap(), Some(50));
    }
}
