//! The connections and tokens of the operator, or of one version of one source. Scopes share none of them.

use super::{Caller, FetchError, Shared, source};
use base::config::ProxyConfig;
use base::reach::Reach;
use egress::{Client, ClientSettings, Connector, Denial, JobProxy, Lookups, SourceRule, Tokens};
use http_config::{Secret, TlsConfig};
use model::lru::ByteLru;
use parking_lot::Mutex;
use scrape_config::http::{Tls, Value};
use scrape_config::source::{Access, CA_PATH, Source, Sources};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;

const CLIENTS_BYTES_MAX: u64 = 64 << 20;
/// What a client is assumed to cost in addition to its certificates.
const CLIENT_BYTES: usize = 32 << 10;
const SIZES_BYTES_MAX: u64 = 16 << 20;
/// What remembering the size of one target's body costs.
const SIZE_BYTES: u64 = 128;

/// The operator's scope, and one for each source that has been used and still exists.
pub(super) type Scopes = Mutex<HashMap<Access, Arc<Scope>>>;

/// The settings that select a client.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Route {
    /// `None` if neither the URL nor the proxy uses TLS.
    pub(super) tls: Option<Tls>,
    pub(super) offers_http2: bool,
    pub(super) proxy: Option<JobProxy>,
    /// Whether only the `token_recipients` of the source may be connected to.
    pub(super) is_for_token_recipients: bool,
}

/// The CA, certificate and key that a client was built from.
type Pem = [Secret; 3];
/// Concurrent requests wait for one client to be built.
type ClientCell = Arc<OnceCell<Client>>;

/// A tenant that has no source, and may reach what the egress policy allows.
pub(super) struct Egress {
    pub(super) proxy: Option<ProxyConfig>,
    pub(super) reach: Reach,
}

pub(super) struct Scope {
    pub(super) egress: Option<Egress>,
    /// The operator has neither this nor `egress`.
    pub(super) source: Option<Source>,
    /// Fires when the source has changed or was removed.
    pub(super) closed: CancellationToken,
    pub(super) tokens: Tokens,
    clients: Mutex<ByteLru<Route, (Pem, ClientCell)>>,
    /// The size of the latest body by the hash of the URL, for targets whose latest request succeeded.
    sizes: Mutex<ByteLru<u64, usize>>,
    lookups: Arc<Lookups>,
    kept_connections: Arc<Semaphore>,
}

/// Returns the scope for the current definition of the caller's source.
pub(super) fn current(shared: &Arc<Shared>, caller: &Caller) -> Result<Arc<Scope>, FetchError> {
    let mut scopes = shared.scopes.lock();
    caller.with_source(|source| {
        if let Some(scope) = scopes.get(&caller.access).filter(|scope| scope.source.as_ref() == source) {
            return Arc::clone(scope);
        }
        let scope = Arc::new(Scope::new(source.cloned(), None, Arc::clone(&shared.kept_connections)));
        scopes.insert(caller.access.clone(), Arc::clone(&scope));
        if source.is_some() {
            shared.parts.tasks.spawn("scrape source", close_on_change(Arc::clone(shared), caller.clone(), Arc::clone(&scope)));
        }
        scope
    })
}

/// Ends the requests of a scope when its source changes. Dropping the scope then closes its idle connections.
async fn close_on_change(shared: Arc<Shared>, mut caller: Caller, scope: Arc<Scope>) {
    let has_changed = |sources: &Arc<Sources>| scope.source.as_ref().is_some_and(|own| sources.get(&own.name) != Some(own));
    let _ = caller.sources.wait_for(has_changed).await;
    shared.scopes.lock().retain(|_, other| !Arc::ptr_eq(other, &scope));
    // Without a sender the sources cannot change any more, so requests need not start again.
    if caller.sources.has_changed().is_ok() {
        scope.closed.cancel();
    }
}

impl Scope {
    pub(super) fn new(source: Option<Source>, egress: Option<Egress>, kept_connections: Arc<Semaphore>) -> Self {
        Self {
            egress,
            source,
            closed: CancellationToken::new(),
            tokens: Tokens::default(),
            clients: Mutex::new(ByteLru::new(CLIENTS_BYTES_MAX)),
            sizes: Mutex::new(ByteLru::new(SIZES_BYTES_MAX)),
            lookups: Arc::default(),
            kept_connections,
        }
    }

    pub(super) fn take_usual_bytes(&self, key: u64) -> Option<usize> {
        let mut sizes = self.sizes.lock();
        let bytes = sizes.get(&key).copied();
        sizes.remove(&key);
        bytes
    }

    pub(super) fn set_usual_bytes(&self, key: u64, bytes: usize) {
        self.sizes.lock().insert(key, bytes, SIZE_BYTES);
    }

    /// Returns the text of a value. A tenant may name no file but `allowed`, which stands for a file of the source.
    pub(super) async fn text(&self, shared: &Shared, value: &Value, allowed: Option<&str>) -> Result<Secret, FetchError> {
        match value {
            Value::Inline(text) => Ok(text.clone()),
            Value::File(_) if self.egress.is_some() => Err(FetchError::Forbidden { rule: "a tenant may name no file" }),
            Value::File(path) => {
                let file = self.source.as_ref().map_or(Ok(path.as_path()), |own| source::file(own, path, allowed))?;
                shared.files.read(file).await.map_err(|kind| FetchError::File { path: path.clone(), kind })
            }
        }
    }

    async fn pem(&self, shared: &Shared, tls: Option<&Tls>) -> Result<Pem, FetchError> {
        let Some(Tls { ca, cert, key, .. }) = tls else { return Ok(Pem::default()) };
        let ca = self.pem_part(shared, ca.as_ref(), Some(CA_PATH)).await?;
        Ok([ca, self.pem_part(shared, cert.as_ref(), None).await?, self.pem_part(shared, key.as_ref(), None).await?])
    }

    async fn pem_part(&self, shared: &Shared, value: Option<&Value>, allowed: Option<&str>) -> Result<Secret, FetchError> {
        let Some(value) = value else { return Ok(Secret::default()) };
        let text = self.text(shared, value, allowed).await?;
        match value {
            // An empty CA would mean the CAs of the system.
            Value::File(path) if text.is_empty() => Err(FetchError::EmptyFile { path: path.clone() }),
            _ => Ok(text),
        }
    }

    pub(super) async fn tls_config(&self, shared: &Shared, tls: &Tls) -> Result<TlsConfig, FetchError> {
        Ok(tls_config(tls, &self.pem(shared, Some(tls)).await?))
    }

    /// Returns the client of a route. It is built again only when one of its files has changed.
    pub(super) async fn client(&self, shared: &Shared, route: Route) -> Result<Client, FetchError> {
        let pem = self.pem(shared, route.tls.as_ref()).await?;
        let cell = self.cell(&route, &pem);
        let build = || async {
            let settings = ClientSettings {
                connector: self.connector(shared, &route),
                tls: route.tls.as_ref().map(|tls| tls_config(tls, &pem)),
                offers_http2: route.offers_http2,
                proxy: route.proxy.clone(),
                egress_proxy: self.egress.as_ref().and_then(|egress| egress.proxy.clone()),
                kept_connections: Arc::clone(&self.kept_connections),
                lookups: Arc::clone(&self.lookups),
            };
            base::task::blocking(move || Client::new(settings)).await.map_err(|_| FetchError::Busy)?.map_err(FetchError::from)
        };
        cell.get_or_try_init(build).await.cloned()
    }

    fn cell(&self, route: &Route, pem: &Pem) -> ClientCell {
        let mut clients = self.clients.lock();
        if let Some((_, cell)) = clients.get(route).filter(|(built_from, _)| built_from == pem) {
            return Arc::clone(cell);
        }
        let cell = Arc::default();
        let bytes = CLIENT_BYTES + 3 * pem.iter().map(|text| text.expose().len()).sum::<usize>();
        clients.insert(route.clone(), (pem.clone(), Arc::clone(&cell)), bytes as u64);
        cell
    }

    fn connector(&self, shared: &Shared, route: &Route) -> Connector {
        if let Some(Egress { reach, .. }) = &self.egress {
            let protected = Arc::clone(&shared.parts.protected);
            let rpc = move || protected().into_iter().filter(|one| one.denial == Denial::RpcPort).map(|one| one.address).collect();
            return Connector::Checked { policy: shared.parts.policy.clone(), reach: reach.clone(), rpc_addresses: Arc::new(rpc) };
        }
        let Some(source) = &self.source else { return Connector::Unchecked };
        let recipients = || source.kubernetes.as_ref().map(|kubernetes| kubernetes.token_recipients.clone()).unwrap_or_default();
        let token_recipients = route.is_for_token_recipients.then(recipients);
        let rule = SourceRule { networks: source.networks.clone(), ports: source.ports.clone(), token_recipients };
        Connector::Source { policy: shared.parts.policy.clone(), rule, protected: Arc::clone(&shared.parts.protected) }
    }
}

fn tls_config(tls: &Tls, [ca, cert, key]: &Pem) -> TlsConfig {
    TlsConfig {
        ca: ca.expose().into(),
        cert: cert.expose().into(),
        key: key.clone(),
        server_name: tls.server_name.clone(),
        insecure_skip_verify: tls.insecure_skip_verify,
        min_version: tls.min_version,
        max_version: tls.max_version,
    }
}
