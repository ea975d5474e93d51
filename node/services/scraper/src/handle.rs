//! The handle that the functions of this crate take.

use crate::dashboards;
use crate::discovery::kubernetes::Watches;
use crate::file::Files;
use crate::lists::Lists;
use crate::monitors::routing;
use crate::queue::WriteQueue;
use crate::scheduler::Scheduler;
use crate::supervisor::Leaders;
use fetch::{Caller, Fetcher};
use limits::LimitsHandle;
use rules::RulesHandle;
use scrape_config::source::Access;
use std::ops::Deref;
use std::sync::Arc;

/// The state of this layer, and the layers below it. Dereferences to [`LimitsHandle`].
#[derive(Debug)]
pub struct ScraperHandle {
    rules: Arc<RulesHandle>,
    files: Files,
    fetcher: Fetcher,
    leaders: Leaders,
    lists: Lists,
    scheduler: Scheduler,
    queue: WriteQueue,
    watches: Watches,
    routing_problems: routing::Problems,
    dashboard_problems: dashboards::Problems,
}

impl ScraperHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(rules: Arc<RulesHandle>) -> Self {
        let cluster = rules.ingest().cluster();
        let (known, registered) = (Arc::clone(cluster), Arc::clone(cluster));
        Self {
            files: Files::default(),
            fetcher: Fetcher::new(
                cluster.config(),
                cluster.tasks().clone(),
                move || known.addresses(),
                move || registered.registered_addresses(),
            ),
            leaders: Leaders::default(),
            lists: Lists::default(),
            scheduler: Scheduler::default(),
            queue: WriteQueue::new(cluster),
            watches: Watches::default(),
            routing_problems: routing::Problems::default(),
            dashboard_problems: dashboards::Problems::default(),
            rules,
        }
    }

    /// The rules layer.
    #[must_use]
    pub fn rules(&self) -> &Arc<RulesHandle> {
        &self.rules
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

    pub(crate) fn leaders_of_scrapes(&self) -> &Leaders {
        &self.leaders
    }

    pub(crate) fn lists(&self) -> &Lists {
        &self.lists
    }

    pub(crate) fn routing_problems(&self) -> &routing::Problems {
        &self.routing_problems
    }

    pub(crate) fn dashboard_problems(&self) -> &dashboards::Problems {
        &self.dashboard_problems
    }

    pub(crate) fn scheduler(&self) -> &Scheduler {
        &self.scheduler
    }

    /// The samples that wait to be written.
    #[must_use]
    pub fn queue(&self) -> &WriteQueue {
        &self.queue
    }

    /// The watches of Kubernetes objects, which all jobs share.
    #[must_use]
    pub fn watches(&self) -> &Watches {
        &self.watches
    }
}

impl Deref for ScraperHandle {
    type Target = LimitsHandle;

    fn deref(&self) -> &LimitsHandle {
        &self.rules
    }
}
