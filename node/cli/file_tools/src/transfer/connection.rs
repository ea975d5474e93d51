//! The flags that say where a cluster is and who connects to it.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use base::client::{Credentials, Trust, escape};
use clap::Args;
use reqwest::Url;
use reqwest::header::HeaderMap;

use super::{Progress, Server, TransferError};

/// The cluster, the workspace and the credentials.
#[derive(Debug, Args)]
pub(crate) struct ConnectionArgs {
    /// URL of any node of the cluster, or its HOST:PORT for HTTP.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:9480", env = "FLOTILLA_URL", value_parser = parse_server)]
    url: Url,
    /// Workspace ID. Default: the workspace of the token, or `default`.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    workspace: Option<String>,
    /// Access key and secret. Default: FLOTILLA_USER, unless --token is given.
    #[arg(long, value_name = "KEY:SECRET")]
    user: Option<String>,
    /// API token. Default: FLOTILLA_TOKEN, unless --user or FLOTILLA_USER is given.
    #[arg(long, value_name = "TOKEN", conflicts_with = "user")]
    token: Option<String>,
    #[command(flatten)]
    trust: TrustArgs,
    /// How long to retry a request while a server is unavailable or busy.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = model::time::parse_duration)]
    retry_for: i64,
}

impl ConnectionArgs {
    /// Returns the workspace's API. Paths are relative to `api/v1/`.
    pub(crate) fn server(&self, progress: &Progress) -> Result<Server, TransferError> {
        let workspace = self.workspace.as_ref().map_or(String::new(), |id| format!("/workspaces/{}", escape(id)));
        self.server_at(&format!("{workspace}/api/v1/"), progress)
    }

    /// Returns the API of the cluster as a whole. Paths are relative to `cluster/`.
    pub(crate) fn cluster(&self, progress: &Progress) -> Result<Server, TransferError> {
        self.server_at("/cluster/", progress)
    }

    fn server_at(&self, path: &str, progress: &Progress) -> Result<Server, TransferError> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        let credentials = credentials(self.user.as_deref(), self.token.as_deref(), |name| std::env::var_os(name));
        Server::new(url, &self.trust.trust(), &credentials, HeaderMap::new(), self.retry_for(), progress)
    }

    pub(crate) fn retry_for(&self) -> Duration {
        Duration::from_millis(self.retry_for.unsigned_abs())
    }
}

/// Why a text is not the URL of a server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("it must start with http:// or https://")]
    Scheme,
    #[error(transparent)]
    Syntax(#[from] url::ParseError),
}

pub(crate) fn parse_url(text: &str) -> Result<Url, UrlError> {
    if text.starts_with("http://") || text.starts_with("https://") { Ok(Url::parse(text)?) } else { Err(UrlError::Scheme) }
}

/// As [`parse_url`], but also takes `HOST:PORT`.
pub(crate) fn parse_server(text: &str) -> Result<Url, UrlError> {
    parse_url(&with_scheme(text))
}

/// Puts `http://` before an address that has no scheme.
#[must_use]
pub fn with_scheme(text: &str) -> String {
    if text.is_empty() || text.contains("://") { text.to_owned() } else { format!("http://{text}") }
}

/// Returns the credentials of the flags `--user` and `--token`, or else those of the environment `variable`s.
///
/// A flag of one kind takes precedence over a variable of the other.
pub fn credentials(user: Option<&str>, token: Option<&str>, variable: impl Fn(&str) -> Option<OsString>) -> Credentials {
    let variable = |name| variable(name).and_then(|value| value.into_string().ok());
    let given = match (user, token) {
        (None, None) => (variable("FLOTILLA_USER"), variable("FLOTILLA_TOKEN")),
        _ => (user.map(str::to_owned), token.map(str::to_owned)),
    };
    match given {
        (Some(user), _) => Credentials::Basic(user),
        (None, Some(token)) => Credentials::Bearer(token),
        (None, None) => Credentials::None,
    }
}

/// The TLS flags of a client.
#[derive(Debug, Clone, Default, Args)]
pub struct TrustArgs {
    /// PEM file with the CAs that verify the server. Default: the system's CAs.
    #[arg(long = "ca", value_name = "FILE", env = "FLOTILLA_CA", global = true)]
    pub ca: Option<PathBuf>,
    /// PEM file with the client certificate.
    #[arg(long = "cert", value_name = "FILE", env = "FLOTILLA_CERT", global = true, requires = "key")]
    pub cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    #[arg(long = "key", value_name = "FILE", env = "FLOTILLA_KEY", global = true, requires = "cert")]
    pub key: Option<PathBuf>,
}

impl TrustArgs {
    /// Returns the settings for a client.
    #[must_use]
    pub fn trust(&self) -> Trust {
        Trust { ca_file: self.ca.clone(), certificate: self.cert.clone().zip(self.key.clone()) }
    }
}
