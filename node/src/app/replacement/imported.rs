//! Remembers which parts of the data directory of Prometheus have been imported.

use file_tools::DataDirectory;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

/// The file in the node's data directory. Its first line is the retention in milliseconds. The others name what was imported with it.
const FILE: &str = "imported-blocks";
/// The line with which version 0.3.0 noted that it had left a write-ahead log behind.
const SKIPPED_HEAD: &str = "wal";

/// A part of the data directory that is imported by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirectoryPart {
    Head,
    Blocks,
}

/// How an import has ended that read all of its part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(super) enum ImportOutcome {
    Complete,
    /// Samples within the retention were damaged, refused or left behind.
    Incomplete,
}

impl DirectoryPart {
    /// In the order of the import.
    pub(super) const ALL: [Self; 2] = [Self::Head, Self::Blocks];

    /// The value for `tool import --only`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Head => "head",
            Self::Blocks => "blocks",
        }
    }

    /// The line that stands for [`ImportOutcome::Incomplete`].
    fn loss_line(self) -> &'static str {
        match self {
            Self::Head => "incomplete-head",
            Self::Blocks => "incomplete",
        }
    }
}

impl fmt::Display for DirectoryPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Head => "the write-ahead log",
            Self::Blocks => "the blocks",
        })
    }
}

/// What the data directory of Prometheus has, and what of it has been imported.
#[derive(Debug)]
pub(super) struct Imported {
    path: PathBuf,
    retention_ms: Option<i64>,
    lines: BTreeSet<String>,
    /// A name that changes with the content of the head, unless there is none.
    head: Option<String>,
    blocks: Vec<String>,
}

impl Imported {
    pub(super) fn read(tsdb_path: &Path, data: &Path) -> io::Result<Self> {
        let listed = match DataDirectory::list(tsdb_path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => DataDirectory::default(),
            listed => listed?,
        };
        let head = listed.head_fingerprint.map(|fingerprint| format!("head-{fingerprint:08x}"));

        let path = data.join(FILE);
        let text = fs::read_to_string(&path).unwrap_or_default();
        let retention_ms = text.lines().next().and_then(|line| line.parse().ok());
        let lines = text.lines().skip(1).map(str::to_owned).collect();
        let mut imported = Self { path, retention_ms, lines, head, blocks: listed.blocks };
        // Unless Prometheus has run since, an upgrade imports nothing, because that would bring back deleted series.
        if imported.lines.remove(SKIPPED_HEAD) && !imported.is_due(DirectoryPart::Blocks) {
            imported.lines.extend(imported.head.clone());
        }
        Ok(imported)
    }

    fn names(&self, part: DirectoryPart) -> &[String] {
        match part {
            DirectoryPart::Head => self.head.as_slice(),
            DirectoryPart::Blocks => &self.blocks,
        }
    }

    /// Whether the part has something that has not been imported.
    pub(super) fn is_due(&self, part: DirectoryPart) -> bool {
        self.names(part).iter().any(|name| !self.lines.contains(name))
    }

    /// Returns the time range of the blocks that have not been imported, up to `now_ms`. The import reports the unreadable ones.
    pub(super) fn range_of_due_blocks(&self, tsdb_path: &Path, now_ms: i64) -> Option<Range<i64>> {
        let due = self.blocks.iter().filter(|name| !self.lines.contains(*name));
        let metas = due.filter_map(|name| file_tools::BlockMeta::read(&tsdb_path.join(name)).ok());
        metas.map(|meta| meta.min_time..meta.max_time.min(now_ms)).reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))
    }

    /// A longer retention makes everything due again, because the shorter one may have refused samples.
    pub(super) fn set_retention(&mut self, retention_ms: i64) {
        if self.retention_ms.replace(retention_ms).is_some_and(|before_ms| before_ms < retention_ms) {
            self.lines.clear();
        }
    }

    /// Notes the end of an import. The file is not synced: losing it only repeats the import.
    pub(super) fn record(&mut self, part: DirectoryPart, outcome: ImportOutcome) -> io::Result<()> {
        self.lines.extend(self.names(part).to_vec());
        self.lines.remove(part.loss_line());
        self.lines.extend((outcome == ImportOutcome::Incomplete).then(|| part.loss_line().to_owned()));
        let lines = Vec::from_iter(self.lines.iter().map(String::as_str));
        let text = format!("{}\n{}", self.retention_ms.unwrap_or_default(), lines.join("\n"));
        atomic_file::replace_unsynced(&self.path, text.as_bytes())
    }

    /// Whether the import of a part that is still there was incomplete.
    pub(super) fn has_loss(&self) -> bool {
        DirectoryPart::ALL.into_iter().any(|part| self.lines.contains(part.loss_line()) && !self.names(part).is_empty())
    }

    pub(super) fn into_path(self) -> PathBuf {
        self.path
    }
}

#[cfg(test)]
mod tests {
    use super::DirectoryPart::{Blocks, Head};
    use super::*;

    const BLOCK: &str = "01ARZ3NDEKTSV4RRFFQ69G5FAV";

    fn data_directory() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        [BLOCK, "wal"].iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
        fs::write(dir.path().join("wal/00000000"), "first").unwrap();
        dir
    }

    fn start(dir: &Path, retention_ms: i64) -> Imported {
        let mut imported = Imported::read(dir, dir).unwrap();
        imported.set_retention(retention_ms);
        imported
    }

    fn due(imported: &Imported) -> [bool; 2] {
        [Head, Blocks].map(|part| imported.is_due(part))
    }

    #[test]
    fn a_restart_imports_exactly_what_is_left_or_has_changed() {
        let dir = data_directory();
        for retention_ms in [10, 20] {
            assert_eq!(due(&start(dir.path(), retention_ms)), [true, true]);
            start(dir.path(), retention_ms).record(Head, ImportOutcome::Incomplete).unwrap();
            assert_eq!(due(&start(dir.path(), retention_ms)), [false, true]);
            start(dir.path(), retention_ms).record(Blocks, ImportOutcome::Complete).unwrap();
            assert_eq!(due(&start(dir.path(), retention_ms)), [false, false]);
            assert!(start(dir.path(), retention_ms).has_loss());
        }
        fs::write(dir.path().join("wal/00000000"), "other").unwrap();
        assert_eq!(due(&start(dir.path(), 5)), [true, false]);
        fs::remove_dir_all(dir.path().join("wal")).unwrap();
        assert!(!start(dir.path(), 5).has_loss());
    }

    #[test]
    fn the_log_that_an_earlier_version_skipped_is_imported_only_with_new_blocks() {
        let dir = data_directory();
        fs::write(dir.path().join(FILE), format!("10\n{BLOCK}\nwal\nincomplete")).unwrap();
        assert_eq!(due(&start(dir.path(), 10)), [false, false]);
        assert!(start(dir.path(), 10).has_loss());
        fs::write(dir.path().join(FILE), "10\nwal").unwrap();
        assert_eq!(due(&start(dir.path(), 10)), [true, true]);
    }
}
