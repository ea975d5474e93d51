//! Lets an HA replica that a label names stand for election before its backlog is imported (`invariants.md` C10).

use super::result::conclude;
use super::{UnavailableCause, WriteContext, WriteError};
use crate::import::Backlog;
use crate::split::ShardWrite;
use crate::verdict::Rejections;
use model::ShardId;
use std::sync::Arc;
use storage::shard::election::{NamedBacklog, may_import};

impl WriteContext<'_> {
    /// The first shard hears each replica before the others. It gathers their elections, and they adopt the result.
    ///
    /// A standby gets a temporary error while it is ahead of the elected replica, because it could not fill that time after a failover.
    /// The elected replica either gets there, or falls silent and is replaced.
    pub(super) async fn announce(&self, backlog: Backlog) -> Result<(), WriteError> {
        let (record, keeps_all) = (&self.workspace.record, backlog.keeps_named_replicas);
        let now_ms = self.node.cluster().time().latest();
        let current = record.generations.iter().rfind(|generation| generation.from_ms <= now_ms);
        let failed = |error: &dyn ToString| UnavailableCause::Election(error.to_string());
        let named = self.node.writes().run(move || backlog.named_replicas()).await?.map_err(|error| failed(&error))?;
        for (twin, mut announcement) in named {
            let Some(current) = current else { continue };
            let Some(shard) = current.shards.first().copied().map(ShardId) else { continue };
            let first = [ShardWrite::announcing(shard, current.generation, Some(Arc::clone(&twin)))];
            let shards = announcement.parts.iter().map(|part| part.shard).collect();
            announcement.parts.retain(|part| part.shard != shard);
            for parts in [&first[..], &announcement.parts] {
                conclude(&record.id, Rejections::default(), &self.send(parts).await).result?;
            }
            let Some(times_ms) = announcement.times_ms.filter(|_| !keeps_all) else { continue };
            let backlog = NamedBacklog { first: shard, shards, times_ms };
            if !may_import(self.node.storage(), &record.id, &twin, &backlog).await.map_err(|error| failed(&error))? {
                return Err(UnavailableCause::StandbyAhead { replica: twin.replica.clone() }.into());
            }
        }
        Ok(())
    }
}
