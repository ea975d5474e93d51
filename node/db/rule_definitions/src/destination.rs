//! An external Alertmanager, from the rule settings of a workspace or from the operator's file.

use futures::future::BoxFuture;
use relabel::Relabel;
use std::sync::Arc;
use std::time::Duration;

/// Posts a JSON body to a URL, and returns the cause of a failure.
pub type Post = Arc<dyn Fn(String, String) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// One external Alertmanager.
#[derive(Debug)]
pub struct Alertmanager {
    /// Where alerts are posted, without credentials.
    pub url: String,
    /// The limit of one request.
    pub timeout: Duration,
    /// The `alert_relabel_configs` of the section `alerting`, and then its own.
    pub relabel: [Arc<Relabel>; 2],
    /// How it is reached.
    pub route: Route,
}

/// How an Alertmanager is reached.
pub enum Route {
    /// Through the notifier, within the egress policy.
    Workspace {
        /// The URL that is dialled.
        url_with_credentials: String,
    },
    /// With the HTTP settings of an entry in the operator's file.
    Operator {
        /// The position of the entry.
        entry: usize,
        /// Its client.
        post: Post,
    },
}

/// Identifies a queue: the URL, and the entry of the operator's file. Two entries can send different alerts to one URL.
pub type Key = (String, Option<usize>);

impl Alertmanager {
    /// Returns the key of its queue.
    #[must_use]
    pub fn key(&self) -> Key {
        let entry = match self.route {
            Route::Workspace { .. } => None,
            Route::Operator { entry, .. } => Some(entry),
        };
        (self.url.clone(), entry)
    }
}

impl std::fmt::Debug for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Workspace { .. } => f.debug_struct("Workspace").finish_non_exhaustive(),
            Self::Operator { entry, .. } => f.debug_struct("Operator").field("entry", entry).finish_non_exhaustive(),
        }
    }
}
