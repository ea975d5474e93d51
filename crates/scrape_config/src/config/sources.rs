//! Reads the sources file.

use super::kubernetes::{API_KEYS, api, label_selector};
use super::reader::{Reader, cleaned, sections, texts};
use super::{Author, Cause, ConfigError};
use crate::discovery::KubernetesApi;
use crate::http::{Authentication, Value};
use crate::job::tenant;
use crate::monitor::Options;
use crate::source::{KINDS, KubernetesSource, MonitorSelection, Source, Sources, TOKEN_PATH};
use ipnet::IpNet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use yaml::section::Section;

const KUBERNETES_KEYS: [&str; 4] = [
    "scrape_token_file ca_file token_recipients api_server_name omit_token_over_http monitors",
    API_KEYS,
    http_config::KEYS,
    http_config::PROXY_KEYS,
];

pub(crate) fn parse(bytes: &[u8], directory: &Path) -> Result<Sources, ConfigError> {
    let document = yaml::parse(bytes, yaml::Dialect::Configuration)?;
    let file = Section::with_keys(&document.root, "the sources file", &["sources"])?;
    if let Some(line) = document.ignored_from_line {
        return Err(Cause::from(yaml::section::Cause::Violation { rule: "the sources file must be one YAML document" }).at(line));
    }
    let sections = sections(&file, "sources", &["name networks ports file_directory kubernetes"])?;
    let mut all = Sources::default();
    for section in &sections {
        let source = source(section, &mut Reader::new(Author::Operator { directory }))?;
        if all.get(&source.name).is_some() {
            return Err(Cause::Duplicate { what: "sources with the name", name: source.name }.at(section.line_of("name")));
        }
        all.sources.push(source);
    }
    let clusters = || all.sources.iter().filter_map(|source| source.kubernetes.as_ref());
    let accounts: Vec<_> = clusters().filter_map(KubernetesSource::account_file).map(comparable).collect();
    for (source, section) in all.sources.iter().zip(&sections) {
        let Some(token) = source.kubernetes.as_ref().and_then(|cluster| cluster.scrape_token_file.as_deref()) else { continue };
        let rule =
            "scrape_token_file holds the credentials of a discovery account, which can read Secrets; use the token of another account";
        if let Some(kubernetes) = section.nested("kubernetes", &KUBERNETES_KEYS)? {
            kubernetes.ensure(!accounts.contains(&comparable(token)), "scrape_token_file", rule)?;
        }
    }
    Ok(all)
}

impl KubernetesSource {
    /// The file with the credentials of the discovery account: its token or its kubeconfig.
    #[must_use]
    pub fn account_file(&self) -> Option<&Path> {
        match &self.api {
            KubernetesApi::InCluster => Some(Path::new(TOKEN_PATH)),
            KubernetesApi::Kubeconfig(path) => Some(path),
            KubernetesApi::Server { http, .. } => match &http.authentication {
                Some(Authentication::Header { credentials: Value::File(path), .. }) => Some(path),
                _ => None,
            },
        }
    }
}

/// Resolves the usual links without reading the file system: `/var/run`, and `..data` in a Kubernetes volume.
fn comparable(path: &Path) -> PathBuf {
    let path: PathBuf = cleaned(path).components().filter(|part| part.as_os_str() != "..data").collect();
    path.strip_prefix("/var/run").map_or_else(|_| path.clone(), |rest| Path::new("/run").join(rest))
}

fn source(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Source, ConfigError> {
    let name = section.text("name")?;
    let is_name = (1..=255).contains(&name.len()) && !name.contains(|c: char| c.is_whitespace() || c.is_control() || c == '/');
    section.ensure(is_name, "name", "a source needs a name of 1 to 255 bytes, without spaces or slashes")?;
    let kubernetes = match section.nested("kubernetes", &KUBERNETES_KEYS)? {
        Some(kubernetes) => Some(cluster(&kubernetes, reader)?),
        None if section.keys().any(|key| key == "kubernetes") => {
            return Err(section.mismatch("kubernetes", "a mapping; write {} for the cluster that Flotilla runs in").into());
        }
        None => None,
    };
    Ok(Source {
        name,
        networks: networks(section)?,
        ports: ports(section)?,
        file_directory: reader.file(section, "file_directory")?,
        kubernetes,
    })
}

fn cluster(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<KubernetesSource, ConfigError> {
    let api = api(section, reader)?;
    if let Some(setting) = reader.missing_feature.take() {
        return Err(tenant::refused(&setting, "Flotilla does not support it").at(section.line_of("api_server")));
    }
    let mut token_recipients = Vec::new();
    let mut token_node_ports = Vec::new();
    for recipient in sections(section, "token_recipients", &["networks nodes ports"])? {
        let has_nodes = recipient.bool_or("nodes", false)?;
        let (networks, mut ports) = (networks(&recipient)?, ports(&recipient)?);
        recipient.ensure(has_nodes || !networks.is_empty(), "networks", "a token recipient needs networks or nodes")?;
        if ports.is_empty() {
            ports.push(1..=u16::MAX);
        }
        if has_nodes {
            token_node_ports.extend(ports.clone());
        }
        token_recipients.extend(networks.into_iter().flat_map(|network| ports.iter().map(move |ports| (network, ports.clone()))));
    }
    let monitors =
        sections(section, "monitors", &["workspace namespaces namespace_selector selector kinds external_labels discover_kubelets"])?;
    Ok(KubernetesSource {
        api,
        scrape_token_file: reader.file(section, "scrape_token_file")?,
        ca_file: reader.file(section, "ca_file")?,
        token_recipients,
        token_node_ports,
        api_server_name: section.short_text("api_server_name")?,
        omits_token_over_http: section.bool_or("omit_token_over_http", false)?,
        monitors: monitors.iter().map(monitor).collect::<Result<_, _>>()?,
    })
}

fn monitor(section: &Section<'_>) -> Result<MonitorSelection, ConfigError> {
    for (line, name) in texts(section, "namespaces")? {
        tenant::check_namespace(&name).map_err(|cause| cause.at(line))?;
    }
    if let Some((line, value)) = texts(section, "kinds")?.into_iter().find(|(_, kind)| !KINDS.contains(&kind.as_str())) {
        let expected = "ServiceMonitor, PodMonitor, Probe, PrometheusRule, ScrapeConfig, AlertmanagerConfig or ConfigMap";
        return Err(Cause::Invalid { what: "kind", value, expected }.at(line));
    }
    let external_labels = section.text_map("external_labels")?;
    let is_label = |(name, value): (&String, &String)| !name.is_empty() && !name.starts_with("__") && !value.is_empty();
    section.ensure(
        external_labels.iter().all(is_label),
        "external_labels",
        "a label needs a value, and a name that does not start with __",
    )?;
    Ok(MonitorSelection {
        workspace: section.required("workspace", "an entry of monitors needs a workspace")?,
        namespaces: section.text_list("namespaces")?,
        namespace_selector: label_selector(section, "namespace_selector")?,
        selector: label_selector(section, "selector")?,
        kinds: section.text_list("kinds")?,
        options: Options { external_labels, discovers_kubelets: section.bool_or("discover_kubelets", false)? },
    })
}

fn networks(section: &Section<'_>) -> Result<Vec<IpNet>, ConfigError> {
    let network = |(line, value): (u64, String)| {
        let network = value.parse::<IpNet>().ok().or_else(|| value.parse::<IpAddr>().ok().map(IpNet::from));
        network.ok_or_else(|| Cause::Invalid { what: "network", value, expected: "an IP address or a range such as 10.0.0.0/8" }.at(line))
    };
    texts(section, "networks")?.into_iter().map(network).collect()
}

fn ports(section: &Section<'_>) -> Result<Vec<RangeInclusive<u16>>, ConfigError> {
    let range = |(line, value): (u64, String)| {
        let (first, last) = value.split_once('-').unwrap_or((&value, &value));
        let port = |text: &str| text.trim().parse::<u16>().ok().filter(|port| *port > 0);
        let range = port(first).zip(port(last)).map(|(first, last)| first..=last).filter(|range| !range.is_empty());
        range.ok_or_else(|| Cause::Invalid { what: "port", value, expected: "a port or a range such as 9000-9999" }.at(line))
    };
    texts(section, "ports")?.into_iter().map(range).collect()
}
