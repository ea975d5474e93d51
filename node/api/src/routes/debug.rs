//! The routes of profiles and of the other parts of a debug bundle.

use super::{Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

/// What one node reports about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum DebugEndpoint {
    CpuProfile,
    HeapProfile,
    NodeStatus,
    NodeSettings,
    NodeMetrics,
}

impl DebugEndpoint {
    const ALL: [Self; 5] = [Self::CpuProfile, Self::HeapProfile, Self::NodeStatus, Self::NodeSettings, Self::NodeMetrics];

    /// Its path, which also names it between nodes.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::CpuProfile => "/debug/pprof/profile",
            Self::HeapProfile => "/debug/pprof/heap",
            Self::NodeStatus => "/debug/status",
            Self::NodeSettings => "/debug/settings",
            Self::NodeMetrics => "/debug/metrics",
        }
    }

    pub(crate) fn at(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|endpoint| endpoint.path() == path)
    }
}

pub(super) static ROUTES: std::sync::LazyLock<[Route; 5]> = std::sync::LazyLock::new(|| {
    DebugEndpoint::ALL.map(|endpoint| Route {
        methods: MethodFilter::GET,
        path: endpoint.path(),
        action: Some(Action::ReadDiagnostics),
        workspace: WorkspaceSource::None,
        endpoint: Endpoint::Debug(endpoint),
        before_ready: false,
    })
});
