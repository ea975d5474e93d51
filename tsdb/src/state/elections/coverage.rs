//! The sample times that the elected replicas of an HA cluster have covered.

use crate::error::Corruption;
use crate::wire::Reader;
use model::Timestamp;

/// Empty before version 5 of the write rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Coverage {
    /// The newest sample of any elected replica.
    pub(super) newest_ms: Option<Timestamp>,
    /// The newest sample of the replicas that were elected before the current one.
    pub(super) failover_ms: Option<Timestamp>,
}

impl Coverage {
    pub(super) fn merge(&mut self, other: Self) {
        self.newest_ms = self.newest_ms.max(other.newest_ms);
        self.failover_ms = self.failover_ms.max(other.failover_ms);
    }

    /// Attributes everything so far to an earlier replica.
    pub(super) fn fail_over(&mut self) {
        self.failover_ms = self.newest_ms;
    }

    pub(super) fn step_back(&mut self, now_ms: Timestamp) {
        self.newest_ms = self.newest_ms.min(Some(now_ms));
        self.failover_ms = self.failover_ms.min(Some(now_ms));
    }

    /// `newest | failover`, each as `is present u8 | timestamp i64?`
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let Self { newest_ms, failover_ms } = *self;
        for time_ms in [newest_ms, failover_ms] {
            out.push(u8::from(time_ms.is_some()));
            out.extend(time_ms.into_iter().flat_map(i64::to_le_bytes));
        }
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let mut read_time = || match r.u8()? {
            0 => Ok(None),
            1 => Ok(Some(i64::from_le_bytes(r.array()?))),
            _ => Err(Corruption::new("flag of a covered time")),
        };
        Ok(Self { newest_ms: read_time()?, failover_ms: read_time()? })
    }
}
