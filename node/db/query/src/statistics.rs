//! Admits a read of statistics as a query: it is charged to the query rate, takes a query slot and memory, is listed, and can be canceled.

use crate::QueryHandle;
use crate::active::QueryInfo;
use crate::attempts::{Attempts, Class};
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::frontend;
use futures::future::BoxFuture;
use promql::EvalError;
use storage::read::memory::Claim;
use tokio::time::Instant;

/// Runs `work` with a claim and a deadline, and again if the claim is aborted. The list of active queries shows `text` and `client`.
///
/// # Errors
/// The read is not admitted or is canceled, or `work` fails.
pub async fn run<'a, T>(
    node: &QueryHandle,
    workspaces: &Federation,
    (text, client): (&str, &str),
    mut work: impl FnMut(Claim, Instant) -> BoxFuture<'a, Result<T, QueryError>>,
) -> Result<(T, Claim), QueryError> {
    let deadline = Instant::now() + node.config().query.timeout;
    frontend::charge(node, workspaces).await?;
    let now_ms = node.clock().now_ms();
    let (workspace, text, client) = (workspaces.name(), text.to_owned(), client.to_owned());
    let active =
        node.active().enter(QueryInfo { workspace, text, start_ms: now_ms, end_ms: now_ms, step_ms: 0, client, arrived_ms: now_ms });
    let mut attempts = Attempts::new(node, Class::Query);
    loop {
        let memory = attempts.next(node, workspaces, &active, deadline).await?;
        let outcome = tokio::select! {
            biased;
            () = active.handle().cancelled() => return Err(EvalError::Cancelled.into()),
            outcome = memory.attempt(work(memory.clone(), deadline)) => outcome,
        };
        if let Some(outcome) = outcome {
            attempts.finish(node, workspaces);
            return Ok((outcome?, memory));
        }
    }
}
