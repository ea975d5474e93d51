//! Which replicas a store cannot have held before its log lost its end (`invariants.md` C12).
//!
//! Of a replica that was made after an image of the disk, the image holds nothing: it looks like a new one, and would vote as if it had
//! acknowledged nothing. Ids only grow, so the first id that was free when the loss was found tells the two apart.

use cluster::identity::replace_json;
use model::ReplicaId;
use raft::LogLoss;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

/// In the folder of the log: a log that is set aside takes it along.
const FILE: &str = "HORIZON";

#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    /// Tells one loss from the next: [`LogLoss::ledger`].
    loss: u64,
    first_new: u64,
}

/// The lowest id of a replica that is new here if nothing of it is stored.
#[derive(Debug)]
pub struct Horizon {
    folder: PathBuf,
    loss: u64,
    first_new: OnceLock<ReplicaId>,
}

impl Horizon {
    /// The horizon of the log in `folder`. After a loss it is unknown until it is [set](Self::set), and again if its file cannot be read: a
    /// later one only has more replicas replaced.
    #[must_use]
    pub fn open(folder: &Path, loss: Option<&LogLoss>) -> Self {
        let first_new = loss.map_or(Some(0), |loss| {
            let stored: Stored = serde_json::from_slice(&fs::read(folder.join(FILE)).ok()?).ok()?;
            (stored.loss == loss.ledger).then_some(stored.first_new)
        });
        let first_new = first_new.map(ReplicaId).map_or_else(OnceLock::new, OnceLock::from);
        Self { folder: folder.to_owned(), loss: loss.map_or(0, |loss| loss.ledger), first_new }
    }

    /// Makes every replica new of which nothing is stored. Only for a store that continues alone, because no other replica remembers
    /// its votes then. Blocks; durable when it returns.
    ///
    /// # Errors
    /// Its file cannot be written.
    pub fn reset(folder: &Path, loss: &LogLoss) -> io::Result<()> {
        replace_json(folder, FILE, &Stored { loss: loss.ledger, first_new: 0 })
    }

    /// Whether it is known. Until then no replica may be opened of which nothing is stored.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.first_new.get().is_some()
    }

    /// Whether no record of this replica can be among those that the log has lost.
    #[must_use]
    pub fn is_before(&self, replica: ReplicaId) -> bool {
        self.first_new.get().is_some_and(|first_new| *first_new <= replica)
    }

    /// Sets it, once, to the next free id of a meta state that was confirmed since the start. Blocks; durable when it returns.
    ///
    /// # Errors
    /// Its file cannot be written; it stays unknown.
    pub fn set(&self, first_new: ReplicaId) -> io::Result<()> {
        if !self.is_known() {
            fs::create_dir_all(&self.folder)?;
            replace_json(&self.folder, FILE, &Stored { loss: self.loss, first_new: first_new.0 })?;
            self.first_new.get_or_init(|| first_new);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_horizon_outlasts_starts_but_neither_a_further_loss_nor_damage() {
        let folder = tempfile::tempdir().unwrap();
        let after = |ledger| Horizon::open(folder.path(), Some(&LogLoss { latest: 1, ledger, replicas: BTreeSet::new() }));
        let new = |horizon: &Horizon| [1099, 1100].map(|id| horizon.is_before(ReplicaId(id)));
        assert_eq!(new(&Horizon::open(folder.path(), None)), [true, true]);

        let first = after(9);
        assert_eq!((first.is_known(), new(&first)), (false, [false, false]));
        first.set(ReplicaId(1100)).unwrap();
        first.set(ReplicaId(1200)).unwrap();
        assert_eq!((new(&first), new(&after(9))), ([false, true], [false, true]));

        assert!(!after(20).is_known());
        fs::write(folder.path().join(FILE), b"garbage").unwrap();
        assert!(!after(9).is_known());
    }
}
