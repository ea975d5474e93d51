//! The alerts that wait for each external Alertmanager, and which of those fail.

use crate::detours::Detours;
use alerting::rules::{Alert, FiringPeriod};
use model::Timestamp;
use parking_lot::Mutex;
use rule_definitions::destination::Key;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a queue holds in a workspace with few alerts.
const ALERTS_MIN: usize = 10_000;
const BYTES_MIN: usize = 32 << 20;
const BATCH_ALERTS_MAX: usize = 256;
/// How long a failed request counts if no other follows.
const FAILURE_LIFETIME: Duration = Duration::from_secs(300);

/// An alert as it is sent. All queues share it.
#[derive(Debug)]
pub(super) struct DueAlert {
    pub(super) rule: u64,
    pub(super) alert: Alert,
    pub(super) period: FiringPeriod,
    pub(super) generator_url: Arc<str>,
    /// When it expires, unless it ends or is sent again.
    pub(super) valid_until_ms: Timestamp,
}

/// The keys of a rule and of its alert, and the start and the end that are sent.
type Statement = (u64, u64, Timestamp, Option<Timestamp>);

/// How much may wait for one Alertmanager. Beyond that the oldest alerts are dropped.
#[derive(Clone, Copy, Debug)]
pub(in crate::evaluator) struct Capacity {
    pub(in crate::evaluator) alerts: usize,
    bytes: usize,
}

impl Capacity {
    /// Has room for the start and the end of every alert that a workspace stores.
    pub(in crate::evaluator) fn for_stored(alerts: usize, bytes: usize) -> Self {
        Self { alerts: ALERTS_MIN.max(2 * alerts), bytes: BYTES_MIN + 2 * bytes }
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the time since which it waits.
    order: VecDeque<(Timestamp, Statement)>,
    alerts: BTreeMap<Statement, Arc<DueAlert>>,
    bytes: usize,
}

impl Queue {
    /// An alert that is sent again keeps its place, so a slow Alertmanager gets all in turn. Returns how many alerts were dropped.
    fn push(&mut self, due: &[Arc<DueAlert>], capacity: Capacity, now_ms: Timestamp) -> usize {
        for due in due {
            let statement = (due.rule, due.alert.key(), due.period.starts_at_ms, due.period.ends_at_ms);
            self.bytes += due.alert.load().stored_bytes;
            match self.alerts.insert(statement, Arc::clone(due)) {
                Some(earlier) => self.bytes -= earlier.alert.load().stored_bytes,
                None => self.order.push_back((now_ms, statement)),
            }
        }
        std::iter::from_fn(|| (self.order.len() > capacity.alerts || self.bytes > capacity.bytes).then(|| self.pop())).count()
    }

    fn pop(&mut self) -> Option<Arc<DueAlert>> {
        let (_, statement) = self.order.pop_front()?;
        self.alerts.remove(&statement).inspect(|due| self.bytes -= due.alert.load().stored_bytes)
    }
}

/// The state of each Alertmanager.
#[derive(Debug, Default)]
pub(in crate::evaluator) struct Queues {
    /// A queue exists for as long as a task drains it.
    waiting: Mutex<BTreeMap<Key, Queue>>,
    /// When the last request failed, unless it succeeded.
    failed_at: Mutex<BTreeMap<Key, Instant>>,
    /// The Alertmanagers that were last sent alerts.
    targets: Mutex<Vec<Key>>,
    /// When a full queue last dropped alerts.
    overflowed_at: Mutex<Option<Instant>>,
    pub(super) detours: Detours<Key>,
}

/// The result of [`Queues::push`].
#[derive(Debug)]
pub(super) struct Pushed {
    pub(super) dropped: usize,
    /// Whether no task drains the queue yet.
    pub(super) is_new: bool,
}

impl Queues {
    /// Sets the current Alertmanagers. The failure of one that has been replaced no longer counts.
    pub(super) fn set_targets(&self, targets: Vec<Key>) {
        self.failed_at.lock().retain(|key, _| targets.contains(key));
        *self.targets.lock() = targets;
    }

    pub(super) fn push(&self, key: &Key, due: &[Arc<DueAlert>], capacity: Capacity, now_ms: Timestamp) -> Pushed {
        let mut waiting = self.waiting.lock();
        let pushed =
            Pushed { is_new: !waiting.contains_key(key), dropped: waiting.entry(key.clone()).or_default().push(due, capacity, now_ms) };
        if pushed.dropped > 0 {
            *self.overflowed_at.lock() = Some(Instant::now());
        }
        pushed
    }

    /// Whether a full queue has recently dropped alerts.
    pub(in crate::evaluator) fn has_overflowed(&self) -> bool {
        self.overflowed_at.lock().is_some_and(|at| at.elapsed() < FAILURE_LIFETIME)
    }

    /// Returns the next batch, or removes the queue if it is empty.
    pub(super) fn next_batch(&self, key: &Key) -> Option<Vec<Arc<DueAlert>>> {
        let mut waiting = self.waiting.lock();
        let queue = waiting.get_mut(key)?;
        let batch: Vec<_> = std::iter::from_fn(|| queue.pop()).take(BATCH_ALERTS_MAX).collect();
        if batch.is_empty() {
            waiting.remove(key);
            return None;
        }
        Some(batch)
    }

    pub(super) fn note_success(&self, key: &Key) {
        self.failed_at.lock().remove(key);
    }

    pub(super) fn note_failure(&self, key: &Key) {
        self.failed_at.lock().insert(key.clone(), Instant::now());
    }

    /// The number of alerts in the longest queue.
    pub(in crate::evaluator) fn longest(&self) -> usize {
        self.waiting.lock().values().map(|queue| queue.order.len()).max().unwrap_or(0)
    }

    /// Returns since when the oldest alert waits that no other Alertmanager of its entry has got.
    pub(in crate::evaluator) fn oldest_ms(&self) -> Option<Timestamp> {
        let targets = self.targets.lock().clone();
        let waiting = self.waiting.lock();
        let since_ms = |key: &Key| Some(waiting.get(key)?.order.front()?.0);
        let of_entry = |key: &Key| {
            let replicas = targets.iter().filter(|other| *other == key || are_replicas(key, other));
            replicas.map(|replica| since_ms(replica).unwrap_or(Timestamp::MAX)).max()
        };
        waiting.keys().filter_map(of_entry).min().filter(|since_ms| *since_ms < Timestamp::MAX)
    }

    /// Whether alerts have recently reached nobody. Forgets older failures.
    pub(in crate::evaluator) fn is_failing(&self) -> bool {
        self.failed_at.lock().retain(|_, at| at.elapsed() < FAILURE_LIFETIME);
        let failed: Vec<Key> = self.failed_at.lock().keys().cloned().collect();
        failed.iter().any(|key| !self.has_working_replica(key))
    }

    /// Whether another Alertmanager gets the alerts of this one.
    pub(super) fn has_working_replica(&self, key: &Key) -> bool {
        let targets = self.targets.lock().clone();
        let failed_at = self.failed_at.lock();
        targets.iter().any(|other| are_replicas(key, other) && !failed_at.contains_key(other))
    }
}

/// Whether two Alertmanagers belong to the same entry in the operator's file. Other entries may get other alerts.
fn are_replicas(key: &Key, other: &Key) -> bool {
    other != key && key.1.is_some() && other.1 == key.1
}

#[cfg(test)]
mod tests {
    use super::*;
    use alerting::rules::Lifecycle;
    use model::Labels;
    use std::collections::BTreeSet;

    fn due(numbers: std::ops::Range<usize>) -> Vec<Arc<DueAlert>> {
        let alert = |number: usize| Alert {
            labels: Labels::from_pairs([("n", number.to_string().as_str())]),
            annotations: Default::default(),
            value_bits: 0,
            lifecycle: Lifecycle::default(),
        };
        let period = FiringPeriod { starts_at_ms: 0, ends_at_ms: None };
        numbers
            .map(|number| Arc::new(DueAlert { rule: 1, alert: alert(number), period, generator_url: "".into(), valid_until_ms: 0 }))
            .collect()
    }

    #[tokio::test]
    async fn delivery_fails_exactly_if_all_alertmanagers_of_an_entry_fail() {
        let keys = [Some(0), Some(0), Some(1), None, None].into_iter().enumerate().map(|(number, entry)| (number.to_string(), entry));
        let keys: Vec<Key> = keys.collect();
        for failed in 0..32 {
            let queues = Queues { targets: Mutex::new(keys.clone()), ..Queues::default() };
            let failing = (0..5).filter(|bit| failed >> bit & 1 == 1).map(|bit| (keys[bit].clone(), Instant::now()));
            queues.failed_at.lock().extend(failing);
            assert_eq!(queues.is_failing(), failed >= 3, "{failed:05b}");
        }
    }

    #[test]
    fn a_slow_alertmanager_gets_every_alert_although_all_are_sent_again_meanwhile() {
        let (all, mut queue) = (due(0..30_000), Queue::default());
        let mut arrived = BTreeSet::new();
        for round in 0..30 {
            assert_eq!(queue.push(&all, Capacity::for_stored(all.len(), 0), round), 0);
            arrived.extend((0..1000).map(|_| queue.pop().unwrap().alert.key()));
        }
        assert_eq!(arrived.len(), all.len());
    }

    #[test]
    fn a_full_queue_drops_the_oldest_alerts() {
        let mut queue = Queue::default();
        assert_eq!(queue.push(&due(0..ALERTS_MIN + 2), Capacity::for_stored(1, 0), 0), 2);
        assert_eq!(queue.pop().unwrap().alert.labels.get("n"), Some("2"));
    }
}
