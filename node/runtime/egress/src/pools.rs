//! Pools of HTTP connections that a connector opens.

use crate::dial::{Dial, client_builder, dial};
use crate::{ConnectError, Connector, proxy, tls};
use axum::body::Body;
use axum::http::{Request, Response, Uri};
use base::config::ProxyConfig;
use base::reach::Zone;
use bytes::Bytes;
use http_body_util::Full;
use http_config::TlsConfig;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use model::lru::ByteLru;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS_PER_HOST: usize = 8;
const POOLS_BYTES_MAX: u64 = 16 << 20;
/// What a pool is assumed to cost in addition to its certificates.
const POOL_BYTES: usize = 32 << 10;
const BAD_URL: ConnectError = ConnectError::Invalid { setting: "the URL" };

type Pool = Client<HttpsConnector<Dial<TcpStream>>, Full<Bytes>>;

/// Workspaces share no connections, and neither do the zones of one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PoolKey {
    /// The ID of the workspace, or empty for the operator.
    pub workspace: String,
    /// The zone of the server.
    pub zone: Zone,
    /// `None` for `http` URLs.
    pub tls: Option<TlsConfig>,
    /// Whether HTTP/2 is offered in the TLS handshake.
    pub offers_http2: bool,
}

/// The connection pools of one connector.
pub struct Pools {
    connector: Arc<Connector>,
    proxy: Option<Arc<ProxyConfig>>,
    pools: Mutex<ByteLru<PoolKey, Pool>>,
}

impl Pools {
    /// Creates empty pools. Does no I/O.
    #[must_use]
    pub fn new(connector: Arc<Connector>, proxy: Option<Arc<ProxyConfig>>) -> Self {
        Self { connector, proxy, pools: Mutex::new(ByteLru::new(POOLS_BYTES_MAX)) }
    }

    /// Sends one request. It follows no redirect, and the caller limits the time and the size of the response.
    ///
    /// # Errors
    /// No connection could be opened, or it ended before the head of the response.
    pub async fn send(&self, key: PoolKey, request: Request<Full<Bytes>>) -> Result<Response<Body>, ConnectError> {
        let is_tls = request.uri().scheme_str() == Some("https");
        let failed = |error: hyper_util::client::legacy::Error| {
            if error.is_connect() && is_tls { ConnectError::from_handshake(&error) } else { ConnectError::from_chain(&error) }
        };
        let pool = self.get(key).await?;
        Ok(pool.request(request).await.map_err(failed)?.map(Body::new))
    }

    /// Opens a new TCP connection to a server, and closes it without a request. The caller limits the time.
    ///
    /// # Errors
    /// No connection could be opened.
    pub async fn probe(&self, host: &str, port: u16, zone: Zone) -> Result<(), ConnectError> {
        proxy::connect(&self.connector.with_reach(zone.into()), self.proxy.as_deref(), host, port).await.map(drop)
    }

    async fn get(&self, key: PoolKey) -> Result<Pool, ConnectError> {
        if let Some(pool) = self.pools.lock().get(&key) {
            return Ok(pool.clone());
        }
        let config = key.tls.clone();
        let config = base::task::blocking(move || tls::client(config.as_ref())).await.map_err(|_| ConnectError::Interrupted)??;
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
        if let Some(name) = key.tls.as_ref().map(|tls| tls.server_name.clone()).filter(|name| !name.is_empty()) {
            let name = ServerName::try_from(name).map_err(|_| ConnectError::Invalid { setting: "tls_config.server_name" })?;
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let (connector, proxy) = (Arc::new(self.connector.with_reach(key.zone.into())), self.proxy.clone());
        let dial = dial(move |uri| connect(Arc::clone(&connector), proxy.clone(), uri));
        let builder = builder.enable_http1();
        let connector = if key.offers_http2 { builder.enable_http2().wrap_connector(dial) } else { builder.wrap_connector(dial) };
        let pool = client_builder().pool_idle_timeout(IDLE_TIMEOUT).pool_max_idle_per_host(IDLE_CONNECTIONS_PER_HOST).build(connector);
        let bytes = POOL_BYTES + key.tls.as_ref().map_or(0, |tls| 2 * (tls.ca.len() + tls.cert.len() + tls.key.expose().len()));
        self.pools.lock().insert(key, pool.clone(), bytes as u64);
        Ok(pool)
    }
}

impl fmt::Debug for Pools {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pools").field("connector", &self.connector).finish_non_exhaustive()
    }
}

async fn connect(connector: Arc<Connector>, proxy: Option<Arc<ProxyConfig>>, uri: Uri) -> Result<TcpStream, ConnectError> {
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    proxy::connect(&connector, proxy.as_deref(), uri.host().ok_or(BAD_URL)?, port).await
}
