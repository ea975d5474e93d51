//! The handle that the functions of this crate take.

use crate::access::{Gate, Recorder};
use crate::admin::health::Monitor;
use crate::admin::profiles::Profiles;
use crate::http::error::RemoteWriteError;
use crate::http::listings::Listings;
use crate::prometheus::status::Build;
use crate::replacement::ReplacementState;
use cluster::ClusterHandle;
use control_groups::{ControlReplicas, Machines};
use cost::CostHandle;
use database::Database;
use forward::ForwardHandle;
use ingest::IngestHandle;
use limits::LimitsHandle;
use placement::PlacementHandle;
use query::QueryHandle;
use rule_definitions::RuleDefinitions;
use rules::RulesHandle;
use rules::group::WorkspaceState;
use scraper::ScraperHandle;
use std::sync::Arc;
use storage::StorageHandle;

/// What the API serves.
#[derive(Debug)]
pub struct ApiParts {
    /// The database.
    pub db: Arc<Database>,
    /// The state machines of the control groups on this node.
    pub control_machines: Machines<WorkspaceState>,
    /// The parsed rule files and rule settings.
    pub rule_definitions: Arc<RuleDefinitions>,
    /// Rules and Alertmanager.
    pub rules: Arc<RulesHandle>,
    /// Scraping.
    pub scraper: Arc<ScraperHandle>,
    /// Forwarding.
    pub forward: Arc<ForwardHandle>,
    /// Cost control.
    pub cost: Arc<CostHandle>,
    /// The source that this binary was built from.
    pub build: Build,
}

/// What the API serves, and its own state.
#[derive(Debug)]
pub struct ApiHandle {
    parts: ApiParts,
    gate: Gate,
    audit: Recorder,
    monitor: Monitor,
    profiles: Profiles,
    listings: Listings,
    replacement: ReplacementState,
    start_time_ms: i64,
}

impl ApiHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(parts: ApiParts) -> Self {
        let start_time_ms = parts.db.cluster.clock().now_ms();
        let gate = Gate::new(parts.db.cluster.config());
        Self {
            parts,
            gate,
            audit: Recorder::default(),
            monitor: Monitor::default(),
            profiles: Profiles::default(),
            listings: Listings::default(),
            replacement: ReplacementState::default(),
            start_time_ms,
        }
    }

    /// Reports a write that was refused for lack of memory to the status, and to the rules that then wait for its sender.
    pub(crate) fn note_failed_write(&self, workspace: &str, error: &RemoteWriteError) {
        if error.is_overload() {
            self.ingest().memory_refusals().note(workspace);
            self.rules().note_refused_write(workspace);
        }
    }

    pub(crate) fn listings(&self) -> &Listings {
        &self.listings
    }

    /// The cluster layer.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterHandle> {
        &self.parts.db.cluster
    }

    /// The storage layer.
    #[must_use]
    pub fn storage(&self) -> &Arc<StorageHandle> {
        &self.parts.db.storage
    }

    /// The limits layer.
    #[must_use]
    pub fn limits(&self) -> &Arc<LimitsHandle> {
        &self.parts.db.limits
    }

    /// The ingest layer.
    #[must_use]
    pub fn ingest(&self) -> &Arc<IngestHandle> {
        &self.parts.db.ingest
    }

    /// The query layer.
    #[must_use]
    pub fn query(&self) -> &Arc<QueryHandle> {
        &self.parts.db.query
    }

    /// The placement layer.
    #[must_use]
    pub fn placement(&self) -> &Arc<PlacementHandle> {
        &self.parts.db.placement
    }

    /// The replicas of control groups.
    #[must_use]
    pub fn control_replicas(&self) -> &Arc<dyn ControlReplicas> {
        &self.parts.db.control_replicas
    }

    /// The parsed rule files and rule settings.
    #[must_use]
    pub fn rule_definitions(&self) -> &Arc<RuleDefinitions> {
        &self.parts.rule_definitions
    }

    /// The service `rules`.
    #[must_use]
    pub fn rules(&self) -> &Arc<RulesHandle> {
        &self.parts.rules
    }

    /// The service `scraper`.
    #[must_use]
    pub fn scraper(&self) -> &Arc<ScraperHandle> {
        &self.parts.scraper
    }

    /// The service `forward`.
    #[must_use]
    pub fn forward(&self) -> &Arc<ForwardHandle> {
        &self.parts.forward
    }

    /// The service `cost`.
    #[must_use]
    pub fn cost(&self) -> &Arc<CostHandle> {
        &self.parts.cost
    }

    /// The source that this binary was built from.
    #[must_use]
    pub fn build(&self) -> Build {
        self.parts.build
    }

    /// When this node started, by its own clock.
    #[must_use]
    pub fn start_time_ms(&self) -> i64 {
        self.start_time_ms
    }

    /// The CPU and heap profiles.
    #[must_use]
    pub fn profiles(&self) -> &Profiles {
        &self.profiles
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

    /// What the tasks of `flotilla prometheus` share with the handlers.
    #[must_use]
    pub fn replacement(&self) -> &ReplacementState {
        &self.replacement
    }

    pub(crate) fn control_machines(&self) -> &Machines<WorkspaceState> {
        &self.parts.control_machines
    }

    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }
}
