//! What the leader of a workspace does with the file: it yields the pools, and stores the rules and the settings.

use super::read::Loaded;
use super::sections::Section;
use super::{Applied, OWNER, destinations, reload, workspace};
use crate::definitions::{DefinitionStream, Definitions, Problem};
use crate::owned_rules::{self, ChangeError, change, is_owned, newest_record, problem};
use crate::{ScraperHandle, hosts, metrics};
use futures::{FutureExt, StreamExt, future, stream};
use meta::MetaState;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How soon what could not be stored is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// How often a leader without the file asks which nodes have it.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const SETTING: &str = "--scrape.config-file";

/// Follows the configuration file of a workspace that this node leads.
pub fn follow(node: &Arc<ScraperHandle>, workspace: &str) -> DefinitionStream {
    let (node, workspace) = (Arc::clone(node), workspace.to_owned());
    let (sender, receiver) = watch::channel(Definitions::default());
    let work = async move {
        if node.local.config().scrape.config_file.is_some() && node.local.config().scrape.workspace == workspace {
            let _leading = Leading::begin(&node);
            // Scrapes do not wait for the meta group, which storing rules needs.
            tokio::join!(publish_pools(&node, &sender), Box::pin(store_changes(&node, &workspace)));
        } else {
            Box::pin(lead_without_file(&node, &workspace, &sender)).await;
        }
    };
    let changes = stream::unfold(receiver, |mut receiver| async move {
        receiver.changed().await.ok()?;
        let definitions = receiver.borrow_and_update().clone();
        Some((definitions, receiver))
    });
    stream::select(changes, work.into_stream().filter_map(|()| future::ready(None))).chain(stream::pending()).boxed()
}

/// Shows that this node leads the workspace, until it is dropped.
struct Leading {
    _receiver: watch::Receiver<()>,
}

impl Leading {
    fn begin(node: &ScraperHandle) -> Self {
        node.files().applied.send_replace(Applied::default());
        Self { _receiver: node.files().leading.subscribe() }
    }
}

impl Drop for Leading {
    fn drop(&mut self) {
        metrics::file::set_unapplied(0);
    }
}

fn publish(sender: &watch::Sender<Definitions>, definitions: Definitions) {
    if *sender.borrow() != definitions {
        sender.send_replace(definitions);
    }
}

/// Logs the problems that are not among `known`.
fn log_new(problems: &[Problem], known: &[Problem]) {
    for problem in problems.iter().filter(|problem| !known.contains(problem)) {
        tracing::warn!(subject = problem.subject, "{}", problem.message);
    }
}

async fn publish_pools(node: &ScraperHandle, sender: &watch::Sender<Definitions>) {
    let (mut states, mut applied, mut meta) =
        (node.files().state.subscribe(), node.files().applied.subscribe(), node.metadata.view().watch());
    let (mut alertmanagers, mut logged) = (node.files().alertmanagers.subscribe(), Vec::new());
    loop {
        let (state, newest) = (states.borrow_and_update().clone(), meta.newest());
        let loopback = state.config.as_ref().map(|config| loopback_warnings(config, &newest)).unwrap_or_default();
        log_new(&loopback, &logged);
        let stays = |cause: &str| format!("{cause} (the previous content stays in use)");
        let mut problems: Vec<Problem> = state.errors().map(|error| problem(error.path.display(), stays(&error.cause))).collect();
        problems.extend(applied.borrow_and_update().problems.iter().chain(state.warnings()).chain(&loopback).cloned());
        problems.extend_from_slice(&alertmanagers.borrow_and_update().problems);
        publish(sender, Definitions { pools: state.config.map(|config| config.pools.clone()), is_partial: false, problems });
        logged = loopback;
        tokio::select! {
            biased;
            _ = states.changed() => {}
            _ = applied.changed() => {}
            _ = alertmanagers.changed() => {}
            is_open = meta.changed() => if !is_open { return },
        }
    }
}

pub(super) fn loopback_warnings(config: &Loaded, meta: &MetaState) -> Vec<Problem> {
    if !hosts::are_several(meta) {
        return Vec::new();
    }
    let message = "a target has a loopback address, which is another machine for each node that connects to it; use the name of its host";
    config.loopback_alertmanagers.iter().map(|job| problem(job, message)).collect()
}

/// Stores the rules and settings whenever the file or the workspace changes, and again while there are problems.
async fn store_changes(node: &ScraperHandle, workspace: &str) {
    let (mut states, mut meta, mut stored) = (node.files().state.subscribe(), node.metadata.view().watch(), None);
    loop {
        let (state, newest) = (states.borrow_and_update().clone(), meta.newest());
        let record = newest.workspaces.get(workspace).map(|record| (record.tags.clone(), record.service.clone()));
        let current = Some((state.generation, newest.level, record));
        if let Some(config) = state.config.filter(|_| current != stored) {
            let failure = Box::pin(destinations::store(node, workspace, &config, state.loaded_ms)).await.err();
            let mut problems = store(node, workspace, &config).await;
            problems.extend(failure.map(|error| problem("remote_write", error)));
            log_new(&problems, &node.files().applied.borrow().problems);
            metrics::file::set_unapplied(problems.len());
            node.files().applied.send_replace(Applied { generation: state.generation, problems });
            stored = current;
        }
        let has_problems = !node.files().applied.borrow().problems.is_empty();
        tokio::select! {
            biased;
            _ = states.changed() => {}
            is_open = meta.changed() => {
                if !is_open {
                    return;
                }
                // Unrelated changes must not keep the retry from happening.
                if has_problems {
                    let _ = tokio::time::timeout(RETRY, states.changed()).await;
                    stored = None;
                }
            }
            () = tokio::time::sleep(RETRY), if has_problems => stored = None,
        }
    }
}

async fn store(node: &ScraperHandle, workspace: &str, config: &Loaded) -> Vec<Problem> {
    // Settings come first, so that the first alerts of new rules have their labels.
    let settings = async {
        for command in config.sections.commands(&newest_record(node, workspace).await?)? {
            if let ServiceCommand::PutOtlp { settings } = &command
                && let Some(warning) = settings.warning(node.local.config().query.features.use_start_timestamps)
            {
                tracing::warn!(workspace, "{warning}");
            }
            change(node, workspace, command).await?;
        }
        Ok::<_, ChangeError>(())
    };
    let failure = Box::pin(settings).await.err().map(|error| problem(format_args!("settings of {OWNER}"), error));
    let rules = Box::pin(owned_rules::sync(node, workspace, OWNER, &config.rule_files, &[])).await;
    failure.into_iter().chain(rules).collect()
}

/// Keeps the pools while another node may have the file, and never removes rules or settings.
async fn lead_without_file(node: &Arc<ScraperHandle>, id: &str, sender: &watch::Sender<Definitions>) {
    let mut meta = node.metadata.view().watch();
    loop {
        let Some(record) = meta.newest().workspaces.get(id).filter(|record| workspace::is_marked(record)).cloned() else {
            publish(sender, Definitions { pools: Some(Vec::new()), is_partial: false, problems: Vec::new() });
            if !meta.changed().await {
                return;
            }
            continue;
        };
        let definitions = survey(node, &record).await;
        log_new(&definitions.problems, &sender.borrow().problems);
        publish(sender, definitions);
        tokio::time::sleep(SURVEY_INTERVAL).await;
    }
}

async fn survey(node: &Arc<ScraperHandle>, record: &WorkspaceRecord) -> Definitions {
    let replies = reload::ask_all(node, false).await;
    let holders = replies.iter().filter(|(_, reply)| reply.as_ref().map_or(true, |reply| reply.workspace == record.id));
    let holders: Vec<&str> = holders.map(|(name, _)| name.as_str()).collect();
    if !holders.is_empty() {
        let message = format!(
            "node {} leads the workspace and lacks this setting, so the file is not applied and its Alertmanagers get no alerts; \
             give it the setting of {}",
            node.local.config().node.name,
            holders.join(", ")
        );
        return Definitions { pools: None, is_partial: false, problems: vec![problem(SETTING, message)] };
    }
    let has_rules = record.service.rules.values().any(|namespace| is_owned(namespace, OWNER));
    let mut problems = Vec::new();
    if has_rules || Section::all().any(|section| section.is_owned(record)) {
        let message = format!(
            "no node has this setting any more, so its jobs have stopped and its Alertmanagers get no alerts; \
             its rules and settings stay; remove the workspace's tag {} to keep them, or load an empty file to remove them",
            workspace::TAG
        );
        problems.push(problem(SETTING, message));
    } else {
        tracing::warn!(workspace = record.id, "no node has {SETTING} for the workspace any more, so its jobs have stopped");
        let untag = ServiceCommand::Untag { namespace: None, keys: workspace::marks().into_keys().collect() };
        problems.extend(change(node, &record.id, untag).await.err().map(|error| problem(SETTING, error)));
    }
    Definitions { pools: Some(Vec::new()), is_partial: false, problems }
}
