//! The handle that the functions of this crate take.

use crate::access::{Gate, Recorder};
use control::ControlHandle;
use ingest::IngestHandle;
use limits::LimitsHandle;
use query::QueryHandle;
use std::ops::Deref;
use std::sync::Arc;

/// The state of this layer, and the layers below it. Dereferences to [`LimitsHandle`].
#[derive(Debug)]
pub struct ApiHandle {
    ingest: Arc<IngestHandle>,
    query: Arc<QueryHandle>,
    control: Arc<ControlHandle>,
    gate: Gate,
    audit: Recorder,
}

impl ApiHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(ingest: Arc<IngestHandle>, query: Arc<QueryHandle>, control: Arc<ControlHandle>) -> Self {
        Self { gate: Gate::new(ingest.config()), audit: Recorder::default(), ingest, query, control }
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

    /// The control layer.
    #[must_use]
    pub fn control(&self) -> &Arc<ControlHandle> {
        &self.control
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
}

impl Deref for ApiHandle {
    type Target = LimitsHandle;

    fn deref(&self) -> &LimitsHandle {
        self.limits()
    }
}
