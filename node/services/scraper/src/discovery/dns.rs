//! Discovery from DNS records.

use super::poll::{self, Groups, Mechanism, Round};
use super::{DiscoveryError, GroupStream};
use fetch::Fetcher;
use futures::StreamExt;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{self, Name, RData};
use scrape_config::LabelSet;
use scrape_config::discovery::{Dns, RecordType, TargetGroup};
use std::net::SocketAddr;
use std::sync::Arc;

const NAME_LABEL: &str = "__meta_dns_name";
const CONCURRENT_NAMES: usize = 8;

struct Names {
    fetcher: Fetcher,
    config: Dns,
    /// The latest answer for each name. A DNS message has at most 64 KiB.
    known: Vec<Option<Groups>>,
}

pub(super) fn discover(fetcher: Fetcher, config: &Dns) -> GroupStream {
    poll::changes(Names { fetcher, config: config.clone(), known: vec![None; config.names.len()] }, super::interval(config.refresh_ms))
}

impl Mechanism for Names {
    async fn refresh(&mut self) -> Round {
        let failed = |name: &String, cause| DiscoveryError::Dns { name: name.clone(), cause };
        let servers = self.fetcher.name_servers().to_vec();
        let resolver = match base::task::blocking(move || Resolver::new(&servers)).await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(resolver) => resolver,
            Err(cause) => return failed(&self.config.names.first().cloned().unwrap_or_default(), cause).into(),
        };
        let lookups = futures::stream::iter(0..self.config.names.len()).map(|index| self.lookup(&resolver, index));
        let answers: Vec<_> = lookups.buffered(CONCURRENT_NAMES).collect().await;
        let mut error = None;
        for ((answer, known), name) in answers.into_iter().zip(&mut self.known).zip(&self.config.names) {
            match answer {
                Ok(groups) => *known = Some(groups),
                Err(cause) => error = error.or_else(|| Some(failed(name, cause))),
            }
        }
        let part = |(known, name): (&Option<Groups>, &String)| known.clone().unwrap_or_else(|| poll::unread(NAME_LABEL, name));
        Round { parts: Some(self.known.iter().zip(&self.config.names).map(part).collect()), error }
    }
}

impl Names {
    async fn lookup(&self, resolver: &Resolver, index: usize) -> Result<Groups, String> {
        let name = &self.config.names[index];
        let record = match self.config.record {
            RecordType::Srv => rr::RecordType::SRV,
            RecordType::A => rr::RecordType::A,
            RecordType::Aaaa => rr::RecordType::AAAA,
            RecordType::Mx => rr::RecordType::MX,
            RecordType::Ns => rr::RecordType::NS,
        };
        let records = self.fetcher.with_connection(Box::pin(resolver.lookup(name, record))).await.map_err(|error| error.to_string())??;
        let mut targets: Vec<_> = records.iter().filter_map(|record| target(name, self.config.port, record)).collect();
        // Servers rotate their records.
        targets.sort();
        Ok(if targets.is_empty() { Vec::new() } else { vec![Arc::new(TargetGroup { targets, labels: LabelSet::new() })] })
    }
}

fn target(name: &str, port: u16, record: &RData) -> Option<LabelSet> {
    let at = |host: &Name, port: u16| format!("{}:{port}", host.to_ascii().trim_end_matches('.'));
    let (address, labels) = match record {
        RData::A(ip) => (SocketAddr::from((ip.0, port)).to_string(), Vec::new()),
        RData::AAAA(ip) => (SocketAddr::from((ip.0, port)).to_string(), Vec::new()),
        RData::MX(mx) => (at(&mx.exchange, port), vec![("__meta_dns_mx_record_target", mx.exchange.to_ascii())]),
        RData::NS(ns) => (at(&ns.0, port), vec![("__meta_dns_ns_record_target", ns.0.to_ascii())]),
        RData::SRV(srv) => (
            at(&srv.target, srv.port),
            vec![("__meta_dns_srv_record_target", srv.target.to_ascii()), ("__meta_dns_srv_record_port", srv.port.to_string())],
        ),
        _ => return None,
    };
    let labels = labels.into_iter().chain([("__address__", address), (NAME_LABEL, name.to_owned())]);
    Some(labels.map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Lives for one refresh, so that no answer is cached and a change of `/etc/resolv.conf` takes effect.
struct Resolver {
    inner: TokioResolver,
    search: Vec<Name>,
    ndots: usize,
}

impl Resolver {
    /// Blocks. Without `servers`, it reads the configuration of the system.
    fn new(servers: &[SocketAddr]) -> Result<Self, String> {
        let server = |address: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = address.port());
            server
        };
        let (config, mut options) = if servers.is_empty() {
            hickory_resolver::system_conf::read_system_conf().map_err(|error| format!("cannot read /etc/resolv.conf: {error}"))?
        } else {
            (ResolverConfig::from_name_servers(servers.iter().map(server).collect()), ResolverOpts::default())
        };
        options.use_hosts_file = ResolveHosts::Never;
        options.edns0 = true;
        options.num_concurrent_reqs = 1;
        let search = if config.search().is_empty() { config.domain().into_iter().cloned().collect() } else { config.search().to_vec() };
        let ndots = options.ndots;
        let inner = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).with_options(options).build();
        Ok(Self { inner: inner.map_err(|error| error.to_string())?, search, ndots })
    }

    /// Returns the records of the first candidate that exists. There are none only if the servers say so for every candidate.
    ///
    /// The search of the library reports only the last outcome, so an outage could look like an empty answer.
    async fn lookup(&self, name: &str, record: rr::RecordType) -> Result<Vec<RData>, String> {
        let mut outcome = Ok(Vec::new());
        for candidate in candidates(Name::from_str_relaxed(name).map_err(|error| error.to_string())?, &self.search, self.ndots) {
            match self.inner.lookup(candidate, record).await {
                Ok(found) => return Ok(found.answers().iter().map(|answer| answer.data.clone()).collect()),
                Err(error) if error.is_nx_domain() => {}
                Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
                Err(error) => outcome = Err(error.to_string()),
            }
        }
        outcome
    }
}

/// Returns the fully qualified names to try, in the order of resolv.conf(5).
fn candidates(mut name: Name, search: &[Name], ndots: usize) -> Vec<Name> {
    if name.is_fqdn() {
        return vec![name];
    }
    let mut names: Vec<_> = search.iter().filter_map(|domain| name.clone().append_domain(domain).ok()).collect();
    let position = if usize::from(name.num_labels()) > ndots { 0 } else { names.len() };
    name.set_fqdn(true);
    names.insert(position, name);
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_come_first_for_a_name_with_few_dots() {
        let name = |text: &str| Name::from_str_relaxed(text).unwrap();
        let tried = |text, ndots| candidates(name(text), &[name("x"), name("y")], ndots).iter().map(Name::to_ascii).collect::<Vec<_>>();
        assert_eq!(tried("a.b", 1), ["a.b.", "a.b.x.", "a.b.y."]);
        assert_eq!(tried("a.b", 2), ["a.b.x.", "a.b.y.", "a.b."]);
        assert_eq!(tried("a.b.", 2), ["a.b."]);
    }
}
