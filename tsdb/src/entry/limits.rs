//! The entry `SetLimits`.

use super::{Kind, begin};
use crate::error::Corruption;
use crate::wire::Reader;
use bytes::Bytes;

/// The settings of judgement that a workspace may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Counts up; an entry with a version not above the last is a no-op.
    pub version: u64,
    /// How far behind entry time a sample older than its series' newest may be, in milliseconds.
    pub out_of_order_window_ms: i64,
    /// How far behind entry time a series' new newest sample may be, in milliseconds.
    pub late_window_ms: i64,
    /// Age after which samples are dropped, in milliseconds.
    pub retention_ms: i64,
    /// Exemplars that the shard keeps, the newest written; 0 keeps none.
    pub exemplars_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        const HOUR_MS: i64 = 3_600_000;
        Self {
            version: 0,
            out_of_order_window_ms: HOUR_MS,
            late_window_ms: 3 * HOUR_MS,
            retention_ms: 150 * 24 * HOUR_MS,
            exemplars_max: 20_000,
        }
    }
}

pub(crate) fn read_limits(r: &mut Reader<'_>) -> Result<Limits, Corruption> {
    Ok(Limits {
        version: r.u64_le()?,
        out_of_order_window_ms: i64::from_le_bytes(r.array()?),
        late_window_ms: i64::from_le_bytes(r.array()?),
        retention_ms: i64::from_le_bytes(r.array()?),
        exemplars_max: r.u32_le()?,
    })
}

pub(crate) fn put_limits(out: &mut Vec<u8>, limits: &Limits) {
    let Limits { version, out_of_order_window_ms, late_window_ms, retention_ms, exemplars_max } = limits;
    out.extend_from_slice(&version.to_le_bytes());
    for n in [out_of_order_window_ms, late_window_ms, retention_ms] {
        out.extend_from_slice(&n.to_le_bytes());
    }
    out.extend_from_slice(&exemplars_max.to_le_bytes());
}

/// Encodes the entry that changes a shard's settings of judgement.
#[must_use]
pub fn set_limits(limits: &Limits) -> Bytes {
    let mut out = begin(Kind::SetLimits);
    put_limits(&mut out, limits);
    out.into()
}
