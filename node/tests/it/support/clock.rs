//! The wall clock of the test, and that of its nodes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const MINUTE_MS: i64 = 60_000;
pub(crate) const HOUR_MS: i64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;

pub(crate) fn now_ms() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// Shifts the wall clock of the processes that have [`Self::env`], with the preloaded library of the fault injector.
pub(crate) struct ShiftedClock {
    pub(crate) env: [(&'static str, PathBuf); 2],
    file: File,
}

impl ShiftedClock {
    /// Compiles the library into `dir`. The shift is 0 at first.
    pub(crate) fn new(dir: &Path) -> Self {
        let (library, shift) = (dir.join("shift.so"), dir.join("shift"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../jepsen/src/cluster/clock/shift.c");
        super::run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library)).unwrap();
        let file = File::create(&shift).unwrap();
        file.set_len(16).unwrap();
        Self { env: [("LD_PRELOAD", library), ("CLOCK_SHIFT_FILE", shift)], file }
    }

    pub(crate) fn set(&self, shift_ms: i64) {
        self.file.write_all_at(&shift_ms.to_ne_bytes(), 0).unwrap();
    }
}
