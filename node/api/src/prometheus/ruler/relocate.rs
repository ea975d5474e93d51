//! `POST /config/v1/rules/{namespace}/{group}/move`: replaces a group with one of another name or namespace, in one step.

use super::namespaces::{admit_group, check_group, no_group, open, pause, to_data};
use super::{accepted, change, control_error, newest_workspace, unavailable};
use crate::ApiHandle;
use crate::access::subject::Subject;
use crate::access::{Granted, Refusal};
use crate::amp::rules::{check_name, check_together};
use crate::amp::sources::{self, Editor};
use crate::http::error::ApiError;
use crate::routes::{Endpoint, RulerEndpoint};
use alerting::rules::{EditableFile, WrittenGroup};
use auth::Action;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::{contents, propagation};
use meta::precondition::Precondition;
use meta::service::{DefinitionVersion, ServiceCommand};
use scraper::owned_rules::Notes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// A group and its destination.
#[derive(Debug)]
pub(super) struct Move {
    /// The namespace that has the group.
    pub(super) source: String,
    /// Its name there.
    pub(super) name: String,
    /// The namespace that gets it, which may be the same.
    pub(super) target: String,
    /// The condition on the group in `source`.
    pub(super) precondition: Precondition,
}

/// The source and the target, by name.
type Namespaces = BTreeMap<String, EditableFile>;

impl Move {
    /// A move between namespaces needs the permissions to delete the group from one and to put it into the other.
    fn authorize(&self, node: &ApiHandle, granted: &Granted) -> Result<(), Refusal> {
        let steps = [
            (RulerEndpoint::DeleteGroups, Action::DeleteRulerConfig, &self.source),
            (RulerEndpoint::PutGroup, Action::PutRulerConfig, &self.target),
        ];
        let denial = granted.ask(node, |decider, subject| {
            steps.into_iter().find_map(|(endpoint, action, namespace)| {
                let subject = Subject { action, namespace: Some(namespace.clone()), ..subject.clone() };
                decider.decide(Some(Endpoint::Ruler(endpoint)), &subject).denial
            })
        });
        denial.flatten().map_or(Ok(()), |message| Err(Refusal::Denied(message)))
    }

    /// Makes the move. Returns `false` if an earlier request has made it.
    fn apply(&self, namespaces: &mut Namespaces, written: &WrittenGroup) -> Result<bool, ApiError> {
        let (name, is_rename) = (&written.group.name, self.source == self.target);
        let (old, target) = (namespaces.get(&self.source).and_then(|file| file.get(&self.name)), namespaces.get(&self.target));
        let stays = is_rename && self.name == *name;
        if (old.is_none() || stays) && target.is_some_and(|file| file.has(written)) {
            return Ok(false);
        }
        check_group(&self.precondition, &self.name, old.as_ref())?;
        old.ok_or_else(no_group)?;
        if target.and_then(|file| file.get(name)).is_some() && !stays {
            return Err(ApiError::bad_data(format_args!("the namespace {:?} already has a group {name:?}", self.target)));
        }
        for (namespace, file) in namespaces {
            if *namespace == self.target {
                file.put(if is_rename { &self.name } else { name }, written);
            } else {
                file.remove(&self.name);
            }
        }
        Ok(true)
    }
}

/// Moves a group, and starts again if another edit of its namespaces came in between. `body` is the group as it is to be stored.
pub(super) async fn answer(node: &ApiHandle, id: &str, granted: &Granted, asked: Move, body: Bytes) -> Result<Response, ApiError> {
    check_name(&asked.target).map_err(control_error)?;
    if asked.source != asked.target
        && let Err(refusal) = asked.authorize(node, granted)
    {
        return Ok(refusal.into_response());
    }
    let group = match admit_group(node, granted, body).await? {
        Ok(group) => Arc::new(group),
        Err(denial) => return Ok(denial),
    };
    let editor = Editor::new(granted, std::slice::from_ref(&group.group));
    let (asked, began) = (Arc::new(asked), Instant::now());
    loop {
        if let Some(notes) = attempt(node, id, &editor, Arc::clone(&asked), Arc::clone(&group)).await? {
            propagation::wait(node.cluster()).await;
            return Ok(accepted(&notes));
        }
        pause(began, &asked.source).await?;
    }
}

/// Returns `None` if a concurrent edit has won.
async fn attempt(
    node: &ApiHandle,
    id: &str,
    editor: &Editor,
    asked: Arc<Move>,
    group: Arc<WrittenGroup>,
) -> Result<Option<Notes>, ApiError> {
    let (workspace, options) = (newest_workspace(node, id).await?, node.cluster().config().query.parser_options());
    let (definitions, mut stored) = (&workspace.record.service.rules, Vec::new());
    for name in BTreeSet::from([asked.source.clone(), asked.target.clone()]) {
        let fetched = contents::fetch_optional(node.cluster(), definitions.get(&name)).await.map_err(unavailable)?;
        stored.push((name, fetched));
    }
    let target = asked.target.clone();
    let edit = move || -> Result<_, ApiError> {
        let mut namespaces = Namespaces::new();
        for (name, fetched) in stored {
            namespaces.insert(name, open(fetched.as_ref(), options)?);
        }
        let is_due = asked.apply(&mut namespaces, &group)?;
        let read: Vec<_> = namespaces.iter().map(|(name, file)| (name.clone(), sources::of(&file.groups()))).collect();
        Ok(is_due.then(|| (namespaces.into_iter().map(|(name, file)| (name, to_data(&file))).collect::<BTreeMap<_, _>>(), read)))
    };
    let Some((files, read)) = node.cluster().compute(edit).await.map_err(unavailable)?? else { return Ok(Some(Notes::default())) };
    let mut notes = Notes { warnings: check_together(node, id, &files).await.map_err(control_error)?, is_reverted: false };
    let mut commands = Vec::new();
    for (name, data) in files {
        let known = definitions.get(&name);
        notes.add_edit(node.scraper(), &workspace.record, &name, data.as_deref());
        commands.push(ServiceCommand::SwapNamespace { name, expected: known.map(DefinitionVersion::from), data });
    }
    let command = if commands.len() == 1 { commands.remove(0) } else { ServiceCommand::Batch { commands } };
    let command = editor.sign(command, &target, read);
    Ok(change(node, id, command, None).await?.then_some(notes))
}
