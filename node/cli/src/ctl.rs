//! `flotilla ctl`: the routes under `/cluster`, and rules of workspaces, for people, as tables or as JSON.

mod access;
pub mod alertmanager;
pub mod alerts;
pub(crate) mod alias;
mod answer;
mod apply;
pub(crate) mod backup;
mod blocked;
mod certs;
mod clone;
mod cold;
mod confirm;
mod cost;
mod debug;
pub mod forward;
mod grants;
mod health;
mod ingest_rules;
mod kubernetes;
mod limits;
mod otlp;
mod query;
mod recover;
mod retention;
pub mod rules;
mod session;
mod show;
mod silence;
pub mod targets;
mod undo;
mod versioned;
mod versions;
mod wait;
mod windows;
mod workspace;

pub use alias::resolve_alias;
pub use apply::{ApplyArgs, ApplyError};
pub use blocked::BlockedArgs;
pub(crate) use certs::ensure as ensure_authority;
pub use certs::{CertsError, Written, write as write_certificate};
pub use clone::CloneCommand;
pub use cold::ColdArgs;
pub use cost::dashboards::DashboardsArgs;
pub use cost::{CostArgs, CostError};
pub use debug::{BundleError, DebugCommand};
pub use grants::GrantsArgs;
pub use kubernetes::{KubernetesArgs, KubernetesError};
pub use otlp::OtlpArgs;
pub use query::QueryArgs;
pub use recover::{RecoverArgs, RecoverData, RecoverDataError};
pub use retention::RetentionArgs;
pub use silence::SilenceArgs;
pub use undo::UndoArgs;
pub use versions::VersionsArgs;
pub use wait::{Condition, WaitArgs};
pub use workspace::WorkspaceCommand;

use crate::args::{CtlArgs, CtlCommand, OperatorCommand};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, Response};
use base::client::{ClientError, Credentials, HttpClient, Trust, escape};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt::Display;
use std::io::Write;
use std::time::Duration;

/// Time for one whole answer: a change waits for the meta group.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes of an answer that are read: a cluster of thousands of shards.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Why there is nothing to show.
#[derive(Debug, thiserror::Error)]
pub enum CtlError {
    /// The connection.
    #[error(transparent)]
    Http(#[from] ClientError),
    /// The node does not answer.
    #[error("{source}; the URL is {url}, which --url or FLOTILLA_URL sets")]
    Unreachable {
        /// The URL, without credentials.
        url: String,
        /// What happened.
        source: ClientError,
    },
    /// Certificates on this machine.
    #[error(transparent)]
    Certs(#[from] CertsError),
    /// The runtime.
    #[error("cannot run the command: {0}")]
    Io(#[from] std::io::Error),
    /// The recovery of a data directory.
    #[error(transparent)]
    Recover(RecoverDataError),
    /// A data directory was not made a clone.
    #[error(transparent)]
    Clone(#[from] cluster::copies::CloneError),
    /// A file was not applied completely.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// A cost plan was not applied or undone completely.
    #[error(transparent)]
    Cost(#[from] CostError),
    /// A debug bundle was not written completely.
    #[error(transparent)]
    Bundle(#[from] BundleError),
    /// A concurrent change came between reading and replacing a resource.
    #[error("somebody else has changed it meanwhile, and their change was kept; run the command again")]
    Changed,
    /// The change was stored, and the cluster will undo it.
    #[error("the change does not last, because a file or a Kubernetes object overrides it; make the change there")]
    Reverted,
    /// A step of the Helm chart failed.
    #[error(transparent)]
    Kubernetes(#[from] KubernetesError),
    /// The condition of `ctl wait` was not met in time.
    #[error("timed out: {obstacle}")]
    WaitTimeout {
        /// What was missing at the last check.
        obstacle: String,
    },
    /// The command has reached its end, but has left something out.
    #[error("{output}")]
    Incomplete {
        /// What it prints.
        output: String,
    },
    /// The user did not confirm the command.
    #[error("cancelled: nothing was changed")]
    Declined,
    /// An answer lacks a field, or has one of another type.
    #[error("unexpected response: {0}")]
    Response(String),
    /// The cluster refuses.
    #[error("{0}")]
    Refused(String),
}

/// Asks what `args` say and gives the text to print. Blocks.
///
/// # Errors
/// See [`CtlError`].
pub fn run(args: &CtlArgs, recover_data: RecoverData) -> Result<String, CtlError> {
    execute(args, recover_data).map_err(|error| match error {
        CtlError::Http(source @ (ClientError::NoAnswer(_) | ClientError::ConnectionRefused(_) | ClientError::Timeout(_))) => {
            let (scheme, rest) = args.url.split_once("://").unwrap_or_default();
            CtlError::Unreachable { url: format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or_default()), source }
        }
        other => other,
    })
}

fn execute(args: &CtlArgs, recover_data: RecoverData) -> Result<String, CtlError> {
    let confirmed = confirm::confirm(args, recover_data)?;
    if let CtlCommand::Recover(command) = &args.command {
        return recover::run(args, command, recover_data);
    }
    if let CtlCommand::Clone { command: CloneCommand::Create { data, name } } = &args.command {
        return Ok(text(args, &cluster::copies::create_clone(data, name)?));
    }
    if let CtlCommand::Certs { command } = &args.command {
        return Ok(text(args, &certs::run(command)?));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match &args.command {
        CtlCommand::Query(command) => return runtime.block_on(query::run(args, command)),
        CtlCommand::Silence(command) => return runtime.block_on(silence::run(args, command)),
        CtlCommand::Backup(command) => return runtime.block_on(backup::run(args, command)),
        CtlCommand::Cold(command) => return runtime.block_on(cold::run(args, command)),
        CtlCommand::Debug { command } => return runtime.block_on(debug::run(args, command)),
        CtlCommand::Forward(command) => return runtime.block_on(forward::run(args, command)),
        CtlCommand::Targets(command) => return runtime.block_on(targets::run(args, command)),
        CtlCommand::Cost(command) => return runtime.block_on(cost::run(args, command)),
        CtlCommand::Dashboards(command) => return runtime.block_on(cost::dashboards::run(args, command)),
        CtlCommand::Alerts(command) => return runtime.block_on(alerts::run(args, command)),
        CtlCommand::Alertmanager(command) => return runtime.block_on(versions::reporting_removed(args, alertmanager::run(args, command))),
        CtlCommand::TestEmergencyWebhook => return runtime.block_on(alertmanager::test_emergency_webhook(args)),
        CtlCommand::Grants(command) => return runtime.block_on(grants::run(args, command)),
        CtlCommand::Undo(command) => return runtime.block_on(undo::run(args, command)),
        CtlCommand::Versions(command) => return runtime.block_on(versions::run(args, command)),
        _ => {}
    }
    let data = match &args.command {
        CtlCommand::Apply(command) => runtime.block_on(apply::run(args, command)),
        CtlCommand::Kubernetes(command) => runtime.block_on(kubernetes::run(args, command)),
        CtlCommand::Workspace { command: Some(command), .. } => runtime.block_on(workspace::run(args, command)),
        CtlCommand::Wait(command) => runtime.block_on(wait::run(args, command)),
        _ => runtime.block_on(versions::reporting_removed(args, ask(args, &confirmed))),
    }?;
    let output = if args.json { data.to_string() } else { show::show(&args.command, &data)? };
    match &args.command {
        CtlCommand::Rules(command) if command.is_incomplete(&data)? => Err(CtlError::Incomplete { output }),
        _ => Ok(output),
    }
}

/// What was done on this machine, as JSON or for people.
pub fn text(args: &CtlArgs, told: &(impl Serialize + Display)) -> String {
    if args.json { json!(told).to_string() } else { told.to_string() }
}

/// `confirmed` is the tag of the rules that a person has agreed to replace.
async fn ask(args: &CtlArgs, confirmed: &versioned::Tag) -> Result<Value, CtlError> {
    let caller = Caller::new(args)?;
    if let CtlCommand::Limits { workspace, set } = &args.command {
        return limits::ask(&caller, workspace, set).await;
    }
    if let CtlCommand::Windows { workspace, late, out_of_order } = &args.command {
        return windows::ask(&caller, workspace, *late, *out_of_order).await;
    }
    if let CtlCommand::IngestRules(rules) = &args.command {
        return ingest_rules::ask(&caller, rules, confirmed).await;
    }
    if let CtlCommand::BlockedQueries(command) = &args.command {
        return blocked::ask(&caller, command).await;
    }
    if let CtlCommand::Otlp(settings) = &args.command {
        return otlp::ask(&caller, settings).await;
    }
    if let CtlCommand::Rules(rules) = &args.command {
        return rules::ask(&caller, rules).await;
    }
    if let CtlCommand::Retention(rules) = &args.command {
        return retention::ask(&caller, rules, confirmed).await;
    }
    if let CtlCommand::Usage { workspace } = &args.command {
        let usage = caller.ask_confirmed(Method::GET, &format!("workspaces/{}/usage", escape(workspace)), &[]).await?;
        return answer::checked::<api_types::workspace::Usage>(usage);
    }
    let (method, path, query) = request(&args.command);
    read_confirmed(&caller.client.ask(method, &format!("{}/cluster/{path}", caller.url), &query, &caller.credentials).await?)
}

/// As [`read`], for routes whose body reports success. Another server's status 200 must not count as one.
fn read_confirmed(answer: &Response<Bytes>) -> Result<Value, CtlError> {
    let data = read(answer)?;
    let is_confirmed = serde_json::from_slice::<Value>(answer.body()).is_ok_and(|body| body["status"] == "success");
    if is_confirmed { Ok(data) } else { Err(CtlError::Response("it does not report success; check --url".to_owned())) }
}

/// Whom to ask, and as whom.
pub(crate) struct Caller {
    client: HttpClient,
    url: String,
    credentials: Credentials,
}

impl Caller {
    fn new(args: &CtlArgs) -> Result<Self, CtlError> {
        let timeout = if let CtlCommand::Rules(rules) = &args.command { rules.timeout() } else { None };
        Self::of(&args.url, &args.trust.trust(), args.credentials(), timeout.unwrap_or(TIMEOUT))
    }

    pub(crate) fn of(url: &str, trust: &Trust, credentials: Credentials, timeout: Duration) -> Result<Self, CtlError> {
        let client = HttpClient::new(trust, timeout, ANSWER_BYTES_MAX)?;
        Ok(Self { client, url: url.trim_end_matches('/').to_owned(), credentials })
    }

    async fn ask(&self, method: Method, path: &str, query: &[(&str, String)]) -> Result<Value, CtlError> {
        read(&self.client.ask(method, &format!("{}/{path}", self.url), query, &self.credentials).await?)
    }

    /// As [`Self::ask`], for routes whose body reports success.
    async fn ask_confirmed(&self, method: Method, path: &str, query: &[(&str, String)]) -> Result<Value, CtlError> {
        read_confirmed(&self.client.ask(method, &format!("{}/{path}", self.url), query, &self.credentials).await?)
    }

    /// Returns the data at `path` as its type.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CtlError> {
        answer::decode(&self.ask(Method::GET, path, &[]).await?)
    }

    /// Replaces what is at `path`.
    async fn put(&self, path: &str, body: &Value) -> Result<Value, CtlError> {
        read_confirmed(&self.send_json(Method::PUT, path, body).await?)
    }

    async fn send_json(&self, method: Method, path: &str, body: &Value) -> Result<Response<Bytes>, CtlError> {
        self.send(method, path, "application/json", body.to_string().into()).await
    }

    async fn send(&self, method: Method, path: &str, content_type: &str, body: Bytes) -> Result<Response<Bytes>, CtlError> {
        let mut request = Request::builder().method(method).uri(format!("{}/{path}", self.url)).header(CONTENT_TYPE, content_type);
        if let Some(value) = self.credentials.header() {
            request = request.header(AUTHORIZATION, value);
        }
        Ok(self.client.send(request.body(body).map_err(ClientError::from)?).await?)
    }
}

/// Returns the data of a response, or its error. Prints its warnings to standard error.
pub(crate) fn read(answer: &Response<Bytes>) -> Result<Value, CtlError> {
    let status = answer.status();
    let text = String::from_utf8_lossy(answer.body());
    let mut body: Value = serde_json::from_str(&text).unwrap_or(Value::Null);
    if status.is_success() {
        if answer.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
            return Err(CtlError::Response("it is a web page, such as the login page of a proxy; check --url".to_owned()));
        }
        for warning in body["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            writeln!(std::io::stderr().lock(), "warning: {}", alerts::show::escaped(warning))?;
        }
        return if body["reverted"] == true { Err(CtlError::Reverted) } else { Ok(body["data"].take()) };
    }
    let error = body["error"].as_str().or(body["message"].as_str()).unwrap_or(text.trim());
    Err(CtlError::Refused(if error.is_empty() { status.to_string() } else { error.to_owned() }))
}

/// Method, path below `/cluster` and parameters.
fn request(command: &CtlCommand) -> (Method, String, Vec<(&'static str, String)>) {
    let get = |path: &str| (Method::GET, path.to_owned(), Vec::new());
    match command {
        CtlCommand::Status
        | CtlCommand::Query(_)
        | CtlCommand::Silence(_)
        | CtlCommand::Alerts(_)
        | CtlCommand::Targets(_)
        | CtlCommand::Cost(_)
        | CtlCommand::Dashboards(_)
        | CtlCommand::Apply(_)
        | CtlCommand::Kubernetes(_)
        | CtlCommand::Wait(_)
        | CtlCommand::Backup(_)
        | CtlCommand::Cold(_)
        | CtlCommand::Debug { .. }
        | CtlCommand::Forward(_)
        | CtlCommand::Alertmanager(_)
        | CtlCommand::TestEmergencyWebhook
        | CtlCommand::Recover { .. }
        | CtlCommand::Certs { .. }
        | CtlCommand::Limits { .. }
        | CtlCommand::Windows { .. }
        | CtlCommand::Retention(_)
        | CtlCommand::Grants(_)
        | CtlCommand::Undo(_)
        | CtlCommand::Versions(_)
        | CtlCommand::IngestRules(_)
        | CtlCommand::BlockedQueries(_)
        | CtlCommand::Otlp(_)
        | CtlCommand::Rules(_)
        | CtlCommand::Usage { .. } => get("status"),
        CtlCommand::Nodes => get("nodes"),
        CtlCommand::Shards => get("shards"),
        CtlCommand::Operator { command: None } => get("operators"),
        CtlCommand::Drain { node, cancel } => (Method::POST, format!("nodes/{node}/drain"), vec![("cancel", cancel.to_string())]),
        CtlCommand::Remove { node } => (Method::DELETE, format!("nodes/{node}"), Vec::new()),
        CtlCommand::ConfirmTime => (Method::POST, "time/confirm".to_owned(), Vec::new()),
        CtlCommand::ConfirmOriginal => (Method::POST, "original/confirm".to_owned(), Vec::new()),
        CtlCommand::Clone { .. } => (Method::POST, "clone/resume".to_owned(), Vec::new()),
        CtlCommand::Move { shard, from, to } => {
            (Method::POST, format!("shards/{shard}/move"), vec![("from", from.clone()), ("to", to.clone())])
        }
        CtlCommand::Leader { shard, to } => (Method::POST, format!("shards/{shard}/leader"), vec![("to", to.clone())]),
        CtlCommand::Workspace { id: None, .. } => get("workspaces"),
        CtlCommand::Workspace { id: Some(id), .. } => get(&format!("workspaces/{id}")),
        CtlCommand::Scale { workspace, cancel: true, .. } => (Method::POST, format!("workspaces/{workspace}/scale/cancel"), Vec::new()),
        CtlCommand::Scale { workspace, shards, .. } => {
            let shards = shards.unwrap_or_default().to_string();
            (Method::POST, format!("workspaces/{workspace}/scale"), vec![("shards", shards)])
        }
        CtlCommand::RotateKey { workspace } => (Method::POST, format!("workspaces/{workspace}/key/rotate"), Vec::new()),
        CtlCommand::RewrapKey { workspace, kms_key_arn } => {
            let arn = kms_key_arn.iter().map(|arn| ("kmsKeyArn", arn.clone())).collect();
            (Method::POST, format!("workspaces/{workspace}/key/rewrap"), arn)
        }
        CtlCommand::Operator { command: Some(OperatorCommand::Cancel { shard }) } => {
            (Method::POST, format!("operators/{shard}/cancel"), Vec::new())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;
    use std::ffi::OsString;

    #[test]
    fn a_web_page_is_no_success() {
        let page = Response::builder().header(CONTENT_TYPE, "text/html; charset=utf-8").body(Bytes::from("<p>Sign in</p>")).unwrap();
        assert!(read(&page).unwrap_err().to_string().contains("check --url"));
        assert_eq!(read(&Response::new(Bytes::new())).unwrap(), Value::Null);
    }

    #[test]
    fn a_change_needs_a_body_that_reports_success() {
        let confirmed = |body: &'static str| read_confirmed(&Response::new(Bytes::from(body)));
        assert!(["", "{}", "OK"].into_iter().all(|body| confirmed(body).is_err()));
        assert_eq!(confirmed(r#"{"status":"success","data":null}"#).unwrap(), Value::Null);
    }

    #[test]
    fn requests_go_to_their_routes() {
        let moved = CtlCommand::Move { shard: 3, from: "a".into(), to: "b".into() };
        let (method, path, query) = request(&moved);
        assert_eq!((method, path.as_str()), (Method::POST, "shards/3/move"));
        assert_eq!(query, [("from", "a".to_owned()), ("to", "b".to_owned())]);
        assert_eq!(request(&CtlCommand::Remove { node: "4".into() }).0, Method::DELETE);
    }

    #[test]
    fn flags_tell_who_asks_before_the_environment_does() {
        let header = |typed: &[&str], variables: &[(&str, &str)]| {
            let typed = ["flotilla", "ctl", "nodes"].iter().chain(typed);
            let Command::Ctl(args) = Cli::try_parse_from(typed).unwrap().command else { panic!("not ctl") };
            let variable = |name: &str| variables.iter().find(|(of, _)| *of == name).map(|(_, value)| OsString::from(value));
            args.credentials_by(variable).header().map(|value| value.to_str().unwrap().to_owned())
        };
        let (user, token) = (("FLOTILLA_USER", "a:b"), ("FLOTILLA_TOKEN", "t"));
        assert_eq!(header(&["--token", "flag"], &[user]).as_deref(), Some("Bearer flag"));
        assert_eq!(header(&["--user", "a:b"], &[token]).as_deref(), Some("Basic YTpi"));
        assert_eq!(header(&[], &[token]).as_deref(), Some("Bearer t"));
        assert_eq!(header(&[], &[user]).as_deref(), Some("Basic YTpi"));
        assert_eq!(header(&[], &[]), None);
    }

    #[test]
    fn lists_go_by_one_name_and_by_several() {
        let path = |typed: &str| {
            let typed = ["flotilla", "ctl"].into_iter().chain(typed.split_whitespace());
            let Command::Ctl(args) = Cli::try_parse_from(typed).unwrap().command else { panic!("not ctl") };
            let (method, path, _) = request(&args.command);
            format!("{method} {path}")
        };
        for (typed, expected) in [
            ("operator", "GET operators"),
            ("operators", "GET operators"),
            ("operator cancel 7", "POST operators/7/cancel"),
            ("workspaces", "GET workspaces"),
            ("workspace", "GET workspaces"),
            ("workspace ws-1 --json", "GET workspaces/ws-1"),
        ] {
            assert_eq!(path(typed), expected);
        }
    }
}
