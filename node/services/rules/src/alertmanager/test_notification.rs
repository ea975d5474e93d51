//! Sends a test notification through each integration of a receiver.
//!
//! The node that gets the request makes one attempt for each. The alert is not stored, routed, muted, counted or resolved.

use super::Loaded;
use super::sender::{REQUESTS_MAX, external_url};
use crate::RulesHandle;
use alerting::alertmanager::alert::{Fingerprint, format_labels};
use alerting::alertmanager::dispatch::integration_name;
use alerting::alertmanager::log::Reason;
use alerting::receivers::{self, Notification, Warning};
use alerting::template::notification::{Alert, Data, KeyValues};
use base::task;
use futures::{StreamExt, stream};
use model::bucket::{Bucket, Rate};
use parking_lot::Mutex;
use rand::RngExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Tests of one workspace on one node.
const RATE: Rate = Rate { per_second: 0.1, burst: 10.0 };
/// The time for all integrations. Clients and proxies often wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Why nothing was sent.
#[derive(Debug, thiserror::Error)]
pub enum TestError {
    /// The workspace has no usable definition.
    #[error("the Alertmanager configuration of the workspace is {status}")]
    NoConfiguration {
        /// `missing` or `invalid`.
        status: &'static str,
    },
    /// The configuration has no such receiver.
    #[error("the configuration has no receiver {}", model::labels::quote(name))]
    UnknownReceiver {
        /// The name that was given.
        name: String,
    },
    /// The receiver discards its notifications.
    #[error("the receiver has no integration, so it sends nothing")]
    NoIntegration,
    /// The workspace has had too many tests.
    #[error("too many test notifications; try again in {} s", wait.as_secs() + 1)]
    RateLimited {
        /// The time until the next test is allowed.
        wait: Duration,
    },
}

/// The result for one integration.
#[derive(Debug)]
pub struct TestResult {
    /// The name of the integration, such as `webhook[0]`.
    pub integration: String,
    /// Why the notification was not delivered.
    pub error: Option<String>,
    /// What the delivered notification lacks.
    pub warnings: Vec<Warning>,
}

/// The buckets of the workspaces that have recently had a test.
#[derive(Debug, Default)]
pub(crate) struct Limiter(Mutex<BTreeMap<String, Bucket>>);

impl Limiter {
    fn take(&self, workspace: &str, now: Duration) -> Result<(), Duration> {
        let mut buckets = self.0.lock();
        buckets.retain(|_, bucket| bucket.level(RATE, now) < RATE.burst);
        buckets.entry(workspace.to_owned()).or_insert_with(|| Bucket::new(RATE.burst, now)).take(RATE, 1.0, now)
    }
}

struct Test {
    loaded: Loaded,
    receiver: usize,
    id: String,
    group_key: String,
    data: Data,
    now_ms: i64,
}

/// Sends a firing alert with `labels` to the receiver `name`, and returns the results in the order of its integrations.
///
/// Dropping the future ends the attempts; notifications may have arrived.
///
/// # Errors
/// See [`TestError`].
pub async fn send(
    node: &RulesHandle,
    workspace: &str,
    loaded: Loaded,
    name: &str,
    labels: KeyValues,
) -> Result<Vec<TestResult>, TestError> {
    if loaded.status() != "valid" {
        return Err(TestError::NoConfiguration { status: loaded.status() });
    }
    let receivers = &loaded.definition.config.receivers;
    let receiver = receivers.iter().position(|receiver| receiver.name == name);
    let receiver = receiver.ok_or_else(|| TestError::UnknownReceiver { name: name.to_owned() })?;
    let names: Vec<String> = receivers[receiver].integrations.iter().map(integration_name).collect();
    if names.is_empty() {
        return Err(TestError::NoIntegration);
    }
    node.test_notifications.take(workspace, node.local.clock().monotonic()).map_err(|wait| TestError::RateLimited { wait })?;
    let (id, now_ms) = (format!("{:032x}", rand::rng().random::<u128>()), node.local.clock().now_ms());
    let data = data(name, labels, &external_url(node, workspace), now_ms);
    // Services drop duplicates by the group key, and a test must not touch the incident of a real group.
    let group_key = format!("test/{id}:{}", format_labels(&data.group_labels.clone().into()));
    let (test, deadline) = (Arc::new(Test { loaded, receiver, id, group_key, data, now_ms }), Instant::now() + TIMEOUT);
    let results = stream::iter(names.into_iter().enumerate()).map(|(index, integration)| {
        let attempt = timeout_at(deadline, attempt(node, workspace, Arc::clone(&test), index));
        async move {
            let result = attempt.await.unwrap_or_else(|_| Err(notify::SendError::Timeout(TIMEOUT).to_string()));
            (index, TestResult { integration, error: result.as_ref().err().cloned(), warnings: result.unwrap_or_default() })
        }
    });
    let by_index: BTreeMap<usize, TestResult> = results.buffer_unordered(REQUESTS_MAX).collect().await;
    Ok(by_index.into_values().collect())
}

fn data(receiver: &str, mut labels: KeyValues, external_url: &str, now_ms: i64) -> Data {
    labels.entry("alertname".to_owned()).or_insert_with(|| "FlotillaTest".to_owned());
    let description = format!("A user has asked to test the receiver {receiver}. No action is needed.");
    let annotations = [("summary".to_owned(), "Test notification".to_owned()), ("description".to_owned(), description)].into();
    let alert = Alert {
        fingerprint: Fingerprint::of(&labels.clone().into()).to_string(),
        labels: labels.clone().into(),
        annotations,
        starts_at_ms: now_ms,
        generator_url: external_url.to_owned(),
        ..Alert::default()
    };
    Data::new(receiver, labels, vec![alert], external_url, Reason::First.as_str())
}

/// The error is the text for the user.
async fn attempt(node: &RulesHandle, workspace: &str, test: Arc<Test>, index: usize) -> Result<Vec<Warning>, String> {
    let slot = node.notification_slot(workspace).await;
    let (owner, reach) = (test.loaded.owner.workspace.clone(), test.loaded.reach_of(test.receiver));
    let rendered = task::blocking(move || {
        let (_slot, definition) = (slot, &test.loaded.definition);
        let notification = Notification {
            id: &format!("{}-{index}", test.id),
            group_key: &test.group_key,
            data: &test.data,
            now_ms: test.now_ms,
            receiver_data: &BTreeMap::new(),
        };
        receivers::render(&definition.config.receivers[test.receiver].integrations[index], &definition.templates, &notification)
    });
    let message = rendered.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    Box::pin(node.notifier().send(&owner, &reach, &message)).await.map_err(|error| error.to_string())?;
    Ok(message.warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_workspace_has_its_own_limit_and_is_forgotten_when_idle() {
        let (limiter, at) = (Limiter::default(), Duration::from_secs);
        assert_eq!((0..20).filter(|_| limiter.take("a", at(0)).is_ok()).count(), 10);
        assert_eq!((limiter.take("a", at(0)), limiter.take("b", at(0)), limiter.take("a", at(10))), (Err(at(10)), Ok(()), Ok(())));
        limiter.take("c", at(200)).unwrap();
        assert_eq!(limiter.0.lock().len(), 1);
    }
}
