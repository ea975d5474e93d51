//! Dashboards that follow a directory or ConfigMaps. As with [rule files](crate::owned_rules), the leader of the workspace stores them.

mod provisioner;

pub(crate) use provisioner::{File, Found, Provisioner};

use crate::definitions::Problem;
use crate::owned_rules::problem;
use crate::rpc::{Message, ask_leader};
use crate::{ScraperHandle, file, monitors};
use base::task::isolated;
use db_client::CallError;
use documents::dashboards::OriginKind;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const DIRECTORY_SETTING: &str = "--dashboards.directory";
/// How often a node checks whether it has become the leader.
const ROUND: Duration = Duration::from_millis(500);
/// The rounds after which a missing workspace is logged. The first ones meet a cluster that is starting.
const QUIET_ROUNDS: u64 = 40;

/// The latest problems of the provisioners that run on this node, by workspace and origin.
pub(crate) type Problems = Mutex<BTreeMap<(String, OriginKind), Vec<Problem>>>;

/// Returns the workspaces and origins that this node is configured for.
fn configured(node: &ScraperHandle) -> BTreeSet<(String, OriginKind)> {
    let (sources, settings) = (node.files().sources(), &node.local.config().dashboards);
    let directory = settings.directory.as_ref().map(|_| (settings.workspace.clone(), OriginKind::File));
    monitors::dashboards::workspaces(&sources).map(|workspace| (workspace.clone(), OriginKind::ConfigMap)).chain(directory).collect()
}

/// Returns whether the dashboards of an origin are closed to users. Those of an origin that is no longer configured are not, so that
/// they can be deleted.
#[must_use]
pub fn is_read_only(node: &ScraperHandle, workspace: &str, kind: OriginKind) -> bool {
    kind == OriginKind::BuiltIn || configured(node).contains(&(workspace.to_owned(), kind))
}

/// Returns why the stored dashboards of a workspace may differ from its directory and its ConfigMaps.
pub fn problems<'a>(node: &'a ScraperHandle, workspace: &'a str) -> BoxFuture<'a, Vec<Problem>> {
    Box::pin(async move {
        let mut problems = Vec::new();
        for (kind, subject) in [(OriginKind::File, DIRECTORY_SETTING), (OriginKind::ConfigMap, "ConfigMaps")] {
            if !is_read_only(node, workspace, kind) {
                continue;
            }
            match ask_leader::<Option<Vec<Problem>>>(node, workspace, &Message::DashboardProblems(kind)).await {
                Ok(Some(found)) => problems.extend(found),
                Ok(None) | Err(CallError::NotAssigned) => {
                    problems.push(problem(subject, "the node that leads the workspace is still loading dashboards, or lacks the setting"));
                }
                Err(error) => problems.push(problem(subject, error)),
            }
        }
        problems
    })
}

/// Answers [`Message::DashboardProblems`].
pub(crate) fn report(node: &ScraperHandle, workspace: &str, kind: OriginKind) -> Result<Option<Vec<Problem>>, CallError> {
    node.leaderships.leadership(workspace).ok_or_else(|| CallError::unavailable("it has no leader"))?;
    Ok(node.dashboard_problems.lock().get(&(workspace.to_owned(), kind)).cloned())
}

/// Follows each configured origin. Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    let (mut sources, mut followed, mut running) = (node.files().watch_sources(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        for (workspace, kind) in configured(&node) {
            if followed.insert((workspace.clone(), kind)) {
                running.push(follow_while_leading(Arc::clone(&node), workspace, kind).boxed());
            }
        }
        tokio::select! {
            biased;
            Ok(()) = sources.changed() => {}
            Some(()) = running.next() => {}
            else => return,
        }
    }
}

async fn follow_while_leading(node: Arc<ScraperHandle>, workspace: String, kind: OriginKind) {
    for round in 0..u64::MAX {
        if let Some(leader) = node.leaderships.leadership(&workspace) {
            let work = follow(Arc::clone(&node), workspace.clone(), kind).boxed();
            leader.ended().run_until_cancelled(isolated("provisioned dashboards", work)).await;
        } else if node.metadata.view().workspace(&workspace).is_none() {
            if round == QUIET_ROUNDS {
                tracing::warn!(workspace, "dashboards are configured for a workspace that does not exist");
            }
        } else if let Err(error) = node.messenger.ensure_control_group(&workspace).await {
            tracing::debug!(workspace, %error, "cannot assign a control group for dashboards");
        }
        tokio::time::sleep(ROUND).await;
    }
}

async fn follow(node: Arc<ScraperHandle>, workspace: String, kind: OriginKind) {
    let provisioner = Provisioner { node: &node, workspace: &workspace, kind };
    match &node.local.config().dashboards.directory {
        Some(directory) if kind == OriginKind::File => file::dashboards::follow(directory, &provisioner).await,
        _ => monitors::dashboards::follow(&node, &workspace, &provisioner).await,
    }
}
