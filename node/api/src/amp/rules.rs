//! Validates rule groups namespaces, with the errors of AMP.

use super::ControlError;
use super::shapes::{ResourceType, active};
use crate::ApiHandle;
use alerting::rules::RuleFile;
use meta::service::Definition;
use rule_definitions::definition;
use rule_definitions::upload::{self, UploadError};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Refuses names that ARNs cannot hold.
pub(crate) fn check_name(name: &str) -> Result<(), ControlError> {
    upload::check_name(name).map_err(|error| refusal(name, &error))
}

/// Validates a rule file, given in base64, and returns it.
///
/// # Errors
/// 400 for a file that promtool rejects; 402 beyond a limit.
pub(crate) async fn check(node: &ApiHandle, id: &str, name: &str, data: &str) -> Result<RuleFile, ControlError> {
    upload::check(node.rule_definitions(), id, name, data).await.map_err(|error| refusal(name, &error))
}

/// Validates the files of namespaces that change in one step, and returns their warnings. `None` removes a namespace.
///
/// # Errors
/// As [`check`].
pub(crate) async fn check_together(
    node: &ApiHandle,
    id: &str,
    files: &BTreeMap<String, Option<String>>,
) -> Result<Vec<String>, ControlError> {
    upload::check_together(node.rule_definitions(), id, files).await.map_err(|error| refusal(id, &error))
}

fn refusal(name: &str, error: &UploadError) -> ControlError {
    let message = error.to_string();
    match error {
        UploadError::Name => ControlError::field("name", &message),
        UploadError::Size { .. } | UploadError::Invalid(_) => ControlError::field("data", &message),
        UploadError::Quota { .. } => ControlError::Quota { id: name.to_owned(), kind: ResourceType::RuleGroupsNamespace, message },
        UploadError::Unavailable(_) => ControlError::Unavailable(message),
    }
}

/// Returns the status of a stored namespace. One that was stored without validation, or with other PromQL features, may be invalid.
pub(super) async fn status(node: &ApiHandle, id: &str, name: &str, stored: &Definition) -> Result<Value, ControlError> {
    let Err(error) = definition::load(node.rule_definitions(), id, name, stored).await.map_err(unavailable)? else { return Ok(active()) };
    let code = if stored.version == 1 { "CREATION_FAILED" } else { "UPDATE_FAILED" };
    Ok(json!({"statusCode": code, "statusReason": error.to_string()}))
}

pub(super) fn unavailable(error: impl ToString) -> ControlError {
    ControlError::Unavailable(error.to_string())
}
