//! Mimir's ruler configuration API. It edits single groups of the namespaces that AMP's operations store as whole files.
//!
//! An edit checks its precondition on the namespace that it has read, and the meta group commits it only if that is still the current one.

use super::{accepted, change, control_error, newest_workspace, unavailable, yaml_response};
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::amp::rules::{check, check_name};
use crate::amp::sources::{self, Editor};
use crate::http::error::{ApiError, ErrorType};
use alerting::rules::{EditableFile, RuleFile, RuleGroup, WrittenGroup, group_to_yaml, namespaces_to_yaml, parse_group};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster::contents::{self, ContentUnavailable, Fetched};
use cluster::propagation;
use meta::precondition::{Precondition, Version};
use meta::service::{Definition, DefinitionVersion, ServiceCommand};
use promql::Options;
use rand::RngExt;
use rule_definitions::definition::{self, check_expr};
use scraper::owned_rules::Notes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an edit is repeated while other edits of its namespace win.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(20);
const CONFLICT_PAUSE_MS_MAX: u64 = 100;

/// The namespace before an edit, if it exists. An edit that replaces or removes all of it also works if its content is unavailable.
type Stored = Result<Option<Fetched>, ContentUnavailable>;

/// Whose groups an edit stores.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// All groups of the result are the caller's, and have yet to be admitted.
    File(&'a Granted),
    /// The edit adds only groups that are admitted, if any.
    Groups(&'a Editor),
}

/// Returns all groups, those of one namespace, or one group. The list of all groups leaves out invalid and denied namespaces.
///
/// With `is_verbatim`, a single group has the text that its author wrote.
pub(super) async fn get(
    node: &ApiHandle,
    id: &str,
    granted: &Granted,
    namespace: Option<String>,
    group: Option<String>,
    is_verbatim: bool,
) -> Result<Response, ApiError> {
    let (workspace, options) = (newest_workspace(node, id).await?, node.cluster().config().query.parser_options());
    let hidden = granted.hidden_namespaces(node, workspace.record.service.rules.keys().filter(|_| namespace.is_none()));
    let mut stored = Vec::new();
    for (name, definition) in &workspace.record.service.rules {
        if namespace.as_ref().is_none_or(|wanted| wanted == name) && !hidden.contains(name) {
            stored.push((name.clone(), contents::fetch(node.cluster(), definition).await.map_err(unavailable)?));
        }
    }
    let version = namespace.as_ref().and_then(|name| workspace.record.service.rules.get(name)).map(Definition::tag);
    let render = move || {
        if let Some(name) = group {
            let written = open(stored.first().map(|(_, stored)| stored), options)?.get(&name).ok_or_else(no_group)?;
            let version = version_of(&written);
            return Ok((if is_verbatim { written.text } else { group_to_yaml(&written.group) }, Some(version)));
        }
        let mut namespaces: Vec<(&String, Vec<RuleGroup>)> = match &namespace {
            Some(name) => vec![(name, groups_of(stored.first().map(|(_, stored)| stored), options)?)],
            None => stored.iter().map(|(name, stored)| (name, groups_of(Some(stored), options).unwrap_or_default())).collect(),
        };
        namespaces.retain(|(_, groups)| !groups.is_empty());
        if namespaces.is_empty() && namespace.is_some() {
            return Err(not_found("no rule groups found"));
        }
        Ok((namespaces_to_yaml(namespaces.iter().map(|(name, groups)| (name.as_str(), groups.as_slice()))), version))
    };
    node.cluster().compute(render).await.map_err(unavailable)?.map(|(text, version)| condition::tagged(yaml_response(text), version))
}

/// The version of a group depends on that group alone, so edits of other groups of its namespace do not conflict with it.
fn version_of(written: &WrittenGroup) -> Version {
    Version::of(&written.text)
}

/// Checks a precondition on the group `name`, which is `known` if it exists.
pub(super) fn check_group(precondition: &Precondition, name: &str, known: Option<&WrittenGroup>) -> Result<(), ApiError> {
    if precondition.holds(known.map(version_of)) {
        return Ok(());
    }
    Err(ApiError::new(ErrorType::PreconditionFailed, precondition.failure(format_args!("the group {name:?}"))))
}

/// Parses a group that is about to be stored. The inner error is the response to a caller who may not store it.
pub(super) async fn admit_group(node: &ApiHandle, granted: &Granted, body: Bytes) -> Result<Result<WrittenGroup, Response>, ApiError> {
    let options = node.cluster().config().query.parser_options();
    let parse = move || parse_group(&body, &|text| check_expr(text, options)).map(|group| WrittenGroup::new(group, &body));
    let written = node.cluster().compute(parse).await.map_err(unavailable)?.map_err(ApiError::bad_data)?;
    // The other groups of the namespace were admitted when they were stored.
    if let Err(rejection) = sources::admit(node, granted, std::slice::from_ref(&written.group)).await {
        return rejection.into_result().map(Err).map_err(control_error);
    }
    Ok(Ok(written))
}

/// Returns a file in base64, or `None` if it has no group.
pub(super) fn to_data(file: &EditableFile) -> Option<String> {
    file.to_yaml().map(|text| STANDARD.encode(text))
}

/// Creates or replaces one group, and creates its namespace if necessary.
pub(super) async fn put_group(
    node: &ApiHandle,
    id: &str,
    granted: &Granted,
    namespace: &str,
    body: Bytes,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    check_name(namespace).map_err(control_error)?;
    let options = node.cluster().config().query.parser_options();
    let written = match admit_group(node, granted, body).await? {
        Ok(written) => written,
        Err(denial) => return Ok(denial),
    };
    let editor = Editor::new(granted, std::slice::from_ref(&written.group));
    let put = move |stored: Stored| {
        let (mut file, name) = (open(stored.map_err(unavailable)?.as_ref(), options)?, &written.group.name);
        // A repeated request finds its own result.
        if !file.has(&written) {
            check_group(&precondition, name, file.get(name).as_ref())?;
            file.put(name, &written);
        }
        Ok(to_data(&file))
    };
    edit(node, id, namespace, Origin::Groups(&editor), &Precondition::None, put).await
}

/// Creates or replaces a namespace. The file is stored byte for byte.
pub(super) async fn put_file(
    node: &ApiHandle,
    id: &str,
    granted: &Granted,
    namespace: &str,
    body: Bytes,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    check_name(namespace).map_err(control_error)?;
    edit(node, id, namespace, Origin::File(granted), &precondition, move |_| Ok(Some(STANDARD.encode(&body)))).await
}

/// Deletes a namespace, or one of its groups. A namespace goes with its last group.
pub(super) async fn delete(
    node: &ApiHandle,
    id: &str,
    namespace: &str,
    group: Option<String>,
    precondition: Precondition,
) -> Result<Response, ApiError> {
    let options = node.cluster().config().query.parser_options();
    let of_namespace = if group.is_none() { precondition.clone() } else { Precondition::None };
    let remove = move |stored: Stored| {
        let Some(name) = &group else {
            return if matches!(stored, Ok(None)) { Err(not_found("group namespace does not exist")) } else { Ok(None) };
        };
        let mut file = open(stored.map_err(unavailable)?.as_ref(), options)?;
        check_group(&precondition, name, Some(&file.get(name).ok_or_else(no_group)?))?;
        file.remove(name);
        Ok(to_data(&file))
    };
    edit(node, id, namespace, Origin::Groups(&Editor::default()), &of_namespace, remove).await
}

/// Replaces a namespace with what `apply` makes of it, in base64, and starts again if another edit came in between.
/// `precondition` refers to the whole namespace.
async fn edit(
    node: &ApiHandle,
    id: &str,
    name: &str,
    origin: Origin<'_>,
    precondition: &Precondition,
    apply: impl Fn(Stored) -> Result<Option<String>, ApiError> + Send + Sync + 'static,
) -> Result<Response, ApiError> {
    let (apply, began) = (Arc::new(apply), Instant::now());
    loop {
        let workspace = newest_workspace(node, id).await?;
        let stored = workspace.record.service.rules.get(name).cloned();
        let (expected, apply) = (stored.as_ref().map(DefinitionVersion::from), Arc::clone(&apply));
        let holds = precondition.holds(stored.as_ref().map(Definition::tag));
        let stored = contents::fetch_optional(node.cluster(), stored.as_ref()).await;
        let current = stored.iter().flatten().find(|_| !holds).map(|stored| stored.data.clone());
        let data = node.cluster().compute(move || apply(stored)).await.map_err(unavailable)??;
        if !holds {
            let failed = ApiError::new(ErrorType::PreconditionFailed, precondition.failure(format_args!("the namespace {name:?}")));
            // A repeated request finds its own result.
            return if data.is_some() && data == current { Ok(accepted(&Notes::default())) } else { Err(failed) };
        }
        let file = match &data {
            Some(data) => check(node, id, name, data).await.map_err(control_error)?,
            None => RuleFile::default(),
        };
        let editor = match origin {
            Origin::Groups(editor) => editor,
            Origin::File(granted) => {
                if let Err(rejection) = sources::admit(node, granted, &file.groups).await {
                    return rejection.into_result().map_err(control_error);
                }
                &Editor::new(granted, &file.groups)
            }
        };
        let mut notes = Notes { warnings: file.warnings, is_reverted: false };
        notes.add_edit(node.scraper(), &workspace.record, name, data.as_deref());
        let swap = ServiceCommand::SwapNamespace { name: name.to_owned(), expected, data };
        let command = editor.sign(swap, name, vec![(name.to_owned(), sources::of(&file.groups))]);
        if change(node, id, command, None).await? {
            propagation::wait(node.cluster()).await;
            return Ok(accepted(&notes));
        }
        pause(began, name).await?;
    }
}

/// Waits before the next attempt of an edit of the namespace `name`, unless its time is up.
pub(super) async fn pause(began: Instant, name: &str) -> Result<(), ApiError> {
    if began.elapsed() >= CONFLICT_TIMEOUT {
        return Err(unavailable(format_args!("the namespace {name:?} is being changed by too many other requests")));
    }
    let pause = Duration::from_millis(rand::rng().random_range(0..CONFLICT_PAUSE_MS_MAX));
    tokio::time::sleep(pause).await;
    Ok(())
}

/// Opens a namespace for edits. One that does not exist has no groups.
pub(super) fn open(stored: Option<&Fetched>, options: Options) -> Result<EditableFile, ApiError> {
    let bytes = stored.and_then(|stored| STANDARD.decode(&stored.data).ok()).unwrap_or_default();
    Ok(EditableFile::new(&bytes, &groups_of(stored, options)?))
}

fn groups_of(stored: Option<&Fetched>, options: Options) -> Result<Vec<RuleGroup>, ApiError> {
    let Some(stored) = stored else { return Ok(Vec::new()) };
    let invalid = |error| ApiError::bad_data(format_args!("the stored namespace is not valid; replace or delete it as a whole: {error}"));
    definition::parse(&stored.data, options).map(|file| file.groups).map_err(invalid)
}

fn not_found(message: &str) -> ApiError {
    ApiError::new(ErrorType::NotFound, message)
}

/// Grafana recognizes the ruler by this text.
pub(super) fn no_group() -> ApiError {
    not_found("group does not exist")
}
