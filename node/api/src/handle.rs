//! The handle that the functions of this crate take.

use crate::access::{Gate, Recorder};
use crate::admin::health::Monitor;
use crate::prometheus::status::Build;
use forward::ForwardHandle;
use ingest::IngestHandle;
use limits::LimitsHandle;
use placement::PlacementHandle;
use query::QueryHandle;
use rules::RulesHandle;
use scraper::ScraperHandle;
use std::ops::Deref;
use std::sync::Arc;

/// The state of this layer, and the layers below it. Dereferences to [`LimitsHandle`].
#[derive(Debug)]
pub struct ApiHandle {
    ingest: Arc<IngestHandle>,
    query: Arc<QueryHandle>,
    placement: Arc<PlacementHandle>,
    rules: Arc<RulesHandle>,
    scraper: Arc<ScraperHandle>,
    forward: Arc<ForwardHandle>,
    gate: Gate,
    audit: Recorder,
    monitor: Monitor,
    build: Build,
    start_time_ms: i64,
}

impl ApiHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(rules: Arc<RulesHandle>, placement: Arc<PlacementHandle>, build: Build) -> Self {
        let (ingest, query) = (Arc::clone(rules.ingest()), Arc::clone(rules.query()));
        let start_time_ms = ingest.clock().now_ms();
        let scraper = Arc::new(ScraperHandle::new(Arc::clone(&rules)));
        Self {
            forward: Arc::new(ForwardHandle::new(Arc::clone(&scraper))),
            scraper,
            gate: Gate::new(ingest.config()),
            audit: Recorder::default(),
            monitor: Monitor::default(),
            ingest,
            query,
            placement,
            rules,
            build,
            start_time_ms,
        }
    }

    /// The limits layer.
    #[must_use]
    pub fn limits(&self) -> &Arc<LimitsHandle> {
        self.ingest.limits()
    }

    /// The ingest layer.
    #[must_use]
    pub fn ingest(&self) -> &Arc<IngestHandle> {
        &self.ingest
    }

    /// The query layer.
    #[must_use]
    pub fn query(&self) -> &Arc<QueryHandle> {
        &self.query
    }

    /// The placement layer.
    #[must_use]
    pub fn placement(&self) -> &Arc<PlacementHandle> {
        &self.placement
    }

    /// The rules layer.
    #[must_use]
    pub fn rules(&self) -> &Arc<RulesHandle> {
        &self.rules
    }

    /// The forwarding layer.
    #[must_use]
    pub fn forward(&self) -> &Arc<ForwardHandle> {
        &self.forward
    }

    /// The scraper layer.
    #[must_use]
    pub fn scraper(&self) -> &Arc<ScraperHandle> {
        &self.scraper
    }

    /// The source that this binary was built from.
    #[must_use]
    pub fn build(&self) -> Build {
        self.build
    }

    /// When this node started, by its own clock.
    #[must_use]
    pub fn start_time_ms(&self) -> i64 {
        self.start_time_ms
    }

    /// Lets requests in.
    #[must_use]
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// What is yet to be told to the audit log.
    #[must_use]
    pub fn audit(&self) -> &Recorder {
        &self.audit
    }

    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }
}

impl Deref for ApiHandle {
    type Target = LimitsHandle;

    fn deref(&self) -> &LimitsHandle {
        self.limits()
    }
}
