//! The scrapers of the AMP API.

pub mod stored;
#[cfg(test)]
mod tests;

use crate::ScraperHandle;
use crate::definitions::{DefinitionStream, Definitions, Pool, Problem};
use db_client::{MetaChanges, Workspace};
use futures::StreamExt;
use meta::content::Content;
use meta::scraper::Scraper;
use scrape_config::config::Config;
use scrape_config::source::{Access, Sources};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stored::{Reader, ScraperError};
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause before a configuration that is unavailable is read again.
const RETRY: Duration = Duration::from_secs(5);
/// How long a new leader leaves the pools as they are because a configuration is unavailable. Other scrapers cannot change meanwhile.
const GRACE: Duration = Duration::from_secs(120);

/// The workspaces for which this node knows the scrapers.
#[must_use]
pub fn workspaces(node: &ScraperHandle) -> BTreeSet<String> {
    let meta = node.metadata.view().get();
    meta.workspaces.values().filter(|record| !record.service.scrapers.is_empty()).map(|record| record.id.clone()).collect()
}

/// Follows the scrapers of a workspace that this node leads.
pub fn follow(node: &Arc<ScraperHandle>, workspace: &str) -> DefinitionStream {
    let follower = Follower {
        node: Arc::clone(node),
        workspace: workspace.to_owned(),
        changes: node.metadata.view().watch(),
        sources: node.files().watch_sources(),
        grace_end: Instant::now() + GRACE,
        seen: None,
        retry_at: None,
        loaded: BTreeMap::new(),
        last: None,
    };
    futures::stream::unfold(follower, |mut follower| async move { Some((follower.next_change().await, follower)) }).boxed()
}

/// What is known of the configuration of one scraper.
#[derive(Debug, Default)]
struct Loaded {
    /// The content that needs no further reading.
    settled: Option<Content>,
    /// The pools. Those of the previous version stay while a new one is unavailable.
    pools: Option<Vec<Pool>>,
    warnings: Vec<String>,
    error: Option<ScraperError>,
}

impl Loaded {
    fn update(&mut self, id: &str, scraper: &Scraper, config: Result<Config, ScraperError>) {
        let settled = Some(scraper.definition.data.clone());
        match config {
            Err(error @ ScraperError::Unavailable { .. }) => (self.settled, self.error) = (None, Some(error)),
            Err(error) => *self = Self { settled, pools: Some(Vec::new()), warnings: Vec::new(), error: Some(error) },
            Ok(Config { jobs, external_labels, warnings, .. }) => {
                let pools = jobs.into_iter().map(|mut job| {
                    job.samples.external_labels.clone_from(&external_labels);
                    Pool {
                        name: format!("{id}/{}", job.name),
                        job: Arc::new(job),
                        access: Access::Source(scraper.source.name().to_owned()),
                    }
                });
                *self = Self { settled, pools: Some(pools.collect()), warnings, error: None };
            }
        }
    }
}

/// Combines the scrapers of a workspace. With `waits`, the pools are unknown until every configuration has been read.
fn combine(scrapers: &BTreeMap<String, Scraper>, loaded: &BTreeMap<String, Loaded>, sources: &Sources, waits: bool) -> Definitions {
    let (mut pools, mut problems, mut is_complete) = (Vec::new(), Vec::new(), true);
    for (id, scraper) in scrapers {
        let problem = |message: String| Problem { subject: format!("scraper {id}"), message };
        match (stored::source_of(scraper, sources), loaded.get(id)) {
            (Err(error), _) => problems.push(problem(error.to_string())),
            (Ok(_), None) => is_complete = false,
            (Ok(_), Some(loaded)) => {
                is_complete &= loaded.pools.is_some();
                pools.extend(loaded.pools.iter().flatten().cloned());
                problems.extend(loaded.error.iter().map(ToString::to_string).chain(loaded.warnings.iter().cloned()).map(problem));
            }
        }
    }
    Definitions { pools: (is_complete || !waits).then_some(pools), is_partial: false, problems }
}

struct Follower {
    node: Arc<ScraperHandle>,
    workspace: String,
    changes: MetaChanges,
    sources: watch::Receiver<Arc<Sources>>,
    grace_end: Instant,
    /// What the last round read.
    seen: Option<(Option<Arc<Workspace>>, Arc<Sources>)>,
    retry_at: Option<Instant>,
    loaded: BTreeMap<String, Loaded>,
    last: Option<Definitions>,
}

impl Follower {
    async fn next_change(&mut self) -> Definitions {
        loop {
            self.changes.newest();
            let (workspace, sources) =
                (self.node.metadata.view().workspace(&self.workspace), Arc::clone(&self.sources.borrow_and_update()));
            let is_seen = self.seen.as_ref().is_some_and(|seen| {
                seen.0.as_ref().map(Arc::as_ptr) == workspace.as_ref().map(Arc::as_ptr) && Arc::ptr_eq(&seen.1, &sources)
            });
            if !is_seen || self.retry_at.is_some_and(|at| at <= Instant::now()) {
                let definitions = self.read(workspace.as_deref(), &sources).await;
                self.seen = Some((workspace, sources));
                if self.last.as_ref() != Some(&definitions) {
                    self.last = Some(definitions.clone());
                    return definitions;
                }
            }
            tokio::select! {
                biased;
                true = self.changes.changed() => {}
                Ok(()) = self.sources.changed() => {}
                () = tokio::time::sleep_until(self.retry_at.unwrap_or(self.grace_end)), if self.retry_at.is_some() => {}
                else => std::future::pending::<()>().await,
            }
        }
    }

    async fn read(&mut self, workspace: Option<&Workspace>, sources: &Sources) -> Definitions {
        let Some(Workspace { record, .. }) = workspace else {
            (self.loaded, self.retry_at) = (BTreeMap::new(), None);
            return Definitions { pools: Some(Vec::new()), is_partial: false, problems: Vec::new() };
        };
        let (scrapers, mut reader) = (&record.service.scrapers, Reader::new(&self.node));
        self.loaded.retain(|id, _| scrapers.get(id).is_some_and(|scraper| !scraper.is_paused));
        for (id, scraper) in scrapers.iter().filter(|(_, scraper)| !scraper.is_paused) {
            let loaded = self.loaded.entry(id.clone()).or_default();
            if loaded.settled.as_ref() != Some(&scraper.definition.data) {
                loaded.update(id, scraper, reader.load(record, id, scraper).await);
            }
        }
        self.retry_at = self.loaded.values().any(|loaded| loaded.settled.is_none()).then(|| Instant::now() + RETRY);
        let waits = Instant::now() < self.grace_end && self.last.as_ref().is_none_or(|last| last.pools.is_none());
        combine(scrapers, &self.loaded, sources, waits)
    }
}
