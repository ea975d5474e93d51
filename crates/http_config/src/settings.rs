//! The settings of a client, once they are read.

use crate::Secret;
use std::sync::Arc;

/// How an HTTP client connects and authenticates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    /// The credentials.
    pub authentication: Authentication,
    /// The settings of `https` connections.
    pub tls: TlsConfig,
    /// Whether redirects are followed.
    pub follow_redirects: bool,
    /// Whether HTTP/2 is offered in the TLS handshake.
    pub enable_http2: bool,
    /// Additional headers. A name may occur several times.
    pub headers: Vec<(String, Secret)>,
}

/// The credentials of an HTTP client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// No credentials.
    None,
    /// The value of the `Authorization` header.
    Header(Secret),
    /// A token from an OAuth 2.0 server.
    OAuth2(Arc<OAuth2>),
}

/// The client credentials grant of OAuth 2.0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OAuth2 {
    /// The ID of the client.
    pub client_id: String,
    /// The secret of the client.
    pub client_secret: Secret,
    /// The requested scopes.
    pub scopes: Vec<String>,
    /// The token endpoint.
    pub token_url: Secret,
    /// Additional parameters of the token request.
    pub endpoint_params: Vec<(String, Secret)>,
    /// The settings of connections to the token endpoint.
    pub tls: TlsConfig,
}

/// The settings of a TLS client. Empty text means that a setting is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TlsConfig {
    /// The CA certificates, as PEM. They replace those of the system.
    pub ca: Arc<str>,
    /// The client certificate and its intermediates, as PEM.
    pub cert: Arc<str>,
    /// The key of the client certificate, as PEM.
    pub key: Secret,
    /// The name that is sent and verified instead of the host.
    pub server_name: String,
    /// Whether any server certificate is accepted.
    pub insecure_skip_verify: bool,
    /// The oldest accepted version.
    pub min_version: Option<TlsVersion>,
    /// The newest accepted version.
    pub max_version: Option<TlsVersion>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum TlsVersion {
    /// TLS 1.0, which is never negotiated.
    V1_0,
    /// TLS 1.1, which is never negotiated.
    V1_1,
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            authentication: Authentication::None,
            tls: TlsConfig::default(),
            follow_redirects: true,
            enable_http2: true,
            headers: Vec::new(),
        }
    }
}
