//! `flotilla ctl alerts`: lists alerts, searches their history, and explains their notifications.

pub(super) mod show;

use super::access::CallerView;
use super::answer::{decode, field};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use alerting::alertmanager::matchers::{MatcherSpec, parse_list, parse_one};
use alerting::alertmanager::view::answers::History;
use axum::http::{Method, Response};
use base::client::escape;
use bytes::Bytes;
use clap::{Args, Subcommand};
use model::Clock;
use serde_json::{Value, json};
use std::io::Write;

/// The most events that one request returns.
const PAGE_MAX: usize = 1000;

/// Arguments of `flotilla ctl alerts`.
#[derive(Debug, Args)]
pub struct AlertsArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    pub workspace: String,
    /// What to do. Default: list.
    #[command(subcommand)]
    pub command: Option<AlertsCommand>,
}

/// Subcommands of `flotilla ctl alerts`.
#[derive(Debug, Subcommand)]
pub enum AlertsCommand {
    /// List the firing alerts, including silenced and inhibited ones.
    List {
        /// Matchers such as severity=critical. A single word is an alert name.
        matchers: Vec<String>,
    },
    /// Show the newest events of alerts, silences and notifications.
    History(HistoryArgs),
    /// Explain why an alert was or was not notified: its routes, its groups, what mutes it, and each delivery attempt.
    Explain {
        /// Labels such as instance=db-1. A single word is an alert name. They need not be all labels of the alert.
        #[arg(required = true)]
        labels: Vec<String>,
    },
}

/// Arguments of `flotilla ctl alerts history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Matchers such as severity=critical. A single word is an alert name.
    pub matchers: Vec<String>,
    /// Show only these kinds of events, such as firing,resolved,delivered,failed.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Show only the events of this receiver.
    #[arg(long, value_name = "NAME")]
    pub receiver: Option<String>,
    /// Earliest time: RFC 3339, Unix seconds, or a duration before now such as 2h.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Latest time, in the same forms.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Number of events.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
}

pub(super) async fn run(args: &CtlArgs, command: &AlertsArgs) -> Result<String, CtlError> {
    let (caller, workspace) = (Caller::new(args)?, &command.workspace);
    let list = async |matchers: &[String]| -> Result<(String, Value), CtlError> {
        let data = get(&caller, workspace, "alerts", &parameters("filter", matchers)?).await?;
        let text = show::alerts(&decode::<Vec<_>>(&data)?);
        let is_muted = |alert: &Value| alert["status"]["state"] == "suppressed";
        if data.as_array().is_some_and(|alerts| alerts.iter().any(is_muted))
            && let Some(external) = CallerView::read(&caller, workspace).await.external_alertmanagers()
        {
            writeln!(std::io::stderr().lock(), "warning: silenced and inhibited alerts still go to {external}")?;
        }
        Ok((text, data))
    };
    let (text, data) = match &command.command {
        None => list(&[]).await?,
        Some(AlertsCommand::List { matchers }) => list(matchers.as_slice()).await?,
        Some(AlertsCommand::History(history)) => {
            let data = events(&caller, workspace, history).await?;
            (show::history(&field::<Vec<_>>(&data, "events")?, field(&data, "hasMore")?), data)
        }
        Some(AlertsCommand::Explain { labels }) => {
            let data = get(&caller, workspace, "explain", &parameters("labels", labels)?).await?;
            (show::explanation(&decode(&data)?, &CallerView::read(&caller, workspace).await), data)
        }
    };
    Ok(if args.json { data.to_string() } else { text })
}

/// Reads an endpoint of API v2, whose responses have no envelope.
pub(super) async fn get(caller: &Caller, workspace: &str, path: &str, query: &[(&str, String)]) -> Result<Value, CtlError> {
    call(caller, Method::GET, workspace, path, query).await
}

/// Like [`get`], with any method.
pub(super) async fn call(
    caller: &Caller,
    method: Method,
    workspace: &str,
    path: &str,
    query: &[(&str, String)],
) -> Result<Value, CtlError> {
    let url = format!("{}/{}", caller.url, route(workspace, path));
    read_body(&url, &caller.client.ask(method, &url, query, &caller.credentials).await?)
}

pub(super) fn route(workspace: &str, path: &str) -> String {
    format!("workspaces/{}/alertmanager/api/v2/{path}", escape(workspace))
}

/// Returns the JSON body of a response of API v2, or its error.
pub(super) fn read_body(url: &str, response: &Response<Bytes>) -> Result<Value, CtlError> {
    match serde_json::from_slice(response.body()) {
        Ok(body) if response.status().is_success() => Ok(body),
        Ok(Value::String(message)) => Err(CtlError::Refused(message)),
        _ => super::read(response).and(Err(CtlError::Refused(format!("{url} did not return JSON")))),
    }
}

/// Returns one parameter for each matcher.
pub(super) fn parameters(name: &'static str, arguments: &[String]) -> Result<Vec<(&'static str, String)>, CtlError> {
    Ok(parse_matchers(arguments)?.iter().map(|spec| (name, spec.to_string())).collect())
}

/// An argument is an alert name, a matcher, or a list of matchers in braces.
pub(super) fn parse_matchers(arguments: &[String]) -> Result<Vec<MatcherSpec>, CtlError> {
    let mut specs = Vec::new();
    for argument in arguments {
        if argument.contains(['=', '~', '{']) {
            let parsed = parse_list(argument).or_else(|error| parse_one(argument).map(|spec| vec![spec]).or(Err(error)));
            specs.extend(parsed.map_err(|error| CtlError::Refused(error.to_string()))?);
        } else {
            specs.push(MatcherSpec::new("alertname", model::MatchOp::Equal, argument));
        }
    }
    Ok(specs)
}

/// Reads pages until there are `limit` events, newest first.
async fn events(caller: &Caller, workspace: &str, history: &HistoryArgs) -> Result<Value, CtlError> {
    let time = |text: &String| match model::time::parse_duration(text) {
        Ok(ago_ms) if text != "0" => model::time::format_time(model::clock::SystemClock::default().now_ms() - ago_ms),
        _ => text.clone(),
    };
    let mut query = parameters("filter", &history.matchers)?;
    query.extend(history.kind.iter().map(|kind| ("kind", kind.clone())));
    query.extend(history.receiver.iter().map(|name| ("receiver", name.clone())));
    query.extend(history.since.iter().map(|text| ("start", time(text))).chain(history.until.iter().map(|text| ("end", time(text)))));
    let (mut events, mut token, limit) = (Vec::new(), String::new(), history.limit as usize);
    loop {
        let paging = [("limit", (limit - events.len()).min(PAGE_MAX).to_string()), ("nextToken", token)];
        let page = get(caller, workspace, "history", &[&query[..], &paging].concat()).await?;
        events.extend(field::<Vec<Value>>(&page, "events")?);
        match decode::<History>(&page)?.next_token {
            Some(next) if events.len() < limit => token = next,
            next => return Ok(json!({"events": events, "hasMore": next.is_some()})),
        }
    }
}
