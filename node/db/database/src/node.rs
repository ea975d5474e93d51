//! The interfaces to this node, its peers and their metadata.

use crate::Database;
use base::compute::Lane;
use base::config::Config;
use base::memory::{NodeMemory, Shares};
use base::span::Tracer;
use base::task::Tasks;
use bytes::Bytes;
use cluster::copies::Restriction;
use cluster::egress::EgressFault;
use cluster::exposition::Exposition;
use cluster::peers::{header, request};
use cluster::time::ClusterTime;
use cluster::{contents, meta_client};
use db_client::keys::{DocumentKeys, WorkspaceKeys};
use db_client::{CallError, ContentUnavailable, Envelope, Fetched, LocalNode, Messenger, MetaError, MetaView, Metadata, Peers};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all, pending};
use meta::service::Definition;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::seal::{Seal, StoreKeys};
use model::{Clock, ShardId, StoreId, WorkspaceId};
use proto::node::{ScrapeFilesReply, ScrapeFilesRequest};
use rand::RngExt;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl LocalNode for Database {
    fn config(&self) -> &Config {
        self.cluster.config()
    }

    fn shares(&self) -> &Shares {
        self.cluster.shares()
    }

    fn memory(&self) -> &NodeMemory {
        self.cluster.memory()
    }

    fn tasks(&self) -> &Tasks {
        self.cluster.tasks()
    }

    fn tracer(&self) -> &Arc<Tracer> {
        self.cluster.tracer()
    }

    fn clock(&self) -> &Arc<dyn Clock> {
        self.cluster.clock()
    }

    fn workers(&self) -> &Lane {
        self.query.service_workers()
    }

    fn exposition(&self) -> Option<&Exposition> {
        self.cluster.exposition()
    }

    fn store_id(&self) -> StoreId {
        self.cluster.store_id()
    }

    fn started(&self) -> u64 {
        self.cluster.started()
    }

    fn is_fit(&self) -> bool {
        self.cluster.is_fit()
    }

    fn report_egress_fault(&self, fault: EgressFault) {
        self.cluster.report_egress_fault(fault);
    }

    fn free_disk_bytes(&self) -> u64 {
        self.cluster.disk_state().free_bytes()
    }

    fn is_paused(&self) -> bool {
        self.cluster.config().is_trial() || self.cluster.copies().has(Restriction::Paused)
    }

    fn unpaused(&self) -> BoxFuture<'_, ()> {
        if self.cluster.config().is_trial() { std::future::pending().boxed() } else { self.cluster.copies().unpaused().boxed() }
    }
}

impl Metadata for Database {
    fn view(&self) -> &MetaView {
        self.cluster.meta()
    }

    fn time(&self) -> &ClusterTime {
        self.cluster.time()
    }

    fn newest(&self) -> BoxFuture<'_, Result<Arc<MetaState>, MetaError>> {
        meta_client::newest(&self.cluster)
    }

    fn propose(&self, command: MetaCommand) -> BoxFuture<'_, Result<MetaResponse, MetaError>> {
        meta_client::propose(&self.cluster, command)
    }

    fn fetch<'a>(&'a self, definition: &'a Definition) -> BoxFuture<'a, Result<Fetched, ContentUnavailable>> {
        contents::fetch(&self.cluster, definition)
    }

    fn is_leader(&self) -> bool {
        self.cluster.leads_meta_group()
    }
}

impl Peers for Database {
    fn others(&self) -> BTreeMap<StoreId, String> {
        self.cluster.others()
    }

    fn addresses(&self) -> Vec<String> {
        self.cluster.addresses()
    }

    fn health(&self) -> cluster::health::HealthSnapshot {
        self.cluster.health()
    }

    fn unresponsive(&self, store: StoreId) -> BoxFuture<'_, ()> {
        self.cluster.while_heard(store, pending::<()>()).map(drop).boxed()
    }

    fn unwritable_shards(&self, meta: &MetaState) -> BTreeMap<u64, db_client::Unwritable> {
        self.cluster.unwritable_shards(meta)
    }

    fn has_leader(&self, group: ShardId, timeout: Duration) -> BoxFuture<'_, bool> {
        // A leader that has lost its quorum still calls itself the leader.
        Box::pin(async move {
            let node = &self.cluster;
            let meta = node.meta().get();
            let confirm = |store: StoreId| async move {
                let deadline = Instant::now() + timeout;
                matches!(tokio::time::timeout_at(deadline, node.barrier().confirm(group, store, deadline)).await, Ok(Ok(_)))
            };
            let known = node.groups().group(group).and_then(|local| local.status().leader);
            if let Some((_, store)) = known
                && confirm(store).await
            {
                return true;
            }
            let record = if group == ShardId::META { meta.group.as_ref() } else { meta.shards.get(&group.0) };
            let stores: Vec<StoreId> =
                record.map_or_else(|| node.others().into_keys().collect(), |record| record.voting_stores().collect());
            join_all(stores.into_iter().map(confirm)).await.contains(&true)
        })
    }
}

impl Messenger for Database {
    fn send<'a>(&'a self, store: StoreId, message: Envelope<'a>, timeout: Duration) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move { control_groups::send(&self.cluster, store, &message, timeout).await })
    }

    fn send_to_leader<'a>(&'a self, message: Envelope<'a>) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move { control_groups::call(&self.storage, &message).await })
    }

    fn ensure_control_group<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, Result<(), CallError>> {
        control_groups::ensure_control_group(&self.cluster, workspace).boxed()
    }

    fn scrape_files<'a>(&'a self, address: &'a str, is_reload: bool, timeout: Duration) -> BoxFuture<'a, Result<ScrapeFilesReply, String>> {
        Box::pin(async move {
            let mut client = self.cluster.peers().client(address).map_err(|error| error.to_string())?;
            let header = Some(header(&self.cluster.cluster_id(), self.store_id().0, timeout));
            let reply = client.scrape_files(request(ScrapeFilesRequest { header, is_reload }, timeout)).await;
            reply.map(|reply| reply.into_inner()).map_err(|status| status.message().to_owned())
        })
    }
}

impl WorkspaceKeys for Database {
    fn document_keys<'a>(&'a self, workspace: &'a WorkspaceRecord) -> BoxFuture<'a, Result<DocumentKeys, Box<dyn Error + Send + Sync>>> {
        Box::pin(async move { Ok(self.storage.keys().document_keys(workspace).await?) })
    }

    fn seal<'a>(&'a self, workspace: &'a WorkspaceRecord) -> BoxFuture<'a, Option<Seal>> {
        Box::pin(async move {
            let id = WorkspaceId::new(&workspace.id);
            let of_replicas = &self.storage.keys().seal;
            if of_replicas.serves_workspace(&id) && of_replicas.keys_of(&id) == workspace.key_count() {
                return Some(of_replicas.clone());
            }
            let DocumentKeys(keys) = self.document_keys(workspace).await.ok().filter(|keys| !keys.0.is_empty())?;
            let seal = Seal::encrypting(StoreKeys { store: self.store_id(), boot: rand::rng().random(), boots: BTreeMap::new() });
            seal.add_workspace(id, keys);
            Some(seal)
        })
    }

    fn new_workspace_key(&self, workspace: &str) -> Option<String> {
        self.storage.keys().new_workspace_key(workspace)
    }
}
