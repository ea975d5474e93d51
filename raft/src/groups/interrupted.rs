//! What snapshots leave behind that broke off: at the sender a checkpoint that stays readable, at the receiver what has arrived.

use super::Groups;
use crate::group::{Group, copy_log_bytes};
use crate::snapshot::RECEIVES_MAX;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long it is kept without any use.
const PATIENCE: Duration = Duration::from_secs(600);
/// The same while the disk is full.
const PATIENCE_WHEN_FULL: Duration = Duration::from_secs(10);
/// Checkpoints that stay readable at the same time.
const VIEWS_MAX: usize = 4;
/// Bytes on disk that are there only for them, beyond a tenth of their sizes.
const REPLACED_BYTES_MAX: u64 = 4 << 30;

/// Something kept: how long it was not used, the bytes that count for it, and whose it is.
type Leftover<T> = (Duration, u64, T);

impl Groups {
    /// Gives up what snapshots have left behind that broke off and did not go on for ten minutes, or that is too much: they begin anew if they are
    /// still needed. Call it every few seconds.
    pub async fn give_up_interrupted(&self) {
        let patience = if self.config.disk_full.load(Ordering::Relaxed) { PATIENCE_WHEN_FULL } else { PATIENCE };
        let groups = self.list();
        let view = |group: &Group| {
            let (used, bytes) = group.inner.transfers.kept()?;
            Some((used.elapsed(), bytes.saturating_sub(copy_log_bytes(&group.inner).unwrap_or(0)), group.clone()))
        };
        for group in superfluous(groups.iter().filter_map(view).collect(), patience, (VIEWS_MAX, REPLACED_BYTES_MAX)) {
            tracing::info!(shard = %group.shard(), "releasing the checkpoint of an interrupted snapshot");
            group.inner.transfers.give_up();
        }
        let arrival = |group: &Group| group.inner.arrival.used().map(|used| (used.elapsed(), 0, group.clone()));
        for group in superfluous(groups.iter().filter_map(arrival).collect(), patience, (RECEIVES_MAX, 0)) {
            tracing::info!(shard = %group.shard(), "discarding a partially received snapshot");
            group.inner.arrival.give_up().await;
        }
    }
}

/// Whose is to go: what was not used for longer than `patience`, and what is more than so many or so many bytes. What was used last stays first.
fn superfluous<T>(mut kept: Vec<Leftover<T>>, patience: Duration, (count_max, bytes_max): (usize, u64)) -> Vec<T> {
    kept.sort_by_key(|(idle, ..)| *idle);
    let (mut count, mut bytes) = (0, 0);
    let goes = |(idle, more, whose): Leftover<T>| {
        if idle > patience || count >= count_max || bytes + more > bytes_max {
            return Some(whose);
        }
        count += 1;
        bytes += more;
        None
    };
    kept.into_iter().filter_map(goes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_broke_off_is_kept_for_a_while_and_within_bounds() {
        let all = |bytes: [u64; 3]| -> Vec<Leftover<u64>> {
            bytes.into_iter().zip(0..).map(|(bytes, idle)| (Duration::from_secs(idle), bytes, idle)).collect()
        };
        let gone = |bytes, patience, bounds| superfluous(all(bytes), Duration::from_secs(patience), bounds);
        assert_eq!(gone([1, 1, 1], 2, (3, 3)), [0_u64; 0]);
        assert_eq!(gone([1, 1, 1], 0, (3, 3)), [1, 2], "not used for too long");
        assert_eq!(gone([1, 1, 1], 2, (2, 3)), [2], "too many");
        assert_eq!(gone([2, 5, 1], 2, (3, 3)), [1], "too many bytes");
    }
}
