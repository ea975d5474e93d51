//! Runs `flotilla tool` in a child process, against a listener on the loopback interface that exists only meanwhile.

use api::ApiHandle;
use api::server::router::{self, Shared};
use api::server::serve::{ServeLimits, serve};
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header::AUTHORIZATION};
use axum::middleware::map_request;
use base::config::Address;
use base::host::{Host, System};
use std::ffi::OsString;
use std::future;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use subtle::ConstantTimeEq;

/// A child process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs a tool on the workspace of `prometheus.yml`, and logs its output. Dropping the future kills it.
pub(super) async fn run(node: &ApiHandle, shared: &Shared, tool: &'static str, arguments: Vec<OsString>) -> io::Result<ExitStatus> {
    let config = node.cluster().config();
    let listener = System.bind(&Address::new("127.0.0.1", 0)).await?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["tool", tool, "--workspace", &config.scrape.workspace]);
    command.arg(format!("--url=http://{}", listener.local_addr()?)).args(arguments);
    let mut routes = router::build(shared.clone());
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
    let log = base::task::blocking(move || BufReader::new(output).lines().map_while(Result::ok).for_each(|line| log_line(tool, &line)));
    tokio::select! {
        _ = serve(listener, None, routes, ServeLimits::default(), future::pending()) => {}
        _ = log => {}
    }
    child.0.wait()
}

/// Keeps other local processes from the listener, which accepts all changes and asks for no client certificate.
fn require_token(routes: Router, token: &str) -> Router {
    let expected = format!("Bearer {token}");
    routes.layer(map_request(move |request: Request| {
        let has_token = request.headers().get(AUTHORIZATION).is_some_and(|given| given.as_bytes().ct_eq(expected.as_bytes()).into());
        future::ready(if has_token { Ok(request) } else { Err(StatusCode::UNAUTHORIZED) })
    }))
}

/// What the tool has left behind must also appear in a log without information.
fn log_line(tool: &str, line: &str) {
    if ["warning", "Left behind", "for example", "flotilla:"].iter().any(|start| line.trim_start().starts_with(start)) {
        tracing::warn!("{tool}: {line}");
    } else {
        tracing::info!("{tool}: {line}");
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
