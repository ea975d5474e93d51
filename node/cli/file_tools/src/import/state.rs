//! The file from which an interrupted import resumes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use model::Labels;
use serde::{Deserialize, Serialize};

use super::Summary;

/// The order of series within a day: by the external labels of their block, then by their own labels.
pub(super) type SeriesKey = [Labels; 2];

/// Everything before this position, by day and then by source, has been acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Position {
    pub(super) source: usize,
    pub(super) day: i64,
    /// The last series of that day that is complete.
    pub(super) after: Option<SeriesKey>,
}

impl Position {
    pub(super) const START: Self = Self { source: 0, day: i64::MIN, after: None };
}

#[derive(Serialize, Deserialize)]
struct Saved {
    source: usize,
    day: i64,
    after: Option<[BTreeMap<String, String>; 2]>,
    summary: Summary,
}

/// The state of one import, in a file that is named after its fingerprint.
#[derive(Debug)]
pub(super) struct StateFile {
    pub(super) path: PathBuf,
}

impl StateFile {
    pub(super) fn new(directory: Option<&Path>, fingerprint: u64) -> Self {
        let default = || std::env::home_dir().unwrap_or_default().join(".local/state/flotilla");
        Self { path: directory.map_or_else(default, Path::to_owned).join(format!("import-{fingerprint:016x}.json")) }
    }

    /// Returns `None` if the file is absent or unreadable. The import then starts over.
    pub(super) fn load(&self) -> Option<(Position, Summary)> {
        let Saved { source, day, after, summary } = serde_json::from_slice(&fs::read(&self.path).ok()?).ok()?;
        let labels = |pairs: BTreeMap<String, String>| Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value)));
        Some((Position { source, day, after: after.map(|key| key.map(labels)) }, summary))
    }

    /// Replaces the file atomically. It is not synced: losing it only repeats work.
    pub(super) fn save(&self, position: Position, summary: &Summary) -> io::Result<()> {
        let pairs = |labels: Labels| labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let Position { source, day, after } = position;
        let saved = Saved { source, day, after: after.map(|key| key.map(pairs)), summary: summary.clone() };
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        atomic_file::replace_unsynced(&self.path, &serde_json::to_vec(&saved)?)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        if self.path.exists() { fs::remove_file(&self.path) } else { Ok(()) }
    }
}
