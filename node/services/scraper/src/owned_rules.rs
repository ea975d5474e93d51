//! Rule namespaces that follow files or Kubernetes objects.

use crate::definitions::Problem;
use crate::{ScraperHandle, file, monitors};
use alerting::rules::RuleFile;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use db_client::MetaError;
use db_client::random_hex;
use meta::backup::Task;
use meta::content::{Content, ContentId};
use meta::service::{Definition, DefinitionVersion, ServiceCommand};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use rule_definitions::upload::{self, UploadError};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Marks a rule namespace or a role that follows a file or an object, with the owner as its value.
pub const OWNER_TAG: &str = "flotilla:applied-by";
/// Has the hash of the rules that an object asks for. Only the leader of the workspace reads the objects, but any node takes edits.
const HASH_TAG: &str = "flotilla:applied-sha256";

/// Why a workspace was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error("the cluster has no time: {reason}")]
    NoTime { reason: String },
    #[error("there is no workspace {id}")]
    NoWorkspace { id: String },
    #[error("nothing is changed while a restore runs")]
    Restoring,
    #[error("{reason}")]
    Refused { reason: String },
    #[error("the namespace exists and does not have the tag {OWNER_TAG}={owner}; delete it, or choose another name")]
    Foreign { owner: String },
    #[error("the name of a namespace has {0}")]
    Name(UploadError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("source_tenants is accepted only through the API, which checks the permissions of the caller")]
    SourceTenants,
    #[error("the stored rule settings are not valid: {0}")]
    Settings(#[from] yaml::Error),
}

/// Makes the rule namespaces that `owner` has in a workspace equal to `files`, which holds all its rule files by namespace name. Those whose
/// name starts with one of the `kept` prefixes are not removed.
///
/// An invalid file keeps its previous version, and a namespace of another owner is left alone. Returns such problems. The call is idempotent,
/// and the caller repeats it while there are any. It writes nothing if this node sees the namespaces as they should be.
pub async fn sync(node: &ScraperHandle, workspace: &str, owner: &str, files: &BTreeMap<String, Vec<u8>>, kept: &[String]) -> Vec<Problem> {
    let is_due = |(name, step): &(&str, Step)| !matches!(step, Step::Remove { .. }) || !kept.iter().any(|prefix| name.starts_with(prefix));
    if node.metadata.view().workspace(workspace).is_some_and(|known| !plan(&known.record.service.rules, owner, files).iter().any(is_due)) {
        return Vec::new();
    }
    let record = match newest_record(node, workspace).await {
        Ok(record) => record,
        Err(error) => return vec![problem(format_args!("rules of {owner}"), error)],
    };
    let mut problems = Vec::new();
    for (name, step) in plan(&record.service.rules, owner, files).into_iter().filter(is_due) {
        if let Err(error) = Box::pin(take(node, workspace, owner, name, step)).await {
            let is_outage = matches!(error, ChangeError::Meta(_));
            problems.push(problem(format_args!("rule namespace {name}"), error));
            // Each further step would wait for the same timeout.
            if is_outage {
                break;
            }
        }
    }
    problems
}

/// Whether [`sync`] would change nothing in `workspace`.
pub(crate) fn is_synced(workspace: &WorkspaceRecord, owner: &str, files: &BTreeMap<String, Vec<u8>>) -> bool {
    plan(&workspace.service.rules, owner, files).iter().all(|planned| planned.1 == Step::Foreign)
}

/// What a user is told about a change that was stored.
#[derive(Debug, Default)]
pub struct Notes {
    /// The warnings.
    pub warnings: Vec<String>,
    /// Whether a file or an object will undo the change.
    pub is_reverted: bool,
}

impl Notes {
    /// Adds what follows from replacing the namespace `name` with `data` in base64, or from deleting it.
    pub fn add_edit(&mut self, node: &ScraperHandle, workspace: &WorkspaceRecord, name: &str, data: Option<&str>) {
        let Some(stored) = workspace.service.rules.get(name) else { return };
        // The tag stays when the operator stops using the file or the objects.
        let origin = if is_owned(stored, file::OWNER) {
            self.is_reverted |= file::reverts_namespace(node, &workspace.id, name, data);
            format!("a rule file of the operator's {}", file::OWNER)
        } else if is_owned(stored, monitors::RULES_OWNER) && monitors::workspaces(node).contains(&workspace.id) {
            self.is_reverted |= data.is_none_or(|data| stored.tags.get(HASH_TAG) != Some(&ContentId::of(data).sha256));
            format!("a {} object", monitors::RULES_OWNER)
        } else {
            return;
        };
        self.warnings.push(format!("the namespace follows {origin}, which overrides this change"));
    }
}

/// What one namespace needs. Data is in base64.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Remove { stored: DefinitionVersion },
    Create { data: String, hash: Option<String> },
    Replace { stored: DefinitionVersion, data: String },
    Tag { hash: String },
    Foreign,
}

/// Returns the steps, and none for a namespace that is current. Removals come first, so that a renamed file does not count twice towards
/// the limits. A file without bytes has no namespace.
fn plan<'a>(stored: &'a BTreeMap<String, Definition>, owner: &str, files: &'a BTreeMap<String, Vec<u8>>) -> Vec<(&'a str, Step)> {
    let removed = stored.iter().filter(|(name, known)| is_owned(known, owner) && files.get(*name).is_none_or(Vec::is_empty));
    let mut steps: Vec<_> = removed.map(|(name, known)| (name.as_str(), Step::Remove { stored: known.into() })).collect();
    for (name, bytes) in files.iter().filter(|(_, bytes)| !bytes.is_empty()) {
        let data = STANDARD.encode(bytes);
        let hash = (owner == monitors::RULES_OWNER).then(|| ContentId::of(&data).sha256);
        match stored.get(name) {
            None => steps.push((name, Step::Create { data, hash })),
            Some(known) if !is_owned(known, owner) => steps.push((name, Step::Foreign)),
            Some(known) => {
                if let Some(hash) = hash.filter(|hash| known.tags.get(HASH_TAG) != Some(hash)) {
                    steps.push((name, Step::Tag { hash }));
                }
                if !has_content(known, &data) {
                    steps.push((name, Step::Replace { stored: known.into(), data }));
                }
            }
        }
    }
    steps
}

pub(crate) fn is_owned(namespace: &Definition, owner: &str) -> bool {
    namespace.tags.get(OWNER_TAG).is_some_and(|tag| tag == owner)
}

fn has_content(namespace: &Definition, data: &str) -> bool {
    match &namespace.data {
        Content::Inline(text) => text == data,
        Content::Detached(id) => *id == ContentId::of(data),
    }
}

async fn take(node: &ScraperHandle, workspace: &str, owner: &str, name: &str, step: Step) -> Result<(), ChangeError> {
    if let Step::Create { data, .. } | Step::Replace { data, .. } = &step {
        check_name(name)?;
        check_sources(&upload::check(&node.rule_definitions, workspace, name, data).await?)?;
    }
    let swap = |stored, data| ServiceCommand::SwapNamespace { name: name.to_owned(), expected: Some(stored), data };
    let (done, command) = match step {
        Step::Foreign => return Err(ChangeError::Foreign { owner: owner.to_owned() }),
        Step::Remove { stored } => ("removed", swap(stored, None)),
        Step::Replace { stored, data } => ("replaced", swap(stored, Some(data))),
        Step::Tag { hash } => {
            ("tagged", ServiceCommand::Tag { namespace: Some(name.to_owned()), tags: [(HASH_TAG.to_owned(), hash)].into() })
        }
        Step::Create { data, hash } => {
            let mut tags = BTreeMap::from([(OWNER_TAG.to_owned(), owner.to_owned())]);
            tags.extend(hash.map(|hash| (HASH_TAG.to_owned(), hash)));
            ("created", ServiceCommand::PutDefinition { namespace: Some(name.to_owned()), data, is_new: true, tags })
        }
    };
    change(node, workspace, command).await?;
    tracing::info!(workspace, owner, namespace = name, "{done} a rule namespace");
    Ok(())
}

pub(crate) fn check_name(name: &str) -> Result<(), ChangeError> {
    upload::check_name(name).map_err(ChangeError::Name)
}

/// Refuses groups that read other workspaces: a file or an object has no principal whose permissions could be checked.
pub(crate) fn check_sources(file: &RuleFile) -> Result<(), ChangeError> {
    if file.groups.iter().all(|group| group.mimir.source_tenants.is_empty()) { Ok(()) } else { Err(ChangeError::SourceTenants) }
}

/// Returns the workspace with every change that was committed before the call, unless it must not be changed now.
pub(crate) async fn newest_record(node: &ScraperHandle, workspace: &str) -> Result<WorkspaceRecord, ChangeError> {
    let meta = node.metadata.newest().await?;
    check_changeable(&meta)?;
    meta.workspaces.get(workspace).cloned().ok_or_else(|| ChangeError::NoWorkspace { id: workspace.to_owned() })
}

pub(crate) fn check_changeable(meta: &MetaState) -> Result<(), ChangeError> {
    // A restore replaces tags, settings and namespaces in separate steps.
    if meta.backup.running().is_some_and(|job| matches!(job.task, Task::Restore(_))) { Err(ChangeError::Restoring) } else { Ok(()) }
}

/// Commits one change of a workspace.
pub(crate) async fn change(node: &ScraperHandle, workspace: &str, command: ServiceCommand) -> Result<(), ChangeError> {
    // The token keeps a repeated proposal from conflicting with its own first attempt.
    let token = Some(format!("collector/{}", random_hex()));
    propose(node, |now_ms| MetaCommand::Serve { id: workspace.to_owned(), command, token, now_ms }).await
}

/// Commits a command whose response is a workspace. `command` is given the cluster time.
pub(crate) async fn propose(node: &ScraperHandle, command: impl FnOnce(i64) -> MetaCommand) -> Result<(), ChangeError> {
    let now_ms = node.metadata.time().now().map_err(|error| ChangeError::NoTime { reason: error.to_string() })?;
    match node.metadata.propose(command(now_ms)).await? {
        MetaResponse::Workspace { .. } => Ok(()),
        MetaResponse::NotFound { id } => Err(ChangeError::NoWorkspace { id }),
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(ChangeError::Refused { reason }),
        other => Err(ChangeError::Refused { reason: format!("unexpected response: {other}") }),
    }
}

pub(crate) fn problem(subject: impl Display, message: impl Display) -> Problem {
    Problem { subject: subject.to_string(), message: message.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: DefinitionVersion = DefinitionVersion { created_ms: 1, version: 2 };

    fn namespace(owner: Option<&str>, text: &str) -> Definition {
        let tags = owner.map(|owner| (OWNER_TAG.to_owned(), owner.to_owned())).into_iter().collect();
        Definition { data: Content::Detached(ContentId::of(&STANDARD.encode(text))), version: 2, created_ms: 1, modified_ms: 1, tags }
    }

    #[test]
    fn only_owned_namespaces_that_differ_are_changed_and_removals_come_first() {
        let inline = Definition { data: Content::Inline(STANDARD.encode("a")), ..namespace(Some("me"), "") };
        let stored = [
            ("changed", namespace(Some("me"), "old")),
            ("emptied", namespace(Some("me"), "a")),
            ("gone", namespace(Some("me"), "a")),
            ("inline", inline),
            ("same", namespace(Some("me"), "a")),
            ("taken", namespace(None, "a")),
            ("theirs", namespace(Some("other"), "a")),
            ("user's", namespace(None, "a")),
        ];
        let stored = stored.map(|(name, definition)| (name.to_owned(), definition)).into();
        let files = [("added", "a"), ("changed", "a"), ("emptied", ""), ("inline", "a"), ("same", "a"), ("taken", "a")];
        let files = files.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec())).into();
        let expected = [
            ("emptied", Step::Remove { stored: VERSION }),
            ("gone", Step::Remove { stored: VERSION }),
            ("added", Step::Create { data: STANDARD.encode("a"), hash: None }),
            ("changed", Step::Replace { stored: VERSION, data: STANDARD.encode("a") }),
            ("taken", Step::Foreign),
        ];
        assert_eq!(plan(&stored, "me", &files), expected);
    }

    #[test]
    fn the_namespace_of_an_object_has_the_hash_of_its_rules() {
        let (owner, data) = (monitors::RULES_OWNER, STANDARD.encode("a"));
        let hash = ContentId::of(&data).sha256;
        let mut edited = namespace(Some(owner), "edited");
        edited.tags.insert(HASH_TAG.to_owned(), hash.clone());
        let stored = [("edited".to_owned(), edited), ("untagged".to_owned(), namespace(Some(owner), "a"))].into();
        let files = ["added", "edited", "untagged"].map(|name| (name.to_owned(), b"a".to_vec())).into();
        let expected = [
            ("added", Step::Create { data: data.clone(), hash: Some(hash.clone()) }),
            ("edited", Step::Replace { stored: VERSION, data }),
            ("untagged", Step::Tag { hash }),
        ];
        assert_eq!(plan(&stored, owner, &files), expected);
    }

    #[test]
    fn a_group_must_not_read_other_workspaces() {
        let file = |fields: &str| {
            let text = format!("groups: [{{name: g, {fields} rules: [{{record: a, expr: b}}]}}]");
            alerting::rules::parse_file(text.as_bytes(), &|_| Ok(())).unwrap()
        };
        assert!(check_sources(&file("")).is_ok());
        assert!(matches!(check_sources(&file("source_tenants: [other],")), Err(ChangeError::SourceTenants)));
    }
}
