//! Takes over from a Prometheus: applies its retention, and imports the blocks in its data directory without changing them.
//!
//! `flotilla tool import` does the import in a child process, through a listener on the loopback interface that exists only meanwhile.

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
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, future};
use subtle::ConstantTimeEq;

/// Has the retention at the last import in milliseconds, and then the blocks that were imported. It is in the node's data directory.
const IMPORTED: &str = "imported-blocks";
/// The last line of that file after an import that has ended with [`EXIT_INCOMPLETE`].
const INCOMPLETE: &str = "incomplete";
/// The exit status of an import that has skipped damaged or refused samples.
const EXIT_INCOMPLETE: i32 = 3;
const IMPORTING: &str = "the blocks of Prometheus are being imported, so queries may lack history";
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
enum TakeoverError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the retention was not applied: {0}")]
    Meta(#[from] MetaError),
    #[error("the retention was not applied: {reason}")]
    Refused { reason: String },
    #[error("the import has ended with {status}")]
    Import { status: ExitStatus },
    #[error("samples were damaged or refused; delete {} to import again, or move the blocks away to accept the loss", record.display())]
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
    let warning =
        result.err().map(|error| format!("the history of Prometheus may be incomplete: {error}; see the log, and restart the node"));
    warning.iter().for_each(|warning| tracing::error!("{warning}"));
    report_import(&node, warning);
}

async fn take_over(node: &Arc<ApiHandle>, shared: Shared, replacement: &Replacement) -> Result<(), TakeoverError> {
    let (path, record) = (replacement.tsdb_path.clone(), node.cluster().config().node.data.join(IMPORTED));
    let (blocks, imported) = (blocks(&path)?, fs::read_to_string(&record).unwrap_or_default());
    let has_new_block = blocks.iter().any(|block| !imported.lines().any(|line| line == block));
    report_import(node, has_new_block.then(|| IMPORTING.to_owned()));
    let id = &node.cluster().config().scrape.workspace;
    let (workspace, now_ms) = loop {
        match node.cluster().meta().workspace(id).zip(node.cluster().time().now().ok()).filter(|_| api::health::missing(node).is_none()) {
            Some(found) => break found,
            None => tokio::time::sleep(PAUSE).await,
        }
    };
    let retention_ms = replacement.retention_ms.unwrap_or(workspace.record.limits.retention_ms);
    if retention_ms != workspace.record.limits.retention_ms {
        set_retention(node, id, retention_ms, now_ms).await?;
    }
    // A shorter retention may have refused samples.
    let is_raised = imported.lines().next().and_then(|line| line.parse().ok()).is_some_and(|ms: i64| ms < retention_ms);
    let mut is_complete = !imported.ends_with(INCOMPLETE) || !blocks.iter().any(|name| file_tools::is_ulid(name));
    if has_new_block || is_raised && !blocks.is_empty() {
        report_import(node, Some(IMPORTING.to_owned()));
        tracing::info!(path = %path.display(), "importing the blocks of Prometheus");
        is_complete = import(node, shared, &path).await?;
        let lines = Vec::from_iter(blocks.iter().map(String::as_str).chain((!is_complete).then_some(INCOMPLETE)));
        fs::write(&record, format!("{retention_ms}\n{}", lines.join("\n")))?;
        tracing::info!("the import has ended; the files of Prometheus are unchanged, and are no longer read");
    }
    if is_complete { Ok(()) } else { Err(TakeoverError::Incomplete { record }) }
}

/// Returns the names of the blocks, and `wal` if there is a write-ahead log, of which the import reports the time range.
fn blocks(path: &Path) -> io::Result<BTreeSet<String>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let has_samples =
        |log: &Path| fs::read_dir(log).into_iter().flatten().flatten().any(|file| file.metadata().is_ok_and(|one| one.len() > 0));
    let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(|name| file_tools::is_ulid(name) || name == "wal" && has_samples(&path.join(name))).collect())
}

async fn set_retention(node: &ApiHandle, id: &str, retention_ms: i64, now_ms: i64) -> Result<(), TakeoverError> {
    let command = ServiceCommand::Configure {
        retention_ms: Some(retention_ms),
        out_of_order_window_ms: None,
        late_window_ms: None,
        rule_query_offset_s: None,
        label_set_limits: None,
    };
    match propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await? {
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(TakeoverError::Refused { reason }),
        _ => Ok(()),
    }
}

/// Returns whether no sample within the retention was damaged or refused.
async fn import(node: &Arc<ApiHandle>, shared: Shared, path: &Path) -> Result<bool, TakeoverError> {
    let (config, listener) = (node.cluster().config(), System.bind(&Address::new("127.0.0.1", 0)).await?);
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["tool", "import", "--no-external-labels", "--concurrency=1", "--retry-for=5m", "--workspace", &config.scrape.workspace]);
    command.args(["--takeover", "--skip-damaged"]);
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
        status if status.success() || status.code() == Some(EXIT_INCOMPLETE) => Ok(status.success()),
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
