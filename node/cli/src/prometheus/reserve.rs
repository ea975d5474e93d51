//! The disk reserve on a small volume. Prometheus keeps none, so its volume may be smaller than the default of `--storage.min-free`.

use std::path::Path;

/// The reserve is this part of a small volume.
const VOLUME_DIVISOR: u64 = 8;
/// The default of `--storage.min-free`.
const DEFAULT_BYTES: u64 = 1 << 30;
/// A size limit does not reduce the reserve below this.
const RESERVE_BYTES_MIN: u64 = 32 << 20;

/// Returns the size of the file system that has a path, or would have it, if that is known.
pub(super) fn volume_bytes(path: &Path) -> Option<u64> {
    volume(path).map(|volume| volume.f_blocks.saturating_mul(volume.f_frsize))
}

/// Returns the free space of the same file system.
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    volume(path).map(|volume| volume.f_bavail.saturating_mul(volume.f_frsize))
}

fn volume(path: &Path) -> Option<rustix::fs::StatVfs> {
    std::path::absolute(path).ok()?.ancestors().find_map(|path| rustix::fs::statvfs(path).ok()).filter(|volume| volume.f_blocks > 0)
}

/// Returns the reserve for a volume on which the default is too large.
///
/// It takes at most half of what a size limit leaves free. Writes would otherwise stop before the limit deletes anything.
pub(super) fn reduced_reserve_bytes(volume_bytes: u64, limit_bytes: Option<u64>) -> Option<u64> {
    let spare_bytes = limit_bytes.and_then(|limit| volume_bytes.checked_sub(limit)).unwrap_or(volume_bytes);
    Some((volume_bytes / VOLUME_DIVISOR).min((spare_bytes / 2).max(RESERVE_BYTES_MIN))).filter(|bytes| *bytes < DEFAULT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_an_eighth_of_a_volume_below_8_gib() {
        assert_eq!(base::config::settings::STORAGE_MIN_FREE.default, "1GiB");
        let reserves = [1 << 28, 1 << 30, 8 << 30, u64::MAX].map(|volume| reduced_reserve_bytes(volume, None));
        assert_eq!(reserves, [Some(32 << 20), Some(128 << 20), None, None]);
    }

    #[test]
    fn the_reserve_leaves_room_for_the_size_limit() {
        let reserves = [100, 924, 1024, 5000].map(|limit_mib| reduced_reserve_bytes(1 << 30, Some(limit_mib << 20)).unwrap() >> 20);
        assert_eq!(reserves, [128, 50, 32, 128]);
    }

    #[test]
    fn a_directory_that_does_not_exist_yet_is_on_the_volume_of_its_parent() {
        let dir = tempfile::tempdir().unwrap();
        assert!(volume_bytes(dir.path()).is_some() && volume_bytes("not/created".as_ref()).is_some());
        assert_eq!(volume_bytes(&dir.path().join("not/created")), volume_bytes(dir.path()));
    }
}
