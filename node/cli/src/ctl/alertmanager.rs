//! `flotilla ctl alertmanager`: loads, shows and deletes the Alertmanager configuration of a workspace, and tests its receivers.

use super::answer::{decode, field};
use super::{Caller, CtlError, read, read_confirmed};
use crate::args::CtlArgs;
use alerting::alertmanager::definition::{BYTES_MAX, wrap};
use alerting::alertmanager::files;
use api_types::rules::{Delivery, ReceiverTest};
use axum::http::{Method, Request, header};
use base::client::{ClientError, escape};
use bytes::Bytes;
use clap::{Args, Subcommand};
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

/// Arguments of `flotilla ctl alertmanager`.
#[derive(Debug, Args)]
pub struct AlertmanagerArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    pub workspace: String,
    /// What to do.
    #[command(subcommand)]
    pub command: AlertmanagerCommand,
}

/// Subcommands of `flotilla ctl alertmanager`.
#[derive(Debug, Subcommand)]
pub enum AlertmanagerCommand {
    /// Validate and store an alertmanager.yml with the template files that it lists. Settings such as `auth_password_file` are read on this
    /// machine.
    Load {
        /// An alertmanager.yml, or a definition with `alertmanager_config`.
        file: PathBuf,
        /// Further template files.
        templates: Vec<PathBuf>,
    },
    /// Show the configuration in use, with its secrets hidden.
    Show {
        /// Show the stored definition with its templates and secrets, in a form that `load` accepts.
        #[arg(long)]
        definition: bool,
    },
    /// Send a test notification through each integration of a receiver. Fails unless all deliver it.
    Test {
        /// The name of the receiver.
        receiver: String,
        /// Labels of the test alert, for templates that need them.
        #[arg(value_name = "NAME=VALUE")]
        labels: Vec<String>,
    },
    /// Delete the configuration. Alerts and silences stay, and nothing is delivered.
    Delete,
}

pub(super) async fn run(args: &CtlArgs, command: &AlertmanagerArgs) -> Result<String, CtlError> {
    let (caller, workspace) = (Caller::new(args)?, &command.workspace);
    let send = async |method: Method, body: String| {
        let url = format!("{}/workspaces/{}/mimir/api/v1/alerts", caller.url, escape(workspace));
        let mut request = Request::builder().method(method.clone()).uri(url).header(header::CONTENT_TYPE, "application/yaml");
        if let Some(value) = caller.credentials.header() {
            request = request.header(header::AUTHORIZATION, value);
        }
        let response = caller.client.send(request.body(Bytes::from(body)).map_err(ClientError::from)?).await?;
        let is_yaml = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/yaml"));
        let is_expected = match method {
            Method::POST => read_confirmed(&response).map(|_| true)?,
            Method::GET => read(&response).map(|_| is_yaml)?,
            _ => read(&response).map(|_| response.body().is_empty())?,
        };
        if is_expected {
            Ok(response.into_body())
        } else {
            Err(CtlError::Response("it is not an answer of this route; check --url".to_owned()))
        }
    };
    let (key, text) = match &command.command {
        AlertmanagerCommand::Load { file, templates } => {
            send(Method::POST, read_definition(file, templates)?).await?;
            ("result", format!("loaded {} into workspace {workspace}", file.display()))
        }
        AlertmanagerCommand::Show { definition: true } => {
            let stored = send(Method::GET, String::new()).await?;
            ("definition", yaml::decode(&stored).map_err(|error| CtlError::Refused(error.to_string()))?.into_owned())
        }
        AlertmanagerCommand::Show { definition: false } => {
            let status = super::alerts::get(&caller, workspace, "status", &[]).await?;
            ("config", field(&status["config"], "original")?)
        }
        AlertmanagerCommand::Test { receiver, labels } => return test(&caller, workspace, receiver, labels, args.json).await,
        AlertmanagerCommand::Delete => {
            send(Method::DELETE, String::new()).await?;
            ("result", format!("workspace {workspace} has no Alertmanager configuration now"))
        }
    };
    Ok(if args.json { json!({ key: text }).to_string() } else { text.strip_suffix('\n').unwrap_or(&text).to_owned() })
}

async fn test(caller: &Caller, workspace: &str, receiver: &str, labels: &[String], is_json: bool) -> Result<String, CtlError> {
    let mut query = super::alerts::parameters("labels", labels)?;
    query.push(("receiver", receiver.to_owned()));
    let body = super::alerts::call(caller, Method::POST, workspace, "receivers/test", &query).await?;
    report(&body, &decode::<ReceiverTest>(&body)?.integrations, "integrations", is_json)
}

/// Runs `flotilla ctl test-emergency-webhook`.
pub(super) async fn test_emergency_webhook(args: &CtlArgs) -> Result<String, CtlError> {
    let body = Caller::new(args)?.ask_confirmed(Method::POST, "cluster/emergency-webhook/test", &[]).await?;
    report(&body, &decode::<Vec<Delivery>>(&body)?, "nodes", args.json)
}

/// Returns the report of a test if all `senders` have delivered the notification. Otherwise prints it and fails.
fn report(body: &serde_json::Value, results: &[Delivery], senders: &str, is_json: bool) -> Result<String, CtlError> {
    let line = |Delivery { name, status, error, warnings }: &Delivery| {
        let remarks =
            error.iter().map(|error| format!(": {error}")).chain(warnings.iter().map(|warning| format!("\n  warning: {warning}")));
        format!("{name}: {status}{}", remarks.collect::<String>())
    };
    let report = if is_json { body.to_string() } else { results.iter().map(line).collect::<Vec<_>>().join("\n") };
    let failed = results.iter().filter(|result| result.status != Delivery::DELIVERED).count();
    if failed == 0 && !results.is_empty() {
        return Ok(report);
    }
    writeln!(std::io::stdout().lock(), "{report}")?;
    Err(CtlError::Refused(format!("{failed} of {} {senders} failed", results.len())))
}

fn in_file(path: &Path, error: impl Display) -> CtlError {
    CtlError::Refused(format!("{}: {error}", path.display()))
}

fn read_text(path: &Path) -> Result<String, CtlError> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(|error| in_file(path, error))?;
    file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(|error| in_file(path, error))?;
    if bytes.len() > BYTES_MAX {
        return Err(in_file(path, format_args!("the file exceeds the limit of {BYTES_MAX} bytes")));
    }
    Ok(yaml::decode(&bytes).map_err(|error| in_file(path, error))?.into_owned())
}

/// Returns the configuration `text` from the file `config` with the files that its settings name, or `None` if they name none.
fn inline_files(config: &Path, text: &str) -> Result<Option<String>, CtlError> {
    let mut paths = BTreeSet::new();
    let mut read = |name: &str| {
        let path = config.parent().unwrap_or(Path::new("")).join(name);
        let text = read_text(&path).map_err(|error| error.to_string());
        paths.insert(path);
        text
    };
    let inlined = files::inline(text, &mut read).map_err(|error| in_file(config, error))?;
    for path in paths {
        writeln!(std::io::stderr().lock(), "note: the stored configuration includes the content of {}", path.display())?;
    }
    Ok(inlined)
}

/// Like [`inline_files`] for a definition. The server reports what is wrong with its outer document.
fn inline_files_of_definition(config: &Path, root: &yaml::Node) -> Result<Option<String>, CtlError> {
    let file = |entry: &yaml::Entry| Some((entry.key.to_string(), entry.value.as_text()?.to_owned()));
    let entries = root.get("template_files").map_or(Some(&[][..]), yaml::Node::as_mapping);
    let templates: Option<Vec<_>> = entries.and_then(|entries| entries.iter().map(file).collect());
    let Some((text, templates)) = root.get("alertmanager_config").and_then(yaml::Node::as_text).zip(templates) else { return Ok(None) };
    Ok(inline_files(config, text)?.map(|text| wrap(&text, &templates)))
}

/// Reads an `alertmanager.yml`, the template files that it lists, and `templates`, and wraps them into a definition.
///
/// Settings that name files are replaced by their inline forms. Paths and patterns are relative to the file's directory. A file that is a
/// definition already is not wrapped again.
///
/// # Errors
/// A file cannot be read, or the configuration is not YAML, or it names files and is invalid.
pub fn read_definition(config: &Path, templates: &[PathBuf]) -> Result<String, CtlError> {
    let text = read_text(config)?;
    let root = yaml::parse(text.as_bytes(), yaml::Dialect::Configuration).map_err(|error| in_file(config, error))?.root;
    if root.is_null() {
        return Err(in_file(config, "the file is empty"));
    }
    if root.get("alertmanager_config").is_some() {
        return if templates.is_empty() {
            Ok(inline_files_of_definition(config, &root)?.unwrap_or(text))
        } else {
            Err(in_file(config, "put the templates into template_files of this definition"))
        };
    }
    let directory = glob::Pattern::escape(&config.parent().unwrap_or(Path::new("")).to_string_lossy());
    let mut paths = Vec::new();
    for pattern in root.get("templates").and_then(yaml::Node::as_list).into_iter().flatten().filter_map(yaml::Node::as_text) {
        let found = glob::glob(&Path::new(&directory).join(pattern).to_string_lossy());
        let found = found.map_err(|error| in_file(config, format_args!("templates: {pattern}: {error}")))?;
        let before = paths.len();
        paths.extend(found.flatten().filter(|path| path.is_file()));
        if paths.len() == before && templates.is_empty() {
            writeln!(std::io::stderr().lock(), "warning: no template file matches {pattern}")?;
        }
    }
    let mut files: Vec<(String, String)> = Vec::new();
    for path in paths.iter().chain(templates) {
        let base = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let name = if files.iter().any(|(known, _)| *known == base) { format!("{}-{base}", files.len()) } else { base };
        files.push((name, read_text(path)?));
    }
    Ok(wrap(&inline_files(config, &text)?.unwrap_or(text), &files))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alerting::alertmanager::definition::Definition;

    #[test]
    fn a_plain_file_is_wrapped_with_the_templates_that_it_lists() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join("a[1]").join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, text).unwrap();
            path
        };
        let config = write("am.yml", "\u{feff}templates: ['t/*.tmpl']\r\nroute: {receiver: r}\r\nreceivers: [{name: r}]\r\n");
        write("t/x.tmpl", "{{ define \"listed\" }}1{{ end }}");
        let definition = read_definition(&config, &[write("x.tmpl", "{{ define \"given\" }}2{{ end }}")]).unwrap();
        let templates = Definition::parse(definition.as_bytes()).unwrap().templates;
        assert!(templates.contains("listed") && templates.contains("given"));
        assert_eq!(read_definition(&write("wrapped.yml", &definition), &[]).unwrap(), definition);
        assert!(read_definition(&write("bad.yml", "a: 1\nb: ["), &[]).unwrap_err().to_string().contains("bad.yml: line "));
    }
}
