//! Clients for an API server. Credentials come only from what the configuration names, never from `KUBECONFIG` or `~/.kube`.

use super::KubernetesError;
use super::watch::READ_TIMEOUT;
use axum::http::header::{AUTHORIZATION, USER_AGENT};
use axum::http::{HeaderName, HeaderValue, Request, Uri};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_config::TlsVersion;
use kube::config::{Cluster, Context, Kubeconfig, KubeconfigError, NamedAuthInfo, NamedCluster, NamedContext};
use kube::{Client, Config};
use scrape_config::discovery::KubernetesApi;
use scrape_config::http::{Authentication, HttpClient, Value};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Watches that start within this time share a client, and so run a credential plugin once.
const REUSE: Duration = Duration::from_millis(500);
/// The shortest time between two requests of a watch. The library resumes without delay, even if the server ends each response at once.
const RESUME_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the clients for one API server.
pub(super) struct Connection {
    api: KubernetesApi,
    latest: Mutex<Option<(Instant, Result<Client, KubernetesError>)>>,
}

impl Connection {
    pub(super) fn new(api: KubernetesApi) -> Self {
        Self { api, latest: Mutex::new(None) }
    }

    /// Returns a client with the current content of the files.
    pub(super) async fn client(&self) -> Result<Client, KubernetesError> {
        let mut latest = self.latest.lock().await;
        if let Some((_, client)) = latest.as_ref().filter(|(built, _)| built.elapsed() < REUSE) {
            return client.clone();
        }
        let api = self.api.clone();
        let client = base::task::blocking(move || build(&api)).await.map_err(KubernetesError::client)?;
        *latest = Some((Instant::now(), client.clone()));
        client
    }

    /// Returns a client for the requests of one watch, which follow each other.
    pub(super) async fn client_for_watch(self: &Arc<Self>) -> Result<Client, KubernetesError> {
        let (connection, first) = (Arc::clone(self), self.client().await?);
        let mut previous: Option<Instant> = None;
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let is_watch = request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "watch=true"));
            let resume_at = previous.filter(|_| is_watch).map(|time| Instant::now().max(time + RESUME_INTERVAL));
            previous = is_watch.then(|| resume_at.unwrap_or_else(Instant::now));
            let (connection, mut client) = (Arc::clone(&connection), first.clone());
            Box::pin(async move {
                if let Some(time) = resume_at {
                    tokio::time::sleep_until(time).await;
                    // The library itself reads the token file of a service account or a kubeconfig again.
                    if matches!(connection.api, KubernetesApi::Server { .. }) {
                        client = connection.client().await.unwrap_or(client);
                    }
                }
                client.send(request).await
            })
        });
        Ok(Client::new(service, ""))
    }
}

/// Blocks, because it reads files and may run a credential plugin.
fn build(api: &KubernetesApi) -> Result<Client, KubernetesError> {
    let mut config = match api {
        KubernetesApi::InCluster => Config::incluster()
            .map_err(|error| KubernetesError::client(format!("this node has no service account of a Kubernetes pod: {error}")))?,
        KubernetesApi::Kubeconfig(path) => from_file(path)?,
        KubernetesApi::Server { url, http } => from_settings(url, http)?,
    };
    // The library would retry for minutes without reporting the error.
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(READ_TIMEOUT);
    config.reset_reader_on_write = true;
    config.headers.push((USER_AGENT, HeaderValue::from_static(base::client::AGENT)));
    Client::try_from(config).map_err(|error| match error {
        kube::Error::Auth(error) => KubernetesError::from_auth(&error),
        error => KubernetesError::client(error),
    })
}

fn from_file(path: &Path) -> Result<Config, KubernetesError> {
    let kubeconfig = Kubeconfig::read_from(path).map_err(|error| match error {
        // The parser's message quotes the file.
        KubeconfigError::Parse(_) => KubernetesError::client(format!("{} is not a valid kubeconfig", path.display())),
        error => KubernetesError::client(error),
    })?;
    let context = kubeconfig.contexts.iter().find(|named| Some(&named.name) == kubeconfig.current_context.as_ref());
    let cluster = context.and_then(|named| named.context.as_ref()).map(|context| &context.cluster);
    let mut clusters = kubeconfig.clusters.iter().filter(|named| Some(&named.name) == cluster).filter_map(|named| named.cluster.as_ref());
    if clusters.any(|cluster| cluster.proxy_url.as_ref().is_some_and(|url| !url.is_empty())) {
        return Err(KubernetesError::Unsupported { setting: "proxy-url" });
    }
    load(kubeconfig)
}

fn load(kubeconfig: Kubeconfig) -> Result<Config, KubernetesError> {
    let mut config = Config::try_from(kubeconfig).map_err(KubernetesError::client)?;
    // The library takes it from HTTPS_PROXY.
    config.proxy_url = None;
    Ok(config)
}

/// Expresses `api_server` and its HTTP settings as a kubeconfig.
fn from_settings(url: &str, http: &HttpClient) -> Result<Config, KubernetesError> {
    let tls = &http.tls;
    let unsupported = [
        (http.proxy.is_some(), "a proxy"),
        (matches!(http.authentication, Some(Authentication::OAuth2(_))), "oauth2"),
        (tls.min_version.is_some_and(|version| version > TlsVersion::V1_2), "tls_config.min_version TLS13"),
        (tls.max_version.is_some_and(|version| version < TlsVersion::V1_3), "tls_config.max_version below TLS13"),
    ];
    if let Some((_, setting)) = unsupported.into_iter().find(|(is_set, _)| *is_set) {
        return Err(KubernetesError::Unsupported { setting });
    }
    let encoded = |value: &Option<Value>| value.as_ref().map(|value| read(value).map(|text| BASE64_STANDARD.encode(text))).transpose();
    // As in Prometheus, a host and port without a scheme mean HTTP.
    let server = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    if !server.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https"))) {
        return Err(KubernetesError::client("api_server is not an http or https URL"));
    }
    let cluster = Cluster {
        server: Some(server),
        insecure_skip_tls_verify: Some(tls.insecure_skip_verify),
        certificate_authority_data: encoded(&tls.ca)?,
        tls_server_name: Some(tls.server_name.clone()).filter(|name| !name.is_empty()),
        ..Cluster::default()
    };
    let context = Context { user: Some(String::new()), ..Context::default() };
    let mut config = load(Kubeconfig {
        clusters: vec![NamedCluster { cluster: Some(cluster), ..NamedCluster::default() }],
        auth_infos: vec![NamedAuthInfo { auth_info: Some(Default::default()), ..NamedAuthInfo::default() }],
        contexts: vec![NamedContext { context: Some(context), ..NamedContext::default() }],
        current_context: Some(String::new()),
        ..Kubeconfig::default()
    })?;
    config.auth_info.client_certificate_data = encoded(&tls.cert)?;
    config.auth_info.client_key_data = encoded(&tls.key)?.map(Into::into);
    add_headers(&mut config, http)?;
    Ok(config)
}

fn add_headers(config: &mut Config, http: &HttpClient) -> Result<(), KubernetesError> {
    let authorization = match &http.authentication {
        Some(Authentication::Header { scheme, credentials }) => Some(format!("{scheme} {}", read(credentials)?.trim())),
        Some(Authentication::Basic { username, password }) => {
            Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", read(username)?.trim(), read(password)?.trim()))))
        }
        Some(Authentication::OAuth2(_)) | None => None,
    };
    let mut add = |name: &str, text: &str| -> Result<(), KubernetesError> {
        let invalid = || KubernetesError::client(format!("the header {name} is not valid"));
        let mut value = HeaderValue::from_str(text.trim()).map_err(|_| invalid())?;
        value.set_sensitive(true);
        config.headers.push((HeaderName::try_from(name).map_err(|_| invalid())?, value));
        Ok(())
    };
    if let Some(text) = authorization {
        add(AUTHORIZATION.as_str(), &text)?;
    }
    http.headers.iter().try_for_each(|(name, value)| add(name, &read(value)?))
}

fn read(value: &Value) -> Result<String, KubernetesError> {
    match value {
        Value::Inline(text) => Ok(text.expose().to_owned()),
        Value::File(path) => {
            std::fs::read_to_string(path).map_err(|error| KubernetesError::client(format!("cannot read {}: {error}", path.display())))
        }
    }
}
