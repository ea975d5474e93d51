//! Takes over from a Prometheus: applies its retention and out-of-order window, and imports its data directory without changing it.
//!
//! The head, which is in the write-ahead log, comes first, and the rules of the workspace wait for it. The blocks follow.
//! `flotilla tool import` does the import in a child process, through a listener on the loopback interface that exists only meanwhile.

mod imported;

use api::ApiHandle;
use api::admin::health::report_import;
use api::server::router::{self, Shared};
use api::server::serve::{ServeLimits, serve};
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header::AUTHORIZATION};
use axum::middleware::map_request;
use base::config::{Address, Replacement};
use base::host::{Host, System};
use cluster::meta_client::{MetaError, propose};
use imported::{DirectoryPart, ImportOutcome, Imported};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use std::future;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;

/// The exit status of an import that has skipped damaged or refused samples.
const EXIT_INCOMPLETE: i32 = 3;
const IMPORTING: &str = "the samples of Prometheus are being imported, so queries may lack history";
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
enum TakeoverError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the storage settings were not applied: {0}")]
    Meta(#[from] MetaError),
    #[error("the storage settings were not applied: {reason}")]
    Refused { reason: String },
    #[error("the import has ended with {status}")]
    Import { status: ExitStatus },
    #[error("samples were damaged or refused; delete {} to import again, or move the files of Prometheus away to accept the loss", record.display())]
    Incomplete { record: PathBuf },
}

/// A child process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(super) async fn run(node: Arc<ApiHandle>, shared: Shared, replacement: Replacement) {
    let result = Box::pin(take_over(&node, shared, &replacement)).await;
    node.rules().release_rules();
    let warning =
        result.err().map(|error| format!("the history of Prometheus may be incomplete: {error}; see the log, and restart the node"));
    warning.iter().for_each(|warning| tracing::error!("{warning}"));
    report_import(&node, warning);
}

async fn take_over(node: &Arc<ApiHandle>, shared: Shared, replacement: &Replacement) -> Result<(), TakeoverError> {
    let path = &replacement.tsdb_path;
    let mut imported = Imported::read(path, &node.cluster().config().node.data)?;
    let is_head_new = imported.is_due(DirectoryPart::Head);
    if !is_head_new {
        node.rules().release_rules();
    }
    report_import(node, (is_head_new || imported.is_due(DirectoryPart::Blocks)).then(|| IMPORTING.to_owned()));
    let id = &node.cluster().config().scrape.workspace;
    let (workspace, now_ms) = loop {
        match node.cluster().meta().workspace(id).zip(node.cluster().time().now().ok()).filter(|_| api::health::missing(node).is_none()) {
            Some(found) => break found,
            None => tokio::time::sleep(PAUSE).await,
        }
    };
    let limits = &workspace.record.limits;
    let retention_ms = replacement.retention_ms.unwrap_or(limits.retention_ms);
    // The node's own scrapes can arrive out of order after an outage, so the file only extends the default window.
    let default_window_ms = model::time::millis(node.cluster().config().limits.out_of_order_window);
    let window_ms = replacement.out_of_order_window_ms.map_or(limits.out_of_order_window_ms, |ms| ms.max(default_window_ms));
    if retention_ms != limits.retention_ms || window_ms != limits.out_of_order_window_ms {
        let command = ServiceCommand::Configure {
            retention_ms: Some(retention_ms),
            out_of_order_window_ms: Some(window_ms),
            late_window_ms: None,
            rule_query_offset_s: None,
            label_set_limits: None,
        };
        configure(node, id, command, now_ms).await?;
    }
    imported.set_retention(retention_ms);
    let due: Vec<_> = [DirectoryPart::Head, DirectoryPart::Blocks].into_iter().filter(|part| imported.is_due(*part)).collect();
    let mut result = Ok(());
    for part in &due {
        report_import(node, Some(IMPORTING.to_owned()));
        tracing::info!(path = %path.display(), "importing {part} of Prometheus");
        // A part that fails does not keep the other from being imported.
        let recorded = import(node, shared.clone(), path, *part).await.and_then(|outcome| Ok(imported.record(*part, outcome)?));
        result = result.and(recorded);
        node.rules().release_rules();
    }
    result?;
    if !due.is_empty() {
        tracing::info!("the import has ended; the files of Prometheus are unchanged, and are no longer read");
    }
    if imported.has_loss() { Err(TakeoverError::Incomplete { record: imported.into_path() }) } else { Ok(()) }
}

async fn configure(node: &ApiHandle, id: &str, command: ServiceCommand, now_ms: i64) -> Result<(), TakeoverError> {
    match propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await? {
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(TakeoverError::Refused { reason }),
        _ => Ok(()),
    }
}

async fn import(node: &Arc<ApiHandle>, shared: Shared, path: &Path, part: DirectoryPart) -> Result<ImportOutcome, TakeoverError> {
    let (config, listener) = (node.cluster().config(), System.bind(&Address::new("127.0.0.1", 0)).await?);
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["tool", "import", "--no-external-labels", "--concurrency=1", "--retry-for=5m", "--workspace", &config.scrape.workspace]);
    command.args(["--takeover", "--skip-damaged", "--only", part.name()]);
    // The root file system of a container is often read-only.
    command.arg("--tmp-dir").arg(&config.node.data);
    command.arg(format!("--url=http://{}", listener.local_addr()?)).arg("--state-dir").arg(&config.node.data).arg("--").arg(path);
    let mut routes = router::build(shared);
    if !node.gate().is_on() {
        let token = cluster::identity::random_hex();
        routes = require_token(routes, &token);
        command.env_remove("FLOTILLA_USER").env("FLOTILLA_TOKEN", token);
    } else if let Some(root) = &config.auth.root {
        command.env("FLOTILLA_USER", format!("{}:{}", root.access_key, root.secret_key.expose()));
    }
    let (output, writer) = io::pipe()?;
    let mut child = Running(command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?);
    // The command holds the writing ends of the pipe.
    drop(command);
    let log = base::task::blocking(move || BufReader::new(output).lines().map_while(Result::ok).for_each(|line| log_line(&line)));
    tokio::select! {
        _ = serve(listener, None, routes, ServeLimits::default(), future::pending()) => {}
        _ = log => {}
    }
    match child.0.wait()? {
        status if status.success() => Ok(ImportOutcome::Complete),
        status if status.code() == Some(EXIT_INCOMPLETE) => Ok(ImportOutcome::Incomplete),
        status => Err(TakeoverError::Import { status }),
    }
}

/// Keeps other local processes from the listener of the import, which accepts all changes and asks for no client certificate.
fn require_token(routes: Router, token: &str) -> Router {
    let expected = format!("Bearer {token}");
    routes.layer(map_request(move |request: Request| {
        let has_token = request.headers().get(AUTHORIZATION).is_some_and(|given| given.as_bytes().ct_eq(expected.as_bytes()).into());
        future::ready(if has_token { Ok(request) } else { Err(StatusCode::UNAUTHORIZED) })
    }))
}

/// What the import has left behind must also appear in a log without information.
fn log_line(line: &str) {
    if ["warning", "Left behind", "for example", "flotilla:"].iter().any(|start| line.trim_start().starts_with(start)) {
        tracing::warn!("import: {line}");
    } else {
        tracing::info!("import: {line}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use tower::ServiceExt;

    #[tokio::test]
    async fn the_listener_of_the_import_needs_its_token() {
        let routes = require_token(Router::new().route("/", axum::routing::get(async || "served")), "sesame");
        for (credentials, status) in [(None, 401), (Some("Bearer sesam"), 401), (Some("Bearer sesame"), 200)] {
            let mut request = Request::new(Body::empty());
            if let Some(credentials) = credentials {
                request.headers_mut().insert(AUTHORIZATION, credentials.parse().unwrap());
            }
            assert_eq!(routes.clone().oneshot(request).await.unwrap().status().as_u16(), status);
        }
    }
}
