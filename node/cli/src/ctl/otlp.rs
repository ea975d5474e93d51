//! `flotilla ctl otlp`: shows and sets how a workspace translates OpenTelemetry metrics.

use super::{Caller, CtlError, read_confirmed};
use axum::http::{Method, Request, header};
use base::client::{ClientError, escape};
use bytes::Bytes;
use clap::Args;
use serde_json::Value;
use std::path::PathBuf;

/// Arguments of `flotilla ctl otlp`.
#[derive(Debug, Args)]
pub struct OtlpArgs {
    /// Workspace ID.
    pub workspace: String,
    /// Replace the settings with those in a YAML file, written like the `otlp` section of prometheus.yml.
    #[arg(long, value_name = "FILE")]
    pub set: Option<PathBuf>,
}

pub(super) async fn ask(caller: &Caller, args: &OtlpArgs) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/otlp", escape(&args.workspace));
    let Some(file) = &args.set else { return caller.ask_confirmed(Method::GET, &path, &[]).await };
    let body = std::fs::read(file).map_err(|error| CtlError::Refused(format!("{}: {error}", file.display())))?;
    let mut request = Request::put(format!("{}/{path}", caller.url)).header(header::CONTENT_TYPE, "application/yaml");
    if let Some(value) = caller.credentials.header() {
        request = request.header(header::AUTHORIZATION, value);
    }
    read_confirmed(&caller.client.send(request.body(Bytes::from(body)).map_err(ClientError::from)?).await?)
}

/// The settings as YAML that can be set again.
pub(super) fn show(settings: &Value) -> String {
    let lines = settings.as_object().into_iter().flatten().map(|(name, value)| match value {
        Value::String(word) => format!("{name}: {word}"),
        other => format!("{name}: {other}"),
    });
    lines.collect::<Vec<_>>().join("\n")
}
