//! The routes of signing in to the web UI.
//!
//! Their paths have one segment. A browser then limits the cookie that they set to the path prefix of a proxy, whatever that is.

use super::{Endpoint, Route, SignInEndpoint, WorkspaceSource};
use auth::Action;
use axum::routing::MethodFilter;

const fn row(methods: MethodFilter, path: &'static str, action: Option<Action>, endpoint: SignInEndpoint) -> Route {
    Route { methods, path, action, workspace: WorkspaceSource::None, endpoint: Endpoint::SignIn(endpoint), before_ready: false }
}

pub(super) static ROUTES: [Route; 4] = [
    row(MethodFilter::POST, "/session", Some(Action::GetCallerIdentity), SignInEndpoint::BeginSession),
    row(MethodFilter::DELETE, "/session", Some(Action::GetCallerIdentity), SignInEndpoint::EndSession),
    row(MethodFilter::GET, "/sso", None, SignInEndpoint::DescribeSingleSignOn),
    row(MethodFilter::POST, "/sso", None, SignInEndpoint::CompleteSingleSignOn),
];
