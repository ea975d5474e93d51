//! The handle that the functions of this crate take.

use crate::dashboards;
use crate::discovery::kubernetes::Watches;
use crate::file::Files;
use crate::known_targets::KnownTargets;
use crate::lists::Lists;
use crate::monitors::routing;
use crate::queue::WriteQueue;
use crate::queue::recent::RecentBuffer;
use crate::recall::Memories;
use crate::scheduler::Scheduler;
use crate::supervisor::Leaders;
use crate::sync::SharedExchange;
use db_client::keys::WorkspaceKeys;
use db_client::leadership::Leaderships;
use db_client::query::Querier;
use db_client::recent::RecentSamples;
use db_client::scrape::ScrapeWriter;
use db_client::write::SampleWriter;
use db_client::{LocalNode, Messenger, Metadata, Peers};
use fetch::{Caller, Fetcher};
use rule_definitions::RuleDefinitions;
use scrape_config::source::Access;
use std::sync::Arc;

/// The interfaces that this service uses, and its state on this node.
#[derive(Debug)]
pub struct ScraperHandle {
    pub(crate) local: Arc<dyn LocalNode>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) messenger: Arc<dyn Messenger>,
    pub(crate) writer: Arc<dyn ScrapeWriter>,
    pub(crate) sample_writer: Arc<dyn SampleWriter>,
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) keys: Arc<dyn WorkspaceKeys>,
    pub(crate) leaderships: Arc<dyn Leaderships>,
    pub(crate) documents: Arc<dyn documents::Transport>,
    pub(crate) rule_definitions: Arc<RuleDefinitions>,
    files: Files,
    fetcher: Fetcher,
    pub(crate) leaders: Leaders,
    pub(crate) lists: Lists,
    pub(crate) adoption_exchange: SharedExchange,
    pub(crate) scheduler: Scheduler,
    pub(crate) queue: WriteQueue,
    pub(crate) recent: Arc<RecentBuffer>,
    pub(crate) known_targets: KnownTargets,
    pub(crate) memories: Memories,
    pub(crate) watches: Watches,
    pub(crate) routing_problems: routing::Problems,
    pub(crate) dashboard_problems: dashboards::Problems,
}

impl ScraperHandle {
    /// Creates the service. Starts no task.
    #[must_use]
    pub fn new<D: LocalNode + Metadata + Peers + Messenger + ScrapeWriter + SampleWriter + Querier + WorkspaceKeys + 'static>(
        db: &Arc<D>,
        leaderships: Arc<dyn Leaderships>,
        documents: Arc<dyn documents::Transport>,
        rule_definitions: Arc<RuleDefinitions>,
        fetcher: Fetcher,
    ) -> Self {
        let db = || Arc::clone(db);
        Self {
            local: db(),
            metadata: db(),
            peers: db(),
            messenger: db(),
            writer: db(),
            sample_writer: db(),
            querier: db(),
            keys: db(),
            leaderships,
            documents,
            rule_definitions,
            files: Files::default(),
            fetcher,
            leaders: Leaders::default(),
            lists: Lists::default(),
            adoption_exchange: SharedExchange::default(),
            scheduler: Scheduler::default(),
            queue: WriteQueue::new(db().shares().scrape_queue, db().clock().monotonic()),
            recent: Arc::new(RecentBuffer::new(RecentSamples::new(db().memory(), db().config().storage.memory_bytes / 4))),
            known_targets: KnownTargets::default(),
            memories: Memories::default(),
            watches: Watches::default(),
            routing_problems: routing::Problems::default(),
            dashboard_problems: dashboards::Problems::default(),
        }
    }

    /// The operator's files on this node.
    #[must_use]
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The HTTP client for targets and discovery.
    #[must_use]
    pub fn fetcher(&self) -> &Fetcher {
        &self.fetcher
    }

    pub(crate) fn caller(&self, access: &Access) -> Caller {
        Caller { access: access.clone(), sources: self.files.watch_sources() }
    }
}
