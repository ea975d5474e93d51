//! `versions` of a workspace: lists, shows and purges what its configuration was, and turns a revert into the request that stores it again.

use super::forwarding_api::without_secrets;
use super::rule_lists::success;
use super::undo_api::{hidden_warning, newest_workspace};
use crate::ApiHandle;
use crate::access::{Granted, change};
use crate::http::error::{ApiError, ErrorType};
use crate::http::etag;
use crate::http::params::Params;
use crate::prometheus::admin_api::api_error;
use crate::prometheus::ruler::unavailable;
use crate::routes::{AlertmanagerEndpoint, Endpoint, ForwardingEndpoint, IngestRulesEndpoint, RulerEndpoint};
use alerting::alertmanager::definition::{self, Definition};
use alerting::rules::{EditableFile, parse_file};
use api_types::undo::{Version, VersionDetails};
use auth::Action;
use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderValue, Request};
use axum::response::Response;
use base::client::escape;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::contents;
use cluster::meta_client::newest;
use meta::conditional::Part;
use meta::content::Content;
use meta::forwarding::DOCUMENT_ID;
use meta::removal::RemovalCommand;
use meta::state::WorkspaceRecord;
use meta::versions::{ConfigDocument, ConfigVersion};
use model::labels::quote;
use model::time::format_time;
use scrape_config::config::remote_write::parse_tenant;
use serde_json::{Value, json};
use similar::TextDiff;
use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use storage::removals;

/// After this time, the rest of a diff is no longer minimal.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);

/// Lists the versions that the caller may read, newest first. With `deleted_groups=true`, it also lists the rule groups that only they have.
pub(crate) async fn list(node: &ApiHandle, id: &str, granted: &Granted, params: &Params) -> Result<Response, ApiError> {
    let workspace = newest_workspace(node, id).await?;
    let all = &workspace.service.versions.list;
    let visible: Vec<_> = all.iter().rev().filter(|version| may_read(node, granted, id, version)).collect();
    let mut data = json!({"versions": Vec::from_iter(visible.iter().copied().map(shown))});
    if params.get("deleted_groups") == "true" {
        data["deletedGroups"] = json!(deleted_groups(node, &workspace, &visible).await?);
    }
    Ok(success(data, hidden_warning(all.len() - visible.len())))
}

/// Returns the groups that their namespaces no longer have, each as in the first of `versions` that has it.
async fn deleted_groups(node: &ApiHandle, workspace: &WorkspaceRecord, versions: &[&ConfigVersion]) -> Result<Vec<Value>, ApiError> {
    let (mut known, mut deleted) = (HashMap::<&str, BTreeSet<String>>::new(), Vec::new());
    for (version, namespace) in versions.iter().filter_map(|version| Some((version, version.document.namespace()?))) {
        let current = version.document.content(&workspace.service).filter(|_| !known.contains_key(namespace));
        let seen = known.entry(namespace).or_default();
        if let Some(content) = current {
            let (bytes, document) = (read(node, workspace, &version.document, &content).await?, version.document.clone());
            *seen = node.cluster().compute(move || names(&document, &bytes)).await.map_err(unavailable)?;
        }
        let (bytes, skipped) = (read(node, workspace, &version.document, &version.content).await?, seen.clone());
        let find = move || {
            let groups = parse_file(&bytes, &|_| Ok(())).unwrap_or_default().groups;
            let file = LazyCell::new(|| EditableFile::new(&bytes, &groups));
            Vec::from_iter(groups.iter().filter(|group| !skipped.contains(&group.name)).filter_map(|group| file.get(&group.name)))
        };
        for written in node.cluster().compute(find).await.map_err(unavailable)? {
            deleted.push(json!({"name": written.group.name, "text": written.text, "version": shown(version)}));
            seen.insert(written.group.name);
        }
    }
    Ok(deleted)
}

/// Shows one version, and compares it with the current configuration.
pub(crate) async fn show(node: &ApiHandle, id: &str, number: &str, granted: &Granted) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let workspace = meta.workspaces.get(id).ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}")))?;
    let version = find(workspace, number, |version| may_read(node, granted, id, version))?.clone();
    let current_etag = meta.version_of(&part_of(id, &version.document)).map(etag::tag);
    let earlier = read(node, workspace, &version.document, &version.content).await?;
    let current = match version.document.content(&workspace.service) {
        Some(content) => Some(read(node, workspace, &version.document, &content).await?),
        None => None,
    };
    let compare = move || {
        let text = masked(&version.document, &earlier);
        let current_text = current.as_ref().map(|bytes| masked(&version.document, bytes)).unwrap_or_default();
        let diff = TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(&current_text, &text);
        let diff = diff.unified_diff().header("current", &format!("version {}", version.id)).to_string();
        let kept = current.map(|bytes| names(&version.document, &bytes)).unwrap_or_default();
        let removed = names(&version.document, &earlier).difference(&kept).cloned().collect();
        VersionDetails { version: shown(&version), text, diff, removed, current_etag }
    };
    Ok(success(json!(node.cluster().compute(compare).await.map_err(unavailable)?), None))
}

/// Removes a version at once. `url_path` must be its `revertPath`, whose kind has decided which action the caller needs.
pub(crate) async fn purge(
    node: &ApiHandle,
    path: &HashMap<String, String>,
    url_path: &str,
    granted: &Granted,
) -> Result<Response, ApiError> {
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    let (id, name) = (part("workspace"), path.get("name").map(String::as_str));
    let workspace = newest_workspace(node, id).await?;
    let (endpoint, action) = (Endpoint::Ruler(RulerEndpoint::DeleteGroups), Action::DeleteRulerConfig);
    let is_meant = |version: &ConfigVersion| match name {
        Some(_) => version.document.namespace() == name && granted.allows_version(node, endpoint, action, id, version),
        None => version.document.namespace().is_none() && url_path.rsplit('/').next() == Some(kind_of(version)),
    };
    let version = find(&workspace, part("version"), is_meant)?;
    if node.cluster().meta().get().level < meta::LEVEL_SAFE_UNDO {
        return Err(unavailable("a version can be purged once all nodes are upgraded"));
    }
    let origin = removals::origin(node.cluster(), change::author());
    removals::change(node.cluster(), id, origin, RemovalCommand::PurgeVersion { version: version.id }).await.map_err(api_error)?;
    Ok(success(json!(shown(version)), None))
}

/// Gives the request of a revert the stored version as its body. The handler of `endpoint` then treats it like any other upload.
pub(crate) async fn as_upload(
    node: &ApiHandle,
    endpoint: Endpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Request<Body>, ApiError> {
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    let (expected, content_type) = match endpoint {
        Endpoint::Ruler(_) => (ConfigDocument::Rules(part("name").to_owned()), "application/yaml"),
        Endpoint::Alertmanager(_) => (ConfigDocument::Alertmanager, "application/yaml"),
        Endpoint::IngestRules(_) => (ConfigDocument::IngestRules, "application/json"),
        _ => (ConfigDocument::Forwarding, "application/yaml"),
    };
    let workspace = newest_workspace(node, part("workspace")).await?;
    // The gate knows only the tags that a namespace has now.
    let is_allowed = |version: &ConfigVersion| {
        expected.namespace().is_none() || granted.allows_version(node, endpoint, Action::PutRulerConfig, &workspace.id, version)
    };
    let version = find(&workspace, part("version"), |version| version.document == expected && is_allowed(version))?;
    let bytes = read(node, &workspace, &expected, &version.content).await?;
    let (mut head, _) = request.into_parts();
    head.headers.remove(CONTENT_ENCODING);
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(Request::from_parts(head, Body::from(bytes)))
}

fn find<'w>(
    workspace: &'w WorkspaceRecord,
    number: &str,
    is_meant: impl Fn(&ConfigVersion) -> bool,
) -> Result<&'w ConfigVersion, ApiError> {
    let found = workspace.service.versions.list.iter().find(|version| number.parse() == Ok(version.id) && is_meant(version));
    found.ok_or_else(|| {
        ApiError::new(ErrorType::NotFound, format!("there is no such version {} in workspace {}", quote(number), workspace.id))
    })
}

/// Whether the caller may read the document of a version.
fn may_read(node: &ApiHandle, granted: &Granted, id: &str, version: &ConfigVersion) -> bool {
    let (endpoint, action) = match version.document {
        ConfigDocument::Rules(_) => (Endpoint::Ruler(RulerEndpoint::GetGroups), Action::GetRulerConfig),
        ConfigDocument::Alertmanager => {
            (Endpoint::Alertmanager(AlertmanagerEndpoint::GetConfiguration), Action::DescribeAlertManagerDefinition)
        }
        ConfigDocument::IngestRules => (Endpoint::IngestRules(IngestRulesEndpoint::GetIngestRules), Action::GetIngestRules),
        ConfigDocument::Forwarding => (Endpoint::Forwarding(ForwardingEndpoint::GetDestinations), Action::QueryMetrics),
    };
    granted.allows_version(node, endpoint, action, id, version)
}

/// Returns a document as it was uploaded, with its secrets.
async fn read(node: &ApiHandle, workspace: &WorkspaceRecord, document: &ConfigDocument, content: &Content) -> Result<Vec<u8>, ApiError> {
    let text = contents::text_of(node.cluster(), content).await.map_err(unavailable)?;
    let bytes = match document {
        ConfigDocument::Rules(_) | ConfigDocument::Alertmanager => STANDARD.decode(text).ok(),
        ConfigDocument::IngestRules => Some(text.into_bytes()),
        ConfigDocument::Forwarding => {
            let keys = node.storage().keys().document_keys(workspace).await.map_err(unavailable)?;
            keys.open_scraper(DOCUMENT_ID, &text)
        }
    };
    bytes.ok_or_else(|| ApiError::new(ErrorType::Internal, "the stored configuration is damaged"))
}

fn masked(document: &ConfigDocument, bytes: &[u8]) -> String {
    match document {
        ConfigDocument::Rules(_) => yaml::decode_lossy(bytes).into_owned(),
        ConfigDocument::IngestRules => format!("{}\n", String::from_utf8_lossy(bytes)),
        ConfigDocument::Alertmanager => definition::redact(bytes),
        ConfigDocument::Forwarding => without_secrets(bytes),
    }
}

/// The names of the groups, receivers or destinations of a document. An invalid one has none.
fn names(document: &ConfigDocument, bytes: &[u8]) -> BTreeSet<String> {
    let names: Option<BTreeSet<String>> = match document {
        ConfigDocument::Rules(_) => {
            parse_file(bytes, &|_| Ok(())).ok().map(|file| file.groups.into_iter().map(|group| group.name).collect())
        }
        ConfigDocument::Alertmanager => {
            Definition::parse(bytes).ok().map(|parsed| parsed.config.receivers.iter().map(|receiver| receiver.name.clone()).collect())
        }
        ConfigDocument::IngestRules => None,
        ConfigDocument::Forwarding => parse_tenant(bytes).ok().map(|(all, _)| all.into_iter().map(|one| one.name).collect()),
    };
    names.unwrap_or_default()
}

fn part_of(id: &str, document: &ConfigDocument) -> Part {
    match document {
        ConfigDocument::Rules(name) => Part::Namespace(id.to_owned(), name.clone()),
        ConfigDocument::Alertmanager => Part::Alertmanager(id.to_owned()),
        ConfigDocument::IngestRules => Part::IngestRules(id.to_owned()),
        ConfigDocument::Forwarding => Part::Forwarding(id.to_owned()),
    }
}

fn kind_of(version: &ConfigVersion) -> &'static str {
    match version.document {
        ConfigDocument::Rules(_) => "rules",
        ConfigDocument::Alertmanager => "alertmanager",
        ConfigDocument::IngestRules => "ingest-rules",
        ConfigDocument::Forwarding => "forwarding",
    }
}

fn shown(version: &ConfigVersion) -> Version {
    let (kind, namespace) = (kind_of(version), version.document.namespace());
    Version {
        id: version.id,
        kind: kind.to_owned(),
        namespace: namespace.map(str::to_owned),
        replaced_by: version.replaced_by.clone(),
        replaced_at: format_time(version.replaced_ms),
        revert_path: format!("versions/{}/{kind}{}", version.id, namespace.map(|name| format!("/{}", escape(name))).unwrap_or_default()),
    }
}
