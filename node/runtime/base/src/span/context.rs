//! The W3C trace context: the header `traceparent`, new IDs, and sampling.

use axum::http::HeaderMap;
use rand::RngExt;

/// The span of a client, which the span of its request continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub(super) trace_id: u128,
    pub(super) span_id: u64,
    pub(super) is_sampled: bool,
}

impl TraceParent {
    /// Reads the header of a request. An invalid or repeated one counts as missing.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let mut values = headers.get_all("traceparent").iter();
        Self::parse(values.next()?.to_str().ok()?).filter(|_| values.next().is_none())
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let mut number = |digits: usize| {
            let field = fields.next()?;
            let is_valid = field.len() == digits && field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            u128::from_str_radix(field, 16).ok().filter(|_| is_valid)
        };
        let version = number(2).filter(|version| *version != 0xff)?;
        let trace_id = number(32).filter(|id| *id != 0)?;
        let span_id = number(16).filter(|id| *id != 0)?.try_into().ok()?;
        let is_sampled = number(2)? & 1 == 1;
        // Later versions may add fields.
        (version > 0 || fields.next().is_none()).then_some(Self { trace_id, span_id, is_sampled })
    }
}

/// Follows the client's decision, if there is one.
pub(super) fn is_sampled(parent: Option<TraceParent>, ratio: f64) -> bool {
    parent.map_or_else(|| rand::rng().random::<f64>() < ratio, |parent| parent.is_sampled)
}

pub(super) fn new_trace_id() -> u128 {
    rand::rng().random::<u128>().max(1)
}

pub(super) fn new_span_id() -> Vec<u8> {
    rand::rng().random::<u64>().max(1).to_be_bytes().to_vec()
}
