//! A scan for the cluster's own use. It takes a query slot and memory, but is not charged to the workspace.

use super::{Client, Purpose, Scan, Selection, Session};
use crate::QueryHandle;
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::log::Agent;
use db_client::query::SeriesVisitor;
use futures::future::BoxFuture;
use std::sync::Arc;
use storage::read::fragment_service::ReadError;

/// Passes the parts of all selected series to `visitor`, on the query threads.
///
/// # Errors
/// See [`QueryError`]. Some series may have been visited.
pub fn visit<'a>(
    node: &'a Arc<QueryHandle>,
    workspaces: &'a Federation,
    selection: Selection,
    visitor: SeriesVisitor,
) -> BoxFuture<'a, Result<(), QueryError>> {
    Box::pin(async move {
        let client = Client { address: "rules".to_owned(), agent: Agent::default() };
        let mut session = Session::admit(node, workspaces, Purpose::Survey, std::slice::from_ref(&selection), client).await?;
        let deadline = session.deadline();
        let mut has_visited = false;
        while !has_visited {
            let claim = session.next_attempt().await?;
            let read = async {
                let mut scan = Scan::open(&session, &selection, deadline).await?;
                claim.anticipate(scan.growth_bytes())?;
                loop {
                    let batch = scan.next_batch(deadline).await?;
                    if batch.is_empty() {
                        return Ok(());
                    }
                    has_visited = true;
                    let visitor = Arc::clone(&visitor);
                    session.compute(move || batch.into_iter().for_each(&*visitor)).await?;
                }
            };
            if let Some(result) = claim.attempt(Box::pin(session.within(deadline, read))).await {
                return result;
            }
        }
        Err(ReadError::MemoryBusy.into())
    })
}
