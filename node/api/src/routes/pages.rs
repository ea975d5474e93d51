//! The routes of saved pages. Whoever may query all series may open a page, and whoever may store rules may store one.

use super::{Endpoint, Route, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

/// The endpoints of saved pages of queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageEndpoint {
    /// Lists their names.
    ListPages,
    /// Returns one.
    GetPage,
    /// Creates or replaces one.
    PutPage,
    /// Removes one.
    DeletePage,
}

const fn row(methods: MethodFilter, path: &'static str, action: Action, endpoint: PageEndpoint) -> Route {
    super::row(methods, path, action, WorkspaceSource::Path, Endpoint::Page(endpoint))
}

pub(super) static ROUTES: [Route; 4] = [
    row(MethodFilter::GET, "/workspaces/{workspace}/pages", Action::QueryMetrics, PageEndpoint::ListPages),
    row(MethodFilter::GET, "/workspaces/{workspace}/pages/{page}", Action::QueryMetrics, PageEndpoint::GetPage),
    row(MethodFilter::PUT, "/workspaces/{workspace}/pages/{page}", Action::PutRulerConfig, PageEndpoint::PutPage),
    row(MethodFilter::DELETE, "/workspaces/{workspace}/pages/{page}", Action::DeleteRulerConfig, PageEndpoint::DeletePage),
];
