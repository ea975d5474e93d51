//! Reads the entries of `consul_sd_configs`, `ec2_sd_configs` and `docker_sd_configs`.

use super::refresh_ms;
use crate::config::reader::{Reader, sections};
use crate::config::{ConfigError, client};
use crate::discovery::consul::{Consul, TOKEN_HEADER};
use crate::discovery::docker::{Daemon, Docker};
use crate::discovery::ec2::Ec2;
use crate::discovery::{Discovery, Filter};
use crate::http::{Authentication, HttpClient, Value};
use http_config::is_http_url;
use yaml::section::Section;

pub(super) const CONSUL_KEYS: &str = "server scheme path_prefix token username password datacenter namespace partition services tags \
    node_meta filter health_filter tag_separator allow_stale refresh_interval";
pub(super) const EC2_KEYS: &str = "region endpoint access_key secret_key profile role_arn external_id filters port refresh_interval";
pub(super) const DOCKER_KEYS: &str = "host filters port host_networking_host match_first_network refresh_interval";

pub(super) fn consul(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let url = consul_url(section)?;
    if !is_http_url(&url) {
        reader.lack(section.line_of("server"), "this server", "it is not reached by http or https")?;
    }
    Ok(Discovery::Consul(Box::new(Consul {
        url: url.into(),
        http: consul_client(section, reader)?,
        datacenter: section.text("datacenter")?,
        namespace: section.text("namespace")?,
        partition: section.text("partition")?,
        services: section.text_list("services")?.into_iter().collect(),
        tags: section.text_list("tags")?,
        node_meta: section.text_map("node_meta")?,
        filter: section.text("filter")?,
        health_filter: section.text("health_filter")?,
        tag_separator: section.text_or("tag_separator", ",")?,
        allow_stale: section.bool_or("allow_stale", true)?,
        refresh_ms: refresh_ms(section, 30_000)?,
    })))
}

/// A `server` that is a URL replaces `path_prefix` if it has a path, and `scheme` unless it has `http`.
fn consul_url(section: &Section<'_>) -> Result<String, ConfigError> {
    let server = section.text_or("server", "localhost:8500")?;
    section.ensure(!server.trim().is_empty(), "server", "server must not be empty")?;
    let (scheme, prefix) = (section.text("scheme")?, section.text("path_prefix")?);
    let (own_scheme, rest) = server.split_once("://").unwrap_or(("http", &server));
    let scheme = if own_scheme == "http" && !scheme.is_empty() { &scheme } else { own_scheme };
    let (host, prefix) = rest.split_once('/').unwrap_or((rest, prefix.trim_start_matches('/')));
    Ok(format!("{scheme}://{host}/{prefix}").trim_end_matches('/').to_owned())
}

fn consul_client(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<HttpClient, ConfigError> {
    let mut http = client::parse(section, reader)?;
    let (username, password) = (section.text("username")?, section.text("password")?);
    if !username.is_empty() || !password.is_empty() {
        let rule = "username and password exclude basic_auth, authorization, bearer_token and oauth2";
        section.ensure(http.authentication.is_none(), "username", rule)?;
        let (username, password) = (Value::Inline(username.into()), Value::Inline(password.into()));
        http.authentication = Some(Authentication::Basic { username, password });
    }
    let token = section.text("token")?;
    if !token.is_empty() {
        let is_alone = section.node("authorization").is_none() && section.node("oauth2").is_none();
        section.ensure(is_alone, "token", "token excludes authorization and oauth2")?;
        http.headers.push((TOKEN_HEADER.to_owned(), Value::Inline(token.trim().into())));
    }
    Ok(http)
}

pub(super) fn ec2(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let endpoint = Some(section.text("endpoint")?).filter(|text| !text.is_empty());
    let endpoint = endpoint.map(|text| if text.contains("://") { text } else { format!("https://{text}") });
    if endpoint.as_deref().is_some_and(|url| !is_http_url(url)) {
        reader.lack(section.line_of("endpoint"), "this endpoint", "it is not an http or https URL")?;
    }
    let (id, secret) = (section.text("access_key")?, section.text("secret_key")?);
    let has_keys = !id.is_empty() && !secret.is_empty();
    if !has_keys {
        reader.ignore(section, "access_key", "secret_key is not set");
        reader.ignore(section, "secret_key", "access_key is not set");
    }
    let filters = filters(section)?;
    section.ensure(filters.iter().all(|filter| !filter.values.is_empty()), "filters", "each filter needs at least one value")?;
    Ok(Discovery::Ec2(Box::new(Ec2 {
        region: section.text("region")?,
        endpoint: endpoint.map(Into::into),
        keys: has_keys.then(|| (id, secret.into())),
        profile: section.text("profile")?,
        role_arn: section.text("role_arn")?,
        external_id: section.text("external_id")?,
        filters,
        port: port(section)?,
        // The signature takes the header `Authorization`, and is valid for one URL.
        http: HttpClient { authentication: None, follow_redirects: false, ..client::parse(section, reader)? },
        refresh_ms: refresh_ms(section, 60_000)?,
    })))
}

pub(super) fn docker(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let host = section.required("host", "host missing")?;
    let http = Box::new(client::parse(section, reader)?);
    // As in Prometheus, the HTTP settings apply only to `http` and `https`.
    let daemon = match host.trim_end_matches('/').split_once("://") {
        Some(("unix", path)) => Daemon::Socket(path.into()),
        Some(("tcp", address)) => Daemon::Server { url: format!("http://{address}").into(), http: Box::default() },
        _ => Daemon::Server { url: host.trim_end_matches('/').into(), http },
    };
    if matches!(&daemon, Daemon::Server { url, .. } if !is_http_url(url.expose())) {
        reader.lack(section.line_of("host"), "this host", "it is not a unix, tcp, http or https URL")?;
    }
    Ok(Discovery::Docker(Box::new(Docker {
        daemon,
        filters: filters(section)?,
        port: port(section)?,
        host_networking_host: section.text_or("host_networking_host", "localhost")?,
        match_first_network: section.bool_or("match_first_network", true)?,
        refresh_ms: refresh_ms(section, 60_000)?,
    })))
}

fn filters(section: &Section<'_>) -> Result<Vec<Filter>, ConfigError> {
    let filter = |item: &Section<'_>| Ok(Filter { name: item.text("name")?, values: item.text_list("values")? });
    sections(section, "filters", &["name values"])?.iter().map(filter).collect()
}

fn port(section: &Section<'_>) -> Result<u16, ConfigError> {
    Ok(section.integer::<Option<u16>>("port", "a number from 0 to 65535, without quotes")?.unwrap_or(80))
}
