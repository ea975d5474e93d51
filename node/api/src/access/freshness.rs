//! Keeps a node from deciding by identities that were changed while it was down or cut off.

use super::Refusal;
use super::gate::{credentials_of, is_worth_another_look};
use crate::ApiHandle;
use crate::routes::{Endpoint, Route, SignInEndpoint};
use auth::principal::Identity;
use auth::sigv4::Service;
use auth::{Action, Credentials};
use axum::http::request::Parts;
use cluster::meta_client::newest;
use cluster::meta_sync::fetch_from_majority;
use futures::future::BoxFuture;
use rand::RngExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep, timeout};

/// After this time, a node that has started uses what it knows, so that shards keep serving while the meta group is down.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause between two comparisons with a majority.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
const SYNC_RETRY: Duration = Duration::from_millis(250);
/// How long a request waits for a comparison, as after a start or a pause of the process.
const SYNC_WAIT: Duration = Duration::from_secs(2);
const CUT_OFF: &str = "this node is cut off from the majority of the cluster and cannot tell whether credentials were revoked; \
                       use another node or the root key, or see --auth.max-staleness";

/// How current the node's copy of the identities is.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// Set once the node has asked for the newest metadata since it started.
    caught_up: OnceCell<()>,
    /// When the last successful comparison with a majority began.
    synced_at: watch::Sender<Option<Instant>>,
}

impl Freshness {
    /// Waits for the newest metadata before the first decision, and before each change of identities. Refuses all but root while
    /// the metadata may be older than `--auth.max-staleness`, except for reads during `--auth.read-grace`.
    pub(super) async fn ensure(&self, node: &ApiHandle, route: &Route, head: &Parts) -> Result<(), Refusal> {
        let is_decided = route.action.is_some() || matches!(route.endpoint, Endpoint::Sts | Endpoint::SignIn(_));
        let is_change = route.action == Some(Action::ChangeIdentities);
        let limit = node.cluster().config().auth.max_staleness;
        let is_recent = |synced_at: &Option<Instant>| limit.is_none_or(|limit| synced_at.is_some_and(|at| at.elapsed() <= limit));
        let is_current = self.caught_up.initialized() && is_recent(&self.synced_at.borrow());
        if !is_decided || (is_current && !is_change) || (route.action.is_some() && claims_root(node, head)) {
            return Ok(());
        }
        if is_change {
            // No earlier request may answer for this one.
            let unique: u64 = rand::rng().random();
            return is_worth_another_look(node, unique).await.map(drop);
        }
        self.caught_up.get_or_init(|| async { drop(timeout(CATCH_UP_TIMEOUT, newest(node.cluster())).await) }).await;
        let grants_nothing = matches!(route.endpoint, Endpoint::SignIn(SignInEndpoint::DescribeSingleSignOn | SignInEndpoint::EndSession));
        if grants_nothing || (route.action.is_some() && is_root_session(node, head)) {
            return Ok(());
        }
        // A new session would outlast the grace period.
        let is_read = route.action.is_some_and(Action::is_read) && !matches!(route.endpoint, Endpoint::Sts | Endpoint::SignIn(_));
        if is_read && self.admits_reads(node) {
            return Ok(());
        }
        let mut synced_at = self.synced_at.subscribe();
        timeout(SYNC_WAIT, synced_at.wait_for(is_recent)).await.map(drop).map_err(|_| Refusal::Busy(CUT_OFF.to_owned()))
    }

    /// Whether the identities are recent enough to decide on reads.
    pub(super) fn admits_reads(&self, node: &ApiHandle) -> bool {
        let config = &node.cluster().config().auth;
        let Some(limit) = config.max_staleness else { return true };
        let age = self.synced_at.borrow().map(|at| at.elapsed());
        let age = age.or_else(|| stored_age(node).filter(|_| !config.read_grace.is_zero()));
        age.is_some_and(|age| age <= limit.saturating_add(config.read_grace))
    }
}

/// Returns the age of the metadata of a node that has reached no majority since its start. The meta group records the time every minute.
fn stored_age(node: &ApiHandle) -> Option<Duration> {
    let recorded_ms = node.cluster().meta().get().clock?.now_ms;
    u64::try_from(node.cluster().clock().now_ms().saturating_sub(recorded_ms)).ok().map(Duration::from_millis)
}

/// Compares the node's metadata with that of a majority, until dropped.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(limit) = node.cluster().config().auth.max_staleness.filter(|_| node.gate().is_on()) else {
            return std::future::pending().await;
        };
        loop {
            let began = Instant::now();
            if fetch_from_majority(node.cluster()).await {
                node.gate().freshness.synced_at.send_replace(Some(began));
                tokio::time::sleep_until(began + SYNC_INTERVAL.min(limit / 4)).await;
            } else {
                sleep(SYNC_RETRY).await;
            }
        }
    })
}

/// The credentials of root are in the node's own settings.
fn claims_root(node: &ApiHandle, head: &Parts) -> bool {
    let root = node.cluster().config().auth.root.as_ref().map(|root| root.access_key.as_str());
    root.is_some() && credentials_of(head).is_ok_and(|credentials| credentials.access_key_id() == root)
}

/// Whether root sends the request from the web UI.
fn is_root_session(node: &ApiHandle, head: &Parts) -> bool {
    matches!(credentials_of(head), Ok(Credentials::Console(_)))
        && node.gate().identify(node, &node.cluster().meta().get(), head, b"", Service::Aps).is_ok_and(|who| who.identity == Identity::Root)
}
