//! Files of which RocksDB cannot read a block any more.
//!
//! Such a file must go: every compaction that meets it fails, and a failed compaction ends all writing. It can be dropped without being
//! read, as a whole, once nothing that is listed and not quarantined has keys in it. Some files cannot ([`DamagedFile::can_be_dropped`]):
//! they go only with the whole database.
//!
//! Which files are damaged is noted beside the database, so that the next start leaves their families uncompacted from the first moment on.

use super::inner::file_error;
use super::registry::NumberState;
use super::{Db, Engine};
use crate::error::StoreError;
use crate::keys::Family;
use crate::store::Day;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// The note: a line for each file, its family and its name.
const NOTE: &str = "DAMAGED";

/// Files that reads failed on, by name.
#[derive(Debug)]
pub(crate) struct DamagedFiles {
    note: PathBuf,
    files: Mutex<BTreeMap<String, Family>>,
}

impl DamagedFiles {
    /// Begins with what an earlier process noted in the database's folder.
    pub(super) fn load(folder: &Path) -> Result<Self, StoreError> {
        let note = folder.join(NOTE);
        let text = match std::fs::read_to_string(&note) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(file_error(&note))?,
        };
        let file_of = |line: &str| {
            let (family, name) = line.split_once(' ')?;
            Some((name.to_owned(), Family::ALL.into_iter().find(|known| known.name() == family)?))
        };
        Ok(Self { note, files: Mutex::new(text.lines().filter_map(file_of).collect()) })
    }

    /// Whether a file of a family is damaged.
    pub(super) fn is_any_of(&self, family: Family) -> bool {
        self.files.lock().values().any(|of| *of == family)
    }

    fn unidentified(&self, family: Family) -> Option<DamagedFile> {
        Some(DamagedFile::unidentified(family)).filter(|file| self.files.lock().contains_key(&file.name))
    }

    /// Changes the list and the note. A note that cannot be written is told: whoever reads the file next finds it again.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Family>)) -> BTreeMap<String, Family> {
        let mut files = self.files.lock();
        let before = files.clone();
        change(&mut files);
        if *files != before {
            let text: String = files.iter().map(|(name, family)| format!("{} {name}\n", family.name())).collect();
            if let Err(error) = atomic_file::replace_unsynced(&self.note, text.as_bytes()) {
                tracing::warn!(%error, "cannot record damaged files");
            }
        }
        files.clone()
    }
}

/// A file in which at least one block cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// Its name in the database's folder.
    pub name: String,
    /// Column family that it belongs to.
    pub family: Family,
    level: i32,
    /// Its first and last key.
    pub(crate) keys: (Vec<u8>, Vec<u8>),
}

impl DamagedFile {
    /// Stands for a file that RocksDB's error does not name, as with damage in its properties. It may hold any key of the family.
    fn unidentified(family: Family) -> Self {
        Self { name: format!("an unidentified {} file", family.name()), family, level: 0, keys: (vec![0; 8], vec![u8::MAX; 8]) }
    }

    /// Whether it can go alone. RocksDB drops no files of its level 0; and without its records of series a shard is none, while what they say
    /// of itself the database needs to open.
    #[must_use]
    pub fn can_be_dropped(&self) -> bool {
        self.level > 0 && matches!(self.family, Family::Chunk | Family::Index | Family::Head)
    }

    /// The first day of which parts may lie in it; none if it holds no parts.
    #[must_use]
    pub fn first_day(&self) -> Option<Day> {
        let day = self.keys.0.first_chunk::<2>().filter(|_| matches!(self.family, Family::Chunk | Family::Index))?;
        Some(Day(u16::from_be_bytes(*day)))
    }

    /// Whether parts of samples lie in it, which only another replica still has; an index is made anew from the samples.
    #[must_use]
    pub fn has_samples(&self) -> bool {
        self.family == Family::Chunk
    }

    /// Whether keys that begin with a prefix may lie in it; says yes rather than no.
    fn meets(&self, prefix: &[u8]) -> bool {
        let front = |key: &'_ [u8]| key.get(..prefix.len()).unwrap_or(key).to_vec();
        front(&self.keys.0).as_slice() <= prefix && prefix <= front(&self.keys.1).as_slice()
    }

    /// Whether keys of parts of this day and node-local number may lie in it.
    pub(crate) fn meets_day(&self, day: u16, local: u32) -> bool {
        matches!(self.family, Family::Chunk | Family::Index) && self.meets(&[&day.to_be_bytes()[..], &local.to_be_bytes()].concat())
    }

    /// Whether pages of this generation of a node-local number's checkpoints may lie in it.
    pub(crate) fn meets_pages(&self, local: u32, generation: u32) -> bool {
        self.family == Family::Head && self.meets(&[local.to_be_bytes(), generation.to_be_bytes()].concat())
    }
}

/// The file that an error of RocksDB names.
fn file_of(error: &rocksdb::Error) -> Option<String> {
    let (path, _) = error.as_ref().rsplit_once(".sst")?;
    path.rsplit(|c: char| !c.is_ascii_digit()).next().map(|number| format!("{number}.sst"))
}

impl Engine {
    /// Records the damaged file that a read of `family` has failed on. Compactions leave the family alone from now on.
    pub(super) fn note_damage(&self, family: Family, error: &StoreError) {
        let name = match error {
            StoreError::Rocks(source) if error.is_damage() => file_of(source),
            _ => return,
        };
        let (is_named, name) = (name.is_some(), name.unwrap_or_else(|| DamagedFile::unidentified(family).name));
        let is_live = || self.rocks.live_files().unwrap_or_default().iter().any(|file| file.name.trim_start_matches('/') == name);
        let is_known = self.damaged.files.lock().contains_key(&name);
        if is_known || (is_named && !is_live()) {
            return;
        }
        tracing::error!(file = name, family = family.name(), %error, "a file of the chunk database is damaged");
        self.damaged.change(|files| {
            files.insert(name, family);
        });
        self.set_compacts(family, false);
    }

    /// Reads every block of a family until one cannot be read, and takes note of its file.
    fn search(&self, family: Family, stop: &AtomicBool) -> Result<(), StoreError> {
        let mut iterator = self.iterate(family, &[], false);
        iterator.seek_to_first();
        while iterator.valid() {
            if stop.load(Ordering::Relaxed) {
                return Err(StoreError::Cancelled);
            }
            iterator.next();
        }
        // Only a complete read shows that an unidentified file is gone.
        if self.check(family, &iterator).is_ok()
            && let Some(gone) = self.damaged.unidentified(family)
        {
            self.damaged.change(|files| files.retain(|name, _| *name != gone.name));
            self.set_compacts(family, !self.damaged.is_any_of(family));
        }
        Ok(())
    }

    fn set_compacts(&self, family: Family, compacts: bool) {
        let disabled = if compacts { "false" } else { "true" };
        if let Err(error) = self.rocks.set_options_cf(self.handle(family), &[("disable_auto_compactions", disabled)]) {
            tracing::warn!(%error, family = family.name(), compacts, "compactions not changed");
        }
    }

    /// The damaged files that are still there.
    fn damaged_files(&self) -> Result<Vec<DamagedFile>, StoreError> {
        if self.damaged.files.lock().is_empty() {
            return Ok(Vec::new());
        }
        let files = self.rocks.live_files()?;
        let is_live = |name: &str| files.iter().any(|file| file.name.trim_start_matches('/') == name);
        let known = self.damaged.change(|known| known.retain(|name, of| is_live(name) || *name == DamagedFile::unidentified(*of).name));
        let damaged = files.into_iter().filter_map(|file| {
            let name = file.name.trim_start_matches('/').to_owned();
            Some(DamagedFile { family: *known.get(&name)?, name, level: file.level, keys: (file.start_key?, file.end_key?) })
        });
        Ok(damaged.chain(Family::ALL.into_iter().filter_map(|family| self.damaged.unidentified(family))).collect())
    }

    /// Drops a file unread, and with it all others that lie wholly within its keys; tells whether it is gone.
    fn drop_file(&self, file: &DamagedFile) -> Result<bool, StoreError> {
        let (first, last) = &file.keys;
        self.rocks.delete_file_in_range_cf(self.handle(file.family), first, last)?;
        let left = self.damaged_files()?;
        if !left.iter().any(|other| other.family == file.family) {
            self.set_compacts(file.family, true);
        }
        Ok(left.iter().all(|other| other.name != file.name))
    }
}

impl Db {
    /// The files that reads have failed on, here or before the last start, and that are still there.
    ///
    /// # Errors
    /// RocksDB does not tell which files there are.
    pub fn damaged_files(&self) -> Result<Vec<DamagedFile>, StoreError> {
        self.0.engine.damaged_files()
    }

    /// Reads everything that no part holds (records of series and of replicas, pages of checkpoints) to find files that cannot be read; parts
    /// are read by [`crate::Shard::scrub_next`]. Of each family it finds the first one. It also reads the families with an unidentified
    /// file, which may be gone by now. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] once `stop` is set.
    pub fn scrub_records(&self, stop: &AtomicBool) -> Result<(), StoreError> {
        let engine = &self.0.engine;
        let is_due = |family: &Family| !matches!(family, Family::Chunk | Family::Index) || engine.damaged.unidentified(*family).is_some();
        Family::ALL.into_iter().filter(is_due).try_for_each(|family| engine.search(family, stop))
    }

    /// Reads all there is, as [`Db::scrub_records`] does, to find out which file a compaction has failed on.
    ///
    /// # Errors
    /// See [`Db::scrub_records`].
    pub fn search_damage(&self, stop: &AtomicBool) -> Result<(), StoreError> {
        Family::ALL.into_iter().try_for_each(|family| self.0.engine.search(family, stop))
    }

    /// Drops, unread, the damaged files with pages of checkpoints that are in force no more: those of replicas that were given up.
    ///
    /// # Errors
    /// RocksDB failed.
    pub fn drop_damaged_pages(&self) -> Result<(), StoreError> {
        for file in self.damaged_files()?.iter().filter(|file| file.family == Family::Head && file.can_be_dropped()) {
            let is_gone = self.drop_damaged(file, &BTreeSet::new())?;
            tracing::warn!(file = file.name, is_gone, "a damaged file of checkpoints is dropped");
        }
        Ok(())
    }

    /// How often flushes and compactions have failed since the start; from the first time on RocksDB may refuse all writes.
    #[must_use]
    pub fn background_errors(&self) -> u64 {
        let errors = self.0.engine.rocks.property_int_value(rocksdb::properties::BACKGROUND_ERRORS);
        errors.ok().flatten().unwrap_or(0)
    }

    /// Has everything that can be compacted compacted, for tests.
    #[cfg(test)]
    pub(crate) fn compact_all(&self) {
        let mut options = rocksdb::CompactOptions::default();
        options.set_bottommost_level_compaction(rocksdb::BottommostLevelCompaction::Force);
        for family in Family::ALL {
            let handle = self.0.engine.handle(family);
            self.0.engine.rocks.compact_range_cf_opt(handle, None::<&[u8]>, None::<&[u8]>, &options);
        }
    }

    /// Drops a damaged file if no data has keys in it but that of `quarantined` numbers, whose owners keep everything else away from
    /// the database meanwhile; tells whether it is gone.
    ///
    /// # Errors
    /// RocksDB failed.
    pub(crate) fn drop_damaged(&self, file: &DamagedFile, quarantined: &BTreeSet<u32>) -> Result<bool, StoreError> {
        // Held to the end: no copy begins to be received meanwhile.
        let registry = self.0.registry.lock();
        let is_free = registry.all().all(|row| match row.state {
            NumberState::Doomed => true,
            NumberState::Staging => false,
            // Of data that is not open nobody knows what it lists.
            NumberState::Live => quarantined.contains(&row.local) || row.open.upgrade().is_some_and(|store| !store.lists_in(file)),
        });
        if is_free { self.0.engine.drop_file(file) } else { Ok(false) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::DbOptions;
    use crate::db::options::file_options;

    #[test]
    fn damage_anywhere_in_a_file_is_recorded_while_reads_fail() {
        let (folder, running) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
        let seal = model::seal::Seal::identity;
        let open = || Db::open(DbOptions { path: folder.path().into(), memory_bytes: 8 << 20, seal: seal(), faults: <_>::default() });
        let db = open().unwrap();
        // RocksDB opens 16 files at the start, and the others when they are first read.
        for key in 0..40 {
            let (path, mut writer) = (db.0.engine.new_file(), rocksdb::SstFileWriter::create(file_options(Family::Chunk)));
            writer.open(&path).and_then(|()| writer.put([key; 20], "value")).and_then(|()| writer.finish()).unwrap();
            db.0.engine.ingest(Family::Chunk, vec![path]).unwrap();
        }
        let files = db.0.engine.rocks.live_files().unwrap();
        drop(db);
        let mut paths = files.iter().map(|file| folder.path().join(format!("rocks{}", file.name)));
        let flip = |path: &Path, at: usize| {
            let mut bytes = std::fs::read(path).unwrap();
            bytes[at] ^= 0x10;
            std::fs::write(path, bytes).unwrap();
        };
        let is_opened_late = |path: &PathBuf| {
            flip(path, 500);
            let opened = open().is_ok();
            flip(path, 500);
            opened
        };
        let (path, mut unidentified) = (paths.find(is_opened_late).unwrap(), 0);
        for at in (0..std::fs::read(&path).unwrap().len()).step_by(11) {
            flip(&path, at);
            let db = open().unwrap();
            let failure = (0..40).find_map(|key| db.0.engine.get(Family::Chunk, &[key; 20]).err());
            let damaged = db.damaged_files().unwrap();
            assert_eq!(damaged.len(), usize::from(failure.as_ref().is_some_and(|error| !error.is_unknown_format())), "{at}: {failure:?}");
            drop(db);
            if damaged.iter().any(|file| !file.can_be_dropped()) {
                unidentified += 1;
                let db = open().unwrap();
                db.scrub_records(&running).unwrap();
                assert_eq!(db.damaged_files().unwrap(), damaged);
                flip(&path, at);
                db.scrub_records(&running).unwrap();
                assert_eq!(db.damaged_files().unwrap(), []);
            } else {
                flip(&path, at);
                std::fs::write(folder.path().join(NOTE), "").unwrap();
            }
        }
        assert!(unidentified > 0);
    }

    #[test]
    fn a_file_meets_the_days_and_numbers_between_its_keys() {
        let key = |day: u16, local: u32| [&day.to_be_bytes()[..], &local.to_be_bytes(), &[7; 14]].concat();
        let page = |local: u32, generation: u32| [local.to_be_bytes(), generation.to_be_bytes(), [0; 4]].concat();
        let file = DamagedFile { name: "1.sst".into(), family: Family::Chunk, level: 1, keys: (key(5, 3), key(6, 2)) };
        let meets = [(5, 2), (5, 3), (5, 9), (6, 0), (6, 2), (6, 3), (7, 0)].map(|(day, local)| file.meets_day(day, local));
        assert_eq!(meets, [false, true, true, true, true, false, false]);
        assert_eq!(file.first_day(), Some(Day(5)));
        let pages = DamagedFile { name: "2.sst".into(), family: Family::Head, level: 1, keys: (page(3, 8), page(4, 1)) };
        let meets = [(3, 7), (3, 8), (3, 9), (4, 1), (4, 2), (5, 0)].map(|(local, generation)| pages.meets_pages(local, generation));
        assert_eq!(meets, [false, true, true, true, false, false]);
        assert!(!pages.meets_day(0, 3 << 16) && !file.meets_pages(0x0005_0000, 0x0003_0000));
    }
}
