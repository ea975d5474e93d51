//! The entry points of the rule evaluator. They run inside its `apply`.

use crate::group::WorkspaceState;
use alerting::alertmanager::Shared;
use alerting::alertmanager::alert::{Alert, Expiry, Fingerprint, LabelSet, NEVER};
use alerting::alertmanager::history::{Kind, Subject};
use alerting::alertmanager::limits::ALERT_BYTES_MAX;
use alerting::alertmanager::state::Note;
use model::Timestamp;

/// An alert of an alerting rule that started firing, changed its annotations, or was resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleAlert {
    /// The labels, including `alertname`.
    pub labels: LabelSet,
    /// The expanded annotations.
    pub annotations: LabelSet,
    /// When it started firing.
    pub starts_at_ms: Timestamp,
    /// When it was resolved. `None` while it fires.
    pub resolved_at_ms: Option<Timestamp>,
    /// Set if it has fired late. It is not notified before this time, and may be resolved in the future.
    pub announced_ms: Option<Timestamp>,
    /// The link to the expression.
    pub generator_url: Shared<String>,
}

/// A change of a rule's alert that Alertmanager does not see otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleTransition {
    /// The condition became true, and the rule waits for its `for` duration.
    Pending,
    /// The condition became false before the alert fired.
    Inactive,
}

/// Stores alerts of rules, and records the firing and resolved ones in the history. They fire until they are resolved explicitly.
///
/// Returns the number of alerts that were dropped because the workspace is at its limit of alerts.
pub fn put_rule_alerts(state: &mut WorkspaceState, now_ms: Timestamp, alerts: Vec<RuleAlert>) -> usize {
    let late =
        |alert: &RuleAlert| alert.announced_ms.map(|announced_ms| (Fingerprint::of(&alert.labels.clone().without_empty()), announced_ms));
    let announcements: Vec<_> = alerts.iter().filter_map(late).collect();
    let dropped = state.alertmanager.put_alerts(now_ms, alerts.into_iter().map(|alert| convert(alert, now_ms)));
    for (fingerprint, announced_ms) in announcements {
        state.alertmanager.announce_late(now_ms, fingerprint, announced_ms);
    }
    dropped
}

/// Records a transition in the history.
pub fn record_rule_transition(state: &mut WorkspaceState, now_ms: Timestamp, labels: LabelSet, transition: RuleTransition) {
    let kind = match transition {
        RuleTransition::Pending => Kind::Pending,
        RuleTransition::Inactive => Kind::Inactive,
    };
    if labels.bytes() <= ALERT_BYTES_MAX {
        state.alertmanager.note(now_ms, Note { kind, subject: Subject::Alert(labels.without_empty()), detail: String::new() });
    }
}

/// An alert that is too large is shortened and not dropped, because nobody would see an error.
fn convert(
    RuleAlert { labels, annotations, starts_at_ms, resolved_at_ms, announced_ms, generator_url }: RuleAlert,
    now_ms: Timestamp,
) -> Alert {
    let ends_at_ms = resolved_at_ms.map_or(NEVER, |resolved_ms| if announced_ms.is_some() { resolved_ms } else { resolved_ms.min(now_ms) });
    let labels = labels.without_empty();
    let mut alert = Alert { labels, annotations, generator_url, starts_at_ms, ends_at_ms, expiry: Expiry::Rule };
    if alert.bytes() > ALERT_BYTES_MAX {
        if alert.generator_url.len() > ALERT_BYTES_MAX / 4 {
            alert.generator_url = Shared::default();
        }
        let share = ALERT_BYTES_MAX / 2 / alert.annotations.len().max(1);
        alert.annotations =
            LabelSet::from_pairs(alert.annotations.iter().map(|(name, text)| (name, &text[..text.floor_char_boundary(share)])));
    }
    if alert.bytes() > ALERT_BYTES_MAX {
        (alert.annotations, alert.generator_url) = (LabelSet::default(), Shared::default());
    }
    alert
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_of_a_rule_fires_until_it_is_resolved_even_if_it_is_too_large() {
        let (mut state, labels) = (WorkspaceState::default(), LabelSet::from([("alertname".to_owned(), "A".to_owned())]));
        let annotations = LabelSet::from([("long".to_owned(), "\u{20ac}".repeat(1 << 20)), ("short".to_owned(), "kept".to_owned())]);
        let firing = RuleAlert {
            labels: labels.clone(),
            annotations,
            starts_at_ms: 2,
            resolved_at_ms: None,
            announced_ms: None,
            generator_url: "g".to_owned().into(),
        };
        record_rule_transition(&mut state, 1, labels, RuleTransition::Pending);
        assert_eq!(put_rule_alerts(&mut state, 2, vec![firing.clone(), firing.clone()]), 0);
        let stored = |state: &WorkspaceState| state.alertmanager.alerts().values().next().unwrap().alert.clone();
        assert_eq!((stored(&state).ends_at_ms, &stored(&state).annotations["short"]), (NEVER, "kept"));
        put_rule_alerts(&mut state, 5, vec![RuleAlert { resolved_at_ms: Some(4), ..firing }]);
        assert_eq!(stored(&state).ends_at_ms, 4);
        let kinds: Vec<Kind> = state.alertmanager.history().events().iter().map(|event| event.kind).collect();
        assert_eq!(kinds, [Kind::Pending, Kind::Firing, Kind::Resolved]);
    }
}
