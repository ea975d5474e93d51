//! The tonic service: greets, then hands everything to the inbox.

use super::{Inbox, Remote};
use futures::StreamExt;
use model::{StoreId, limits};
use proto::raft::block::Body as Content;
use proto::raft::raft_transport_server::{RaftTransport, RaftTransportServer};
use proto::raft::{Block, Hello, HibernateAnswer, HibernateRequest, ReadBarrierAnswer, ReadBarrierRequest};
use proto::raft::{SnapshotAck, SnapshotHeader, SnapshotTrailer};
use tonic::{Request, Response, Status, Streaming};

/// Serves the transport of one process.
#[derive(Clone, Debug)]
pub struct RaftService {
    inbox: Inbox,
}

/// The service to mount on a tonic server. Give that server `initial_stream_window_size(4 MiB)`,
/// `initial_connection_window_size(16 MiB)` and `tcp_nodelay(true)`.
#[must_use]
pub fn server(inbox: Inbox) -> RaftTransportServer<RaftService> {
    RaftTransportServer::new(RaftService { inbox })
        .max_decoding_message_size(limits::RPC_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::RPC_MESSAGE_BYTES_MAX)
}

impl RaftService {
    fn check(&self, hello: Option<&Hello>, remote: &Remote) -> Result<(), Status> {
        let hello = hello.ok_or_else(|| Status::failed_precondition(crate::HelloError::Missing.to_string()))?;
        let checked = self.inbox.identity().check(hello, None).and_then(|store| remote.check(store));
        checked.map_err(|error| Status::failed_precondition(error.to_string()))
    }
}

#[tonic::async_trait]
impl RaftTransport for RaftService {
    async fn snapshot(&self, request: Request<Streaming<Block>>) -> Result<Response<SnapshotAck>, Status> {
        let remote = Remote::of(&request);
        let blocks = request.into_inner().map(move |block| {
            let block = block.map_err(|status| super::tonic_client::describe(&status))?;
            if let Some(Content::Header(header)) = &block.body {
                let said = header.hello.as_ref().map_or(0, |hello| hello.store_id);
                remote.check(StoreId(said)).map_err(|error| error.to_string())?;
            }
            Ok(block)
        });
        Ok(Response::new(self.inbox.receive_snapshot(blocks.boxed()).await))
    }

    async fn snapshot_held(&self, request: Request<SnapshotHeader>) -> Result<Response<SnapshotTrailer>, Status> {
        let remote = Remote::of(&request);
        let header = request.into_inner();
        self.check(header.hello.as_ref(), &remote)?;
        Ok(Response::new(self.inbox.snapshot_held(header).await))
    }

    async fn read_barrier(&self, request: Request<ReadBarrierRequest>) -> Result<Response<ReadBarrierAnswer>, Status> {
        let remote = Remote::of(&request);
        let request = request.into_inner();
        self.check(request.hello.as_ref(), &remote)?;
        Ok(Response::new(self.inbox.read_barrier(&request).await))
    }

    async fn hibernate(&self, request: Request<HibernateRequest>) -> Result<Response<HibernateAnswer>, Status> {
        let remote = Remote::of(&request);
        let request = request.into_inner();
        self.check(request.hello.as_ref(), &remote)?;
        Ok(Response::new(self.inbox.hibernate(&request)))
    }
}
