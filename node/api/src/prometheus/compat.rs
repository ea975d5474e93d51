//! What the answers of the read API take from Prometheus: its version, and the effects of the section `global`.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use query::federation::Federation;
use rule_definitions::settings::{self, Settings};
use std::sync::Arc;

/// The version of Prometheus whose PromQL and API Flotilla follows.
pub(super) const PROMETHEUS_VERSION: &str = "3.14.0";

/// Returns the settings that apply to a read. A read of several workspaces has the defaults.
pub(super) async fn settings(node: &ApiHandle, workspaces: &Federation) -> Result<Arc<Settings>, ApiError> {
    match workspaces.only().filter(|only| only.workspace.record.service.rule_settings.is_some()) {
        Some(only) => {
            settings::of(node.rule_definitions(), &only.workspace).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))
        }
        None => Ok(Arc::default()),
    }
}
