//! `flotilla ctl apply`: makes workspaces and roles match a file.
//!
//! Tags mark what the command has created, so that a later run deletes only those objects. Every step can be repeated.

mod loss;
mod roles;

pub(super) use loss::loss;

use super::answer::{decode, field};
use super::rules::{in_file, namespace_path};
use super::session::{Session, body_of, duration, text};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use alerting::alertmanager::definition::wrap;
use api_types::amp;
use axum::http::{Method, StatusCode};
use base::client::escape;
use bytes::Bytes;
use clap::Args;
use model::WorkspaceId;
use scraper::owned_rules::OWNER_TAG;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Marks a workspace whose Alertmanager definition was applied, with the owner as its value.
const ALERTMANAGER_TAG: &str = "flotilla:alertmanager-applied-by";
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Arguments of `flotilla ctl apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// YAML file with `workspaces` and `roles`.
    pub file: PathBuf,
    /// Name under which the objects are tagged. Give each file its own, or it deletes the objects of the others.
    #[arg(long, value_name = "NAME", default_value = "ctl")]
    pub owner: String,
    /// How long to retry a request while the cluster is unavailable.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    pub retry_for: Duration,
}

/// Why a file was not applied completely.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// A step failed.
    #[error("{object}: {source}")]
    Step {
        /// The workspace or role, or a part of it.
        object: String,
        /// The cause.
        source: Box<CtlError>,
    },
    /// The alias does not identify one workspace.
    #[error("several workspaces have this alias")]
    AmbiguousAlias,
    /// The ID of a workspace cannot change.
    #[error("the workspace with this alias has the ID {stored}, which cannot be changed")]
    OtherId {
        /// Its ID.
        stored: String,
    },
    /// A name in the file is an alias, which cannot be the ID of another workspace.
    #[error("the name is an alias, and a workspace with this ID exists; to apply the settings to it, add `id: {id}`")]
    NameIsId {
        /// The ID.
        id: String,
    },
    /// The server would store another alias, or none.
    #[error("an alias must not be empty, or begin or end with a space")]
    InvalidAlias,
    /// The server would ignore this field.
    #[error("unknown field {field:?}")]
    UnknownField {
        /// Its name.
        field: String,
    },
    /// A role names a workspace that the file does not list.
    #[error("role {role}: the workspace {workspace:?} is not listed under workspaces")]
    UnlistedWorkspace {
        /// The role's name.
        role: String,
        /// The workspace's name.
        workspace: String,
    },
    /// Taking a role over would keep the policies that it has.
    #[error("the role exists and was not applied by this owner; delete it or choose another name")]
    ForeignRole,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Manifest {
    /// By alias, or by the IDs `default` and `system`.
    workspaces: BTreeMap<String, Workspace>,
    roles: BTreeMap<String, roles::Role>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Workspace {
    /// A chosen ID. It identifies the workspace in place of the alias.
    id: Option<String>,
    configuration: Map<String, Value>,
    limits: Option<Map<String, Value>>,
    blocked_queries: Option<Vec<meta::blocked::BlockedQuery>>,
    /// The text of a rule file for each namespace.
    rules: BTreeMap<String, String>,
    alertmanager: Option<Alertmanager>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Alertmanager {
    config: String,
    #[serde(default)]
    templates: BTreeMap<String, String>,
}

impl Manifest {
    fn read(path: &Path) -> Result<Self, CtlError> {
        let mut bytes = Vec::new();
        let file = std::fs::File::open(path).map_err(|error| in_file(path, error))?;
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| in_file(path, error))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(in_file(path, format_args!("the file exceeds the limit of {FILE_BYTES_MAX} bytes")));
        }
        let document = yaml::parse(&bytes, yaml::Dialect::Configuration).map_err(|error| in_file(path, error))?;
        // An empty file is more likely a mistake than a request to delete all roles.
        if document.root.is_null() {
            return Err(in_file(path, "the file is empty"));
        }
        if let Some(line) = document.ignored_from_line {
            return Err(in_file(path, format_args!("line {line}: the file must have only one YAML document")));
        }
        let manifest = Self::deserialize(&document.root).map_err(|error| in_file(path, error))?;
        let mut ids = BTreeSet::new();
        for id in manifest.workspaces.values().filter_map(|workspace| workspace.id.as_ref()) {
            meta::chosen::check_explicit(id).map_err(|error| in_file(path, format_args!("id {id:?}: {error}")))?;
            if !ids.insert(id) {
                return Err(in_file(path, format_args!("two workspaces have the id {id:?}")));
            }
        }
        for (role, allowed) in manifest.roles.iter().map(|(name, role)| (name, &role.allow)) {
            if let Some(workspace) = allowed.keys().find(|name| !manifest.workspaces.contains_key(*name)) {
                return Err(in_file(path, ApplyError::UnlistedWorkspace { role: role.clone(), workspace: workspace.clone() }));
            }
        }
        Ok(manifest)
    }
}

fn at(object: String) -> impl FnOnce(CtlError) -> CtlError {
    |source| ApplyError::Step { object, source: Box::new(source) }.into()
}

/// Applies the file, and returns the ID of each workspace by its name in the file.
pub(super) async fn run(args: &CtlArgs, apply: &ApplyArgs) -> Result<Value, CtlError> {
    let manifest = Manifest::read(&apply.file)?;
    let session = Session { caller: Caller::new(args)?, retry_for: apply.retry_for };
    let (mut ids, mut arns, mut found) = (Map::new(), BTreeMap::new(), Vec::new());
    // All workspaces come first, because a rule group can name another one in `source_tenants`.
    for (name, workspace) in &manifest.workspaces {
        found.push(find_or_create(&session, name, workspace).await.map_err(at(format!("workspace {name}")))?);
    }
    for ((name, workspace), stored) in manifest.workspaces.iter().zip(&found) {
        Target { session: &session, owner: &apply.owner, stored }.apply(workspace).await.map_err(at(format!("workspace {name}")))?;
        ids.insert(name.clone(), json!(stored.workspace_id));
        arns.insert(name.as_str(), stored.arn.as_str());
    }
    roles::apply(&session, &apply.owner, &manifest.roles, &arns).await?;
    Ok(ids.into())
}

/// One line for each workspace.
pub(super) fn show(ids: &Value) -> String {
    let lines = ids.as_object().into_iter().flatten().map(|(name, id)| format!("workspace {name} has the ID {}\n", text(id)));
    lines.collect::<String>() + "applied"
}

/// Returns the workspace, if it exists.
async fn find(session: &Session, name: &str, workspace: &Workspace) -> Result<Option<amp::Workspace>, CtlError> {
    let with_alias = find_by_name(session, name).await?;
    let Some(id) = &workspace.id else { return Ok(with_alias) };
    if let Some(other) = with_alias.filter(|other| other.workspace_id != *id) {
        return Err(ApplyError::OtherId { stored: other.workspace_id }.into());
    }
    let response = session.send(Method::GET, &format!("workspaces/{}", escape(id)), "application/json", Bytes::new()).await?;
    if response.status() == StatusCode::NOT_FOUND { Ok(None) } else { field(&body_of(&response)?, "workspace").map(Some) }
}

async fn find_by_name(session: &Session, name: &str) -> Result<Option<amp::Workspace>, CtlError> {
    if [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].contains(&name) {
        return field(&session.get(&format!("workspaces/{name}")).await?, "workspace").map(Some);
    }
    if name.is_empty() || name.trim() != name {
        return Err(ApplyError::InvalidAlias.into());
    }
    let mut found: Vec<amp::Workspace> = session.list(&format!("workspaces?alias={}", escape(name)), "workspaces").await?;
    found.retain(|workspace| workspace.alias.as_deref() == Some(name));
    if found.len() > 1 { Err(ApplyError::AmbiguousAlias.into()) } else { Ok(found.pop()) }
}

async fn find_or_create(session: &Session, name: &str, workspace: &Workspace) -> Result<amp::Workspace, CtlError> {
    if let Some(stored) = find(session, name, workspace).await? {
        return Ok(stored);
    }
    if workspace.id.is_none() && meta::chosen::check(name).is_ok() {
        let response = session.send(Method::GET, &format!("workspaces/{}", escape(name)), "application/json", Bytes::new()).await?;
        if response.status().is_success() {
            return Err(ApplyError::NameIsId { id: name.to_owned() }.into());
        }
    }
    decode(&super::workspace::create(session, workspace.id.as_deref(), Some(name), None).await?)
}

/// A workspace that exists.
struct Target<'a> {
    session: &'a Session,
    owner: &'a str,
    stored: &'a amp::Workspace,
}

impl Target<'_> {
    fn id(&self) -> &str {
        &self.stored.workspace_id
    }

    fn owns_alertmanager(&self) -> bool {
        has_tag(&self.stored.tags, ALERTMANAGER_TAG, self.owner)
    }

    fn path(&self, rest: &str) -> String {
        format!("workspaces/{}/{rest}", escape(self.id()))
    }

    async fn apply(&self, workspace: &Workspace) -> Result<(), CtlError> {
        if !workspace.configuration.is_empty() {
            self.configure(&workspace.configuration).await.map_err(at("configuration".to_owned()))?;
        }
        if let Some(limits) = &workspace.limits {
            self.session.json(Method::PUT, &self.path("limits"), &json!(limits)).await.map_err(at("limits".to_owned()))?;
        }
        if let Some(queries) = &workspace.blocked_queries {
            let (path, body) = (super::blocked::path(self.id()), json!({"blocked_queries": queries}));
            self.session.json(Method::PUT, &path, &body).await.map_err(at("blocked_queries".to_owned()))?;
        }
        // Receivers come first, so that the alerts of new rules are delivered.
        self.set_alertmanager(workspace.alertmanager.as_ref()).await.map_err(at("alertmanager".to_owned()))?;
        self.set_rules(&workspace.rules).await
    }

    async fn configure(&self, configuration: &Map<String, Value>) -> Result<(), CtlError> {
        let path = self.path("configuration");
        let current = self.session.get(&path).await?;
        if let Some(field) = configuration.keys().find(|field| current["workspaceConfiguration"].get(field).is_none()) {
            return Err(ApplyError::UnknownField { field: field.clone() }.into());
        }
        self.session.json(Method::PATCH, &path, &json!(configuration)).await.map(drop)
    }

    async fn set_alertmanager(&self, alertmanager: Option<&Alertmanager>) -> Result<(), CtlError> {
        let path = self.path("mimir/api/v1/alerts");
        let is_owned = self.owns_alertmanager();
        if let Some(Alertmanager { config, templates }) = alertmanager {
            let templates: Vec<(String, String)> = templates.clone().into_iter().collect();
            self.upload(Method::POST, &path, wrap(config, &templates)).await?;
            if !is_owned {
                self.tag(&self.stored.arn, ALERTMANAGER_TAG).await?;
            }
        } else if is_owned {
            self.session.json(Method::DELETE, &path, &Value::Null).await?;
            let untag = format!("{}?tagKeys={}", tags_path(&self.stored.arn), escape(ALERTMANAGER_TAG));
            self.session.json(Method::DELETE, &untag, &Value::Null).await?;
        }
        Ok(())
    }

    async fn set_rules(&self, rules: &BTreeMap<String, String>) -> Result<(), CtlError> {
        for (name, file) in rules {
            let uploaded = async {
                self.upload(Method::PUT, &namespace_path(self.id(), name), file.clone()).await?;
                let stored = self.session.get(&self.path(&format!("rulegroupsnamespaces/{}", escape(name)))).await?;
                self.tag(&field::<amp::Namespace>(&stored, "ruleGroupsNamespace")?.arn, OWNER_TAG).await
            };
            uploaded.await.map_err(at(format!("rules {name}")))?;
        }
        for name in self.unlisted_namespaces(rules).await? {
            self.session.json(Method::DELETE, &namespace_path(self.id(), &name), &Value::Null).await?;
        }
        Ok(())
    }

    /// Returns the namespaces that this owner has applied earlier and that are missing from `rules`.
    async fn unlisted_namespaces(&self, rules: &BTreeMap<String, String>) -> Result<Vec<String>, CtlError> {
        let stored: Vec<amp::Namespace> =
            self.session.list(&self.path("rulegroupsnamespaces?maxResults=100"), "ruleGroupsNamespaces").await?;
        let owned = stored.into_iter().filter(|stored| has_tag(&stored.tags, OWNER_TAG, self.owner)).map(|stored| stored.name);
        Ok(owned.filter(|name| !rules.contains_key(name)).collect())
    }

    async fn upload(&self, method: Method, path: &str, yaml: String) -> Result<(), CtlError> {
        body_of(&self.session.send(method, path, "application/yaml", yaml.into()).await?).map(drop)
    }

    async fn tag(&self, arn: &str, key: &str) -> Result<(), CtlError> {
        self.session.json(Method::POST, &tags_path(arn), &json!({"tags": {key: self.owner}})).await.map(drop)
    }
}

fn tags_path(arn: &str) -> String {
    format!("tags/{}", escape(arn))
}

fn has_tag(tags: &BTreeMap<String, String>, key: &str, value: &str) -> bool {
    tags.get(key).is_some_and(|stored| stored == value)
}
