//! Purging: behind the synced checkpoint, behind transfers in flight, behind followers that do not lag too far.

use super::{Inner, status};
use crate::error::WaitError;
use crate::types::log_id_of;
use model::LogPoint;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long openraft may take to note a checkpoint.
const NOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a purge that followers hold up is tried.
const PURGE_ROUND: Duration = Duration::from_millis(500);

pub(super) async fn checkpointed(inner: &Inner, point: LogPoint) -> Result<(), WaitError> {
    let id = log_id_of(point);
    inner.raft.trigger().snapshot().await.map_err(|_| WaitError::Stopped)?;
    let mut noted = inner.raft.watch_snapshot_progress();
    match tokio::time::timeout(NOTE_TIMEOUT, noted.wait_until_ge(&Some(id))).await {
        Err(_) => return Err(WaitError::Timeout),
        Ok(Err(_)) => return Err(WaitError::Stopped),
        Ok(Ok(_)) => {}
    }
    let Some(upto) = Kept::of(inner, point.index).purge_point(inner.config.lag_bytes) else { return Ok(()) };
    purge(inner, upto).await
}

/// Has openraft purge the log up to an index that a checkpoint covers. Snapshots that end before are sent no further.
pub(crate) async fn purge(inner: &Inner, upto: u64) -> Result<(), WaitError> {
    inner.transfers.purged(upto);
    inner.raft.trigger().purge_log(upto).await.map_err(|_| WaitError::Stopped)
}

/// Purges the whole log up to a point that was [`checkpointed`]; who lags has so long to catch up.
pub(super) async fn purge_all(inner: &Inner, point: LogPoint, patience: Duration) -> Result<(), WaitError> {
    let began = Instant::now();
    let mut status = inner.status.clone();
    loop {
        let (waited, kept) = (began.elapsed(), Kept::of(inner, point.index));
        let upto = if waited < patience { kept.purge_point(inner.config.lag_bytes) } else { Some(point.index) };
        if let Some(upto) = upto {
            purge(inner, upto).await?;
        }
        let purged = status.wait_for(|status| status.purged_index >= Some(point.index));
        match tokio::time::timeout(PURGE_ROUND, purged).await {
            Ok(Ok(_)) => break,
            Ok(Err(_)) => return Err(WaitError::Stopped),
            Err(_) if waited > patience + NOTE_TIMEOUT => return Err(WaitError::Timeout),
            Err(_) => {}
        }
    }
    inner.store.log.settle().await.map_err(|_| WaitError::Stopped)
}

/// What a group's log keeps, and for whom.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kept {
    /// The last entry purged.
    pub(crate) purged: Option<u64>,
    /// The last entry that a checkpoint covers.
    pub(crate) covered: u64,
    /// The last entry in the snapshots that are being sent: their receivers need what follows.
    pub(crate) held: Option<u64>,
    /// The last entry.
    pub(crate) last: u64,
    /// Average bytes of an entry.
    pub(crate) entry_bytes: u64,
    /// Leader only: how far each replica's log agrees.
    pub(crate) matched: Vec<u64>,
    /// See [`copy_log_bytes`].
    pub(crate) copy_log_bytes: u64,
}

/// Returns the log that a group may keep beyond the limits, if it is sending a snapshot or the receiver of one is catching up.
///
/// A large copy takes so long that the log would pass the limits each time, and the copy would never end.
pub(crate) fn copy_log_bytes(inner: &Inner) -> Option<u64> {
    inner.transfers.copy_log_bytes(|| {
        let status = status::current(inner.shard, &inner.raft);
        let needs_old_log =
            |matched: &u64| status.purged_index <= Some(*matched) && status.checkpoint.is_some_and(|point| *matched < point.index);
        status.matched.values().flatten().any(needs_old_log)
    })
}

impl Kept {
    /// Reads it of a group whose checkpoint reaches to `durable`.
    pub(crate) fn of(inner: &Inner, durable: u64) -> Self {
        let status = status::current(inner.shard, &inner.raft);
        let purged = inner.store.log.purged().map(|purged| purged.index);
        Self {
            purged,
            covered: durable,
            held: inner.transfers.lowest(Instant::now()),
            last: status.last_log_index.unwrap_or(durable),
            entry_bytes: inner.store.log.entry_bytes_mean(),
            // Of a replica that has not been heard since we lead nothing is known: it may need all there is.
            matched: status.matched.values().map(|matched| matched.or(purged).unwrap_or(0)).collect(),
            copy_log_bytes: copy_log_bytes(inner).unwrap_or(0),
        }
    }

    /// The last index that nobody needs any more, if there is something to purge. A replica that lacks more than `lag_bytes` takes a
    /// snapshot instead.
    fn purge_point(&self, lag_bytes: u64) -> Option<u64> {
        let waited_for =
            self.matched.iter().filter(|matched| self.bytes_after(Some(**matched)).saturating_sub(self.copy_log_bytes) <= lag_bytes);
        let upto = waited_for.chain(&self.held).fold(self.covered, |upto, needed| upto.min(*needed));
        self.purged.is_none_or(|purged| upto > purged).then_some(upto)
    }

    /// The last index that nobody needs any more, however far replicas lag, if there is something to purge.
    pub(crate) fn needless(&self) -> Option<u64> {
        self.purge_point(u64::MAX)
    }

    /// Notes that everything nobody needs is purged; answers up to where, if there was anything.
    fn purge(&mut self) -> Option<u64> {
        let upto = self.needless()?;
        self.purged = Some(upto);
        Some(upto)
    }

    /// Bytes of the entries behind `from`, roughly.
    fn bytes_after(&self, from: Option<u64>) -> u64 {
        let entries = from.map_or(self.last.saturating_add(1), |from| self.last.saturating_sub(from));
        entries.saturating_mul(self.entry_bytes)
    }

    /// The replica that holds back most of what could be purged: how far its log agrees, and how many bytes it lacks.
    fn furthest_behind(&self) -> Option<(u64, u64)> {
        let least = self.matched.iter().copied().min().filter(|matched| *matched < self.covered)?;
        Some((least, self.bytes_after(Some(least))))
    }
}

/// How far which logs are purged, by their place, so that all together take `bytes_max` at most, and how many replicas are given up for it: those
/// furthest behind first, not counting the log that a copy may keep, and none that lacks less than `lag_min` bytes.
pub(crate) fn leave_behind(mut logs: Vec<Kept>, bytes_max: u64, lag_min: u64) -> (usize, BTreeMap<usize, u64>) {
    let taken = |logs: &[Kept]| logs.iter().map(|log| log.bytes_after(log.purged)).sum::<u64>();
    let (mut left, mut purges) = (0, BTreeMap::new());
    if taken(&logs) <= bytes_max {
        return (left, purges);
    }
    for (at, log) in logs.iter_mut().enumerate() {
        // Whoever was left behind before takes a snapshot in any case.
        let purged = log.purged;
        log.matched.retain(|matched| purged.is_none_or(|purged| *matched >= purged));
        purges.extend(log.purge().map(|upto| (at, upto)));
        // Who takes a snapshot lags as well, and takes another without the log behind it. A new replica may be among the others already.
        if let Some(held) = log.held.take()
            && !log.matched.contains(&held)
        {
            log.matched.push(held);
        }
    }
    while taken(&logs) > bytes_max {
        let behind = logs.iter_mut().enumerate().filter_map(|(at, log)| {
            let (furthest, lacks) = log.furthest_behind().filter(|(_, lacks)| *lacks >= lag_min)?;
            Some((lacks.saturating_sub(log.copy_log_bytes), at, furthest, log))
        });
        let Some((_, at, furthest, log)) = behind.max_by_key(|(excess, ..)| *excess) else { break };
        let waited_for = log.matched.len();
        log.matched.retain(|matched| *matched != furthest);
        left += waited_for - log.matched.len();
        purges.extend(log.purge().map(|upto| (at, upto)));
    }
    (left, purges)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(matched: &[u64], entry_bytes: u64) -> Kept {
        Kept { purged: Some(0), covered: 900, held: None, last: 1000, entry_bytes, matched: matched.to_vec(), copy_log_bytes: 0 }
    }

    #[test]
    fn c16_logs_that_are_too_long_together_are_taken_from_who_lags_most() {
        // A thousand entries of 10 bytes, and as many of 3.
        let logs = || vec![kept(&[100, 1000], 10), kept(&[400, 200], 3)];
        let leave = |bytes_max, lag_min| leave_behind(logs(), bytes_max, lag_min);
        assert_eq!(leave(13_000, 0), (0, BTreeMap::new()), "there is room");
        assert_eq!(leave(12_999, 0), (0, BTreeMap::from([(0, 100), (1, 200)])), "what nobody lacks goes first");
        assert_eq!(leave(11_399, 0), (1, BTreeMap::from([(0, 900), (1, 200)])));
        assert_eq!(leave(3_000, 0), (2, BTreeMap::from([(0, 900), (1, 400)])));
        assert_eq!(leave(0, 0), (3, BTreeMap::from([(0, 900), (1, 900)])), "what no checkpoint covers stays");
        assert_eq!(leave(0, 2_000), (2, BTreeMap::from([(0, 900), (1, 400)])), "a copy costs more than a little log");
        let before = Kept { purged: Some(500), ..kept(&[100, 1000], 10) };
        assert_eq!(leave_behind(vec![before], 0, 0), (0, BTreeMap::from([(0, 900)])), "nobody is left behind twice");
    }

    #[test]
    fn c16_a_copy_is_given_up_after_the_replicas_that_lag_without_one() {
        let logs = || vec![Kept { held: Some(100), copy_log_bytes: 9_000, ..kept(&[1000], 10) }, kept(&[200, 1000], 3)];
        assert_eq!(leave_behind(logs(), 10_000, 0), (1, BTreeMap::from([(0, 100), (1, 900)])));
        assert_eq!(leave_behind(logs(), 0, 2_500), (1, BTreeMap::from([(0, 900), (1, 200)])), "a full disk keeps no copy");
    }

    #[test]
    fn c16_log_is_kept_for_who_lags_a_little() {
        let log = kept(&[1000, 700], 1);
        assert_eq!((log.purge_point(300), log.purge_point(299)), (Some(700), Some(900)));
        assert_eq!(Kept { purged: Some(900), ..log }.purge_point(0), None);
    }

    #[test]
    fn c16_log_behind_a_snapshot_that_is_sent_is_held_until_the_logs_are_too_long() {
        let log = Kept { held: Some(300), ..kept(&[1000], 10) };
        assert_eq!(log.purge_point(0), Some(300), "however far its receiver lags");
        assert_eq!(leave_behind(vec![log.clone()], 7_000, 0), (0, BTreeMap::from([(0, 300)])));
        assert_eq!(leave_behind(vec![log], 6_999, 0), (1, BTreeMap::from([(0, 900)])));
    }
}
