//! `flotilla ctl silence`: lists, creates and expires silences.

use super::access::CallerView;
use super::alerts::show::{escaped, table};
use super::alerts::{get, parameters, parse_matchers, read_body, route};
use super::answer::{decode, field};
use super::query::TIME_MAX;
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use alerting::alertmanager::matchers::MatcherSpec;
use axum::http::Method;
use base::client::escape;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use model::clock::SystemClock;
use model::time::{format_time, parse_duration, parse_time};
use model::{Clock, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::Write;

/// Arguments of `flotilla ctl silence`.
#[derive(Debug, Args)]
pub struct SilenceArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    workspace: String,
    #[command(subcommand)]
    command: Option<SilenceCommand>,
}

#[derive(Debug, Subcommand)]
enum SilenceCommand {
    /// List the active and pending silences. This is the default.
    List {
        /// Matchers that a silence must have, such as instance=db-1. A single word is an alert name.
        matchers: Vec<String>,
        /// Include expired silences.
        #[arg(long)]
        expired: bool,
    },
    /// Create a silence, and count the firing alerts that it matches.
    Add(AddArgs),
    /// End a silence now.
    Expire {
        /// ID of the silence.
        id: String,
    },
}

#[derive(Debug, Args)]
struct AddArgs {
    /// Matchers such as instance=db-1, all of which an alert must match. A single word is an alert name.
    #[arg(required = true, value_parser = NonEmptyStringValueParser::new())]
    matchers: Vec<String>,
    /// Why the alerts are silenced.
    #[arg(long, short, value_name = "TEXT")]
    comment: String,
    /// How long the silence lasts from its start.
    #[arg(long, short, value_name = "DURATION", default_value = "2h", value_parser = parse_duration)]
    duration: i64,
    /// Start time, as RFC 3339 or Unix seconds. Default: now.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    start: Option<Timestamp>,
    /// Name of the author.
    #[arg(long, value_name = "NAME", env = "USER", default_value = "flotilla-ctl")]
    author: String,
    /// Create the silence although only external Alertmanagers notify, for which it has no effect.
    #[arg(long)]
    built_in: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Silence {
    id: String,
    status: Status,
    matchers: Vec<MatcherSpec>,
    starts_at: String,
    ends_at: String,
    created_by: String,
    comment: String,
}

#[derive(Deserialize)]
struct Status {
    state: String,
}

pub(super) async fn run(args: &CtlArgs, SilenceArgs { workspace, command }: &SilenceArgs) -> Result<String, CtlError> {
    let caller = Caller::new(args)?;
    let (text, data) = match command {
        None => list(&caller, workspace, &[], false).await?,
        Some(SilenceCommand::List { matchers, expired }) => list(&caller, workspace, matchers, *expired).await?,
        Some(SilenceCommand::Add(silence)) => add(&caller, workspace, silence).await?,
        Some(SilenceCommand::Expire { id }) => expire(&caller, workspace, id).await?,
    };
    Ok(if args.json { data.to_string() } else { text })
}

async fn list(caller: &Caller, workspace: &str, matchers: &[String], expired: bool) -> Result<(String, Value), CtlError> {
    let mut query = parameters("filter", matchers)?;
    query.push(("expired", expired.to_string()));
    let data = get(caller, workspace, "silences", &query).await?;
    let silences: Vec<Silence> = decode(&data)?;
    if silences.is_empty() {
        return Ok(("no silences".to_owned(), data));
    }
    let rows = silences.into_iter().map(|Silence { id, status, matchers, starts_at, ends_at, created_by, comment }| {
        let matchers = matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        [id, status.state, starts_at, ends_at, created_by, matchers, comment].map(|cell| escaped(&cell)).to_vec()
    });
    Ok((table(&["ID", "STATE", "STARTS", "ENDS", "AUTHOR", "MATCHERS", "COMMENT"], rows), data))
}

async fn add(caller: &Caller, workspace: &str, silence: &AddArgs) -> Result<(String, Value), CtlError> {
    let matchers = parse_matchers(&silence.matchers)?;
    let equalities = || matchers.iter().filter(|matcher| matcher.is_equal && !matcher.is_regex);
    if let Some(MatcherSpec { name, .. }) = equalities().find(|a| equalities().any(|b| a.name == b.name && a.value != b.value)) {
        return Err(CtlError::Refused(format!("no alert has two values of {name}; to match either, write '{name}=~\"a|b\"'")));
    }
    // The syntax of Alertmanager makes these characters part of the value, so the silence would match nothing.
    let is_bare = |value: &str| silence.matchers.iter().all(|typed| !typed.contains(&format!("\"{value}\"")));
    if let Some(matcher) = matchers.iter().find(|matcher| matcher.value.starts_with(['=', '\'']) && is_bare(&matcher.value)) {
        return Err(CtlError::Refused(format!("this would silence {matcher}; write one = and put the value in double quotes")));
    }
    let start_ms = silence.start.unwrap_or_else(|| SystemClock::default().now_ms());
    let end_ms = start_ms.saturating_add(silence.duration);
    if silence.duration == 0 || end_ms > TIME_MAX {
        return Err(CtlError::Refused(
            "the silence must end after its start and by the year 9999; check --start and --duration".to_owned(),
        ));
    }
    let view = CallerView::read(caller, workspace).await;
    if let Some(external) = view.external_alertmanagers() {
        let cause = format!("the alerts of this workspace go to {external}, which does not know this silence; create it there with amtool");
        if view.has_only_external_alertmanagers() && !silence.built_in {
            return Err(CtlError::Refused(format!("{cause}, or pass --built-in to create it here without an effect")));
        }
        writeln!(std::io::stderr().lock(), "warning: {cause}")?;
    }
    let (start, end) = (format_time(start_ms), format_time(end_ms));
    let body = json!({"matchers": matchers, "startsAt": start, "endsAt": end, "createdBy": silence.author, "comment": silence.comment});
    let path = route(workspace, "silences");
    let data = read_body(&path, &caller.send_json(Method::POST, &path, &body).await?)?;
    let id = escaped(&field::<String>(&data, "silenceID")?);
    // The silence exists, even if the caller may not list alerts.
    let alerts = get(caller, workspace, "alerts", &parameters("filter", &silence.matchers)?).await;
    let count = alerts.ok().and_then(|alerts| alerts.as_array().map(Vec::len));
    let matched = count.map(|count| format!("; it matches {count} firing alert{}", if count == 1 { "" } else { "s" }));
    Ok((format!("created silence {id} until {end}{}", matched.unwrap_or_default()), data))
}

async fn expire(caller: &Caller, workspace: &str, id: &str) -> Result<(String, Value), CtlError> {
    let url = format!("{}/{}", caller.url, route(workspace, &format!("silence/{}", escape(id))));
    let response = caller.client.ask(Method::DELETE, &url, &[], &caller.credentials).await?;
    if response.status().is_success() && response.body().is_empty() {
        return Ok((format!("expired silence {id}"), json!({"silenceID": id})));
    }
    read_body(&url, &response).and(Err(CtlError::Response("it is not that of an Alertmanager; check --url".to_owned())))
}
