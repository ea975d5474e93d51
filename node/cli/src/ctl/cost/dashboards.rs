//! `flotilla ctl dashboards`, and what `ctl cost dashboards` shares with it.

use super::{Output, Workspace, decode, read_file};
use crate::args::CtlArgs;
use crate::ctl::CtlError;
use crate::ctl::alerts::show::{escaped, table};
use crate::ctl::rules::in_file;
use api_types::workspace::{DashboardList, DashboardSummary, Uploaded};
use axum::http::Method;
use base::client::escape;
use documents::dashboards::{FILE_BYTES_MAX, FileError, UnsupportedPanel};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

const ROUTE: &str = "dashboards";

/// Arguments of `flotilla ctl dashboards`.
#[derive(Debug, clap::Args)]
pub struct DashboardsArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    workspace: String,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the dashboards, and the files and ConfigMaps that could not be loaded. This is the default.
    List,
    /// Upload dashboards. Each replaces the one with its file name, without the extension.
    Load {
        /// Dashboards as Grafana exports them.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Print the JSON model of a dashboard.
    Get {
        /// Name of the dashboard.
        name: String,
    },
    /// Delete an uploaded dashboard.
    Delete {
        /// Name of the dashboard.
        name: String,
    },
}

pub(in crate::ctl) async fn run(args: &CtlArgs, command: &DashboardsArgs) -> Result<String, CtlError> {
    let workspace = Workspace::connect(args, &command.workspace).await?;
    let Output { data, text } = match &command.command {
        None | Some(Command::List) => list(&workspace).await?,
        Some(Command::Load { files }) => upload(&workspace, ROUTE, files).await?,
        Some(Command::Get { name }) => {
            let data = workspace.caller.ask(Method::GET, &path_of(&workspace, ROUTE, name), &[]).await?;
            let model = Value::Object(decode(&data["dashboard"])?);
            Output { text: format!("{model:#}"), data }
        }
        Some(Command::Delete { name }) => delete(&workspace, ROUTE, name).await?,
    };
    Ok(if args.json { data.to_string() } else { text })
}

async fn list(workspace: &Workspace<'_>) -> Result<Output, CtlError> {
    let data = workspace.caller.ask(Method::GET, &workspace.path(ROUTE), &[]).await?;
    let DashboardList { dashboards, problems } = decode(&data)?;
    let row = |one: &DashboardSummary| {
        let title = if one.viewable { &one.title } else { "(load it again to view it)" };
        vec![escaped(&one.reader.name), escaped(title), escaped(&one.origin.to_string())]
    };
    let mut lines = vec![table(&["NAME", "TITLE", "ORIGIN"], dashboards.iter().map(row))];
    lines.extend(problems.iter().map(|problem| format!("not loaded: {}: {}", escaped(&problem.subject), escaped(&problem.message))));
    Ok(Output { data, text: lines.join("\n") })
}

fn path_of(workspace: &Workspace<'_>, route: &str, name: &str) -> String {
    workspace.path(&format!("{route}/{}", escape(name)))
}

pub(super) async fn delete(workspace: &Workspace<'_>, route: &str, name: &str) -> Result<Output, CtlError> {
    workspace.caller.ask_confirmed(Method::DELETE, &path_of(workspace, route, name), &[]).await?;
    Ok(Output { data: json!({"deleted": name}), text: format!("deleted dashboard {name:?}") })
}

pub(super) async fn upload(workspace: &Workspace<'_>, route: &str, files: &[PathBuf]) -> Result<Output, CtlError> {
    let mut named = BTreeMap::new();
    for path in files {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if let Some(other) = named.insert(name.clone(), path).filter(|other| *other != path) {
            return Err(in_file(path, format_args!("the name {name:?} is also that of {}; rename one of them", other.display())));
        }
    }
    let (mut uploaded, mut lines) = (Vec::new(), Vec::new());
    for (name, path) in named {
        let content = read_file(path)?;
        let content = yaml::decode(&content).map_err(|error| in_file(path, error))?;
        let dashboard: Value = serde_json::from_str(&content).map_err(|error| in_file(path, format_args!("not JSON: {error}")))?;
        // The node would close the connection while the body is being sent.
        if dashboard.to_string().len() > FILE_BYTES_MAX {
            return Err(in_file(path, FileError::TooLarge));
        }
        let data = workspace.caller.put(&path_of(workspace, route, &name), &dashboard).await.map_err(|error| in_file(path, error))?;
        let Uploaded { selectors, unparsed, unsupported_panels } = decode(&data)?;
        for UnsupportedPanel { title, needs } in unsupported_panels {
            writeln!(std::io::stderr().lock(), "warning: dashboard {name:?} cannot show panel {title:?}, which needs {}", escaped(&needs))?;
        }
        lines.push(format!("uploaded dashboard {name:?} with {selectors} selector(s)"));
        lines.extend(unparsed.iter().map(|one| format!("  cannot parse {}: {}", escaped(&one.expression), escaped(&one.error))));
        uploaded.push(json!({"name": name, "selectors": selectors, "unparsed": data["unparsed"]}));
    }
    Ok(Output { data: uploaded.into(), text: lines.join("\n") })
}
