//! A new leader of a shard that has not yet applied the entries of its predecessor.

use super::{Sender, status};
use database::Database;
use db_client::shards::{Exemplars, LedShard, ShardError, Shards};
use futures::future::{BoxFuture, pending, ready};
use model::ShardId;
use model::generation::Generation;
use parking_lot::Mutex;
use serde_json::json;
use service_tests::services::Services;
use service_tests::{TestNode, eventually, sample};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tsdb::TimeRange;
use tsdb::forward::{ForwardEntry, Position, Progress, RoundId};
use tsdb::metadata::Known;
use tsdb::view::UnsentPage;

#[derive(Debug, Default)]
struct Succession {
    has_happened: bool,
    has_barrier_failed: bool,
    /// The progress before the first round. The successor sees it until it passes a barrier or commits an entry.
    outdated: Option<Vec<Progress>>,
}

/// Shards whose first leader is deposed before it can commit what it has sent. The first barrier of its successor fails.
#[derive(Debug)]
struct ChangingShards {
    db: Arc<Database>,
    succession: Arc<Mutex<Succession>>,
}

impl Shards for ChangingShards {
    fn led(&self, shards: BTreeSet<u64>) -> Vec<Arc<dyn LedShard>> {
        let is_successor = self.succession.lock().has_happened;
        let wrap = |real: Arc<dyn LedShard>| -> Arc<dyn LedShard> {
            Arc::new(ChangingLeader { real, is_successor, succession: Arc::clone(&self.succession) })
        };
        self.db.led(shards).into_iter().map(wrap).collect()
    }

    fn family(&self, shards: &[u64], name: &str) -> Option<Known> {
        self.db.family(shards, name)
    }
}

struct ChangingLeader {
    real: Arc<dyn LedShard>,
    is_successor: bool,
    succession: Arc<Mutex<Succession>>,
}

impl LedShard for ChangingLeader {
    fn id(&self) -> ShardId {
        self.real.id()
    }

    fn workspace(&self) -> &str {
        self.real.workspace()
    }

    fn term(&self) -> u64 {
        self.real.term() + u64::from(self.is_successor)
    }

    fn closed(&self) -> &CancellationToken {
        self.real.closed()
    }

    fn generations(&self) -> Arc<[Generation]> {
        self.real.generations()
    }

    fn families(&self) -> Vec<(String, Known)> {
        self.real.families()
    }

    fn exemplars(&self, range: TimeRange) -> BoxFuture<'_, Exemplars> {
        self.real.exemplars(range)
    }

    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, bool> {
        if self.is_successor {
            let mut succession = self.succession.lock();
            if !std::mem::replace(&mut succession.has_barrier_failed, true) {
                return Box::pin(ready(false));
            }
            succession.outdated = None;
        }
        self.real.confirm(deadline)
    }

    fn progress(&self) -> BoxFuture<'_, Option<Vec<Progress>>> {
        let outdated = self.succession.lock().outdated.clone();
        if self.is_successor && outdated.is_some() {
            return Box::pin(ready(outdated));
        }
        self.real.progress()
    }

    fn unsent(&self, round: RoundId, from: Position) -> BoxFuture<'_, Result<Option<UnsentPage>, ShardError>> {
        self.real.unsent(round, from)
    }

    fn commit<'a>(&'a self, entry: &'a ForwardEntry) -> BoxFuture<'a, Result<(), ShardError>> {
        Box::pin(async move {
            if self.is_successor {
                self.succession.lock().outdated = None;
            } else if matches!(entry, ForwardEntry::Begin { .. }) {
                let before = self.real.progress().await;
                self.succession.lock().outdated = before;
            } else if matches!(entry, ForwardEntry::Progress { totals, .. } if totals.sent > 0) {
                self.succession.lock().has_happened = true;
                pending::<()>().await;
            }
            self.real.commit(entry).await
        })
    }
}

#[tokio::test(start_paused = true)]
async fn c18_a_new_leader_that_lags_behind_its_log_does_not_count_refused_repeats_as_lost() {
    let prepare = |services: &mut Services| {
        let shards = ChangingShards { db: Arc::clone(&services.db), succession: Arc::default() };
        Arc::get_mut(&mut services.forward).unwrap().replace_shards(Arc::new(shards));
    };
    let node = TestNode::start_with(None, &["--cluster.initial-shards=1"], prepare).await;
    let newest_ms = node.now_ms() - 30_000;
    node.write([2000, 1000, 0].map(|age_ms| sample("m", &[], newest_ms - age_ms, 1.0))).await;
    // Like Prometheus, the receiver accepts a repeat only of the newest sample.
    let sender = Sender::on(node, move |number, request| {
        let is_accepted = number == 0 || request.samples().iter().all(|sample| sample.1 == newest_ms);
        if is_accepted { status(204) } else { status(400).map(|_| "out of order sample".into()) }
    });
    sender.set(newest_ms - 3000, &[("strict", json!({"metadata_config": {"send": false}}))]).await;

    // Reading the status passes a barrier too, so it has to wait.
    eventually("the request is repeated", async || (sender.requests("strict").len() > 1).then_some(())).await;
    let outcome = sender.status("strict", |status| status.sent + status.refused >= 3).await;
    assert_eq!((outcome.sent, outcome.refused), (3, 0), "{outcome:?}");
    assert!(outcome.losses.is_empty() && !outcome.repeats.is_empty(), "{outcome:?}");
}
