//! Runs one task for each destination. It keeps a sender running for each shard that this node leads, and publishes their state.

use crate::ForwardHandle;
use crate::client::Client;
use crate::handle::{Findings, Key, LastError};
use crate::metrics::Metrics;
use crate::sender::Sender;
use crate::settings::{Reader, SettingsError};
use crate::status::waiting_since_ms;
use db_client::authors;
use db_client::shards::LedShard;
use futures::FutureExt;
use futures::future::BoxFuture;
use meta::egress::Outbound;
use meta::forwarding::{Destination, Origin};
use meta::state::WorkspaceRecord;
use model::time::format_time;
use model::{ShardId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};
use tsdb::forward::Cause;

/// How often leaderships and settings are checked.
const POLL: Duration = Duration::from_millis(500);
/// The pause after a key provider has failed.
const KEY_PAUSE: Duration = Duration::from_secs(5);
const RECENT_LOSS_MS: i64 = 3_600_000;

/// Forwards samples. Runs until dropped, and sleeps while there is no destination.
#[must_use]
pub fn run(node: Arc<ForwardHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut meta, mut running) = (node.metadata.view().watch(), BTreeMap::<(String, String), CancellationToken>::new());
        loop {
            running.retain(|_, ended| !ended.is_cancelled());
            for workspace in meta.newest().workspaces.values() {
                for (name, destination) in workspace.service.forwarding.started() {
                    // A task ends before the next one of its name starts, because they have the same metrics.
                    running.entry((workspace.id.clone(), name.clone())).or_insert_with(|| {
                        let ended = CancellationToken::new();
                        let task = Task { key: (workspace.id.clone(), destination.id), name: name.clone(), ..Task::default() };
                        node.local
                            .tasks()
                            .spawn("remote write destination", Box::pin(task.run(Arc::clone(&node), ended.clone().drop_guard())));
                        ended
                    });
                }
            }
            if !running.is_empty() {
                tokio::time::sleep(POLL).await;
            } else if !meta.changed().await {
                return;
            }
        }
    })
}

/// A sender, which stops when this is dropped.
struct Running {
    local: Arc<dyn LedShard>,
    seeks: u64,
    error: LastError,
    _guard: DropGuard,
}

#[derive(Default)]
struct Task {
    key: Key,
    name: String,
    reader: Reader,
    client: Option<Arc<Client>>,
    senders: BTreeMap<ShardId, Running>,
    /// The labels of the metrics that have been published.
    metrics: Option<Metrics>,
    oldest_unsent_ms: Option<Timestamp>,
}

impl Task {
    /// Runs until the destination is removed.
    async fn run(mut self, node: Arc<ForwardHandle>, _ended: DropGuard) {
        while let Some(workspace) = node.metadata.view().workspace(&self.key.0)
            && let Some(destination) = workspace.record.service.forwarding.destinations.get(&self.name).filter(|one| one.id == self.key.1)
        {
            let (led, mut error) = (node.shards.led(workspace.record.all_shards()), None);
            if !led.is_empty() {
                error = self.update_client(&node, &workspace.record, destination.origin).await.err();
            }
            if led.is_empty() || error.is_some() {
                self.client = None;
            }
            self.update_senders(&node, &led, destination);
            self.publish(&node, &led, destination, error.as_ref()).await;
            tokio::time::sleep(if matches!(error, Some(SettingsError::Unavailable { .. })) { KEY_PAUSE } else { POLL }).await;
        }
        if let Some(since) = self.oldest_unsent_ms.map(format_time) {
            tracing::warn!(workspace = self.key.0, name = self.name, since, "a destination with unsent samples was removed or renamed");
        }
        self.senders.clear();
        self.metrics.iter().for_each(|metrics| metrics.remove(&node));
        node.set_findings(&self.key, None);
    }

    async fn update_client(&mut self, node: &Arc<ForwardHandle>, workspace: &WorkspaceRecord, origin: Origin) -> Result<(), SettingsError> {
        node.local.unpaused().now_or_never().ok_or(SettingsError::PausedClone)?;
        let settings = self.reader.find(node, workspace, &self.name, origin).await?;
        if origin == Origin::Api && node.is_suspended(workspace) {
            return Err(SettingsError::Suspended);
        }
        let reach = (origin == Origin::Api).then(|| authors::reach(node.local.config(), &workspace.service, Outbound::Forwarding));
        if self.client.as_ref().is_none_or(|client| client.settings != settings || client.reach != reach) {
            self.senders.clear();
            self.client = Some(Arc::new(Client::new(node, &workspace.id, settings, reach).await?));
        }
        Ok(())
    }

    fn update_senders(&mut self, node: &ForwardHandle, led: &[Arc<dyn LedShard>], destination: &Destination) {
        let Some(client) = self.client.as_ref().filter(|_| !destination.is_paused) else { return self.senders.clear() };
        let is_led =
            |running: &Running| led.iter().any(|local| local.closed() == running.local.closed() && local.term() == running.local.term());
        self.senders.retain(|_, running| running.seeks == destination.seeks && is_led(running));
        for local in led {
            self.senders.entry(local.id()).or_insert_with(|| {
                let (stop, error, seeks) = (local.closed().child_token(), LastError::default(), destination.seeks);
                let (client, id) = (Arc::clone(client), destination.id);
                let sender = Sender { client, local: Arc::clone(local), id, seeks, error: Arc::clone(&error) };
                node.local.tasks().spawn("remote write sender", stop.clone().run_until_cancelled_owned(sender.run()).map(drop));
                Running { local: Arc::clone(local), seeks, error, _guard: stop.drop_guard() }
            });
        }
    }

    async fn publish(&mut self, node: &ForwardHandle, led: &[Arc<dyn LedShard>], of: &Destination, error: Option<&SettingsError>) {
        let url = self.client.as_ref().map(|client| client.settings.public_url());
        let metrics = (!led.is_empty()).then(|| Metrics::new(&self.key.0, &self.name, url.as_deref().unwrap_or_default()));
        if metrics != self.metrics {
            std::mem::replace(&mut self.metrics, metrics).iter().for_each(|old| old.remove(node));
        }
        let Some(metrics) = &self.metrics else {
            self.oldest_unsent_ms = None;
            return node.set_findings(&self.key, None);
        };
        let mut all = Vec::new();
        for local in led {
            all.extend(local.progress().await.into_iter().flatten().filter(|progress| progress.round.destination == of.id));
        }
        if !all.is_empty() {
            self.oldest_unsent_ms = all.iter().filter_map(tsdb::forward::Progress::oldest_unsent_ms).min();
        }
        let now_ms = node.metadata.time().latest();
        let since_ms = all.iter().filter_map(waiting_since_ms).min().map(|since_ms| since_ms.min(now_ms));
        let losses = all.iter().flat_map(|progress| &progress.totals.losses);
        let loss_ms = losses.filter(|loss| !matches!(loss.cause, Cause::Seek | Cause::Repeat)).map(|loss| loss.at_ms).max();
        metrics.set_state(now_ms, since_ms, all.iter().filter_map(|progress| progress.newest_ms).max(), loss_ms);

        let senders: BTreeMap<_, _> = self.senders.iter().map(|(shard, running)| (*shard, Arc::clone(&running.error))).collect();
        let has_loss = loss_ms.is_some_and(|loss_ms| now_ms - loss_ms < RECENT_LOSS_MS);
        node.set_findings(&self.key, Some(Findings { url, error: error.map(ToString::to_string), senders, has_loss }));
    }
}
