//! Measures how long the disk takes to sync, independently of the nodes.
//!
//! A sync also flushes what the kernel has just written back of other files. After a build, that can stop all nodes for hundreds of
//! milliseconds.

use crate::run::RunError;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(50);

/// Syncs one block of a file at intervals, until it is dropped.
pub(super) struct DiskProbe {
    /// Microseconds; the maximum after a failure.
    slowest: Arc<AtomicU64>,
}

impl DiskProbe {
    /// Writes back all dirty pages of the file system that holds `directory`, and starts the probe there. Blocks.
    pub(super) fn start(directory: &Path) -> Result<Self, RunError> {
        let path = directory.join("disk-probe");
        let create = || -> std::io::Result<File> {
            let file = File::create(&path)?;
            rustix::fs::syncfs(&file)?;
            Ok(file)
        };
        let file = create().map_err(|source| RunError::File { path: path.clone(), source })?;
        let slowest = Arc::<AtomicU64>::default();
        let shared = Arc::downgrade(&slowest);
        std::thread::spawn(move || {
            while let Some(slowest) = shared.upgrade() {
                let began = Instant::now();
                let synced = file.write_all_at(&[0], 0).and_then(|()| file.sync_data());
                slowest.fetch_max(synced.map_or(u64::MAX, |()| began.elapsed().as_micros() as u64), Relaxed);
                std::thread::sleep(INTERVAL);
            }
        });
        Ok(Self { slowest })
    }

    /// Returns the milliseconds of the slowest sync since the last call.
    pub(super) fn take_slowest_ms(&self) -> f64 {
        self.slowest.swap(0, Relaxed) as f64 / 1000.0
    }
}
