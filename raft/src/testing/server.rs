//! The server side of the transport of production, without the rest of a node.

use crate::transport::{Direct, Inbox, Proven, Remote, Traffic, Wire, server};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::io::{self, Cursor};
use tokio::io::AsyncReadExt;

/// Serves direct connections and gRPC until `incoming` ends.
///
/// # Errors
/// The gRPC server fails.
pub async fn serve<S: Wire + 'static>(inbox: Inbox, incoming: BoxStream<'static, io::Result<S>>) -> Result<(), tonic::transport::Error> {
    let service = server(inbox.clone());
    let divert = move |accepted: io::Result<S>| {
        let inbox = inbox.clone();
        async move {
            let (mut reader, writer) = tokio::io::split(accepted.ok()?);
            let first = reader.read_u8().await.ok()?;
            let wire: Box<dyn Wire> = Box::new(tokio::io::join(Cursor::new([first]).chain(reader), writer));
            if first != Direct::FIRST_BYTE {
                return Some(Ok::<_, io::Error>(Traffic::default().accepted(wire, Proven::default())));
            }
            let direct = Direct::accept(wire).await.ok()?;
            tokio::spawn(async move { inbox.serve_direct(direct, Remote::default()).await });
            None
        }
    };
    let grpc = incoming.map(divert).buffer_unordered(usize::MAX).filter_map(std::future::ready).boxed();
    tonic::transport::Server::builder().serve_with_incoming(service, grpc).await
}
