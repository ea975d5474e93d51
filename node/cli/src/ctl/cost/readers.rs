//! The readers that users declare: uploaded dashboards and the keep list.

use super::dashboards::{delete, upload};
use super::{Output, Workspace, decode};
use crate::ctl::alerts::show::{escaped, table};
use crate::ctl::{CtlError, versioned};
use api_types::workspace::Dashboard;
use axum::http::Method;
use model::time::format_time;
use serde_json::json;
use std::path::PathBuf;

const ROUTE: &str = "cost/dashboards";

#[derive(Debug, clap::Args)]
pub(super) struct DashboardsArgs {
    /// Dashboards as Grafana exports them. Each replaces the one with its file name, without the extension. Without files, list them.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Delete the dashboard with this name.
    #[arg(long, value_name = "NAME", conflicts_with = "files")]
    delete: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct KeepArgs {
    /// Add a regular expression for whole metric names. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    add: Vec<String>,
    /// Remove a pattern. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    remove: Vec<String>,
}

pub(super) async fn dashboards(workspace: &Workspace<'_>, args: &DashboardsArgs) -> Result<Output, CtlError> {
    if let Some(name) = &args.delete {
        return delete(workspace, ROUTE, name).await;
    }
    if !args.files.is_empty() {
        return upload(workspace, ROUTE, &args.files).await;
    }
    let data = workspace.caller.ask(Method::GET, &workspace.path(ROUTE), &[]).await?;
    let listed: Vec<Dashboard> = decode(&data)?;
    let row = |one: &Dashboard| vec![escaped(&one.name), one.selectors.to_string(), format_time(one.modified_ms)];
    Ok(Output { text: table(&["NAME", "SELECTORS", "UPLOADED"], listed.iter().map(row)), data })
}

pub(super) async fn keep(workspace: &Workspace<'_>, args: &KeepArgs) -> Result<Output, CtlError> {
    let path = workspace.path("cost/keep");
    let patterns = versioned::retry(async || {
        let (data, tag) = workspace.caller.get_tagged(&path).await?;
        let stored: Vec<String> = decode(&data["patterns"])?;
        if let Some(missing) = args.remove.iter().find(|pattern| !stored.contains(pattern)) {
            return Err(CtlError::Refused(format!("the keep list has no pattern {missing:?}")));
        }
        let mut patterns: Vec<String> = stored.iter().filter(|pattern| !args.remove.contains(pattern)).cloned().collect();
        for pattern in &args.add {
            if !patterns.contains(pattern) {
                patterns.push(pattern.clone());
            }
        }
        if patterns != stored {
            workspace.caller.put_tagged(&path, &json!({"patterns": patterns}), &tag).await?;
        }
        Ok(patterns)
    })
    .await?;
    let lines: Vec<String> = patterns.iter().map(|pattern| escaped(pattern)).collect();
    Ok(Output {
        text: if lines.is_empty() { "the keep list is empty".to_owned() } else { lines.join("\n") },
        data: json!({"patterns": patterns}),
    })
}
