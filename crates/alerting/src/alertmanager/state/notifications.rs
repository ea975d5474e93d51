//! Applies the commands that change the notification log, and finds its failures.

use super::{Attempt, AttemptResult, Begin, State};
use crate::alertmanager::history::{Kind, Subject};
use crate::alertmanager::limits::GROUPS_MAX;
use crate::alertmanager::log::{Delivered, GroupRecord, Intent, Reason};
use model::Timestamp;
use std::collections::BTreeMap;

/// A notification that is still being retried counts as failing from this attempt on.
const FAILING_FROM_ATTEMPT: u32 = 3;

impl State {
    /// Whether a group that still exists has failed to notify an integration since `since_ms`, and has not succeeded afterwards.
    /// O(events).
    #[must_use]
    pub fn has_failing_notification(&self, since_ms: Timestamp) -> bool {
        let mut recent = self.history.events().iter().rev().take_while(|event| event.time_ms >= since_ms);
        !self.groups.is_empty()
            && recent.any(|event| {
                let Subject::Attempt { group, integration, number, .. } = &event.subject else { return false };
                if event.kind != Kind::Failed && (event.kind != Kind::Retrying || *number < FAILING_FROM_ATTEMPT) {
                    return false;
                }
                // A group that was removed and created again has the same ID.
                let record = self.groups.get(&group.id).filter(|record| record.first_flush_ms <= event.time_ms);
                let log = record.and_then(|record| record.logs.get(integration));
                log.is_some_and(|log| log.delivered.as_ref().is_none_or(|delivered| delivered.time_ms < event.time_ms))
            })
    }

    /// Commits an intent unless the log has changed since the leader read it.
    pub(super) fn begin(&mut self, now_ms: Timestamp, begin: Begin) -> bool {
        let Begin { group, first_flush_ms, integration, previous, notification, is_silent } = begin;
        // The records of a replaced configuration are kept for a while.
        if self.groups.len() >= 2 * GROUPS_MAX && !self.groups.contains_key(&group.id) {
            return false;
        }
        let record = self.groups.make_mut().entry(group.id).or_insert_with(|| GroupRecord { first_flush_ms, logs: BTreeMap::new() }.into());
        let log = record.make_mut().logs.entry(integration.clone()).or_default();
        if log.intent.is_some() || log.delivered.as_ref().map(|last| &last.notification.id) != previous.as_ref() {
            return false;
        }
        if is_silent {
            log.delivered = Some(Delivered { notification, time_ms: now_ms, receiver_data: BTreeMap::new() });
            return true;
        }
        let (id, firing, resolved) = (notification.id.clone(), notification.firing.clone(), notification.resolved.clone());
        let subject = Subject::Notification { group, integration, id, firing, resolved };
        self.history.record(now_ms, Kind::Notifying, subject, notification.reason.as_str());
        log.intent = Some(Intent { notification, attempts: 0 });
        true
    }

    /// Ignores an attempt that is already recorded or whose intent is gone. A success always counts, also from an earlier leader.
    pub(super) fn record(&mut self, now_ms: Timestamp, Attempt { group, integration, id, mark, number, result }: Attempt) {
        let Some(log) = self.groups.make_mut().get_mut(&group.id).and_then(|record| record.make_mut().logs.get_mut(&integration)) else {
            return;
        };
        let is_success = matches!(result, AttemptResult::Delivered(_) | AttemptResult::Partial(_));
        let is_current = |intent: &mut Intent| {
            intent.notification.id == id && (is_success || intent.notification.mark == mark && intent.attempts < number)
        };
        let Some(Intent { notification, .. }) = log.intent.take_if(is_current) else { return };
        let (kind, detail) = match result {
            AttemptResult::Delivered(mut receiver_data) => {
                if let Some(last) = log.delivered.take().filter(|_| receiver_data.is_empty() && notification.reason != Reason::First) {
                    receiver_data = last.receiver_data;
                }
                log.delivered = Some(Delivered { notification, time_ms: now_ms, receiver_data });
                (Kind::Delivered, String::new())
            }
            AttemptResult::Partial(error) => {
                log.delivered = Some(Delivered { notification, time_ms: now_ms, receiver_data: BTreeMap::new() });
                let subject = Subject::Attempt { group: group.clone(), integration: integration.clone(), id: id.clone(), number };
                self.history.record(now_ms, Kind::Delivered, subject, String::new());
                (Kind::Failed, error)
            }
            AttemptResult::Retrying(error) => {
                log.intent = Some(Intent { notification, attempts: number });
                (Kind::Retrying, error)
            }
            AttemptResult::Failed(error) => (Kind::Failed, error),
        };
        self.history.record(now_ms, kind, Subject::Attempt { group, integration, id, number }, detail);
    }
}
