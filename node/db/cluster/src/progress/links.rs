//! Measures the links to other nodes, by the pings and by probes that are larger than a packet.

use super::report::{DELAY_MAX, Window};
use crate::ClusterHandle;
use crate::peers::{header, request};
use crate::pinger::PING_TIMEOUT;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use model::StoreId;
use proto::node::PingRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A link is down after this time without a reply to a ping.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(3);
/// The pings of ten seconds.
const PINGS: usize = 20;
/// So many of them must be slow or lost. One interruption that is shorter than [`DOWN_AFTER`] costs fewer.
const SLOW_PINGS: usize = 7;

/// Exceeds a jumbo frame.
static PADDING: [u8; 9 << 10] = [0; 9 << 10];
/// A node probes one peer in this time, so the traffic does not grow with the cluster.
const PROBE_INTERVAL: Duration = Duration::from_millis(2500);
/// The pause between probes of all peers, while one of them has failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a node knows of its link to one store.
#[derive(Debug, Default)]
pub(super) struct Link {
    round_trips: Window<PINGS>,
    /// The shortest round trip to the store's current process. It comes from the distance, which is no fault.
    fastest: Option<Duration>,
    /// Whether the last probe has failed.
    drops_large_messages: bool,
}

impl Link {
    /// Records the round trip of a ping, or `None` if it was lost. `was_down` is the state before it.
    pub(super) fn note_ping(&mut self, round_trip: Option<Duration>, was_down: bool) {
        self.fastest = self.fastest.into_iter().chain(round_trip).min();
        if was_down {
            *self = Self { fastest: self.fastest, ..Self::default() };
        } else {
            self.round_trips.push(round_trip.unwrap_or(PING_TIMEOUT));
        }
    }

    /// Notes that the store has a new process, which may run elsewhere.
    pub(super) fn forget_distance(&mut self) {
        self.fastest = None;
    }

    /// Returns how much longer than the fastest round trip the slow ones take. Lost pings count in full.
    pub(super) fn delay(&self, is_down: bool) -> Duration {
        if is_down || self.drops_large_messages {
            return DELAY_MAX;
        }
        let slow = self.round_trips.reached_by(SLOW_PINGS);
        if slow >= PING_TIMEOUT { slow } else { slow.saturating_sub(self.fastest.unwrap_or_default()) }
    }
}

/// Probes the connections that carry writes and queries. Pings and heartbeats are small, and pass where a wrong MTU stops these.
///
/// Runs until dropped.
pub fn run_probes(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut has_failed = false;
        for turn in 0usize.. {
            sleep(if has_failed { RETRY_INTERVAL } else { PROBE_INTERVAL }).await;
            let mut peers = Vec::from_iter(node.others());
            peers.retain(|(store, _)| !node.is_silent_for(*store, DOWN_AFTER));
            if !has_failed && !peers.is_empty() {
                peers = vec![peers.swap_remove(turn % peers.len())];
            }
            has_failed = join_all(peers.iter().map(|(store, address)| probe(&node, *store, address))).await.contains(&false);
        }
    })
}

/// Returns whether the probe was answered.
async fn probe(node: &ClusterHandle, store: StoreId, address: &str) -> bool {
    let header = Some(header(&node.cluster_id(), node.store_id().0, PROBE_TIMEOUT));
    let message = PingRequest { header, padding: Bytes::from_static(&PADDING), ..PingRequest::default() };
    let answer = async { node.peers().client(address).ok()?.ping(request(message, PROBE_TIMEOUT)).await.ok() };
    let is_answered = timeout(PROBE_TIMEOUT, Box::pin(answer)).await.is_ok_and(|answer| answer.is_some());
    // A store that answers no pings either may only be restarting.
    let has_failed = !is_answered && !node.is_silent_for(store, PROBE_TIMEOUT / 2);
    node.progress().links.lock().entry(store).or_default().drops_large_messages = has_failed;
    !has_failed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_slow_if_a_third_of_its_pings_are_and_not_after_one_interruption() {
        let delay = |is_lost: fn(usize) -> bool| {
            let mut link = Link::default();
            (0..40).for_each(|ping| link.note_ping((!is_lost(ping)).then_some(Duration::ZERO), false));
            link.delay(false)
        };
        assert_eq!([delay(|ping| ping % 3 == 0), delay(|ping| ping >= 34)], [PING_TIMEOUT, Duration::ZERO]);
        let mut link = Link { drops_large_messages: true, ..Link::default() };
        assert_eq!(link.delay(false), DELAY_MAX);
        link.note_ping(Some(Duration::ZERO), true);
        assert_eq!((link.delay(false), link.delay(true)), (Duration::ZERO, DELAY_MAX));
    }

    #[test]
    fn a_link_that_has_always_been_long_has_no_delay_and_one_that_became_slow_has() {
        let mut link = Link::default();
        let mut delay_ms = |round_trip_ms: Option<u64>| {
            (0..PINGS).for_each(|_| link.note_ping(round_trip_ms.map(Duration::from_millis), false));
            link.delay(false).as_millis()
        };
        assert_eq!([Some(300), Some(330), None, Some(10), Some(300)].map(&mut delay_ms), [0, 30, 450, 0, 290]);
    }
}
