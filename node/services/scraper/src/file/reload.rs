//! Reloads the files on all nodes, and decides whether the cluster now runs what the caller sees on this node.

use super::{Read, leader, refresh_off_reactor, workspace};
use crate::ScraperHandle;
use crate::definitions::Problem;
use futures::future::{BoxFuture, join_all};
use model::StoreId;
use proto::node::ScrapeFilesReply;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the leader may take to store the rules and settings.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a reload waits for the workspace to get a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(1);

/// The name of a node, and its reply or why there is none.
type Reply = (String, Result<ScrapeFilesReply, String>);

/// Why a reload has not taken effect, or is not known to have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    /// There is nothing to reload.
    #[error("no node has --scrape.config-file or --scrape.sources-file")]
    NoFiles,
    /// A file is invalid, or the leader could not store a part of it.
    #[error("{}", errors.join("\n"))]
    Refused {
        /// Each cause, with the nodes that report it.
        errors: Vec<String>,
    },
    /// Only nodes that did not answer can have a configuration file.
    #[error("no node that answered has --scrape.config-file, and these did not answer: {}", nodes.join(", "))]
    Unreachable {
        /// Their names, with the causes.
        nodes: Vec<String>,
    },
    /// The node whose copy decides was not reached.
    #[error("the leader of workspace {workspace} was not reached, or lacks --scrape.config-file{}", list(unreachable))]
    NoLeader {
        /// The workspace of the file.
        workspace: String,
        /// The nodes that did not answer, with the causes.
        unreachable: Vec<String>,
    },
    /// The leader has reloaded other content.
    #[error("node {leader} leads workspace {workspace}, and its copy of the files differs from that of this node")]
    LeaderDiffers {
        /// The workspace of the file.
        workspace: String,
        /// The name of its leader.
        leader: String,
    },
}

fn list(unreachable: &[String]) -> String {
    unreachable.iter().map(|node| format!("\nno answer from {node}")).collect()
}

/// Reloads the files on all nodes. Returns the warnings once the leader of the workspace has applied the same content that this node has.
///
/// # Errors
/// See [`ReloadError`].
pub fn reload_cluster(node: &Arc<ScraperHandle>) -> BoxFuture<'_, Result<Vec<String>, ReloadError>> {
    Box::pin(async move {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            match conclude(&ask_all(node, true).await) {
                Err(ReloadError::NoLeader { .. }) if Instant::now() < deadline => sleep(PAUSE).await,
                result => return result,
            }
        }
    })
}

/// Returns the replies of all nodes. That of this node is the first.
pub(super) async fn ask_all(node: &Arc<ScraperHandle>, is_reload: bool) -> Vec<Reply> {
    let (meta, others) = (node.metadata.view().get(), node.peers.others());
    let name = |store: StoreId| meta.stores.get(&store.0).map_or_else(|| store.to_string(), |record| record.report.name.clone());
    let calls: Vec<_> = others.iter().map(|(store, address)| Box::pin(ask(node, *store, address, is_reload))).collect();
    let (own, replies) = tokio::join!(answer(node, is_reload), join_all(calls));
    std::iter::once((node.local.config().node.name.clone(), Ok(own))).chain(others.into_keys().map(name).zip(replies)).collect()
}

async fn ask(node: &ScraperHandle, store: StoreId, address: &str, is_reload: bool) -> Result<ScrapeFilesReply, String> {
    let call = timeout(CALL_TIMEOUT, node.messenger.scrape_files(address, is_reload, CALL_TIMEOUT));
    match node.peers.while_heard(store, Box::pin(call)).await {
        Some(Ok(reply)) => reply,
        _ => Err("timed out".to_owned()),
    }
}

/// Returns the state of this node's files. With `is_reload`, reads them first and, on the leader, waits until they are applied.
pub fn answer(node: &Arc<ScraperHandle>, is_reload: bool) -> BoxFuture<'_, ScrapeFilesReply> {
    Box::pin(async move {
        let (files, settings) = (node.files(), &node.local.config().scrape);
        let mut reply = ScrapeFilesReply { has_sources: settings.sources_file.is_some(), ..ScrapeFilesReply::default() };
        if is_reload && settings.has_files() && !refresh_off_reactor(node, Read::Now).await {
            reply.errors.push("reading the files was interrupted".to_owned());
        }
        let (state, meta) = (files.state(), node.metadata.view().get());
        reply.errors.extend(state.errors().map(ToString::to_string));
        let Some(config) = &state.config else { return reply };
        let text = |problem: &Problem| format!("{}: {}", problem.subject, problem.message);
        reply.workspace.clone_from(&settings.workspace);
        reply.digest = config.digest;
        reply.needs_leader = config.has_content() || meta.workspaces.get(&settings.workspace).is_some_and(workspace::is_marked);
        reply.warnings = config.warnings.iter().chain(&leader::loopback_warnings(config, &meta)).map(text).collect();
        if is_reload && reply.errors.is_empty() {
            let mut applied = files.applied.subscribe();
            let outcome = async {
                let applied = applied.wait_for(|applied| applied.generation >= state.generation).await.ok()?;
                Some(applied.problems.iter().map(text).collect())
            };
            let errors: Option<Vec<String>> = tokio::select! {
                biased;
                () = files.leading.closed() => None,
                outcome = timeout(APPLY_TIMEOUT, outcome) => outcome.ok().flatten(),
            };
            (reply.is_leader, reply.errors) = (errors.is_some(), errors.unwrap_or_default());
        }
        reply
    })
}

/// Combines the replies to a reload, of which the first is that of this node.
fn conclude(replies: &[Reply]) -> Result<Vec<String>, ReloadError> {
    let answered: Vec<(&str, &ScrapeFilesReply)> =
        replies.iter().filter_map(|(name, reply)| Some((name.as_str(), reply.as_ref().ok()?))).collect();
    let unreachable: Vec<String> = replies.iter().filter_map(|(name, reply)| Some(format!("{name} ({})", reply.as_ref().err()?))).collect();
    let mut errors: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, reply) in &answered {
        reply.errors.iter().for_each(|error| errors.entry(error).or_default().push(name));
    }
    if !errors.is_empty() {
        return Err(ReloadError::Refused {
            errors: errors.iter().map(|(error, nodes)| format!("{error} (on {})", nodes.join(", "))).collect(),
        });
    }
    if answered.iter().all(|(_, reply)| reply.workspace.is_empty()) {
        if !unreachable.is_empty() {
            return Err(ReloadError::Unreachable { nodes: unreachable });
        }
        if answered.iter().all(|(_, reply)| !reply.has_sources) {
            return Err(ReloadError::NoFiles);
        }
    }
    let mut warnings: BTreeSet<String> = answered.iter().flat_map(|(_, reply)| reply.warnings.iter().cloned()).collect();
    warnings.extend(unreachable.iter().map(|node| format!("no answer from {node}")));
    let workspaces: BTreeSet<&String> =
        answered.iter().filter(|(_, reply)| reply.needs_leader).map(|(_, reply)| &reply.workspace).collect();
    for workspace in workspaces {
        let Some((leader, applied)) = answered.iter().find(|(_, reply)| reply.is_leader && reply.workspace == *workspace) else {
            return Err(ReloadError::NoLeader { workspace: workspace.clone(), unreachable });
        };
        for (index, (name, reply)) in answered.iter().enumerate() {
            if reply.workspace != *workspace {
                warnings.insert(format!("node {name} lacks --scrape.config-file for workspace {workspace}"));
            } else if reply.digest != applied.digest && index == 0 {
                return Err(ReloadError::LeaderDiffers { workspace: workspace.clone(), leader: (*leader).to_owned() });
            } else if reply.digest != applied.digest {
                warnings.insert(format!("node {name} has another copy of the files than the leader, node {leader}"));
            }
        }
    }
    Ok(warnings.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn follower(digest: u64) -> Option<ScrapeFilesReply> {
        Some(ScrapeFilesReply { workspace: "w".to_owned(), needs_leader: true, digest, ..ScrapeFilesReply::default() })
    }

    fn leader(digest: u64) -> Option<ScrapeFilesReply> {
        follower(digest).map(|reply| ScrapeFilesReply { is_leader: true, ..reply })
    }

    fn without_file() -> Option<ScrapeFilesReply> {
        Some(ScrapeFilesReply::default())
    }

    fn outcome(replies: [Option<ScrapeFilesReply>; 3]) -> Result<Vec<String>, ReloadError> {
        let named = ["a", "b", "c"].into_iter().zip(replies);
        conclude(&named.map(|(name, reply)| (name.to_owned(), reply.ok_or_else(|| "down".to_owned()))).collect::<Vec<_>>())
    }

    #[test]
    fn a_reload_succeeds_when_the_leader_has_applied_the_copy_of_this_node() {
        assert_eq!(outcome([follower(1), leader(1), follower(1)]), Ok(Vec::new()));
        assert_eq!(outcome([follower(1), leader(1), None]).unwrap(), ["no answer from c (down)"]);
        assert_eq!(
            outcome([leader(1), follower(2), follower(1)]).unwrap(),
            ["node b has another copy of the files than the leader, node a"]
        );
        assert_eq!(outcome([without_file(), leader(1), follower(1)]).unwrap(), ["node a lacks --scrape.config-file for workspace w"]);
    }

    #[test]
    fn a_reload_fails_unless_that_is_known() {
        assert!(matches!(outcome([follower(2), leader(1), follower(2)]), Err(ReloadError::LeaderDiffers { .. })));
        assert!(matches!(outcome([follower(1), without_file(), follower(1)]), Err(ReloadError::NoLeader { .. })));
        assert!(outcome([follower(1), None, follower(1)]).unwrap_err().to_string().ends_with("no answer from b (down)"));
        assert!(matches!(outcome([without_file(), without_file(), None]), Err(ReloadError::Unreachable { .. })));
        assert_eq!(outcome([without_file(), without_file(), without_file()]), Err(ReloadError::NoFiles));
        let invalid = || follower(1).map(|reply| ScrapeFilesReply { errors: vec!["p.yml: line 3: bad".to_owned()], ..reply });
        assert_eq!(outcome([invalid(), leader(1), invalid()]).unwrap_err().to_string(), "p.yml: line 3: bad (on a, c)");
    }
}
