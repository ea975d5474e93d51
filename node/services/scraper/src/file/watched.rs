//! Decides when a changed file is complete. A writer may truncate a file and fill it slowly, and the part so far may be valid.

use super::Read;
use super::inputs::{FileError, Inputs};

/// The polls for which files must stay unchanged before their content is used.
const QUIET_POLLS: u32 = 1;
/// The same before an error is reported.
const QUIET_POLLS_FOR_ERROR: u32 = 2;
/// The same for a change that removes something.
const QUIET_POLLS_FOR_REMOVAL: u32 = 10;
/// Files that could not be used are read again after so many polls, because the cause may lie outside them.
const RETRY_POLLS: u32 = 30;

const EMPTIED: &str = "the file has become empty; if that is intended, send SIGHUP or POST /-/reload";

/// A file and the files that it names.
#[derive(Debug)]
pub(super) struct Watched<T> {
    /// The inputs of the content in use.
    accepted: Inputs,
    /// The inputs of the latest read.
    latest: Inputs,
    /// The result of the latest read, and the polls that it must wait for.
    pending: Option<(Result<T, FileError>, u32)>,
    polls_since_read: u32,
    has_failed: bool,
}

impl<T> Default for Watched<T> {
    fn default() -> Self {
        Self { accepted: Inputs::default(), latest: Inputs::default(), pending: None, polls_since_read: 0, has_failed: false }
    }
}

impl<T> Watched<T> {
    /// Returns new content or its error, if there is any yet. `removes` says whether content lacks a part of what is in use.
    pub(super) fn next(
        &mut self,
        when: Read,
        read: impl FnOnce(&mut Inputs) -> Result<T, FileError>,
        removes: impl FnOnce(&T) -> bool,
    ) -> Option<Result<T, FileError>> {
        self.polls_since_read = self.polls_since_read.saturating_add(1);
        if when == Read::Now || self.latest.have_changed() || (self.has_failed && self.polls_since_read >= RETRY_POLLS) {
            (self.latest, self.polls_since_read) = (Inputs::default(), 0);
            let result = read(&mut self.latest);
            self.pending = Some(match (result, self.latest.emptied_since(&self.accepted)) {
                (result, _) if when == Read::Now => (result, 0),
                (_, Some(path)) => (Err(FileError::new(path, EMPTIED)), QUIET_POLLS_FOR_REMOVAL),
                (Err(error), None) => (Err(error), QUIET_POLLS_FOR_ERROR),
                (Ok(content), None) => {
                    let is_removal = self.latest.are_shorter_than(&self.accepted) || removes(&content);
                    (Ok(content), if is_removal { QUIET_POLLS_FOR_REMOVAL } else { QUIET_POLLS })
                }
            });
        }
        let (result, _) = self.pending.take_if(|(_, polls)| self.polls_since_read >= *polls)?;
        self.has_failed = result.is_err();
        if result.is_ok() {
            self.accepted = self.latest.clone();
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    /// The file `main` and the files `*.rules`, whose content is joined. A `!` makes it invalid, and a `-` removes something.
    struct Directory {
        dir: tempfile::TempDir,
        watched: Watched<String>,
    }

    impl Directory {
        fn new() -> Self {
            let mut directory = Self { dir: tempfile::tempdir().unwrap(), watched: Watched::default() };
            directory.write("main", "abc");
            assert_eq!(directory.next(Read::Now), Some(Ok("abc".to_owned())));
            directory
        }

        fn path(&self, name: &str) -> PathBuf {
            self.dir.path().join(name)
        }

        fn write(&self, name: &str, text: &str) {
            fs::write(self.path(name), text).unwrap();
        }

        fn next(&mut self, when: Read) -> Option<Result<String, String>> {
            let (main, pattern) = (self.path("main"), self.path("*.rules"));
            let read = |inputs: &mut Inputs| {
                let mut bytes = inputs.read(&main)?;
                for path in inputs.expand(&pattern)? {
                    bytes.extend(inputs.read(&path)?);
                }
                if bytes.contains(&b'!') { Err(FileError::new(&main, "invalid")) } else { Ok(String::from_utf8(bytes).unwrap()) }
            };
            self.watched.next(when, read, |text| text.contains('-')).map(|result| result.map_err(|error| error.cause))
        }

        /// Returns the polls without a result, and the first result.
        fn settle(&mut self) -> Option<(u32, Result<String, String>)> {
            (0..100).find_map(|polls| Some((polls, self.next(Read::IfChanged)?)))
        }
    }

    fn content(polls: u32, text: &str) -> Option<(u32, Result<String, String>)> {
        Some((polls, Ok(text.to_owned())))
    }

    #[test]
    fn an_addition_is_used_after_one_poll_and_a_removal_after_ten() {
        let mut directory = Directory::new();
        assert_eq!(directory.settle(), None);
        directory.write("a.rules", "d");
        assert_eq!(directory.settle(), content(1, "abcd"));
        fs::remove_file(directory.path("a.rules")).unwrap();
        assert_eq!(directory.settle(), content(10, "abc"));
        directory.write("main", "ab");
        assert_eq!(directory.settle(), content(10, "ab"));
        directory.write("main", "ab-cd");
        assert_eq!(directory.settle(), content(10, "ab-cd"));
    }

    #[test]
    fn a_file_that_is_written_slowly_is_used_only_when_it_is_whole() {
        let mut directory = Directory::new();
        for part in ["", "x", "xy"] {
            directory.write("main", part);
            assert!((0..9).all(|_| directory.next(Read::IfChanged).is_none()), "{part:?}");
        }
        directory.write("main", "xyzw");
        assert_eq!(directory.settle(), content(1, "xyzw"));
    }

    #[test]
    fn a_file_that_has_become_empty_needs_an_explicit_reload() {
        let mut directory = Directory::new();
        directory.write("main", "");
        assert_eq!(directory.settle(), Some((10, Err(EMPTIED.to_owned()))));
        assert!(directory.settle().unwrap().1.is_err(), "also when it is read again");
        assert_eq!(directory.next(Read::Now), Some(Ok(String::new())));
        assert_eq!(directory.settle(), None);
    }

    #[test]
    fn an_invalid_or_missing_file_is_an_error_until_it_is_repaired() {
        let mut directory = Directory::new();
        directory.write("main", "abc!");
        assert_eq!(directory.settle(), Some((2, Err("invalid".to_owned()))));
        fs::remove_file(directory.path("main")).unwrap();
        assert!(directory.settle().unwrap().1.unwrap_err().contains("No such file"));
        fs::create_dir(directory.path("main")).unwrap();
        assert_eq!(directory.settle(), Some((2, Err("not a regular file".to_owned()))));
        fs::remove_dir(directory.path("main")).unwrap();
        directory.write("main", "abc");
        assert_eq!(directory.settle(), content(1, "abc"));
    }

    #[test]
    fn the_swap_of_a_config_map_is_a_change() {
        let mut directory = Directory::new();
        for (version, text) in [("..1.rules", "old"), ("..2.rules", "new")] {
            fs::create_dir(directory.path(version)).unwrap();
            directory.write(&format!("{version}/main"), text);
        }
        fs::remove_file(directory.path("main")).unwrap();
        symlink("..data/main", directory.path("main")).unwrap();
        for (version, text) in [("..1.rules", "old"), ("..2.rules", "new")] {
            symlink(version, directory.path("..data_tmp")).unwrap();
            fs::rename(directory.path("..data_tmp"), directory.path("..data")).unwrap();
            assert_eq!(directory.settle(), content(1, text));
        }
    }
}
