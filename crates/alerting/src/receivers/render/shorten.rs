//! Fits a notification into the size limit of a service.
//!
//! A template is executed again with less data, so its output keeps its structure, be it HTML, Markdown or JSON. The text itself is cut
//! only if that is not enough.

use super::Expander;
use crate::receivers::RenderError;
use crate::receivers::limit::{Limit, Markup};
use crate::template::Syntax;
use crate::template::notification::{Alert, Data, KeyValues, Status};
use serde::de::IgnoredAny;
use std::ops::RangeInclusive;

/// Annotations are not cut below this size, so that summaries and links stay whole.
const ANNOTATION_BYTES_MIN: usize = 256;
/// The alerts that are kept when their annotations are cut.
const ALERTS_WITH_CUT_ANNOTATIONS: usize = 3;

/// A text within its limit.
pub(in crate::receivers) struct Fitted {
    pub(in crate::receivers) text: String,
    pub(in crate::receivers) is_shortened: bool,
    /// The size with all alerts, unless that exceeds the limits of a template.
    pub(in crate::receivers) full_bytes: Option<usize>,
}

impl Expander<'_> {
    /// Expands a title or another short text, and cuts it at its limit.
    pub(in crate::receivers) fn line(&self, field: &'static str, source: &str, limit: Limit) -> Result<String, RenderError> {
        self.text(field, source).map(|text| limit.cut(text))
    }

    /// Expands the body of a message from as many of the first alerts as fit. A last line counts the others, unless the body is JSON.
    pub(in crate::receivers) fn body(&self, field: &'static str, source: &str, limit: Limit) -> Result<Fitted, RenderError> {
        let syntax = if limit.markup == Markup::Html { Syntax::Html } else { Syntax::Text };
        let expand = |from: &Expander<'_>| from.execute(field, source, syntax, &from.steps_left, || from.all_alerts());
        let full = match expand(self) {
            Ok(text) if limit.allows(&text) => return Ok(Fitted { full_bytes: Some(text.len()), text, is_shortened: false }),
            full @ (Ok(_) | Err(RenderError::TemplateLimit { .. })) => full,
            Err(error) => return Err(error),
        };
        let full_bytes = full.as_ref().ok().map(String::len);
        let (first, total) = (self.with_first(1, usize::MAX, expand), self.notification.data.alerts.len());
        let lists_alerts = first != full;
        // No character of this line is reserved in any markup.
        let note = |shown| {
            if lists_alerts && shown < total { format!("\n… {} of {total} alerts not shown", total - shown) } else { String::new() }
        };
        let attempt = |from: &Expander<'_>| {
            let mut text = expand(from).ok()?;
            if !is_json(&text) {
                text += &note(from.notification.data.alerts.len());
            }
            limit.allows(&text).then_some(text)
        };
        // An annotation can contain markup, which a cut would leave open.
        let shortened = if limit.markup == Markup::None { self.shorten(limit.max, attempt) } else { self.with_fewer_alerts(attempt) };
        let text = match (shortened, first) {
            (Some(text), _) => text,
            (None, Ok(first)) => {
                let note = note(1);
                Limit { max: limit.max.saturating_sub(limit.size(&note)), ..limit }.cut(first) + &note
            }
            (None, Err(_)) => limit.cut(full?),
        };
        Ok(Fitted { text, is_shortened: true, full_bytes })
    }

    /// Returns the result of `attempt` for the most alerts with which it succeeds. If one alert is too large, annotations are cut to at
    /// most `bytes_max`.
    pub(in crate::receivers) fn shorten<T>(&self, bytes_max: usize, attempt: impl Fn(&Expander<'_>) -> Option<T>) -> Option<T> {
        self.with_fewer_alerts(&attempt).or_else(|| {
            self.search(ANNOTATION_BYTES_MIN..=bytes_max, |bytes| self.with_first(ALERTS_WITH_CUT_ANNOTATIONS, bytes, &attempt))
        })
    }

    fn with_fewer_alerts<T>(&self, attempt: impl Fn(&Expander<'_>) -> Option<T>) -> Option<T> {
        self.search(1..=self.notification.data.alerts.len().saturating_sub(1), |count| self.with_first(count, usize::MAX, &attempt))
    }

    /// Returns the result of the largest size that succeeds, or the best so far when the steps run out. Sizes double until one fails, so
    /// the work depends on what fits and not on the size of the group.
    fn search<T>(&self, sizes: RangeInclusive<usize>, attempt: impl Fn(usize) -> Option<T>) -> Option<T> {
        let ((mut low, mut high), mut best) = (sizes.into_inner(), None);
        let mut size = low;
        while low <= high && self.fallback_steps_left.get() > 0 {
            match attempt(size) {
                Some(result) => (low, best) = (size + 1, Some(result)),
                None => high = size - 1,
            }
            size = (2 * size).min(low.midpoint(high)).max(low);
        }
        best
    }

    /// Calls `expand` with an expander for the first alerts. Its steps count as this expander's fallback steps.
    fn with_first<T>(&self, count: usize, annotation_bytes_max: usize, expand: impl FnOnce(&Expander<'_>) -> T) -> T {
        let data = first_alerts(self.notification.data, count, annotation_bytes_max);
        let expander = self.with_data(&data);
        expander.steps_left.set(self.fallback_steps_left.get());
        expander.fallback_steps_left.set(0);
        let result = expand(&expander);
        self.fallback_steps_left.set(expander.steps_left.get());
        result
    }
}

/// Keeps `count` alerts, firing ones first. The status and the common labels remain those of the whole group.
pub(super) fn first_alerts(data: &Data, count: usize, annotation_bytes_max: usize) -> Data {
    let limit = Limit::bytes(annotation_bytes_max);
    let cut = |pairs: &KeyValues| -> KeyValues { pairs.iter().map(|(name, value)| (name.clone(), limit.cut(value.clone()))).collect() };
    let with_status = |status| data.alerts.iter().filter(move |alert| alert.status == status);
    let alerts = with_status(Status::Firing).chain(with_status(Status::Resolved)).take(count);
    Data {
        receiver: data.receiver.clone(),
        status: data.status,
        alerts: alerts.map(|alert| Alert { annotations: cut(&alert.annotations.to_map()).into(), ..alert.clone() }).collect(),
        notification_reason: data.notification_reason.clone(),
        group_labels: data.group_labels.clone(),
        common_labels: data.common_labels.clone(),
        common_annotations: cut(&data.common_annotations),
        route_labels: data.route_labels.clone(),
        external_url: data.external_url.clone(),
    }
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}
