//! Who leads a term has synced its vote for itself, or after a power cut it could vote for another.
//!
//! A replica tells that it leads no more only after it has synced its vote in a later term. So who was seen to lead with its own vote may be seen
//! again with such a later one.

use super::Invariant;
use crate::watch::Event;
use crate::world::World;
use model::ReplicaId;
use std::collections::BTreeMap;

/// See the file's header.
#[derive(Debug, Default)]
pub(super) struct LeaderVoteIsDurable {
    /// The last term that each replica led with its own vote synced.
    led: BTreeMap<ReplicaId, u64>,
}

impl Invariant for LeaderVoteIsDurable {
    fn name(&self) -> &'static str {
        "the leader's vote is durable"
    }

    fn see(&mut self, event: &Event<'_>, world: &World) -> Result<(), String> {
        let Event::Status { status, .. } = event else { return Ok(()) };
        if !status.is_leader {
            return Ok(());
        }
        let vote = world.replica(status.replica).and_then(|seen| seen.durable.vote);
        if vote.is_some_and(|vote| vote.term == status.term && vote.replica == status.replica) {
            self.led.insert(status.replica, status.term);
            Ok(())
        } else if self.led.get(&status.replica) == Some(&status.term) && vote.is_some_and(|vote| vote.term > status.term) {
            Ok(())
        } else {
            Err(format!("shard {}: replica {} leads term {}, synced is {vote:?}", status.shard, status.replica, status.term))
        }
    }
}
