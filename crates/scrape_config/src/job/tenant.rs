//! What the jobs of tenants may contain.

use super::Job;
use crate::config::Cause;
use crate::discovery::{Discovery, KubernetesApi};
use crate::http::{Authentication, HttpClient, Proxy, Tls, Value};
use crate::source::{CA_PATH, TOKEN_PATH};
use relabel::Relabel;
use std::path::{Component, Path};
use yaml::section;

/// The shortest interval of a tenant's scrapes. A shorter one is raised to it.
pub const TENANT_INTERVAL_MS_MIN: i64 = 100;
/// The shortest interval of a tenant's discovery.
const REFRESH_MS_MIN: i64 = 5000;
/// The default `body_size_limit` of a tenant's job.
pub const TENANT_BODY_BYTES_DEFAULT: u64 = 50 << 20;
/// The default `target_limit` of a tenant's job.
pub const TENANT_TARGETS_DEFAULT: u64 = 30_000;

/// The size of one configuration.
pub(crate) const EXPANDED_BYTES_MAX: usize = 2 << 20;
/// The jobs of one configuration.
pub(crate) const JOBS_MAX: usize = 100;
/// The relabel rules of one configuration.
pub(crate) const RULES_MAX: usize = 1000;
/// The file patterns, URLs, DNS names and Kubernetes watches of one job. Each causes requests.
const LOOKUPS_MAX: usize = 100;

/// Why a tenant cannot name an API server.
pub(crate) const API_OF_SOURCE: &str = "the source defines the Kubernetes API";

/// Why a tenant cannot use Consul, EC2 or Docker.
pub(crate) const OPERATOR_ONLY: &str = "it can reach the credentials and sockets of the server, so only the operator's file may use it";

pub(crate) fn refused(key: &str, reason: &'static str) -> Cause {
    Cause::Refused { key: key.to_owned(), reason }
}

/// Allows only the source's token as the credentials of a request, and its CA as a CA.
pub(crate) fn check_file(key: &str, path: &Path) -> Result<(), Cause> {
    let (allowed, reason) = match key {
        "bearer_token_file" | "credentials_file" => {
            (Some(TOKEN_PATH), "the only token file is /var/run/secrets/kubernetes.io/serviceaccount/token; put other tokens inline")
        }
        "ca_file" => (Some(CA_PATH), "the only CA file is /var/run/secrets/kubernetes.io/serviceaccount/ca.crt; put other CAs inline"),
        _ => (None, "the files of the server cannot be used"),
    };
    if allowed.is_some_and(|allowed| path.as_os_str() == allowed) { Ok(()) } else { Err(refused(key, reason)) }
}

pub(crate) fn check_proxy(proxy: Option<&Proxy>) -> Result<(), Cause> {
    let Some(proxy) = proxy else { return Ok(()) };
    let key = if proxy.url.is_some() { "proxy_url" } else { "proxy_from_environment" };
    Err(refused(key, "the addresses that a proxy connects to cannot be checked"))
}

fn check_interval(key: &str, ms: i64, ms_min: i64) -> Result<(), Cause> {
    if ms < ms_min { Err(Cause::TooFrequent { key: key.to_owned(), ms_min }) } else { Ok(()) }
}

/// Checks everything but the relabel rules.
pub(crate) fn check_settings(job: &Job) -> Result<(), Cause> {
    check_interval("scrape_interval", job.interval_ms_min, TENANT_INTERVAL_MS_MIN)?;
    if !(1..=job.interval_ms).contains(&job.timeout_ms) {
        let expected = "greater than 0 and at most scrape_interval";
        return Err(section::Cause::Type { key: "scrape_timeout".to_owned(), expected }.into());
    }
    check_client(&job.http)?;
    job.discovery.iter().try_for_each(check_discovery)?;
    if job.discovery.iter().map(lookups).sum::<usize>() > LOOKUPS_MAX {
        return Err(Cause::TooMany { what: "file patterns, URLs, DNS names and namespaces to discover in one job", max: LOOKUPS_MAX });
    }
    Ok(())
}

pub(super) fn check_rules(job: &Job) -> Result<(), Cause> {
    [("relabel_configs", &job.relabel), ("metric_relabel_configs", &job.samples.relabel)]
        .into_iter()
        .try_for_each(|(key, rules)| Relabel::of_job(rules).map(drop).map_err(|error| Cause::Relabel { key, error }))
}

pub(crate) fn check_discovery(discovery: &Discovery) -> Result<(), Cause> {
    match discovery {
        Discovery::Static(_) => Ok(()),
        Discovery::File { patterns, refresh_ms } => {
            if !patterns
                .iter()
                .flat_map(|pattern| pattern.components())
                .all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
            {
                return Err(refused("files", "a path must be relative to the directory of the source, without .."));
            }
            check_interval("refresh_interval", *refresh_ms, REFRESH_MS_MIN)
        }
        Discovery::Http { refresh_ms, http, .. } => {
            check_client(http).and_then(|()| check_interval("refresh_interval", *refresh_ms, REFRESH_MS_MIN))
        }
        Discovery::Dns(dns) => check_interval("refresh_interval", dns.refresh_ms, REFRESH_MS_MIN),
        Discovery::Kubernetes(kubernetes) => match kubernetes.api {
            KubernetesApi::InCluster => {
                kubernetes.namespaces.iter().filter(|name| !name.is_empty()).try_for_each(|name| check_namespace(name))
            }
            KubernetesApi::Kubeconfig(_) => Err(refused("kubeconfig_file", API_OF_SOURCE)),
            KubernetesApi::Server { .. } => Err(refused("api_server", API_OF_SOURCE)),
        },
        Discovery::Consul(_) => Err(refused("consul_sd_configs", OPERATOR_ONLY)),
        Discovery::Ec2(_) => Err(refused("ec2_sd_configs", OPERATOR_ONLY)),
        Discovery::Docker(_) => Err(refused("docker_sd_configs", OPERATOR_ONLY)),
        Discovery::Unsupported { key } => Err(refused(key, "Flotilla does not support it")),
    }
}

/// The name of a namespace becomes part of the path of requests that carry the source's credentials.
pub(crate) fn check_namespace(name: &str) -> Result<(), Cause> {
    if (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-') {
        return Ok(());
    }
    Err(Cause::Invalid { what: "namespace", value: name.to_owned(), expected: "1 to 63 lowercase letters, digits and hyphens" })
}

fn lookups(discovery: &Discovery) -> usize {
    match discovery {
        Discovery::Static(_) | Discovery::Unsupported { .. } => 0,
        Discovery::File { patterns, .. } => patterns.len(),
        Discovery::Http { .. } | Discovery::Consul(_) | Discovery::Ec2(_) | Discovery::Docker(_) => 1,
        Discovery::Dns(dns) => dns.names.len(),
        Discovery::Kubernetes(kubernetes) => kubernetes.namespaces.len().max(1),
    }
}

fn check_client(client: &HttpClient) -> Result<(), Cause> {
    check_proxy(client.proxy.as_ref())?;
    check_tls(&client.tls)?;
    client.headers.iter().try_for_each(|(_, value)| check_value("files", value))?;
    match &client.authentication {
        None => Ok(()),
        Some(Authentication::Basic { username, password }) => {
            check_value("username_file", username).and_then(|()| check_value("password_file", password))
        }
        Some(Authentication::Header { credentials, .. }) => check_value("credentials_file", credentials),
        Some(Authentication::OAuth2(oauth2)) => {
            check_proxy(oauth2.proxy.as_ref())?;
            check_tls(&oauth2.tls)?;
            check_value("client_secret_file", &oauth2.client_secret)
        }
    }
}

fn check_tls(tls: &Tls) -> Result<(), Cause> {
    [("ca_file", &tls.ca), ("cert_file", &tls.cert), ("key_file", &tls.key)]
        .into_iter()
        .try_for_each(|(key, value)| value.as_ref().map_or(Ok(()), |value| check_value(key, value)))
}

fn check_value(key: &str, value: &Value) -> Result<(), Cause> {
    match value {
        Value::Inline(_) => Ok(()),
        Value::File(path) => check_file(key, path),
    }
}
