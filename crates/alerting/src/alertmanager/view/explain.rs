//! Explains why an alert was or was not notified.

use super::View;
use super::answers::{self, ExplainedAlert, ExplainedRoute, ExplainedSilence, Explanation, Inhibition};
use super::events::{name_of, render, rendered_bytes};
use crate::alertmanager::alert::{Fingerprint, LabelSet};
use crate::alertmanager::dispatch::integration_name;
use crate::alertmanager::history::{Event, Kind, Subject};
use crate::alertmanager::limits::BATCH_BYTES;
use crate::alertmanager::route;
use model::time::{format_duration, format_time};
use model::{Matcher, Timestamp};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Alerts that one request explains.
const ALERTS_MAX: usize = 10;
/// Routes and silences that are listed for one alert.
const LISTED_MAX: usize = 50;
/// Events that are listed for one alert.
const EVENTS_MAX: usize = 100;

impl View<'_> {
    /// Explains the alert with exactly these labels if it is known, else the known alerts that have them, else an imagined alert.
    ///
    /// With a `search`, the known alerts are those that match it.
    #[must_use]
    pub fn explain(&self, labels: &LabelSet, search: Option<&[Matcher]>) -> Value {
        let matchers: Vec<Matcher> = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let (mut known, exact) = (self.known_alerts(search.unwrap_or(&matchers)), Fingerprint::of(labels));
        let matched = if known.contains_key(&exact) { 1 } else { known.len() };
        if known.is_empty() || known.contains_key(&exact) {
            known = BTreeMap::from([(exact, labels)]);
        }
        let mut known: Vec<(Fingerprint, &LabelSet)> = known.into_iter().collect();
        known.sort_by_key(|(fingerprint, _)| !self.state.alerts().contains_key(fingerprint));
        let alerts: Vec<ExplainedAlert> =
            known.into_iter().take(ALERTS_MAX).map(|(fingerprint, labels)| self.explain_one(fingerprint, labels)).collect();
        json!(Explanation { matched, alerts, definition: None })
    }

    fn explain_one(&self, fingerprint: Fingerprint, labels: &LabelSet) -> ExplainedAlert {
        let Self { config, state, muter, now_ms } = *self;
        let stored = state.alerts().get(&fingerprint);
        let events = self.events_of(&BTreeMap::from([(fingerprint, labels)]));
        let status = match stored {
            Some(stored) if !stored.alert.is_resolved(now_ms) => Some(Kind::Firing),
            _ => events.iter().rev().find(|event| matches!(event.subject, Subject::Alert(_))).map(|event| event.kind),
        };
        let silence = |id: &str| {
            let silence = state.silences().get(id)?;
            let (created_by, comment) = (silence.created_by.clone(), silence.comment.clone());
            Some(ExplainedSilence { id: id.to_owned(), ends_at: format_time(silence.ends_at_ms), created_by, comment })
        };
        let inhibition = muter.inhibitor.inhibitor_of(&config.inhibit_rules, labels, now_ms).map(|(rule, source)| Inhibition {
            rule_line: rule.line,
            fingerprint: source,
            labels: state.alerts().get(&source).map(|stored| stored.alert.labels.clone()),
        });
        let routes = route::matching(&config.routes, labels).into_iter().take(LISTED_MAX).map(|index| self.explain_route(index, labels));
        ExplainedAlert {
            labels: labels.clone(),
            fingerprint,
            state: status.map_or_else(|| "unknown".to_owned(), name_of),
            starts_at: stored.map(|stored| format_time(stored.alert.starts_at_ms)),
            routes: routes.collect(),
            silenced_by: muter.silencer.silences_of(labels, now_ms).filter_map(silence).take(LISTED_MAX).collect(),
            inhibited_by: inhibition,
            events: newest(&events),
        }
    }

    fn explain_route(&self, index: usize, labels: &LabelSet) -> ExplainedRoute {
        let route = &self.config.routes[index];
        let (receiver, group_labels) = (self.config.receiver(route), route.group_labels(labels));
        let next_flush = self.first_flush_ms(index, &group_labels).map(|first_ms| format_time(route.next_flush_ms(first_ms, self.now_ms)));
        ExplainedRoute {
            route: route.key.clone(),
            line: route.line,
            receiver: receiver.name.clone(),
            integrations: receiver.integrations.iter().map(integration_name).collect(),
            group_key: route.group_key(&group_labels),
            group_labels,
            group_wait: format_duration(route.settings.group_wait_ms),
            group_interval: format_duration(route.settings.group_interval_ms),
            repeat_interval: format_duration(route.settings.repeat_interval_ms),
            muted_by: self.config.muting_intervals(route, self.now_ms),
            next_flush,
        }
    }

    /// Returns the time of a group's first flush, or `None` if the group does not exist.
    fn first_flush_ms(&self, index: usize, group_labels: &LabelSet) -> Option<Timestamp> {
        let route = &self.config.routes[index];
        if let Some(record) = self.state.groups().get(&route.group_id(group_labels)) {
            return Some(record.first_flush_ms);
        }
        let is_member = |labels: &LabelSet| {
            route.group_labels(labels) == *group_labels && route::matching(&self.config.routes, labels).contains(&index)
        };
        let earliest =
            self.state.alerts().values().filter(|stored| is_member(&stored.alert.labels)).min_by_key(|stored| stored.received_ms)?;
        Some(route.first_flush_ms(earliest.alert.starts_at_ms, earliest.received_ms))
    }
}

/// Renders the newest events, oldest first. The last attempt and the last delivery of each integration are listed even if they are older.
fn newest(events: &[&Event]) -> Vec<answers::Event> {
    let mut bytes = 0;
    let fits = |event: &&&Event| {
        let fits = bytes < BATCH_BYTES / ALERTS_MAX;
        bytes += rendered_bytes(event);
        fits
    };
    let count = events.iter().rev().take(EVENTS_MAX).take_while(fits).count();
    let (mut outcomes, mut listed) = (BTreeSet::new(), Vec::new());
    for (age, event) in events.iter().rev().enumerate() {
        let is_outcome = match &event.subject {
            Subject::Attempt { group, integration, .. } if outcomes.len() < LISTED_MAX => {
                outcomes.insert((&group.receiver, integration, event.kind == Kind::Delivered))
            }
            _ => false,
        };
        if age < count || is_outcome {
            listed.push(render(event));
        }
    }
    listed.reverse();
    listed
}
