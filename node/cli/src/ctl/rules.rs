//! `flotilla ctl rules`: lists, loads and deletes the rules of a workspace.

pub mod backfill;

use super::answer::{checked, decode, field};
use super::show::aligned;
use super::{Caller, CtlError, read_confirmed};
use api_types::amp::{Namespace, Status};
use api_types::rule_groups::{Group, Page};
use axum::http::{Method, Response};
use base::client::escape;
use bytes::Bytes;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Arguments of `flotilla ctl rules`.
#[derive(Debug, Args)]
pub struct RulesArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    pub workspace: String,
    /// What to do.
    #[command(subcommand)]
    pub command: RulesCommand,
}

/// Subcommands of `flotilla ctl rules`.
#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// List the rules with their state, health and cost.
    List {
        /// List only this namespace.
        namespace: Option<String>,
    },
    /// Create or replace one namespace for each rule file.
    Load {
        /// Prometheus rule files.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Name of the namespace, for a single file. Default: the file name without its extension.
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
    },
    /// Delete a namespace, or one of its groups.
    Delete {
        /// Name of the namespace.
        namespace: String,
        /// Name of the group.
        group: Option<String>,
    },
    /// Evaluate recording rules over a past range, and import the results. Exits with 3 if some conflict or are refused.
    Backfill(backfill::BackfillArgs),
    /// Show or set the external labels and the external Alertmanagers.
    Settings {
        /// Set them from a YAML file with `global.external_labels` and `alerting`, as in prometheus.yml. An empty file removes them.
        #[arg(long, value_name = "FILE")]
        set: Option<PathBuf>,
    },
}

impl RulesArgs {
    /// Returns how long a request of this command may take, if that differs from other commands.
    pub(super) fn timeout(&self) -> Option<std::time::Duration> {
        matches!(self.command, RulesCommand::Backfill(_)).then_some(backfill::TIMEOUT)
    }

    /// Whether the result of this command says that it has left something out.
    pub(super) fn is_incomplete(&self, data: &Value) -> Result<bool, CtlError> {
        Ok(matches!(self.command, RulesCommand::Backfill(_)) && decode::<backfill::Totals>(data)?.is_incomplete())
    }
}

/// A rule file with the namespace that it goes to.
#[derive(Clone, Debug)]
pub(crate) struct RuleFile {
    pub(crate) path: PathBuf,
    pub(crate) namespace: String,
    pub(crate) content: Bytes,
}

pub(crate) fn in_file(path: &Path, error: impl std::fmt::Display) -> CtlError {
    CtlError::Refused(format!("{}: {error}", path.display()))
}

/// Reads rule files, and refuses two that would replace each other.
pub(crate) fn read_files(paths: &[PathBuf], namespace: Option<&str>) -> Result<Vec<RuleFile>, CtlError> {
    let (mut files, mut taken) = (Vec::new(), BTreeMap::new());
    for path in paths {
        let namespace = namespace.map_or_else(|| path.file_stem().unwrap_or_default().to_string_lossy().into_owned(), str::to_owned);
        if let Some(other) = taken.insert(namespace.clone(), path) {
            return Err(in_file(path, format_args!("the namespace {namespace:?} is also that of {}", other.display())));
        }
        let content = std::fs::read(path).map_err(|error| in_file(path, error))?.into();
        files.push(RuleFile { path: path.clone(), namespace, content });
    }
    Ok(files)
}

impl Caller {
    pub(crate) async fn send_yaml(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Bytes>, CtlError> {
        self.send(method, path, "application/yaml", body).await
    }
}

pub(crate) fn namespace_path(workspace: &str, namespace: &str) -> String {
    format!("workspaces/{}/config/v1/rules/{}", escape(workspace), escape(namespace))
}

pub(super) async fn ask(caller: &Caller, RulesArgs { workspace, command }: &RulesArgs) -> Result<Value, CtlError> {
    match command {
        RulesCommand::List { namespace } => list(caller, workspace, namespace.as_ref()).await,
        RulesCommand::Load { files, namespace } => {
            let files = read_files(files, namespace.as_deref())?;
            for RuleFile { path, namespace, content } in &files {
                let response = caller.send_yaml(Method::PUT, &namespace_path(workspace, namespace), content.clone()).await?;
                read_confirmed(&response).map_err(|error| in_file(path, error))?;
            }
            Ok(json!({"loaded": files.iter().map(|file| &file.namespace).collect::<Vec<_>>()}))
        }
        RulesCommand::Delete { namespace, group } => {
            let group_path = group.as_ref().map(|group| format!("/{}", escape(group))).unwrap_or_default();
            caller.ask_confirmed(Method::DELETE, &(namespace_path(workspace, namespace) + &group_path), &[]).await?;
            Ok(json!({"namespace": namespace, "group": group}))
        }
        RulesCommand::Backfill(args) => backfill::run(caller, workspace, args).await,
        RulesCommand::Settings { set } => {
            let path = format!("workspaces/{}/config/v1/rule-settings", escape(workspace));
            if let Some(file) = set {
                let content = std::fs::read(file).map_err(|error| in_file(file, error))?;
                read_confirmed(&caller.send_yaml(Method::PUT, &path, content.into()).await?).map_err(|error| in_file(file, error))?;
            }
            checked::<Map<String, Value>>(caller.ask_confirmed(Method::GET, &path, &[]).await?)
        }
    }
}

/// The result of [`list`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    groups: Vec<Group>,
    invalid_namespaces: Vec<Invalid>,
}

#[derive(Serialize, Deserialize)]
struct Invalid {
    name: String,
    reason: Option<String>,
}

/// Returns the groups, and the namespaces that do not run because they are invalid.
async fn list(caller: &Caller, workspace: &str, namespace: Option<&String>) -> Result<Value, CtlError> {
    let mut query = vec![("exclude_alerts", "true".to_owned())];
    query.extend(namespace.map(|name| ("file%5B%5D", name.clone())));
    let data = checked::<Page>(caller.ask(Method::GET, &format!("workspaces/{}/api/v1/rules", escape(workspace)), &query).await?)?;
    let (url, mut invalid) = (format!("{}/workspaces/{}/rulegroupsnamespaces", caller.url, escape(workspace)), Vec::new());
    let mut page_query = Vec::new();
    loop {
        let response = caller.client.ask(Method::GET, &url, &page_query, &caller.credentials).await?;
        // A caller who may not list namespaces gets the groups alone.
        if !response.status().is_success() {
            break;
        }
        let page: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let mut failed: Vec<Namespace> = field(&page, "ruleGroupsNamespaces")?;
        failed.retain(|stored| namespace.is_none_or(|name| stored.name == *name) && stored.status.status_code != Status::ACTIVE);
        invalid.extend(failed.into_iter().map(|stored| Invalid { name: stored.name, reason: stored.status.status_reason }));
        let Some(token) = page["nextToken"].as_str() else { break };
        page_query = vec![("nextToken", token.to_owned())];
    }
    Ok(json!({"groups": field::<Vec<Value>>(&data, "groups")?, "invalidNamespaces": invalid}))
}

/// Describes the rule groups that deleting a namespace or one of its groups would remove.
pub(super) async fn loss(caller: &Caller, workspace: &str, namespace: &String, group: Option<&str>) -> Result<Option<String>, CtlError> {
    let listed: Listed = decode(&list(caller, workspace, Some(namespace)).await?)?;
    let groups = listed.groups.iter().filter(|found| group.is_none_or(|name| found.name == name));
    let mut lines: Vec<String> = groups.map(|found| format!("\n  {}: {} rule(s)", found.name, found.rules.len())).collect();
    lines.extend(listed.invalid_namespaces.iter().map(|_| "\n  a definition that is invalid".to_owned()));
    Ok((!lines.is_empty()).then(|| format!("This will delete from namespace {namespace:?} of workspace {workspace}:{}", lines.concat())))
}

pub(super) fn show(args: &RulesArgs, data: &Value) -> Result<String, CtlError> {
    Ok(match &args.command {
        RulesCommand::List { .. } => show_list(&decode(data)?),
        RulesCommand::Load { .. } => {
            field::<Vec<Value>>(data, "loaded")?.iter().map(|name| format!("loaded namespace {name}")).collect::<Vec<_>>().join("\n")
        }
        RulesCommand::Delete { namespace, group: None } => format!("deleted namespace {namespace:?}"),
        RulesCommand::Delete { namespace, group: Some(group) } => format!("deleted group {group:?} of namespace {namespace:?}"),
        RulesCommand::Backfill(_) => backfill::show(&decode(data)?),
        RulesCommand::Settings { .. } => serde_json::to_string_pretty(data).unwrap_or_default(),
    })
}

fn show_list(listed: &Listed) -> String {
    let header = ["NAMESPACE", "GROUP", "RULE", "TYPE", "STATE", "HEALTH", "TIME", "READ", "WRITTEN"];
    let (mut rows, mut problems) = (vec![header.map(str::to_owned).to_vec()], Vec::new());
    for group in &listed.groups {
        problems.extend(group.waiting.as_ref().map(|reason| format!("\n{}/{}: {reason}", group.file, group.name)));
        for rule in &group.rules {
            let state = rule.alerting.as_ref().map_or("-", |alerting| alerting.state.as_str());
            let names = [group.file.as_str(), &group.name, &rule.name, &rule.r#type, state, &rule.health];
            let cost = [format!("{:.1}ms", rule.evaluation_time * 1000.0), rule.samples_read.to_string(), rule.samples_written.to_string()];
            rows.push(names.into_iter().map(str::to_owned).chain(cost).collect());
            let problem = rule.last_error.as_ref().or(rule.skipped.as_ref()).or(rule.waiting.as_ref());
            problems.extend(problem.map(|error| format!("\n{}: {error}", names[..3].join("/"))));
        }
    }
    for Invalid { name, reason } in &listed.invalid_namespaces {
        problems.push(format!("\nnamespace {} is invalid and does not run: {}", json!(name), reason.as_deref().unwrap_or("-")));
    }
    let table = aligned(&rows);
    if problems.is_empty() { table } else { format!("{table}\n{}", problems.concat()) }
}
