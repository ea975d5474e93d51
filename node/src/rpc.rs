//! Answers requests of other nodes.

use api::ApiHandle;
use backup::BackupHandle;
use cluster::{bootstrap, contents, meta_client, meta_sync};
use db_client::Serve;
use futures::StreamExt;
use futures::stream::BoxStream;
use limits::{leases, series, usage};
use meta::MetaCommand;
use model::{ShardId, StoreId};
use placement::loads;
use proto::node::node_rpc_server::NodeRpc;
use proto::node::{
    AdminReply, AdminRequest, BudgetsReply, BudgetsRequest, ExecuteFrame, ExecuteRequest, FetchMetaReply, FetchMetaRequest, Header,
    LeaseReply, LeaseRequest, LoadsReply, LoadsRequest, PingReply, PingRequest, ProbeReply, ProbeRequest, ProposeMetaReply,
    ProposeMetaRequest, ReadFrame, ReadRequest, RecentSeriesReply, RecentSeriesRequest, RecoveryReply, RecoveryRequest, RulesReply,
    RulesRequest, ScanReply, ScanRequest, UsageReply, UsageRequest, WriteReply, WriteRequest,
};
use proto::node::{CompleteUntilReply, CompleteUntilRequest, DiagnoseReply, DiagnoseRequest};
use proto::node::{FetchContentReply, FetchContentRequest, MetaPiece};
use proto::node::{ScrapeFilesReply, ScrapeFilesRequest, SettingsReply, SettingsRequest};
use query::CancelOnDrop;
use query::ask::{spec_of, to_wire};
use raft::ProposeError;
use raft::transport::Remote;
use std::sync::Arc;
use std::time::Duration;
use storage::admin;
use storage::read::execute::execute_for_peer;
use storage::read::fragment_service::read_for_peer;
use storage::read::scatter::{from_wire, status_of};
use storage::shard::LocalShard;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// The service of a node that is part of a cluster.
#[derive(Clone, Debug)]
pub struct NodeService {
    node: Arc<ApiHandle>,
    backups: Arc<BackupHandle>,
}

impl NodeService {
    /// Serves for `node`.
    #[must_use]
    pub fn new(node: Arc<ApiHandle>, backups: Arc<BackupHandle>) -> Self {
        Self { node, backups }
    }

    /// As [`Self::identify`], and refuses a store that was declared lost, a second process of a store, and a binary that is too old.
    #[allow(clippy::result_large_err)]
    fn admit<T>(&self, request: &Request<T>, header: fn(&T) -> Option<&Header>) -> Result<Duration, Status> {
        let left = self.identify(&Remote::of(request), header(request.get_ref()))?;
        let caller = StoreId(header(request.get_ref()).map_or(0, |header| header.from_store));
        if self.node.cluster().raft_identity().is_fenced(caller) {
            return Err(Status::permission_denied(raft::HelloError::Fenced(caller).to_string()));
        }
        let process = request.metadata().get("user-agent").and_then(|value| value.to_str().ok()).unwrap_or_default();
        // The request has had no effect, and a node that has just restarted may repeat it.
        self.node.cluster().processes().check(caller, process).map_err(|refusal| Status::unavailable(refusal.to_string()))?;
        Ok(left)
    }

    /// Checks that the caller is of this cluster and the store that its certificate names; answers what is left of its deadline.
    #[allow(clippy::result_large_err)]
    fn identify(&self, remote: &Remote, header: Option<&Header>) -> Result<Duration, Status> {
        let header = header.ok_or_else(|| Status::invalid_argument("request without header"))?;
        let (ours, theirs) = (self.node.cluster().cluster_id(), &header.cluster_id);
        if !ours.is_empty() && !theirs.is_empty() && ours != *theirs {
            return Err(Status::permission_denied(format!("cluster id differs: ours is {ours}, theirs is {theirs}")));
        }
        // One that has not joined yet has no number.
        if header.from_store != 0 {
            remote.check(StoreId(header.from_store)).map_err(|e| Status::permission_denied(e.to_string()))?;
        }
        Ok(Duration::from_millis(u64::from(header.timeout_ms)))
    }

    /// Answers a ping that arrived by gRPC or on a direct connection.
    #[allow(clippy::result_large_err)]
    pub(crate) fn answer_ping(&self, remote: &Remote, request: &PingRequest) -> Result<PingReply, Status> {
        self.identify(remote, request.header.as_ref())?;
        let caller = StoreId(request.header.as_ref().map_or(0, |header| header.from_store));
        self.node.cluster().processes().check(caller, &request.process).map_err(|refusal| Status::unavailable(refusal.to_string()))?;
        Ok(PingReply {
            now_ms: self.node.cluster().clock().now_ms(),
            store_id: self.node.cluster().store_id().0,
            unfit: !self.node.cluster().is_fit(),
            synced: self.node.cluster().groups().log_synced(),
            heard_synced: self.node.cluster().remembered_synced(caller),
            is_caller_lost: self.node.cluster().raft_identity().is_fenced(caller),
            process: self.node.cluster().processes().own(),
            restrictions: self.node.cluster().copies().bits(),
            started: self.node.cluster().started(),
            conditions: storage::conditions::own(self.node.storage()),
            stopped: cluster::monitor::stopped_replicas(self.node.cluster()),
            progress: Some(self.node.cluster().health().report().into()),
            padding: request.padding.clone(),
        })
    }

    /// Refuses a joining node that lacks a key of the cluster.
    #[allow(clippy::result_large_err)]
    fn check_key(&self, offered: &str) -> Result<(), Status> {
        let keys = self.node.storage().keys();
        let meta = self.node.cluster().meta().get();
        if keys.differs_from_cluster(&meta) {
            return Err(Status::unavailable("this member does not have the cluster's key; join through another"));
        }
        let mut required = meta.required_keys();
        required.insert(keys.cluster_key_id(&meta));
        if required.iter().all(|id| offered.split(',').any(|offered| offered == id)) {
            return Ok(());
        }
        let difference = bootstrap::key_difference(offered, "the cluster", &Vec::from_iter(required).join(","));
        difference.map_or(Ok(()), |reason| Err(Status::failed_precondition(reason)))
    }

    /// This node's replica of a shard of `workspace`.
    #[allow(clippy::result_large_err)]
    fn replica(&self, shard: u64, workspace: &str) -> Result<Arc<LocalShard>, Status> {
        let shard = ShardId(shard);
        let local = self
            .node
            .storage()
            .shards()
            .get(shard)
            .ok_or_else(|| Status::unavailable(format!("shard {shard} has no replica on this node")))?;
        if local.workspace.as_str() != workspace {
            return Err(Status::permission_denied(format!("shard {shard} does not belong to workspace {workspace}")));
        }
        Ok(local)
    }
}

#[tonic::async_trait]
impl NodeRpc for NodeService {
    type WriteBatchStream = BoxStream<'static, Result<WriteReply, Status>>;
    type ReadStream = BoxStream<'static, Result<ReadFrame, Status>>;
    type ExecuteStream = BoxStream<'static, Result<ExecuteFrame, Status>>;
    type StreamMetaStream = BoxStream<'static, Result<MetaPiece, Status>>;

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        Ok(Response::new(bootstrap::probe_reply(
            self.node.cluster().config(),
            &self.node.cluster().identity(),
            self.node.storage().keys().ids().join(","),
        )))
    }

    async fn settings(&self, request: Request<SettingsRequest>) -> Result<Response<SettingsReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(self.node.cluster().setting_hashes().reply()))
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingReply>, Status> {
        self.answer_ping(&Remote::of(&request), request.get_ref()).map(Response::new)
    }

    async fn propose_meta(&self, request: Request<ProposeMetaRequest>) -> Result<Response<ProposeMetaReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        // What cannot be read must not get into the log: every replica would stop at it.
        let command = MetaCommand::decode(&request.command).map_err(|e| Status::invalid_argument(e.to_string()))?;
        // Who joins has no id yet, and may know no node but this one. Members find the leader by themselves, so nothing goes in circles.
        if request.header.as_ref().is_some_and(|header| header.from_store == 0) {
            // Until the first initial member has registered, the meta group would give this node the ID of that member.
            // The level rises after that, and only then refuses older binaries.
            if !self.node.cluster().meta().get().is_at_floor() {
                return Err(Status::unavailable("the members of the cluster have not registered yet"));
            }
            self.check_key(request.key_id())?;
            let answer = meta_client::propose(self.node.cluster(), command).await.map_err(|e| Status::unavailable(e.to_string()))?;
            return Ok(Response::new(ProposeMetaReply { response: answer.encode(), store_id: self.node.cluster().store_id().0 }));
        }
        let group = self
            .node
            .cluster()
            .groups()
            .group(ShardId::META)
            .ok_or_else(|| Status::failed_precondition("not a member of the meta group"))?;
        let answer = tokio::time::timeout(left, group.propose(request.command, None)).await;
        match answer {
            Ok(Ok(response)) => Ok(Response::new(ProposeMetaReply { response, store_id: self.node.cluster().store_id().0 })),
            Ok(Err(e @ ProposeError::Unknown)) => Err(Status::unknown(e.to_string())),
            Ok(Err(e)) => Err(Status::failed_precondition(e.to_string())),
            Err(_) => Err(Status::deadline_exceeded("not committed in time")),
        }
    }

    async fn fetch_meta(&self, request: Request<FetchMetaRequest>) -> Result<Response<FetchMetaReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(meta_sync::answer(self.node.cluster(), request.get_ref())))
    }

    async fn stream_meta(&self, request: Request<FetchMetaRequest>) -> Result<Response<Self::StreamMetaStream>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(futures::stream::iter(meta_sync::pieces(self.node.cluster()).await?).map(Ok).boxed()))
    }

    async fn fetch_content(&self, request: Request<FetchContentRequest>) -> Result<Response<FetchContentReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        contents::answer(self.node.cluster(), request.into_inner()).await.map(Response::new)
    }

    async fn write(&self, request: Request<WriteRequest>) -> Result<Response<WriteReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        let _serving = self.node.limits().precedence().serve(&request.workspace);
        Ok(Response::new(ingest::route::serve(self.node.ingest(), request, left).await))
    }

    async fn write_batch(&self, request: Request<WriteRequest>) -> Result<Response<Self::WriteBatchStream>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let mut replies = ingest::route::serve_each(Arc::clone(self.node.ingest()), request.into_inner(), left);
        // The headers then share a packet with the first replies.
        let first = replies.next().await;
        Ok(Response::new(futures::stream::iter(first).chain(replies).map(Ok).boxed()))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        let local = self.replica(request.shard, &request.workspace)?;
        let spec = from_wire(&request)?;
        let _serving = self.node.limits().precedence().serve(&request.workspace);
        let cancel = CancelOnDrop::default();
        let ticket = request.ticket.map(Into::into);
        let read = read_for_peer(self.node.storage(), local, spec, ticket, Instant::now() + left, Arc::clone(&cancel.cancelled));
        let (frames, claim) = read.await.map_err(|e| status_of(&e))?;
        let frames = frames.into_iter().map(move |payload| {
            let _held_by_the_stream = &claim;
            Ok(ReadFrame { payload })
        });
        Ok(Response::new(futures::stream::iter(frames).boxed()))
    }

    async fn execute(&self, request: Request<ExecuteRequest>) -> Result<Response<Self::ExecuteStream>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        let local = self.replica(request.shard, &request.workspace)?;
        let spec = spec_of(&request)?;
        let _serving = self.node.limits().precedence().serve(&request.workspace);
        let deadline = Instant::now() + left;
        let cancel = CancelOnDrop::default();
        let ticket = request.ticket.map(Into::into);
        let frames = execute_for_peer(Arc::clone(self.node.storage()), local, spec, ticket, deadline, Arc::clone(&cancel.cancelled));
        // The stream owns the receiver and the flag: when the caller goes away both are dropped and the work ends.
        let frames = futures::stream::unfold((frames, cancel), |(mut frames, cancel)| async move {
            let sent = frames.recv().await?;
            Some((sent.map(|sent| to_wire(&sent)).map_err(|e| status_of(&e)), (frames, cancel)))
        });
        Ok(Response::new(frames.take_until(tokio::time::sleep_until(deadline)).boxed()))
    }

    async fn complete_until(&self, request: Request<CompleteUntilRequest>) -> Result<Response<CompleteUntilReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        let local = self.replica(request.shard, &request.workspace)?;
        Ok(Response::new(CompleteUntilReply { time_ms: storage::read::stale::complete_until(&local, request.known_revision) }))
    }

    async fn scan(&self, request: Request<ScanRequest>) -> Result<Response<ScanReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        let local = self.replica(request.shard, &request.workspace)?;
        let _serving = self.node.limits().precedence().serve(&request.workspace);
        let cancel = CancelOnDrop::default();
        storage::read::scan::serve(self.node.storage(), local, request, Instant::now() + left, Arc::clone(&cancel.cancelled))
            .await
            .map(Response::new)
    }

    async fn admin(&self, request: Request<AdminRequest>) -> Result<Response<AdminReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let request = request.into_inner();
        admin::serve(self.node.storage(), &request, left).await.map(Response::new)
    }

    async fn cold(&self, request: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(RulesReply { payload: storage::cold::serve(self.node.storage(), &request.get_ref().payload).await }))
    }

    async fn restore(&self, request: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(RulesReply { payload: backup::restore::serve(&self.backups, &request.get_ref().payload).await }))
    }

    async fn recovery(&self, request: Request<RecoveryRequest>) -> Result<Response<RecoveryReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(RecoveryReply { survey: placement::recovery::serve(self.node.placement(), request.get_ref()).await? }))
    }

    async fn scrape_files(&self, request: Request<ScrapeFilesRequest>) -> Result<Response<ScrapeFilesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(scraper::file::answer(self.node.scraper(), request.get_ref().is_reload).await))
    }

    async fn diagnose(&self, request: Request<DiagnoseRequest>) -> Result<Response<DiagnoseReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        if request.get_ref().store_id != self.node.cluster().store_id().0 {
            return Err(Status::failed_precondition("another node has its address"));
        }
        Ok(Response::new(api::admin::debug_api::serve(&self.node, request.get_ref()).await))
    }

    async fn loads(&self, request: Request<LoadsRequest>) -> Result<Response<LoadsReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(loads::own(self.node.placement())))
    }

    async fn lease(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        let reply = leases::serve(self.node.limits(), request.get_ref());
        reply.map(Response::new).ok_or_else(|| Status::failed_precondition("this node is not the leader of the meta group"))
    }

    async fn budgets(&self, request: Request<BudgetsRequest>) -> Result<Response<BudgetsReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(series::serve(self.node.limits(), request.get_ref()).await))
    }

    async fn recent_series(&self, request: Request<RecentSeriesRequest>) -> Result<Response<RecentSeriesReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        let reply = limits::continuing::serve(self.node.limits(), request.get_ref(), left).await;
        reply.map(Response::new).map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageReply>, Status> {
        let left = self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(usage::serve(self.node.limits(), request.get_ref(), left).await))
    }

    async fn forwarding(&self, request: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        Ok(Response::new(RulesReply { payload: self.node.forward().serve(&request.get_ref().workspace, &[]).await }))
    }

    async fn collector(&self, request: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        let RulesRequest { workspace, payload, .. } = request.get_ref();
        Ok(Response::new(RulesReply { payload: self.node.scraper().serve(workspace, payload).await }))
    }

    async fn rules(&self, request: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        self.admit(&request, |request| request.header.as_ref())?;
        let RulesRequest { workspace, payload, .. } = request.get_ref();
        Ok(Response::new(RulesReply { payload: rules::group::serve_remote(self.node.rules(), workspace, payload).await }))
    }
}

/// The service of a node that has neither founded nor joined: it answers probes only.
#[derive(Clone, Debug)]
pub struct ProbeOnly {
    /// What it answers.
    pub reply: ProbeReply,
    /// Receives the addresses of the nodes that ping it.
    pub callers: Arc<bootstrap::Callers>,
}

const NOT_JOINED: &str = "this node has not joined a cluster";

#[tonic::async_trait]
impl NodeRpc for ProbeOnly {
    type WriteBatchStream = BoxStream<'static, Result<WriteReply, Status>>;
    type ReadStream = BoxStream<'static, Result<ReadFrame, Status>>;
    type ExecuteStream = BoxStream<'static, Result<ExecuteFrame, Status>>;
    type StreamMetaStream = BoxStream<'static, Result<MetaPiece, Status>>;

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        Ok(Response::new(self.reply.clone()))
    }

    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingReply>, Status> {
        self.callers.note(request.into_inner().address);
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn settings(&self, _: Request<SettingsRequest>) -> Result<Response<SettingsReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn propose_meta(&self, _: Request<ProposeMetaRequest>) -> Result<Response<ProposeMetaReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn fetch_meta(&self, _: Request<FetchMetaRequest>) -> Result<Response<FetchMetaReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn stream_meta(&self, _: Request<FetchMetaRequest>) -> Result<Response<Self::StreamMetaStream>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn fetch_content(&self, _: Request<FetchContentRequest>) -> Result<Response<FetchContentReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn write(&self, _: Request<WriteRequest>) -> Result<Response<WriteReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn write_batch(&self, _: Request<WriteRequest>) -> Result<Response<Self::WriteBatchStream>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn execute(&self, _: Request<ExecuteRequest>) -> Result<Response<Self::ExecuteStream>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn complete_until(&self, _: Request<CompleteUntilRequest>) -> Result<Response<CompleteUntilReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn scan(&self, _: Request<ScanRequest>) -> Result<Response<ScanReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn admin(&self, _: Request<AdminRequest>) -> Result<Response<AdminReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn cold(&self, _: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn restore(&self, _: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn recovery(&self, _: Request<RecoveryRequest>) -> Result<Response<RecoveryReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn scrape_files(&self, _: Request<ScrapeFilesRequest>) -> Result<Response<ScrapeFilesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn diagnose(&self, _: Request<DiagnoseRequest>) -> Result<Response<DiagnoseReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn loads(&self, _: Request<LoadsRequest>) -> Result<Response<LoadsReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn lease(&self, _: Request<LeaseRequest>) -> Result<Response<LeaseReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn budgets(&self, _: Request<BudgetsRequest>) -> Result<Response<BudgetsReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn forwarding(&self, _: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn collector(&self, _: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn rules(&self, _: Request<RulesRequest>) -> Result<Response<RulesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn recent_series(&self, _: Request<RecentSeriesRequest>) -> Result<Response<RecentSeriesReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }

    async fn usage(&self, _: Request<UsageRequest>) -> Result<Response<UsageReply>, Status> {
        Err(Status::unavailable(NOT_JOINED))
    }
}
