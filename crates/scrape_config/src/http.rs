//! The settings of an HTTP client. Files are named here, and read when a request needs them.

use http_config::{Secret, TlsVersion};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A credential or certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Value {
    /// The text itself.
    Inline(Secret),
    /// The absolute path of a file with the text.
    File(PathBuf),
}

/// How a client connects and authenticates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpClient {
    /// The credentials.
    pub authentication: Option<Authentication>,
    /// `tls_config`.
    pub tls: Tls,
    /// The proxy.
    pub proxy: Option<Proxy>,
    /// `follow_redirects`.
    pub follow_redirects: bool,
    /// `enable_http2`.
    pub enable_http2: bool,
    /// `http_headers`. A name may occur several times.
    pub headers: Vec<(String, Value)>,
}

impl Default for HttpClient {
    fn default() -> Self {
        Self { authentication: None, tls: Tls::default(), proxy: None, follow_redirects: true, enable_http2: true, headers: Vec::new() }
    }
}

/// The credentials of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Authentication {
    /// `basic_auth`.
    Basic {
        /// The user name.
        username: Value,
        /// The password.
        password: Value,
    },
    /// `authorization` or `bearer_token`.
    Header {
        /// The scheme, such as `Bearer`.
        scheme: String,
        /// What follows the scheme.
        credentials: Value,
    },
    /// `oauth2`.
    OAuth2(Box<OAuth2>),
}

/// The client credentials grant of OAuth 2.0.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OAuth2 {
    /// `client_id`.
    pub client_id: String,
    /// `client_secret`.
    pub client_secret: Value,
    /// `scopes`.
    pub scopes: Vec<String>,
    /// `token_url`.
    pub token_url: Secret,
    /// `endpoint_params`.
    pub endpoint_params: Vec<(String, Secret)>,
    /// The TLS settings for the token endpoint.
    pub tls: Tls,
    /// The proxy for the token endpoint.
    pub proxy: Option<Proxy>,
}

/// `tls_config`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Tls {
    /// The CA certificates, which replace those of the system.
    pub ca: Option<Value>,
    /// The client certificate.
    pub cert: Option<Value>,
    /// The key of the client certificate.
    pub key: Option<Value>,
    /// The name that is sent and verified instead of the host, or empty.
    pub server_name: String,
    /// Whether any server certificate is accepted.
    pub insecure_skip_verify: bool,
    /// The oldest accepted version.
    pub min_version: Option<TlsVersion>,
    /// The newest accepted version.
    pub max_version: Option<TlsVersion>,
}

/// An HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proxy {
    /// `proxy_url`, or `None` for `proxy_from_environment`.
    pub url: Option<Secret>,
    /// `no_proxy`.
    pub no_proxy: String,
    /// `proxy_connect_header`.
    pub connect_headers: Vec<(String, Secret)>,
}
