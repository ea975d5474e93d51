//! Memory admission for OTLP requests, whose decoded size is known only once they are decoded.
//!
//! Each step runs with a limit that is reserved first. A step that reaches its limit runs again with a higher one, up to a maximum.

mod export;

pub use export::{Exported, write_otlp};

use super::{Reservation, WriteError};
use crate::IngestHandle;
use crate::otlp::{EXPANDED_BYTES_MAX, Encoding, OtlpError, Translation, json};
use bytes::Bytes;
use meta::MetaState;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use model::limits::{FUTURE_MS_MAX, REMOTE_WRITE_DECODED_BYTES_MAX};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Bodies of at most this many decoded bytes take about a millisecond, and are decoded on the reactor's thread.
const INLINE_BYTES: usize = 128 << 10;
/// The first limit of the series, as a multiple of the message's size. It suffices if they are in the series cache.
const EXPANSION: usize = 5;
const BUDGET_BYTES_MIN: usize = 64 << 10;
/// The factor by which a limit rises.
const GROWTH: usize = 4;

/// An OTLP export request as plain protobuf, with the memory that is reserved for it.
#[derive(Debug)]
pub struct OtlpRequest {
    pub(super) message: Bytes,
    pub(super) reservation: Reservation,
    /// Bytes that are reserved for its series.
    budget: AtomicUsize,
    now_ms: Timestamp,
    lookback_ms: i64,
}

/// Converts `input` into at most `limit` bytes at first, and into at most the decoded size of a request.
async fn convert(
    node: &IngestHandle,
    reservation: &Reservation,
    input: Bytes,
    limit: usize,
    convert: impl Fn(&[u8], usize) -> Result<Vec<u8>, OtlpError> + Copy + Send + 'static,
) -> Result<Bytes, WriteError> {
    let mut limit = limit.min(REMOTE_WRITE_DECODED_BYTES_MAX);
    loop {
        reservation.grow_to(input.len() + limit).await?;
        let is_small = input.len().max(limit) <= INLINE_BYTES;
        let input = input.clone();
        let held = reservation.clone();
        let work = move || {
            let _held = held;
            convert(&input, limit)
        };
        match if is_small { work() } else { node.writes().run(work).await? } {
            Err(OtlpError::TooLarge { .. }) if limit < REMOTE_WRITE_DECODED_BYTES_MAX => {
                limit = (GROWTH * limit).clamp(BUDGET_BYTES_MIN, REMOTE_WRITE_DECODED_BYTES_MAX);
            }
            result => return Ok(result?.into()),
        }
    }
}

impl OtlpRequest {
    /// Decompresses `body` and converts it from JSON, as `encoding` requires. `reservation` covers the body itself.
    ///
    /// # Errors
    /// [`WriteError::Otlp`] if the body is malformed or too large; the others may be retried.
    pub async fn decode(node: &IngestHandle, mut body: Bytes, encoding: Encoding, reservation: Reservation) -> Result<Self, WriteError> {
        if let Some(compression) = encoding.compression {
            let expected = compression.expected_bytes(&body);
            body = convert(node, &reservation, body, expected, move |body: &[u8], limit| compression.decompress(body, limit)).await?;
        }
        if encoding.is_json {
            // Protobuf is smaller than JSON, except for long lists of short numbers.
            let expected = body.len();
            body = convert(node, &reservation, body, expected, json::to_protobuf).await?;
        }
        // A small node would refuse a larger guess for a request that fits.
        let budget = (EXPANSION * body.len()).clamp(BUDGET_BYTES_MIN, EXPANDED_BYTES_MAX / 2);
        reservation.grow_to(body.len() + budget).await?;
        let now_ms = node.cluster().time().estimate().unwrap_or_else(|_| node.cluster().clock().now_ms());
        let lookback_ms = i64::try_from(node.cluster().config().query.lookback_delta.as_millis()).unwrap_or(i64::MAX);
        Ok(Self { message: body, reservation, budget: budget.into(), now_ms, lookback_ms })
    }

    /// Whether translating takes so little time that it can run on the reactor's thread.
    pub(super) fn is_small(&self) -> bool {
        self.budget.load(Ordering::Relaxed) <= EXPANSION * INLINE_BYTES
    }

    /// What the next translation needs to know, in a form that can move to another thread.
    pub(super) fn attempt(&self) -> Attempt {
        Attempt { budget: self.budget.load(Ordering::Relaxed), now_ms: self.now_ms, lookback_ms: self.lookback_ms }
    }

    /// Reserves more memory for the series. Returns false if they have the maximum already.
    pub(super) async fn raise_budget(&self) -> Result<bool, WriteError> {
        let before = self.budget.load(Ordering::Relaxed);
        let after = (GROWTH * before).min(EXPANDED_BYTES_MAX);
        if after > before {
            self.reservation.grow_to(self.message.len() + after).await?;
            self.budget.store(after, Ordering::Relaxed);
        }
        Ok(after > before)
    }
}

/// One attempt to translate a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    budget: usize,
    now_ms: Timestamp,
    lookback_ms: i64,
}

impl Attempt {
    pub(super) fn translation<'s>(self, meta: &MetaState, workspace: &'s WorkspaceRecord) -> Translation<'s> {
        let limits = workspace.limits;
        let window_ms = limits.late_window_ms.max(limits.out_of_order_window_ms).min(limits.retention_ms);
        Translation {
            settings: &workspace.service.otlp,
            marks_deltas: meta.level >= meta::LEVEL_SAFE_DEFAULTS,
            accepted_ms: self.now_ms.saturating_sub(window_ms)..=self.now_ms.saturating_add(FUTURE_MS_MAX),
            backlog_from_ms: self.now_ms.saturating_sub(if meta.takes_backlogs(workspace) { limits.retention_ms } else { window_ms }),
            target_info_step_ms: self.lookback_ms / 2,
            budget: self.budget,
        }
    }
}
