//! What a node says about the caller's workspaces.

use super::Caller;
use super::alerts::show::escaped;
use super::answer::decode;
use axum::http::Method;
use serde::Deserialize;

/// The answer of `access/caller`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CallerView {
    pub(super) workspaces: Vec<VisibleWorkspace>,
    pub(super) is_trial: bool,
    alert_delivery: Option<String>,
    external_alertmanagers: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct VisibleWorkspace {
    pub(super) id: String,
    pub(super) alias: Option<String>,
}

impl CallerView {
    /// Returns an empty view if the node does not send one.
    pub(super) async fn read(caller: &Caller, workspace: &str) -> Self {
        let data = caller.ask(Method::GET, "access/caller", &[("workspace", workspace.to_owned())]).await;
        data.and_then(|data| decode(&data)).unwrap_or_default()
    }

    /// Names the external Alertmanagers that get the alerts of the workspace, if there are any.
    pub(super) fn external_alertmanagers(&self) -> Option<String> {
        let urls =
            if self.external_alertmanagers.is_empty() { String::new() } else { format!(" ({})", self.external_alertmanagers.join(", ")) };
        matches!(self.alert_delivery.as_deref(), Some("external" | "both")).then(|| format!("an external Alertmanager{}", escaped(&urls)))
    }

    /// Whether the built-in Alertmanager notifies nobody, while an external one does.
    pub(super) fn has_only_external_alertmanagers(&self) -> bool {
        self.alert_delivery.as_deref() == Some("external")
    }
}
