//! When a replica may start an election, and which replicas it does not accept as leaders.
//!
//! Both only withhold messages, so neither affects safety.

use model::ReplicaId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// An election takes three syncs in a row: the candidate's vote, a voter's, and the leader's. A fourth may be in the way.
const SYNCS_PER_ELECTION: u32 = 4;
/// So many elections in a row may fail before the backoff begins.
const FAILURES_FREE: u32 = 2;
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The restrictions on the elections of one replica.
#[derive(Debug, Default)]
pub(crate) struct Elections(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Votes stored since the last one for an elected leader.
    undecided: u32,
    quiet_until: Option<Instant>,
    excluded: BTreeSet<ReplicaId>,
}

impl Elections {
    /// Records that a vote was stored, which `took` so long. The election that it belongs to gets the time to finish.
    pub(crate) fn note_vote(&self, is_committed: bool, took: Duration, sync_allowance: Duration) {
        let mut state = self.0.lock();
        state.undecided = if is_committed { 0 } else { state.undecided.saturating_add(1) };
        let failures = state.undecided.checked_sub(FAILURES_FREE + 1);
        let backoff = failures.map_or(Duration::ZERO, |failures| BACKOFF_FIRST.saturating_mul(2u32.saturating_pow(failures)));
        let pause = backoff.max(took.saturating_mul(SYNCS_PER_ELECTION)).min(BACKOFF_MAX);
        state.quiet_until = Some(Instant::now() + if is_committed { pause } else { pause.max(sync_allowance) });
    }

    /// Whether `own`, which is this replica, may ask for pre-votes now.
    pub(crate) fn may_campaign(&self, own: ReplicaId) -> bool {
        let state = self.0.lock();
        !state.excluded.contains(&own) && state.quiet_until.is_none_or(|until| until <= Instant::now())
    }

    pub(crate) fn exclude(&self, replicas: BTreeSet<ReplicaId>) {
        self.0.lock().excluded = replicas;
    }

    pub(crate) fn is_excluded(&self, replica: ReplicaId) -> bool {
        self.0.lock().excluded.contains(&replica)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_after_a_vote_grows_with_the_sync_time_and_with_failed_elections() {
        let elections = Elections::default();
        let pause_ms = |is_committed, took_ms| {
            elections.note_vote(is_committed, Duration::from_millis(took_ms), Duration::ZERO);
            (elections.0.lock().quiet_until.unwrap() - Instant::now()).as_millis()
        };
        assert_eq!([(); 8].map(|()| pause_ms(false, 1)), [4, 4, 250, 500, 1000, 2000, 4000, 5000]);
        assert_eq!([pause_ms(true, 1), pause_ms(false, 400), pause_ms(true, 60_000)], [4, 1600, 5000]);
        assert!(!elections.may_campaign(ReplicaId(1)));
        tokio::time::advance(BACKOFF_MAX).await;
        elections.exclude([ReplicaId(2)].into());
        assert!(elections.may_campaign(ReplicaId(1)) && !elections.may_campaign(ReplicaId(2)));
    }
}
