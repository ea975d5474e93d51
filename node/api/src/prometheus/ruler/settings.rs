//! The rule settings of a workspace: external labels and external Alertmanagers.

use super::{accepted, change, no_workspace, success, unavailable};
use crate::ApiHandle;
use crate::access::addresses::{self, Servers};
use crate::access::{Granted, condition};
use crate::http::error::ApiError;
use crate::http::respond;
use axum::response::Response;
use bytes::Bytes;
use cluster::meta_client::newest;
use cluster::propagation;
use meta::conditional::{Expectation, Part};
use meta::service::ServiceCommand;
use query::federation::Federation;
use rule_definitions::settings::{self, Settings};
use scraper::file::{Section, dropped_alertmanagers, override_warning, reverts_settings};
use scraper::owned_rules::Notes;
use serde_json::json;

/// `GET /api/v1/alertmanagers`.
pub(super) async fn alertmanagers(node: &ApiHandle, workspaces: &Federation) -> Result<Response, ApiError> {
    let (mut active, mut dropped) = (Vec::new(), Vec::new());
    for member in workspaces.members() {
        let external = node.rule_definitions().external_alertmanagers(&member.workspace.record).await.map_err(unavailable)?;
        let id = &member.workspace.record.id;
        for alertmanager in external.alertmanagers {
            let listed = json!({"url": alertmanager.url});
            if !active.contains(&listed) {
                active.push(listed);
            }
        }
        dropped.extend(dropped_alertmanagers(node.scraper(), id).into_iter().map(|url| json!({"url": url})));
    }
    Ok(respond::json(success(json!({"activeAlertmanagers": active, "droppedAlertmanagers": dropped}))))
}

/// Returns the settings without their passwords.
pub(super) async fn get(node: &ApiHandle, id: &str) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let settings = settings::of_record(node.rule_definitions(), meta.workspaces.get(id).ok_or_else(|| no_workspace(id))?)
        .await
        .map_err(unavailable)?;
    let version = meta.version_of(&Part::RuleSettings(id.to_owned()));
    Ok(condition::tagged(respond::json(success(settings.redacted())), version))
}

/// Replaces the settings. An empty body removes them.
pub(super) async fn put(
    node: &ApiHandle,
    granted: &Granted,
    id: &str,
    body: Bytes,
    expectation: Option<Expectation>,
) -> Result<Response, ApiError> {
    let validate = move || {
        let text = yaml::decode(&body).map_err(ApiError::bad_data)?.to_string();
        let servers = Servers::of_settings(&Settings::parse(&text).map_err(ApiError::bad_data)?);
        Ok::<_, ApiError>(((!text.trim().is_empty()).then_some(text), servers))
    };
    let (text, servers) = node.cluster().compute(validate).await.map_err(unavailable)??;
    let signature = addresses::admit(node, granted, id, servers).await?;
    let command = ServiceCommand::PutRuleSettings { text };
    let is_reverted = reverts_settings(node.scraper(), id, &command);
    change(node, id, signature.sign(command), expectation).await?;
    propagation::wait(node.cluster()).await;
    let warning = node.cluster().meta().workspace(id).and_then(|workspace| override_warning(&workspace.record, &Section::RULE_SETTINGS));
    Ok(accepted(&Notes { warnings: Vec::from_iter(warning), is_reverted }))
}
