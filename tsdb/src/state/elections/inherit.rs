//! Passes the election of an HA cluster from one shard to another, so that a resharding changes no replica.
//!
//! ```text
//! election: replica | heard_ms i64 | interval | coverage | tenure?      (the last only from version 6 of the write rules on)
//! ```

use super::{Coverage, Elections, Followed, ScrapeInterval, Tenure};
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
        r.end()?;
        Ok(Self(Followed { replica, heard_ms, interval, coverage, tenure }))
    }

    pub(crate) fn replica(&self) -> &str {
        &self.0.replica
    }

    /// The newest sample of all replicas that were elected so far.
    pub(crate) fn newest_ms(&self) -> Option<Timestamp> {
        self.0.coverage.newest_ms
    }

    /// Whether `replica` is elected, has been heard after `heard_after_ms`, and is not behind.
    pub(crate) fn is_held_by(&self, replica: &str, heard_after_ms: Timestamp) -> bool {
        *self.0.replica == *replica && self.0.heard_ms > heard_after_ms && self.0.tenure.behind_since_ms.is_none()
    }
}

impl Elections {
    /// Encodes the election of `cluster` for another shard.
    pub(crate) fn export(&self, cluster: &str) -> Option<Vec<u8>> {
        let Followed { replica, heard_ms, interval, coverage, tenure } = self.clusters.get(cluster)?;
        let mut out = Vec::new();
        put_bytes(&mut out, replica.as_bytes());
        out.extend_from_slice(&heard_ms.to_le_bytes());
        interval.write(&mut out);
        coverage.write(&mut out);
        if *tenure != Tenure::default() {
            tenure.write(&mut out);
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

    /// Adopts the election of another shard, unless this shard has an active replica or has heard its own one later.
    pub(crate) fn inherit(&mut self, now_ms: Timestamp, cluster: &str, InheritedElection(mut other): InheritedElection) {
        other.heard_ms = other.heard_ms.min(now_ms);
        let Some(own) = self.clusters.get_mut(cluster) else {
            if self.make_room(now_ms) {
                self.clusters.insert(cluster.into(), other);
            }
            return;
        };
        if own.replica == other.replica {
            if other.heard_ms > own.heard_ms {
                own.heard_ms = other.heard_ms;
                own.tenure = Tenure { began_ms: own.tenure.began_ms, ..other.tenure };
            }
        } else if own.is_silent(now_ms, self.failover) {
            // The replica that loses may have written samples in either shard.
            if other.heard_ms > own.heard_ms {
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
    }
}
