//! Which changes a node with the command line of Prometheus accepts.

use crate::routes::{Endpoint, Route};
use axum::http::Method;
use base::config::Changes;

/// Returns the flag that a node with the command line of Prometheus lacks for a request.
pub(crate) fn missing_flag(changes: Changes, route: &Route, method: &Method) -> Option<&'static str> {
    match route.endpoint {
        Endpoint::RemoteWrite => (!changes.remote_write).then_some("--web.enable-remote-write-receiver"),
        Endpoint::Otlp(_) => (!changes.otlp).then_some("--web.enable-otlp-receiver"),
        Endpoint::ReloadConfiguration => (!changes.reload).then_some("--web.enable-lifecycle"),
        // It checks --web.enable-quit itself.
        Endpoint::Quit => None,
        // These check --web.enable-admin-api themselves.
        _ if route.path.contains("/admin/tsdb/") || route.path.contains("/undo/deletes/") => None,
        _ if method.is_safe() || route.action.is_none_or(auth::Action::is_read) => None,
        _ => Some("access control, or --auth=off to allow all changes to anyone"),
    }
}
