//! Passes the election of an HA cluster from one shard to another, so that they follow the same replica.
//!
//! ```text
//! election: replica | heard_ms i64 | interval | coverage | tenure? | spans?      (from versions 6 and 7 of the write rules on)
//! ```

use super::tenure::ahead_ms;
use super::{Coverage, Elections, Failover, Followed, SILENT_MS, ScrapeInterval, Spans, Tenure, skipped_ms};
use crate::entry::{RulesVersion, Twin};
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes};
use model::Timestamp;

/// The election of one HA cluster in another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InheritedElection(Followed);

impl InheritedElection {
    /// Decodes the result of [`Elections::export`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Corruption> {
        let mut r = Reader::new(bytes);
        let replica = r.text()?.into();
        let heard_ms = i64::from_le_bytes(r.array()?);
        let interval = ScrapeInterval::read(&mut r)?;
        let coverage = Coverage::read(&mut r)?;
        let tenure = if r.rest().is_empty() { Tenure::default() } else { Tenure::read(&mut r)? };
        let spans = if r.rest().is_empty() { Spans::default() } else { Spans::read(&mut r)? };
        r.end()?;
        Ok(Self(Followed { replica, heard_ms, interval, coverage, tenure, spans }))
    }

    pub(crate) fn replica(&self) -> &str {
        &self.0.replica
    }

    pub(crate) fn spans(&self) -> &Spans {
        &self.0.spans
    }

    /// Whether the replicas that were elected so far have come near the sample time `t`. `timeout_ms` is the user's failover timeout.
    pub(crate) fn has_come_near(&self, t: Timestamp, timeout_ms: Option<u32>) -> bool {
        let timeout_ms = self.0.timeout_ms(Failover::new(RulesVersion::NEWEST, timeout_ms));
        self.0.coverage.newest_ms >= Some(t.saturating_sub(ahead_ms(timeout_ms)))
    }

    /// Whether the elected replica has been heard after `heard_after_ms`, and is not behind.
    pub(crate) fn is_held(&self, heard_after_ms: Timestamp) -> bool {
        self.0.heard_ms > heard_after_ms && self.0.tenure.behind_since_ms.is_none()
    }
}

impl Elections {
    /// Encodes the election of `cluster` for another shard.
    pub(crate) fn export(&self, cluster: &str) -> Option<Vec<u8>> {
        let Followed { replica, heard_ms, interval, coverage, tenure, spans } = self.clusters.get(cluster)?;
        let mut out = Vec::new();
        put_bytes(&mut out, replica.as_bytes());
        out.extend_from_slice(&heard_ms.to_le_bytes());
        interval.write(&mut out);
        coverage.write(&mut out);
        if *tenure != Tenure::default() || !spans.0.is_empty() {
            tenure.write(&mut out);
        }
        if !spans.0.is_empty() {
            spans.write(&mut out);
        }
        Some(out)
    }

    /// Whether any replica of `cluster` would win the election at `now_ms`.
    pub(crate) fn is_vacant(&self, now_ms: Timestamp, cluster: &str) -> bool {
        match self.clusters.get(cluster) {
            Some(followed) => followed.is_silent(now_ms, self.failover),
            None => self.has_room() || self.clusters.values().any(|followed| followed.is_silent(now_ms, self.failover)),
        }
    }

    /// Whether a part of `twin` may win the election at `now_ms`. That of a standby can show the scrape interval, and so shorten the timeout.
    pub(crate) fn may_win(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        let is_overdue = |followed: &Followed| followed.is_silent(now_ms, Failover::Fixed(SILENT_MS));
        self.is_vacant(now_ms, twin.cluster)
            || (self.needs_standby_samples(twin) && self.clusters.get(twin.cluster).is_some_and(is_overdue))
    }

    /// Adopts the election of another shard, unless this shard has an active replica or has heard its own one later. From version 7 of the
    /// write rules on, a replica that has stayed behind also yields to one that is current.
    pub(crate) fn inherit(
        &mut self,
        now_ms: Timestamp,
        cluster: &str,
        InheritedElection(mut other): InheritedElection,
        version: RulesVersion,
    ) {
        other.spans.step_back(now_ms);
        other.heard_ms = other.heard_ms.min(now_ms);
        let Some(own) = self.clusters.get_mut(cluster) else {
            if self.make_room(now_ms) {
                self.clusters.insert(cluster.into(), other);
            }
            return;
        };
        let skipped_ms = skipped_ms(own.timeout_ms(self.failover));
        own.spans.add(&other.spans.0, skipped_ms);
        other.spans.clone_from(&own.spans);
        let is_current = other.tenure.behind_since_ms.is_none() && !other.is_silent(now_ms, self.failover);
        let is_overtaken = version >= RulesVersion::V7 && is_current && own.tenure.has_stayed_behind(now_ms);
        if own.replica == other.replica {
            if other.heard_ms > own.heard_ms {
                own.heard_ms = other.heard_ms;
                own.tenure = Tenure { began_ms: own.tenure.began_ms, ..other.tenure };
            }
        } else if is_overtaken || own.is_silent(now_ms, self.failover) {
            // The replica that loses may have written samples in either shard.
            if is_overtaken || other.heard_ms > own.heard_ms {
                std::mem::swap(own, &mut other);
            }
            other.coverage.fail_over();
        } else {
            return;
        }
        own.coverage.merge(other.coverage);
        own.tenure.began_ms = own.tenure.began_ms.max(other.tenure.began_ms);
        if own.interval.estimate_ms().is_none() {
            own.interval = other.interval;
        }
        // A shard that has only heard a part without rows learns here that the replica has caught up.
        if version >= RulesVersion::V7 && !own.is_behind(self.failover) {
            own.tenure.behind_since_ms = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c10_a_replica_that_has_caught_up_in_another_shard_is_not_overtaken_from_version_7_on() {
        const HEARD_MS: Timestamp = 3_600_000;
        let shard = |newest_ms| {
            let mut elections = Elections::default();
            elections.hear(HEARD_MS, Twin { cluster: "eu", replica: "a" });
            elections.cover("eu", newest_ms);
            elections.note_progress("eu");
            elections
        };
        let is_overtaken = |version, newest_ms| {
            let (mut own, now_ms) = (shard(0), HEARD_MS + 20_000);
            own.inherit(now_ms, "eu", InheritedElection::decode(&shard(newest_ms).export("eu").unwrap()).unwrap(), version);
            own.times("eu").unwrap().is_overtaken(now_ms, now_ms)
        };
        assert!(is_overtaken(RulesVersion::V6, HEARD_MS) && is_overtaken(RulesVersion::V7, 1000));
        assert!(!is_overtaken(RulesVersion::V7, HEARD_MS));
    }
}
