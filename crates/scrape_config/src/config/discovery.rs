//! Reads `static_configs` and the lists `*_sd_configs`.

mod services;

use super::reader::{Purpose, Reader, duration, is_pattern, parsed, sections, sections_of, texts, variant};
use super::{Cause, ConfigError, client, kubernetes};
use crate::discovery::{Discovery, Dns, RecordType, groups};
use crate::job::tenant;
use http_config::is_http_url;
use yaml::section::Section;

pub(super) const KEYS: &str = "static_configs file_sd_configs http_sd_configs dns_sd_configs kubernetes_sd_configs consul_sd_configs \
    ec2_sd_configs docker_sd_configs";
/// The other mechanisms of Prometheus.
pub(super) const UNSUPPORTED_KEYS: &str = "aws_sd_configs azure_sd_configs digitalocean_sd_configs \
    dockerswarm_sd_configs ecs_sd_configs elasticache_sd_configs eureka_sd_configs gce_sd_configs hetzner_sd_configs \
    ionos_sd_configs kuma_sd_configs lightsail_sd_configs linode_sd_configs marathon_sd_configs msk_sd_configs nerve_sd_configs \
    nomad_sd_configs oci_sd_configs openstack_sd_configs outscale_sd_configs ovhcloud_sd_configs puppetdb_sd_configs rds_sd_configs \
    scaleway_sd_configs serverset_sd_configs stackit_sd_configs triton_sd_configs uyuni_sd_configs vultr_sd_configs";

type Parse = fn(&Section<'_>, &mut Reader<'_>) -> Result<Discovery, ConfigError>;

/// The key of each list, the keys of its entries, and their reader.
const MECHANISMS: [(&str, &[&str], Parse); 4] = [
    ("file_sd_configs", &["files refresh_interval"], file),
    ("http_sd_configs", &["url refresh_interval", http_config::KEYS, http_config::PROXY_KEYS], http),
    ("dns_sd_configs", &["names type port refresh_interval"], dns),
    ("kubernetes_sd_configs", &[kubernetes::KEYS, kubernetes::API_KEYS, http_config::KEYS, http_config::PROXY_KEYS], kubernetes::parse),
];

/// The same for the mechanisms that only the operator may use.
const OPERATOR_MECHANISMS: [(&str, &str, Parse); 3] = [
    ("consul_sd_configs", services::CONSUL_KEYS, services::consul),
    ("ec2_sd_configs", services::EC2_KEYS, services::ec2),
    ("docker_sd_configs", services::DOCKER_KEYS, services::docker),
];

/// Whether invalid entries of the list `key` can be skipped.
pub(super) fn can_be_skipped(key: &str) -> bool {
    OPERATOR_MECHANISMS.iter().any(|(list, ..)| *list == key)
}

/// Reads all discovery of a job. If the job `has_rules`, they may still make addresses of static targets that are not.
pub(super) fn parse(job: &Section<'_>, has_rules: bool, reader: &mut Reader<'_>) -> Result<Vec<Discovery>, ConfigError> {
    let mut all = Vec::from_iter(static_groups(job, has_rules, reader.purpose)?);
    for (key, keys, parse) in MECHANISMS {
        for section in sections(job, key, keys)? {
            let discovery = parse(&section, reader)?;
            if reader.is_tenant() {
                tenant::check_discovery(&discovery).map_err(|cause| located(cause, &section))?;
            }
            all.push(discovery);
        }
    }
    for (key, keys, parse) in OPERATOR_MECHANISMS {
        if !job.list(key)?.is_empty() {
            reader.restrict(job.line_of(key), || Err(tenant::refused(key, tenant::OPERATOR_ONLY)))?;
        }
        for item in job.list(key)? {
            let section = sections_of(std::slice::from_ref(item), key, &[keys, http_config::KEYS, http_config::PROXY_KEYS]);
            let (discovery, missing) = reader.isolated(|reader| parse(&section?[0], reader));
            all.push(match discovery {
                Ok(discovery) => missing.map_or(discovery, |setting| Discovery::Unsupported { key: format!("{setting} in {key}") }),
                Err(error) if reader.is_lenient => {
                    reader.warn(error.line, &format!("this entry of {key} is invalid, so it finds nothing: {}", error.cause));
                    Discovery::Unsupported { key: format!("the invalid entry of {key} in line {}", item.line) }
                }
                Err(error) => return Err(error),
            });
        }
    }
    for key in UNSUPPORTED_KEYS.split_whitespace() {
        if !job.list(key)?.is_empty() {
            let (line, discovery) = (job.line_of(key), Discovery::Unsupported { key: key.to_owned() });
            reader.restrict(line, || tenant::check_discovery(&discovery))?;
            let effect = match reader.purpose {
                Purpose::Scraping | Purpose::Forwarding => "its targets are not scraped",
                Purpose::Alerting => "its Alertmanagers get no alerts",
            };
            reader.warn(line, &format!("{key} is not supported, so {effect}; use file_sd_configs or http_sd_configs"));
            all.push(discovery);
        }
    }
    Ok(all)
}

/// Finds the line of the key that a tenant may not set as it is.
fn located(cause: Cause, section: &Section<'_>) -> ConfigError {
    let line = match &cause {
        Cause::Refused { key, .. } | Cause::TooFrequent { key, .. } => section.line_of(key),
        _ => section.line_of("namespaces"),
    };
    cause.at(line)
}

fn static_groups(job: &Section<'_>, has_rules: bool, purpose: Purpose) -> Result<Option<Discovery>, ConfigError> {
    let mut all = Vec::new();
    for section in sections(job, "static_configs", &[groups::KEYS])? {
        if !has_rules && let Some((line, value)) = texts(&section, "targets")?.into_iter().find(|(_, address)| address.contains('/')) {
            let expected = match purpose {
                Purpose::Scraping | Purpose::Forwarding => "a host and a port; the rest of a URL belongs in scheme and metrics_path",
                Purpose::Alerting => "a host and a port; the rest of a URL belongs in scheme and path_prefix",
            };
            return Err(Cause::Invalid { what: "target", value, expected }.at(line));
        }
        all.push(groups::group(&section)?);
    }
    Ok((!all.is_empty()).then_some(Discovery::Static(all)))
}

fn refresh_ms(section: &Section<'_>, default_ms: i64) -> Result<i64, ConfigError> {
    let refresh_ms = duration(section, "refresh_interval")?.unwrap_or(default_ms);
    section.ensure(refresh_ms > 0, "refresh_interval", "refresh_interval must be greater than 0")?;
    Ok(refresh_ms)
}

fn file(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let mut patterns = Vec::new();
    for (line, value) in texts(section, "files")? {
        let has_extension = [".json", ".yml", ".yaml", ".JSON", ".YML", ".YAML"].iter().any(|extension| value.ends_with(extension));
        if !has_extension || !is_pattern(&value) {
            let expected = "a path that ends in .json, .yml or .yaml, and has * only in its last element";
            return Err(Cause::Invalid { what: "path for file discovery", value, expected }.at(line));
        }
        patterns.push(reader.path(&value));
    }
    section.ensure(!patterns.is_empty(), "files", "file service discovery config must contain at least one path name")?;
    Ok(Discovery::File { patterns, refresh_ms: refresh_ms(section, 300_000)? })
}

fn http(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let url = section.required("url", "URL is missing")?;
    let scheme = url.split_once(':').map(|(scheme, _)| scheme.to_ascii_lowercase());
    section.ensure(matches!(scheme.as_deref(), Some("http" | "https")), "url", "URL scheme must be 'http' or 'https'")?;
    section.ensure(is_http_url(&url), "url", "host is missing in URL, or its host or port is invalid")?;
    Ok(Discovery::Http { url: url.into(), refresh_ms: refresh_ms(section, 60_000)?, http: Box::new(client::parse(section, reader)?) })
}

fn dns(section: &Section<'_>, _: &mut Reader<'_>) -> Result<Discovery, ConfigError> {
    let names = section.text_list("names")?;
    section.ensure(!names.is_empty(), "names", "DNS-SD config must contain at least one SRV record name")?;
    let record = parsed(section, "type", "SRV, A, AAAA, MX or NS", |text| variant(&text.to_ascii_uppercase()))?.unwrap_or(RecordType::Srv);
    let port: u16 = section.integer("port", "a number from 0 to 65535, without quotes")?;
    let rule = "a port is required in DNS-SD configs for all record types except SRV";
    section.ensure(port > 0 || record == RecordType::Srv, "port", rule)?;
    Ok(Discovery::Dns(Dns { names, record, port, refresh_ms: refresh_ms(section, 30_000)? }))
}
