//! The leader of a workspace: follows the definitions of its pools, runs their discovery, and publishes lists.

mod draft;
mod pools;

pub(crate) use draft::Findings;

use crate::definitions::{DefinitionStream, Definitions};
use crate::discovery::discover;
use crate::list::{List, Origin, Version};
use crate::{ScraperHandle, file, hosts, metrics, monitors, scrapers, sync};
use db_client::leadership::WorkspaceLeader;
use futures::StreamExt;
use futures::stream::{BoxStream, SelectAll};
use parking_lot::Mutex;
use pools::{Discovered, Pools};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Changes that follow each other within this time are published together.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// How often the leader looks for expired waits, and for a list that has come from another node.
const ROUND: Duration = Duration::from_secs(1);

enum Event {
    Defined(Origin, Definitions),
    Discovered(Discovered),
}

/// Withdraws the findings of a leader when it ends.
struct Withdraw<'a>(&'a ScraperHandle, &'a str);

impl Drop for Withdraw<'_> {
    fn drop(&mut self) {
        self.0.leaders.remove(self.1);
        self.0.lists.set_faulty_pools(self.1, 0);
    }
}

/// Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>, workspace: String, leadership: Arc<dyn WorkspaceLeader>) {
    let _withdraw = Withdraw(&node, &workspace);
    let (pools, changed) = (Mutex::new(Pools::new(Instant::now())), Notify::new());
    // Discovery goes on while a list is being built.
    tokio::join!(
        follow(&node, &workspace, &pools, &changed),
        publish(&node, &workspace, &*leadership, &pools, &changed),
        Box::pin(hosts::assign(&node, &workspace))
    );
}

fn definitions(node: &Arc<ScraperHandle>, workspace: &str, origin: Origin) -> DefinitionStream {
    match origin {
        Origin::File => file::follow(node, workspace),
        Origin::Monitors => monitors::follow(node, workspace),
        Origin::Scrapers => scrapers::follow(node, workspace),
    }
}

async fn follow(node: &Arc<ScraperHandle>, workspace: &str, pools: &Mutex<Pools>, changed: &Notify) {
    let mut events: SelectAll<BoxStream<'static, Event>> = SelectAll::new();
    for origin in Origin::ALL {
        events.push(definitions(node, workspace, origin).map(move |definitions| Event::Defined(origin, definitions)).boxed());
    }
    while let Some(event) = events.next().await {
        match event {
            Event::Defined(origin, definitions) => {
                let started = pools.lock().define(origin, definitions, Instant::now(), |access, settings| discover(node, access, settings));
                events.extend(started.into_iter().map(|stream| stream.map(Event::Discovered).boxed()));
            }
            Event::Discovered(discovered) => {
                if let Err(error) = &discovered.result {
                    tracing::debug!(workspace, pool = discovered.pool, error, "service discovery failed");
                    metrics::scrapes::count_discovery_failure(workspace);
                }
                pools.lock().record(discovered);
            }
        }
        changed.notify_one();
    }
}

async fn publish(node: &ScraperHandle, workspace: &str, leadership: &dyn WorkspaceLeader, pools: &Mutex<Pools>, changed: &Notify) {
    let Some(created_ms) = node.metadata.view().workspace(workspace).map(|known| known.record.created_ms) else { return };
    sync::adopt(node, workspace).await;
    // The version that this leader has published last, and whether the current definitions have been published in full.
    let (mut published, mut is_settled) = (None, false);
    loop {
        let is_changed = timeout(ROUND, changed.notified()).await.is_ok();
        if !is_changed && is_settled && node.lists.get(workspace).map(|list| list.version) == published {
            continue;
        }
        sleep(DEBOUNCE).await;
        let began = Instant::now();
        let (draft, previous) = (pools.lock().draft(workspace, began), node.lists.get(workspace));
        let (is_starting, is_waiting, held) = (draft.is_starting, draft.is_waiting, previous.clone());
        let build = move || {
            let (pools, findings) = draft.build(previous.as_deref());
            let list = List { version: Version::default(), pools };
            let is_same = previous.map_or(list.pools.is_empty(), |previous| previous.outline().pools == list.outline().pools);
            (list, findings, is_same)
        };
        let Ok((list, findings, is_same)) = base::task::blocking(build).await else { return };
        let pause = began.elapsed();
        is_settled = false;
        if !is_starting {
            let held = held.map(|held| held.version);
            // A later term belongs to a successor, unless a recovery of the cluster has lowered the terms.
            if held.is_some_and(|held| held.term > leadership.term() && Some(held) != published) && leadership.confirm().await.is_err() {
                continue;
            }
            if !is_same || held != published {
                let Version { term, sequence, .. } = held.unwrap_or_default();
                let version = Version { created_ms, term: term.max(leadership.term()), sequence: sequence + 1 };
                node.lists.install(workspace, List { version, ..list });
                published = Some(version);
            }
            is_settled = !is_waiting;
            node.lists.set_faulty_pools(workspace, findings.faulty_pools);
            node.leaders.set(workspace, findings);
        }
        // Targets that change all the time take at most half of a core.
        sleep(pause).await;
    }
}
