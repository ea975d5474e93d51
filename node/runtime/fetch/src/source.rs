//! What tenants must not reach, and where the token of a source may go.

use super::scope::Route;
use super::{FetchError, Shared};
use base::config::{Address, Config};
use egress::{Denial, Extent, Protected, ProtectedListeners, parse_url};
use kube::config::Kubeconfig;
use scrape_config::discovery::KubernetesApi;
use scrape_config::http::{Authentication, HttpClient, Tls, Value};
use scrape_config::source::{CA_PATH, Source, TOKEN_PATH};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use url::Url;

/// The names under which a pod knows its API server.
const API_ALIASES: [&str; 2] = ["kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];
const IN_CLUSTER_URL: &str = "https://kubernetes.default.svc";

pub(super) fn protected_listeners(
    config: &Config,
    rpc_addresses: impl Fn() -> Vec<String> + Send + Sync + 'static,
    registered_addresses: impl Fn() -> Vec<(String, String)> + Send + Sync + 'static,
) -> ProtectedListeners {
    let own = (config.rpc.advertise_address.clone(), config.web.listen_address.clone());
    let configured: Vec<_> = config.cluster.initial_nodes.iter().chain([&config.rpc.listen_address]).cloned().collect();
    let services = of_services(config);
    Arc::new(move || {
        let parse = |text: &String| Address::parse(text).ok();
        let nodes: Vec<_> =
            registered_addresses().iter().filter_map(|(rpc, http)| parse(rpc).zip(parse(http))).chain([own.clone()]).collect();
        let rpc = rpc_addresses().iter().filter_map(parse).chain(configured.iter().cloned()).collect();
        [of_nodes(&nodes, rpc), services.clone()].concat()
    })
}

/// `nodes` has the advertised RPC address and the HTTP listen address of each node, and `rpc` further RPC addresses.
fn of_nodes(nodes: &[(Address, Address)], mut rpc: Vec<Address>) -> Vec<Protected> {
    rpc.extend(nodes.iter().map(|(rpc, _)| rpc.clone()));
    rpc.sort();
    rpc.dedup();
    let http = nodes.iter().map(|(rpc, http)| {
        let is_wildcard = http.host().parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let (host, extent) = if is_wildcard { (rpc.host(), Extent::Port) } else { (http.host(), Extent::PortIfUnresolved) };
        Protected { address: Address::new(host, http.port()), extent, denial: Denial::HttpPort }
    });
    rpc.into_iter().map(|address| Protected { address, extent: Extent::Port, denial: Denial::RpcPort }).chain(http).collect()
}

fn of_services(config: &Config) -> Vec<Protected> {
    let protect = |url: &str, extent, denial| {
        let url = parse_url(url)?;
        Some(Protected { address: Address::new(url.host_str()?, url.port_or_known_default()?), extent, denial })
    };
    let kms = config.keys.kms.as_ref().and_then(|kms| match &kms.endpoint {
        Some(endpoint) => protect(endpoint, Extent::PortIfUnresolved, Denial::KeyService),
        None => protect(&format!("https://kms.{}.amazonaws.com", config.aws.region), Extent::Host, Denial::KeyService),
    });
    let vault = config.keys.vault.as_ref().and_then(|vault| protect(&vault.address, Extent::PortIfUnresolved, Denial::KeyService));
    let external = config.web.external_url.as_ref().and_then(|url| protect(url, Extent::Host, Denial::HttpPort));
    [kms, vault, external].into_iter().flatten().collect()
}

/// Returns the file of the source that a tenant's `path` stands for. `allowed` is the one path that the setting may name.
pub(super) fn file<'a>(source: &'a Source, path: &Path, allowed: Option<&str>) -> Result<&'a Path, FetchError> {
    let kubernetes = source.kubernetes.as_ref();
    let (file, setting) = match (path.to_str(), allowed) {
        (Some(TOKEN_PATH), Some(TOKEN_PATH)) => {
            (kubernetes.and_then(|own| own.scrape_token_file.as_deref()), "kubernetes.scrape_token_file")
        }
        (Some(CA_PATH), Some(CA_PATH)) => (kubernetes.and_then(|own| own.ca_file.as_deref()), "kubernetes.ca_file"),
        // The API server passes other headers on to the pods that it proxies to.
        (Some(TOKEN_PATH), _) => return Err(FetchError::Forbidden { rule: "the token of the source can be used only as a bearer token" }),
        (Some(CA_PATH), _) => return Err(FetchError::Forbidden { rule: "the CA of the source can be used only as tls_config.ca_file" }),
        _ => return Err(FetchError::Forbidden { rule: "a tenant may name no file but the token and the CA of the service account" }),
    };
    file.ok_or(FetchError::NotInSource { setting })
}

/// Returns whether a tenant's requests carry the token of the source. This is the only setting for which `file` is told to allow it.
pub(super) fn sends_token(http: &HttpClient) -> bool {
    matches!(
        &http.authentication,
        Some(Authentication::Header { scheme, credentials: Value::File(path) })
            if scheme.eq_ignore_ascii_case("bearer") && path.to_str() == Some(TOKEN_PATH)
    )
}

/// Returns whether a request that names the token is sent without it.
pub(super) fn omits_token(source: &Source, url: &Url) -> bool {
    url.scheme() == "http" && source.kubernetes.as_ref().is_some_and(|kubernetes| kubernetes.omits_token_over_http)
}

/// The API server of a source.
pub(super) struct ApiServer {
    url: Url,
    /// The name in its certificate, or empty for the host of the URL.
    server_name: String,
}

impl ApiServer {
    pub(super) async fn of(shared: &Shared, source: &Source) -> Result<Option<Self>, FetchError> {
        let Some(kubernetes) = &source.kubernetes else { return Ok(None) };
        let server = |url: &str, server_name: &str| Some(Self { url: parse_url(url)?, server_name: server_name.to_owned() });
        let found = match &kubernetes.api {
            KubernetesApi::InCluster => server(shared.parts.environment.kubernetes_url.as_deref().unwrap_or(IN_CLUSTER_URL), ""),
            KubernetesApi::Server { url, http } => server(url, &http.tls.server_name),
            KubernetesApi::Kubeconfig(path) => {
                let cluster = shared.files.read(path).await.ok().and_then(|text| current_cluster(text.expose()));
                cluster.and_then(|cluster| server(cluster.server.as_deref()?, cluster.tls_server_name.as_deref().unwrap_or_default()))
            }
        };
        found.map(Some).ok_or(FetchError::NotInSource { setting: "readable address of its API server" })
    }

    /// Returns the URL on this server that a URL with an alias stands for.
    pub(super) fn resolve(&self, url: &Url) -> Url {
        let mut resolved = self.url.clone();
        resolved.set_path(&[self.url.path().trim_end_matches('/'), url.path()].concat());
        resolved.set_query(url.query());
        // The operator's credentials are not for tenants.
        let _ = resolved.set_password(None).and(resolved.set_username(""));
        resolved
    }

    fn serves(&self, url: &Url) -> bool {
        let rest = url.path().strip_prefix(self.url.path().trim_end_matches('/'));
        url.origin() == self.url.origin() && rest.is_some_and(|rest| rest.starts_with('/'))
    }
}

fn current_cluster(kubeconfig: &str) -> Option<kube::config::Cluster> {
    let Kubeconfig { clusters, contexts, current_context, .. } = Kubeconfig::from_yaml(kubeconfig).ok()?;
    let context = contexts.into_iter().find(|context| Some(&context.name) == current_context.as_ref())?.context?;
    clusters.into_iter().find(|cluster| cluster.name == context.cluster)?.cluster
}

pub(super) fn is_api_alias(url: &Url) -> bool {
    url.scheme() == "https" && url.port().is_none() && url.host_str().is_some_and(|host| API_ALIASES.contains(&host.trim_end_matches('.')))
}

/// Returns whether a URL names a Kubernetes node that may be sent the token. Waits until the nodes have been listed.
pub(super) async fn is_recipient_node(shared: &Shared, source: &Source, url: &Url) -> bool {
    let mut ports = source.kubernetes.iter().flat_map(|kubernetes| &kubernetes.token_node_ports);
    let is_listed = url.port_or_known_default().is_some_and(|port| ports.any(|ports| ports.contains(&port)));
    let ip = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().ok());
    let Some(ip) = ip.filter(|_| is_listed) else { return false };
    let mut addresses = shared.node_addresses.subscribe();
    addresses.wait_for(|all| all.contains_key(&source.name)).await.is_ok_and(|all| all[&source.name].contains(&ip))
}

/// Restricts the route of a request with the token to the API server or to the `token_recipients`.
///
/// The API server must prove itself with the CA of the source, whatever the tenant's TLS settings say.
pub(super) fn protect_token(route: &mut Route, url: &Url, api: Option<&ApiServer>) -> Result<(), FetchError> {
    if url.scheme() != "https" {
        return Err(FetchError::Forbidden { rule: "the token of the source is sent only with the scheme https" });
    }
    match api.filter(|api| api.serves(url)) {
        Some(api) => route.tls = Some(verified_as(&api.server_name)),
        None => route.is_for_token_recipients = true,
    }
    Ok(())
}

/// Returns the route for an address that `route` finds not to be among the `token_recipients`. It reaches only a server that proves to be
/// the API server, as its endpoints do.
pub(super) fn route_to_api_endpoint(source: &Source, route: &Route) -> Option<Route> {
    let name = &source.kubernetes.as_ref()?.api_server_name;
    let is_possible = route.is_for_token_recipients && !name.is_empty();
    is_possible.then(|| Route { tls: Some(verified_as(name)), is_for_token_recipients: false, ..route.clone() })
}

fn verified_as(server_name: &str) -> Tls {
    Tls { ca: Some(Value::File(CA_PATH.into())), server_name: server_name.to_owned(), ..Tls::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_http_listener_is_denied_by_its_port_and_another_by_its_address() {
        let address = |text: &str| Address::parse(text).unwrap();
        let nodes = [(address("a:2"), address(":1")), (address("b:2"), address("10.0.0.2:1"))];
        let listed: Vec<_> =
            of_nodes(&nodes, vec![address("a:2")]).into_iter().map(|each| (each.address.to_string(), each.extent, each.denial)).collect();
        let want = [
            ("a:2", Extent::Port, Denial::RpcPort),
            ("b:2", Extent::Port, Denial::RpcPort),
            ("a:1", Extent::Port, Denial::HttpPort),
            ("10.0.0.2:1", Extent::PortIfUnresolved, Denial::HttpPort),
        ];
        assert_eq!(listed, want.map(|(address, extent, denial)| (address.to_owned(), extent, denial)));
    }

    #[test]
    fn an_api_server_behind_a_path_gets_the_token_only_below_that_path() {
        let kubeconfig = "current-context: b\ncontexts: [{name: a, context: {cluster: x}}, {name: b, context: {cluster: z}}]\n\
                          clusters: [{name: x, cluster: {server: 'https://x'}}, {name: z, cluster: {server: 'https://u:p@y:6443/k8s/'}}]";
        let url = |text: &str| parse_url(text).unwrap();
        let api = ApiServer { url: url(&current_cluster(kubeconfig).unwrap().server.unwrap()), server_name: String::new() };
        let resolved = api.resolve(&url("https://kubernetes.default.svc:443/../metrics?a=b"));
        assert_eq!(resolved.as_str(), "https://y:6443/k8s/metrics?a=b");
        assert!(api.serves(&resolved));
        for other in ["https://y:6443/k8s2/metrics", "https://y:6443/k8s/../metrics", "https://y/k8s/metrics", "https://x/k8s/metrics"] {
            assert!(!api.serves(&url(other)), "{other}");
        }
    }
}
