//! `status` and `receivers`, which depend only on the definition.

use super::error::Error;
use super::input;
use crate::ApiHandle;
use crate::http::params::Params;
use crate::http::respond;
use alerting::LabelSet;
use alerting::alertmanager::matchers::{self, MatcherSpec, all_match};
use axum::http::StatusCode;
use axum::response::Response;
use cluster::contents;
use cluster::meta_client::newest;
use model::MatchOp;
use model::time::format_time;
use rules::alertmanager::Loaded;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The release of Alertmanager whose API is served. amtool warns if it differs from its own.
const COMPATIBLE_VERSION: &str = "0.33.1";
/// How long a request waits for the newest definition before it uses the known one.
const META_TIMEOUT: Duration = Duration::from_secs(2);

/// amtool reads the status before every command, so silences would not work without the meta group if this needed it.
pub(super) async fn load(node: &ApiHandle, workspace: &str) -> Result<(Loaded, Option<i64>), Error> {
    let meta = tokio::time::timeout(META_TIMEOUT, newest(node.cluster()))
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_else(|| node.cluster().meta().get());
    let (stored, owner) = match meta.workspaces.get(workspace) {
        Some(record) => node.rule_definitions().alertmanager_definition(record).await?,
        None => Default::default(),
    };
    let stored = contents::fetch_optional(node.cluster(), stored.as_ref())
        .await
        .map_err(|error| Error::new(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let additions = node.rule_definitions().alertmanager_additions(workspace);
    Ok(node
        .cluster()
        .compute(move || (Loaded::parse(stored.as_ref()).with(owner, additions), stored.map(|stored| stored.modified_ms)))
        .await?)
}

/// `GET status`. `uptime` is the time of the last change of the definition.
pub(super) async fn status(node: &ApiHandle, workspace: &str) -> Result<Response, Error> {
    let (loaded, modified_ms) = load(node, workspace).await?;
    // The reason can quote a secret, so it needs the permission to describe the definition.
    let notice =
        if loaded.error.is_some() { "# The stored definition is invalid and not in use. Its status has the reason.\n" } else { "" };
    // The caller may be unable to read the workspace that `system` has its definition from.
    let owner = &loaded.owner.workspace;
    let original = if owner == workspace || modified_ms.is_none() {
        format!("{notice}{}", loaded.definition.config.redacted)
    } else {
        format!("# The definition of the workspace {owner} is in use.\n{}", Loaded::parse(None).definition.config.redacted)
    };
    let body = json!({
        "cluster": {"status": "ready", "name": workspace, "peers": []},
        "config": {"original": original},
        "uptime": format_time(modified_ms.unwrap_or_else(|| node.cluster().clock().now_ms())),
        "versionInfo": {
            "version": COMPATIBLE_VERSION,
            "revision": concat!("flotilla-", env!("CARGO_PKG_VERSION")),
            "branch": "",
            "buildUser": "",
            "buildDate": "",
            "goVersion": "",
        },
    });
    Ok(respond::json(body.to_string().into_bytes()))
}

/// Returns the names and labels of the receivers whose labels match.
async fn matching(node: &ApiHandle, workspace: &str, filter: Vec<MatcherSpec>) -> Result<Vec<(String, LabelSet)>, Error> {
    let (loaded, _) = load(node, workspace).await?;
    let selected = node.cluster().compute(move || {
        let filter = matchers::compile(&filter).map_err(Error::bad_request)?;
        let receivers = loaded.definition.config.receivers.iter().filter(|receiver| all_match(&filter, &receiver.labels));
        Ok(receivers.map(|receiver| (receiver.name.clone(), receiver.labels.clone())).collect())
    });
    selected.await?
}

/// `GET receivers`.
pub(super) async fn receivers(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let receivers = matching(node, workspace, input::matchers(params, "receiver_matchers")?).await?;
    let body: Vec<_> = receivers.into_iter().map(|(name, labels)| json!({"name": name, "labels": labels})).collect();
    Ok(respond::json(json!(body).to_string().into_bytes()))
}

/// Returns the receivers that `receiver` and `receiver_matchers` select, or `None` if neither is given.
pub(super) async fn selected_receivers(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Option<BTreeSet<String>>, Error> {
    let mut filter = input::matchers(params, "receiver_matchers")?;
    filter.extend(Some(params.get("receiver")).filter(|name| !name.is_empty()).map(|name| MatcherSpec::new("name", MatchOp::Regex, name)));
    if filter.is_empty() {
        return Ok(None);
    }
    Ok(Some(matching(node, workspace, filter).await?.into_iter().map(|(name, _)| name).collect()))
}
