//! Shortens the label values that come from an OTLP resource or scope, so that one long attribute does not cost all its series.

use super::sink::Origin;
use crate::admit::AdmitLimits;
use crate::decode::LabelBytes;
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of the end of a shortened value: `...` and 16 hexadecimal digits.
const SUFFIX_BYTES: usize = 19;

/// The new values of the labels that exceed `limits` and may be shortened, each with its position.
pub(super) fn shortened_values(labels: &[LabelBytes<'_>], limits: &AdmitLimits, origin: Origin<'_>) -> Vec<(usize, String)> {
    let limit = limits.shortened_value_bytes.min(limits.labels_bytes);
    let shared_limit = if matches!(origin, Origin::TargetInfo) { fitting_limit(labels, limit, limits.labels_bytes) } else { limit };
    let shortened = |(at, &(name, value)): (usize, &LabelBytes<'_>)| {
        let limit = if is_identifying(name) { limit } else { shared_limit };
        let may_shorten = || match origin {
            Origin::Point { is_inherited } => is_inherited(value),
            Origin::TargetInfo => true,
            Origin::Stored => false,
        };
        if value.len() <= limit || name == b"__name__" || !may_shorten() {
            return None;
        }
        let text = std::str::from_utf8(value).ok()?;
        let start = &text[..text.floor_char_boundary(limit.checked_sub(SUFFIX_BYTES)?)];
        // The hash keeps values apart that differ only in the part that is cut off. It is part of stored series and must not change.
        Some((at, format!("{start}...{:016x}", xxh3_64(value))))
    };
    labels.iter().enumerate().filter_map(shortened).collect()
}

/// Returns `labels` with the result of [`shortened_values`].
pub(super) fn with_values<'l>(labels: &[LabelBytes<'l>], values: &'l [(usize, String)]) -> Vec<LabelBytes<'l>> {
    let mut labels = labels.to_vec();
    for (at, value) in values {
        labels[*at].1 = value.as_bytes();
    }
    labels
}

/// Queries join `target_info` with other series on these labels, so their values must not depend on the other labels.
fn is_identifying(name: &[u8]) -> bool {
    matches!(name, b"__name__" | b"job" | b"instance")
}

/// The highest limit of a value, up to `limit`, at which all labels together fit into `total_bytes`; `limit` if there is none.
fn fitting_limit(labels: &[LabelBytes<'_>], limit: usize, total_bytes: usize) -> usize {
    let fits = |lower: usize| {
        let bytes = |&(name, value): &LabelBytes<'_>| name.len() + value.len().min(if is_identifying(name) { limit } else { lower });
        labels.iter().map(bytes).sum::<usize>() <= total_bytes
    };
    if fits(limit) || !fits(SUFFIX_BYTES) {
        return limit;
    }
    let (mut fitting, mut too_high) = (SUFFIX_BYTES, limit);
    while fitting + 1 < too_high {
        let middle = fitting.midpoint(too_high);
        if fits(middle) {
            fitting = middle;
        } else {
            too_high = middle;
        }
    }
    fitting
}
