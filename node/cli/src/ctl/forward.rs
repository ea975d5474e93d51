//! `flotilla ctl forward`: the remote write destinations of a workspace.

use super::alerts::show::{escaped, table};
use super::answer::{decode, field};
use super::rules::in_file;
use super::{Caller, CtlError, read, read_confirmed};
use crate::args::CtlArgs;
use ::forward::status::{DestinationStatus, Loss, Status};
use axum::http::Method;
use axum::http::header::CONTENT_TYPE;
use base::client::escape;
use bytes::Bytes;
use clap::{Args, Subcommand};
use model::time::{format_duration, format_time};
use serde_json::json;
use std::path::PathBuf;

/// Arguments of `flotilla ctl forward`.
#[derive(Debug, Args)]
pub struct ForwardArgs {
    /// Workspace ID.
    #[arg(long, short, value_name = "ID", default_value = "default", global = true)]
    workspace: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Replace the destinations. One that keeps its name keeps its position, and a new one starts now.
    Set {
        /// YAML with `remote_write`, and optionally `global.external_labels`, as in prometheus.yml.
        file: PathBuf,
    },
    /// Show the configuration, with its secrets hidden.
    Get,
    /// Remove the destinations, except those of prometheus.yml.
    Delete,
    /// Show the lag, the errors and the losses of each destination.
    Status,
    /// Send all samples from a time on. An earlier time sends history, and a later one skips a backlog.
    Seek {
        /// The destination.
        name: String,
        /// RFC 3339, Unix seconds, or `now`.
        time: String,
    },
    /// Stop sending to a destination. Its samples wait.
    Pause {
        /// The destination.
        name: String,
    },
    /// Continue where a paused destination stopped.
    Resume {
        /// The destination.
        name: String,
    },
}

/// Describes what the command would destroy.
pub(super) fn loss(ForwardArgs { workspace, command }: &ForwardArgs) -> Option<String> {
    match command {
        Command::Delete => Some(format!("The destinations of workspace {workspace} will be deleted. They will not get their backlog.")),
        Command::Seek { name, time } => Some(format!("Samples from before {time} that {name} has not got yet will not be sent.")),
        _ => None,
    }
}

pub(super) async fn run(args: &CtlArgs, ForwardArgs { workspace, command }: &ForwardArgs) -> Result<String, CtlError> {
    let (caller, path) = (Caller::new(args)?, format!("workspaces/{}/forwarding", escape(workspace)));
    let post = async |name: &str, verb: &str, query: &[(&str, String)]| {
        caller.ask_confirmed(Method::POST, &format!("{path}/destinations/{}/{verb}", escape(name)), query).await
    };
    let replace = async |method: Method, body: Vec<u8>| {
        let data = read_confirmed(&caller.send_yaml(method, &path, body.into()).await?)?;
        let names = field::<Vec<String>>(&data, "destinations")?.join(", ");
        Ok::<_, CtlError>((format!("destinations of workspace {workspace}: {}", if names.is_empty() { "none" } else { &names }), data))
    };
    let (text, data) = match command {
        Command::Set { file } => replace(Method::PUT, std::fs::read(file).map_err(|error| in_file(file, error))?).await?,
        Command::Delete => replace(Method::DELETE, Vec::new()).await?,
        Command::Get => {
            let response = caller.send_yaml(Method::GET, &path, Bytes::new()).await?;
            read(&response)?;
            if response.headers().get(CONTENT_TYPE).is_none_or(|kind| !kind.as_bytes().starts_with(b"application/yaml")) {
                return Err(CtlError::Response("it is not YAML; check --url".to_owned()));
            }
            let text = String::from_utf8_lossy(response.body());
            (text.trim_end().to_owned(), json!({"config": text}))
        }
        Command::Status => {
            let data = caller.ask_confirmed(Method::GET, &format!("{path}/status"), &[]).await?;
            (show(&decode(&data)?), data)
        }
        Command::Seek { name, time } => (format!("{name} continues from {time}"), post(name, "seek", &[("time", time.clone())]).await?),
        Command::Pause { name } => (format!("paused {name}"), post(name, "pause", &[]).await?),
        Command::Resume { name } => (format!("resumed {name}"), post(name, "resume", &[]).await?),
    };
    Ok(if args.json { data.to_string() } else { text })
}

fn show(Status { destinations }: &Status) -> String {
    if destinations.is_empty() {
        return "no destinations".to_owned();
    }
    let row = |one: &DestinationStatus| {
        let state = match one {
            DestinationStatus { is_paused: true, .. } => "paused",
            DestinationStatus { errors, .. } if errors.is_empty() => "running",
            _ => "failing",
        };
        let lag = one.lag_seconds.map_or_else(|| "unknown".to_owned(), |seconds| format_duration((seconds.round() * 1000.0) as i64));
        let [sent, refused, dropped] = [one.sent, one.refused, one.dropped].map(|count| count.to_string());
        vec![escaped(&one.name), state.to_owned(), lag, sent, refused, dropped, escaped(one.url.as_deref().unwrap_or("-"))]
    };
    let mut lines = vec![table(&["NAME", "STATE", "LAG", "SENT", "REFUSED", "DROPPED", "URL"], destinations.iter().map(row))];
    for DestinationStatus { name, errors, losses, repeats, note, .. } in destinations {
        lines.extend(note.iter().map(|note| escaped(&format!("{name} {note}"))));
        lines.extend(errors.iter().map(|error| escaped(&format!("{name} waits: {error}"))));
        for Loss { cause, first_ms, last_ms, samples, message, .. } in losses {
            let (first, last) = (format_time(*first_ms), format_time(*last_ms));
            let count = samples.map_or_else(|| "the samples".to_owned(), |count| format!("{count} sample(s)"));
            lines.push(escaped(format!("{name} missed {count} from {first} to {last} ({cause}) {message}").trim_end()));
        }
        for Loss { first_ms, last_ms, samples, .. } in repeats {
            let range = format!("from {} to {}", format_time(*first_ms), format_time(*last_ms));
            lines.push(escaped(&format!("{name} refused {} repeated sample(s) {range}; they count as sent", samples.unwrap_or(0))));
        }
    }
    lines.join("\n")
}
