//! The interface to the shards that this node leads.

use crate::Database;
use base::task::blocking;
use db_client::shards::{Exemplars, LedShard, ShardError, Shards};
use futures::future::BoxFuture;
use model::ShardId;
use model::generation::Generation;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::StorageHandle;
use storage::read::fragment_service::{KnownMap, ready};
use storage::read::unsent;
use storage::shard::LocalShard;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tsdb::TimeRange;
use tsdb::forward::{ForwardEntry, Position, Progress, RoundId};
use tsdb::metadata::Known;
use tsdb::view::UnsentPage;

impl Shards for Database {
    fn led(&self, shards: BTreeSet<u64>) -> Vec<Arc<dyn LedShard>> {
        let mut led: Vec<Arc<dyn LedShard>> = Vec::new();
        for local in shards.into_iter().filter_map(|shard| self.storage.shards().serving(ShardId(shard))) {
            let status = local.group.status();
            if status.is_leader {
                led.push(Arc::new(ShardTerm { storage: Arc::clone(&self.storage), local, term: status.term }));
            } else if local.group.is_asleep() && status.leader.is_none_or(|(_, store)| !self.cluster.health().is_present(store)) {
                local.group.stir();
            }
        }
        led
    }

    fn family(&self, shards: &[u64], name: &str) -> Option<Known> {
        let mut found = Vec::new();
        for local in shards.iter().filter_map(|shard| self.storage.shards().get(ShardId(*shard))) {
            local.shard.families(Some(name), |_, known| found.push(known.clone()));
        }
        found.into_iter().max_by_key(|known| known.since_ms)
    }
}

struct ShardTerm {
    storage: Arc<StorageHandle>,
    local: Arc<LocalShard>,
    term: u64,
}

impl LedShard for ShardTerm {
    fn id(&self) -> ShardId {
        self.local.id
    }

    fn workspace(&self) -> &str {
        self.local.workspace.as_str()
    }

    fn term(&self) -> u64 {
        self.term
    }

    fn closed(&self) -> &CancellationToken {
        &self.local.closed
    }

    fn generations(&self) -> Arc<[Generation]> {
        self.local.shard.generations()
    }

    fn families(&self) -> Vec<(String, Known)> {
        let mut families = Vec::new();
        self.local.shard.families(None, |name, known| families.push((name.to_owned(), known.clone())));
        families
    }

    fn exemplars(&self, range: TimeRange) -> BoxFuture<'_, Exemplars> {
        let shard = Arc::clone(&self.local.shard);
        Box::pin(async move { blocking(move || shard.read_view().exemplars_by_id(range)).await.unwrap_or_default() })
    }

    fn confirm(&self, deadline: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move { ready(&self.storage, &self.local, KnownMap::ANY, deadline).await.is_ok() })
    }

    fn progress(&self) -> BoxFuture<'_, Option<Vec<Progress>>> {
        let shard = Arc::clone(&self.local.shard);
        Box::pin(async move { blocking(move || shard.forwarding()).await.ok() })
    }

    fn unsent(&self, round: RoundId, from: Position) -> BoxFuture<'_, Result<Option<UnsentPage>, ShardError>> {
        Box::pin(async move { unsent::page(&self.storage, &self.local, round, from).await.map_err(|error| ShardError::Read(error.into())) })
    }

    fn commit<'a>(&'a self, entry: &'a ForwardEntry) -> BoxFuture<'a, Result<(), ShardError>> {
        Box::pin(async move {
            if self.storage.cluster().disk_state().is_reserve_spent() {
                return Err(ShardError::unavailable("too little free disk space"));
            }
            self.local.group.propose(tsdb::entry::forward(entry), Some(self.term)).await.map(drop).map_err(ShardError::unavailable)
        })
    }
}
