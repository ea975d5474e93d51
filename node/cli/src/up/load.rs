//! Loads rule files and an Alertmanager configuration into the workspace `default` of a local cluster.

use super::plan::{Node, tls_folder};
use super::{UpError, say};
use crate::args::UpArgs;
use crate::ctl::rules::{in_file, namespace_path, read_files};
use crate::ctl::{Caller, CtlError, read};
use axum::http::{Method, StatusCode};
use base::client::{Credentials, Trust};
use base::config::Config;
use bytes::Bytes;
use clap::Args;
use model::WorkspaceId;
use rule_definitions::definition;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// How long an upload is repeated while the cluster is unavailable.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// The files that `flotilla up` loads.
#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Rule file to load into the workspace `default`, as the namespace with the file's name. Can be repeated.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub rules: Vec<PathBuf>,
    /// alertmanager.yml to load into the workspace `default`, with the template files that it names.
    #[arg(long, value_name = "FILE")]
    pub alertmanager_config: Option<PathBuf>,
}

#[derive(Debug)]
struct Upload {
    file: PathBuf,
    method: Method,
    path: String,
    body: Bytes,
}

/// Files that have been read, and wait for the cluster.
#[derive(Debug)]
pub(super) struct Uploads {
    uploads: Vec<Upload>,
    credentials: Credentials,
    trust: Trust,
}

impl Uploads {
    /// Reads the files and validates the rules, so that their errors show before any node starts.
    pub(super) fn read(args: &UpArgs, config: &Config) -> Result<Self, UpError> {
        let mut uploads = Vec::new();
        for file in read_files(&args.load.rules, None)? {
            definition::parse_bytes(&file.content, config.query.parser_options()).map_err(|error| in_file(&file.path, error))?;
            let path = namespace_path(WorkspaceId::DEFAULT, &file.namespace);
            uploads.push(Upload { file: file.path, method: Method::PUT, path, body: file.content });
        }
        if let Some(file) = &args.load.alertmanager_config {
            let body = crate::ctl::alertmanager::read_definition(file, &[])?.into();
            let path = format!("workspaces/{}/mimir/api/v1/alerts", WorkspaceId::DEFAULT);
            uploads.push(Upload { file: file.clone(), method: Method::POST, path, body });
        }
        let root = config.auth.root.as_ref().map(|root| Credentials::Basic(format!("{}:{}", root.access_key, root.secret_key.expose())));
        let trust = if args.tls { super::tls::admin_trust(&tls_folder(args)) } else { Trust::default() };
        Ok(Self { uploads, credentials: root.unwrap_or_default(), trust })
    }

    /// Sends the files to a node that is ready.
    pub(super) async fn send(self, node: &Node) -> Result<(), CtlError> {
        if self.uploads.is_empty() {
            return Ok(());
        }
        let caller = Caller::of(&super::urls(std::slice::from_ref(node)), &self.trust, self.credentials, TIMEOUT)?;
        for Upload { file, method, path, body } in self.uploads {
            let deadline = Instant::now() + TIMEOUT;
            let response = loop {
                let response = caller.send_yaml(method.clone(), &path, body.clone()).await;
                if response.as_ref().is_ok_and(|response| response.status() != StatusCode::SERVICE_UNAVAILABLE) || Instant::now() > deadline
                {
                    break response;
                }
                tokio::time::sleep(PAUSE).await;
            };
            response.and_then(|response| read(&response)).map_err(|error| in_file(&file, error))?;
            say(format_args!("loaded {}", file.display()));
        }
        Ok(())
    }
}
