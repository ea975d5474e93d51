//! Tells a server that is down from a node that has no route to it, by comparing nodes.
//!
//! A probe opens a connection and sends no request. It therefore repeats no notification, and a slow or failing server counts as reached.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use model::StoreId;
use std::time::Duration;

/// How long a request may be without a response before the route is checked.
pub const CHECK_AFTER: Duration = Duration::from_secs(1);
/// The time limit of a probe. It allows for one lost packet.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause between the checks of a fault that was found.
pub const RECHECK_PAUSE: Duration = Duration::from_secs(3);
/// How long the result of another node's probe may take to arrive.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The most other nodes that are asked.
const OTHERS_MAX: usize = 4;

/// Returns one of `others` that connects to a server to which `suspect` does not.
///
/// `probe` returns whether a node connects within a time, or `None` if that is unknown. The suspect must fail before and after the other
/// node succeeds, so a server that starts or stops meanwhile is not held against it.
pub async fn find_other_route<'a>(
    suspect: StoreId,
    others: &[StoreId],
    timeout: Duration,
    probe: impl Fn(StoreId, Duration) -> BoxFuture<'a, Option<bool>>,
) -> Option<StoreId> {
    let connects = |store: StoreId, timeout: Duration| {
        let result = tokio::time::timeout(timeout + REPLY_TIMEOUT, probe(store, timeout));
        async move { result.await.ok().flatten() }
    };
    if others.is_empty() || connects(suspect, timeout / 3).await? {
        return None;
    }
    let mut probes = FuturesUnordered::new();
    for &store in others.iter().take(OTHERS_MAX) {
        let result = connects(store, timeout);
        probes.push(async move { result.await?.then_some(store) });
    }
    loop {
        if let Some(store) = probes.next().await? {
            return (!connects(suspect, timeout).await?).then_some(store);
        }
    }
}

/// Runs `request`, and starts `check` once the request has taken `check_after` or `is_unanswered` accepts its result.
///
/// # Errors
/// The check has found this other route. The request is then dropped.
pub async fn unless_other_route<T>(
    request: impl Future<Output = T>,
    is_unanswered: impl FnOnce(&T) -> bool,
    check_after: Duration,
    check: impl Future<Output = Option<StoreId>>,
) -> Result<T, StoreId> {
    let mut request = Box::pin(request);
    let mut check = Box::pin(check);
    let result = match tokio::time::timeout(check_after, &mut request).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            biased;
            result = &mut request => result,
            found = &mut check => return match found {
                Some(store) => Err(store),
                None => Ok(request.await),
            },
        },
    };
    if is_unanswered(&result) { check.await.map_or(Ok(result), Err) } else { Ok(result) }
}
