//! The progress of a workspace's destinations, gathered from the leaders of its shards.

use crate::ForwardHandle;
use bytes::Bytes;
use db_client::shards::LedShard;
use db_client::state::encode;
use db_client::{CallError, Envelope, Serve, Service};
use futures::future::{BoxFuture, join_all};
use meta::MetaState;
use meta::forwarding::{Destination, Origin};
use meta::state::WorkspaceRecord;
use model::time::format_time;
use model::{StoreId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::forward::{self, Cause, Progress, Totals};

pub(crate) const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
const RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the status waits for shards to apply a change, or to elect a leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
const STATUS_POLL: Duration = Duration::from_millis(200);
const DORMANT: &str =
    "is paused, because this entry of prometheus.yml had no effect before the upgrade, and starts at the present when resumed";

/// The destinations of a workspace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The destinations, by name.
    pub destinations: Vec<DestinationStatus>,
}

/// One destination.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DestinationStatus {
    /// Its name.
    pub name: String,
    /// Its URL without credentials, if a leader has its settings.
    pub url: Option<String>,
    /// Where its settings are.
    pub origin: Origin,
    /// Whether it is paused.
    pub is_paused: bool,
    /// How far it is behind. `None` if a shard has not reported.
    pub lag_seconds: Option<f64>,
    /// No unsent sample is older. `None` if all samples are sent.
    pub oldest_unsent_ms: Option<Timestamp>,
    /// The samples that it has accepted.
    pub sent: u64,
    /// The samples that it has refused.
    pub refused: u64,
    /// The samples that its settings exclude.
    pub dropped: u64,
    /// Why samples are waiting now.
    pub errors: Vec<String>,
    /// The latest ranges in which it lacks samples, oldest first.
    pub losses: Vec<Loss>,
    /// The series that wait because it fails on them while it accepts others.
    #[serde(default)]
    pub held: Option<Held>,
    /// The latest ranges of samples that it refused when they were repeated. They count as sent.
    #[serde(default)]
    pub repeats: Vec<Loss>,
    /// Why it is paused, if nobody has asked for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The series that are held back from a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Held {
    /// Their number.
    pub series: u64,
    /// None of their unsent samples is older.
    pub first_ms: Timestamp,
    /// The latest response, with one of the series.
    pub message: String,
}

impl Held {
    fn merge(self, other: Self) -> Self {
        Self { series: self.series + other.series, first_ms: self.first_ms.min(other.first_ms), message: self.message }
    }

    fn describe(&self) -> String {
        let Self { series, first_ms, message } = self;
        format!("{series} series held back since {} and retried every minute, while the others are sent: {message}", format_time(*first_ms))
    }
}

/// A time range in which a destination lacks samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// `refused`, `retention`, `sample_age_limit`, `seek`, `import` or `out_of_order_limit`. Among the repeats, `repeat`.
    pub cause: String,
    /// The first timestamp.
    pub first_ms: Timestamp,
    /// The last timestamp.
    pub last_ms: Timestamp,
    /// The number of samples, if it is known.
    pub samples: Option<u64>,
    /// When it last happened.
    pub at_ms: Timestamp,
    /// The latest response, for a refusal. Otherwise a detail, or empty.
    pub message: String,
}

impl From<forward::Loss> for Loss {
    fn from(forward::Loss { cause, first_ms, last_ms, samples, at_ms, message }: forward::Loss) -> Self {
        Self { cause: cause.name().to_owned(), first_ms, last_ms, samples: Some(samples).filter(|count| *count > 0), at_ms, message }
    }
}

impl From<Loss> for forward::Loss {
    fn from(Loss { cause, first_ms, last_ms, samples, at_ms, message }: Loss) -> Self {
        let cause = Cause::ALL.into_iter().find(|known| known.name() == cause).unwrap_or(Cause::Refused);
        Self { cause, first_ms, last_ms, samples: samples.unwrap_or(0), at_ms, message }
    }
}

/// What the leader of a shard knows about one destination.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) shard: u64,
    pub(crate) destination: u64,
    seeks: u64,
    /// The round that will send the late samples that are waiting now, and the first round that is not complete.
    pub(crate) rounds: (u64, u64),
    /// See [`Progress::next_ms`].
    pub(crate) next_ms: Option<Timestamp>,
    waiting_since_ms: Option<Timestamp>,
    /// See [`Progress::oldest_due_ms`].
    pub(crate) oldest_unsent_ms: Option<Timestamp>,
    #[serde(default)]
    held: Option<Held>,
    sent: u64,
    refused: u64,
    dropped: u64,
    losses: Vec<Loss>,
    url: Option<String>,
    error: Option<String>,
}

/// Returns the time from which the lag counts. A late sample has waited since the cursor last moved, whatever its timestamp.
pub(crate) fn waiting_since_ms(progress: &Progress) -> Option<Timestamp> {
    let held_ms = progress.held.as_ref().map(|held| held.first_ms);
    progress.next_ms.into_iter().chain(progress.late_ms.map(|_| progress.cursor_ms)).chain(held_ms).min()
}

/// Gathers the status. It covers every write that was acknowledged before the call, or has an error that names the missing shards.
pub fn gather<'a>(node: &'a ForwardHandle, workspace: &'a WorkspaceRecord) -> BoxFuture<'a, Status> {
    Box::pin(async move {
        let (destinations, deadline) = (&workspace.service.forwarding.destinations, Instant::now() + STATUS_TIMEOUT);
        loop {
            let all = if destinations.is_empty() { Vec::new() } else { reports(node, workspace).await };
            let (shards, now_ms) = (workspace.all_shards(), node.metadata.time().latest());
            let destinations: Vec<_> = destinations.iter().map(|one| assemble(one, &all, shards.clone(), now_ms)).collect();
            if destinations.iter().all(|one| one.lag_seconds.is_some()) || Instant::now() >= deadline {
                return Status { destinations };
            }
            tokio::time::sleep(STATUS_POLL).await;
        }
    })
}

fn assemble((name, of): (&String, &Destination), all: &[Report], mut missing: BTreeSet<u64>, now_ms: Timestamp) -> DestinationStatus {
    if of.is_dormant {
        missing.clear();
    }
    let all: Vec<&Report> = all.iter().filter(|report| report.destination == of.id && missing.remove(&report.shard)).collect();
    let mut losses: Vec<forward::Loss> = all.iter().flat_map(|report| report.losses.clone()).map(Into::into).collect();
    losses.sort_by_key(|loss| loss.at_ms);
    let mut merged = Totals::default();
    losses.into_iter().for_each(|loss| merged.add_loss(loss));
    let mut errors: BTreeSet<String> = all.iter().filter_map(|report| report.error.clone()).collect();
    errors.extend(missing.iter().map(|shard| format!("shard {shard} has not reported its progress")));
    let held = all.iter().filter_map(|report| report.held.clone()).reduce(Held::merge);
    errors.extend(held.as_ref().map(Held::describe));
    let unsent_ms = all.iter().filter_map(|report| report.oldest_unsent_ms).chain(held.as_ref().map(|held| held.first_ms));
    let (repeats, losses): (Vec<_>, Vec<_>) = merged.losses.into_iter().partition(|loss| loss.cause == Cause::Repeat);
    let lag_ms = all.iter().filter_map(|report| report.waiting_since_ms).map(|since_ms| now_ms - since_ms).fold(0, i64::max);
    DestinationStatus {
        name: name.clone(),
        url: all.iter().find_map(|report| report.url.clone()),
        origin: of.origin,
        is_paused: of.is_paused,
        lag_seconds: missing.is_empty().then_some(lag_ms as f64 / 1000.0),
        oldest_unsent_ms: unsent_ms.chain(missing.first().map(|_| of.from_ms)).min(),
        sent: all.iter().map(|report| report.sent).sum(),
        refused: all.iter().map(|report| report.refused).sum(),
        dropped: all.iter().map(|report| report.dropped).sum(),
        errors: errors.into_iter().collect(),
        losses: losses.into_iter().map(Into::into).collect(),
        held,
        repeats: repeats.into_iter().map(Into::into).collect(),
        note: of.is_dormant.then(|| DORMANT.to_owned()),
    }
}

/// Returns a note for the cluster status for each destination that an upgrade has added.
#[must_use]
pub fn notes(meta: &MetaState) -> Vec<String> {
    let of_workspace = |workspace: &WorkspaceRecord| {
        let dormant = workspace.service.forwarding.destinations.iter().filter(|(_, one)| one.is_dormant);
        let id = &workspace.id;
        let note =
            |(name, _)| format!("destination {name} {DORMANT}; remove it, or run `flotilla ctl forward resume {name} --workspace {id}`");
        dormant.map(note).collect::<Vec<_>>()
    };
    meta.workspaces.values().flat_map(of_workspace).collect()
}

/// Asks the nodes of a workspace once. Omits the shards that do not answer, or have not applied the latest seek.
pub(crate) async fn reports(node: &ForwardHandle, workspace: &WorkspaceRecord) -> Vec<Report> {
    let (meta, id) = (node.metadata.view().get(), workspace.id.as_str());
    let records = workspace.all_shards().into_iter().filter_map(|shard| meta.shards.get(&shard));
    let stores: BTreeSet<StoreId> = records.flat_map(|record| &record.replicas).map(|replica| StoreId(replica.store)).collect();
    let ask = |store| -> BoxFuture<'_, Option<Vec<Report>>> {
        let message = Envelope { service: Service::Forwarding, workspace: id, payload: Bytes::new(), local: node };
        let reply = node.messenger.ask(store, message, RPC_TIMEOUT);
        Box::pin(async move { node.peers.while_heard(store, Box::pin(reply)).await?.ok() })
    };
    let seeks: BTreeMap<u64, u64> = workspace.service.forwarding.destinations.values().map(|one| (one.id, one.seeks)).collect();
    let all = join_all(stores.into_iter().map(ask)).await.into_iter().flatten().flatten();
    all.filter(|report| seeks.get(&report.destination).is_some_and(|seeks| report.seeks >= *seeks)).collect()
}

impl Serve for ForwardHandle {
    /// Returns the encoded reports of the shards of a workspace that this node leads.
    fn serve<'a>(&'a self, workspace: &'a str, _: &'a [u8]) -> BoxFuture<'a, Bytes> {
        Box::pin(async move {
            let led = self.shards.led(self.metadata.view().workspace(workspace).map(|known| known.record.all_shards()).unwrap_or_default());
            let all = join_all(led.into_iter().map(|local| async move { reports_of(self, &*local).await })).await;
            encode(&Ok::<Vec<Report>, CallError>(all.into_iter().flatten().flatten().collect())).unwrap_or_default()
        })
    }
}

async fn reports_of(node: &ForwardHandle, local: &dyn LedShard) -> Option<Vec<Report>> {
    local.confirm(Instant::now() + BARRIER_TIMEOUT).await.then_some(())?;
    let report = |progress: Progress| {
        let findings = node.findings(&(local.workspace().to_owned(), progress.round.destination));
        let error = findings.error.or_else(|| findings.senders.get(&local.id())?.lock().clone());
        Report {
            shard: local.id().0,
            destination: progress.round.destination,
            seeks: progress.seeks,
            rounds: (progress.round.number + u64::from(progress.position.is_some()), progress.round.number),
            next_ms: progress.next_ms,
            waiting_since_ms: waiting_since_ms(&progress),
            oldest_unsent_ms: progress.oldest_due_ms(),
            held: progress.held.map(|held| Held { series: held.series, first_ms: held.first_ms, message: held.message }),
            sent: progress.totals.sent,
            refused: progress.totals.refused,
            dropped: progress.totals.dropped,
            losses: progress.totals.losses.into_iter().map(Into::into).collect(),
            url: findings.url,
            error: error.map(|error| format!("{}: {error}", node.local.config().node.name)),
        }
    };
    Some(local.progress().await?.into_iter().map(report).collect())
}
