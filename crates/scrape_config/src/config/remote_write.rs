//! Reads the section `remote_write`.

use super::reader::{Purpose, Reader, duration, labels, parsed, sections_of};
use super::{Author, Cause, ConfigError, client, expanded_bytes, relabel};
use crate::LabelSet;
use crate::destination::{AwsIdentity, Destination, Queue, RemoteWrite};
use crate::http::{HttpClient, Value};
use crate::job::tenant;
use std::time::Duration;
use yaml::section::Section;

/// The destinations that the API can give a workspace. The operator's file can add as many.
const DESTINATIONS_MAX: usize = 4;
/// The size of a tenant's configuration.
pub const TENANT_BYTES_MAX: usize = 64 << 10;
/// Higher values of `max_shards` are lowered to these.
const TENANT_REQUESTS_MAX: usize = 16;
const REQUESTS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
/// Each round adds two entries to the log.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const TENANT_BACKOFF_MIN: Duration = Duration::from_secs(1);

const KEYS: [&str; 3] = [
    "url name remote_timeout headers write_relabel_configs protobuf_message send_exemplars send_native_histograms round_robin_dns \
     failed_request_logging queue_config metadata_config sigv4 azuread google_iam",
    http_config::KEYS,
    http_config::PROXY_KEYS,
];
const QUEUE_KEYS: &str =
    "capacity max_shards min_shards max_samples_per_send batch_send_deadline min_backoff max_backoff retry_on_http_429 sample_age_limit";
const SIGV4_KEYS: &str = "region access_key secret_key profile role_arn external_id use_fips_sts_endpoint service_name";

/// Reads the destinations of a workspace: `remote_write`, and optionally `global.external_labels`. Also returns the warnings.
///
/// # Errors
/// The configuration is invalid or has no destination, or it names a file, a proxy or the credentials of the node.
pub fn parse_tenant(bytes: &[u8]) -> Result<(Vec<Destination>, Vec<String>), ConfigError> {
    let too_large = || Cause::TooMany { what: "bytes", max: TENANT_BYTES_MAX }.at(0);
    let mut reader = Reader::new(Author::Tenant);
    let root = reader.document(Some(bytes).filter(|bytes| bytes.len() <= TENANT_BYTES_MAX).ok_or_else(too_large)?)?;
    if expanded_bytes(&root) > tenant::EXPANDED_BYTES_MAX {
        return Err(too_large());
    }
    let file = Section::with_keys(&root, "the configuration", &["global remote_write"])?;
    let global = file.nested("global", &["external_labels"])?;
    let mut external_labels = global.map(|global| labels(&global, "external_labels", false)).transpose()?.unwrap_or_default();
    external_labels.retain(|_, value| !value.is_empty());
    let destinations = parse(&file, &external_labels, false, &mut reader)?.destinations;
    file.ensure(!destinations.is_empty(), "remote_write", "remote_write has no entry; to stop forwarding, delete the configuration")?;
    Ok((destinations, reader.into_warnings()))
}

pub(super) fn parse(
    file: &Section<'_>,
    external_labels: &LabelSet,
    is_legacy: bool,
    reader: &mut Reader<'_>,
) -> Result<RemoteWrite, ConfigError> {
    reader.purpose = Purpose::Forwarding;
    let (mut destinations, mut errors) = (Vec::new(), Vec::new());
    for item in file.list("remote_write").map_err(|error| errors.push(error.into())).unwrap_or_default() {
        let read = sections_of(std::slice::from_ref(item), "remote_write", &KEYS)
            .and_then(|sections| named(entry(&sections[0], external_labels, is_legacy, reader)?, &sections[0], &destinations));
        reader.missing_feature = None;
        destinations.extend(read.map_err(|error| errors.push(error)));
    }
    reader.purpose = Purpose::Scraping;
    let is_partial = !errors.is_empty();
    for error in errors {
        if !reader.is_lenient {
            return Err(error);
        }
        reader.warn(error.line, &format!("this entry of remote_write is invalid, so it gets no samples: {}", error.cause));
    }
    Ok(RemoteWrite { destinations, is_partial })
}

/// Gives an entry its default name, and checks that it can follow the `earlier` ones.
fn named(mut new: Destination, section: &Section<'_>, earlier: &[Destination]) -> Result<Destination, ConfigError> {
    if earlier.len() == DESTINATIONS_MAX {
        return Err(Cause::TooMany { what: "entries in remote_write", max: DESTINATIONS_MAX }.at(section.line_of("url")));
    }
    if new.name.is_empty() {
        // Entries can differ in their credentials alone.
        let twins = earlier.iter().filter(|other| other.public_url() == new.public_url()).count();
        new.name = format!("{:06x}", xxhash_rust::xxh3::xxh3_64_with_seed(new.public_url().as_bytes(), twins as u64) >> 40);
    }
    if earlier.iter().any(|other| other.name == new.name) {
        return Err(Cause::Duplicate { what: "remote write configs with job name", name: new.name }.at(section.line_of("name")));
    }
    Ok(new)
}

fn entry(section: &Section<'_>, external_labels: &LabelSet, is_legacy: bool, reader: &mut Reader<'_>) -> Result<Destination, ConfigError> {
    let url = section.required("url", "url for remote_write is empty")?;
    section.ensure(http_config::is_http_url(&url), "url", "url must be an http or https URL")?;
    let name = section.text("name")?;
    let is_name = name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control) && !matches!(name.as_str(), "." | "..");
    section.ensure(is_name, "name", "name must have at most 128 bytes and no control characters, and cannot be . or ..")?;
    let version = parsed(section, "protobuf_message", "prometheus.WriteRequest or io.prometheus.write.v2.Request", |text| {
        ["prometheus.WriteRequest", "io.prometheus.write.v2.Request"].iter().position(|known| *known == text)
    })?;
    let is_version_2 = version == Some(1);
    Ok(Destination {
        name,
        url: url.into(),
        timeout: period(Some(section), "remote_timeout", 30_000)?,
        http: http(section, reader)?,
        sigv4: sigv4(section, reader)?,
        is_version_2,
        external_labels: external_labels.clone(),
        relabel: relabel::rules(section, "write_relabel_configs", is_legacy, reader)?,
        sends_exemplars: section.bool_or("send_exemplars", false)?,
        // The operator's file has the default of Prometheus.
        sends_histograms: section.bool_or("send_native_histograms", reader.is_tenant())? || is_version_2,
        queue: queue(section.nested("queue_config", &[QUEUE_KEYS])?.as_ref(), reader)?,
        metadata: metadata(section.nested("metadata_config", &["send send_interval max_samples_per_send"])?.as_ref())?,
        unsupported: reader.missing_feature.take(),
    })
}

fn http(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<HttpClient, ConfigError> {
    let mut http = client::parse(section, reader)?;
    http.enable_http2 = section.bool_or("enable_http2", false)?;
    for (key, value) in section.text_map("headers")? {
        let name = http_config::header_name(&key).map_err(|error| Cause::ReservedHeader(error).at(section.line_of("headers")))?;
        section.ensure(http_config::is_safe_header(&name), "headers", "the name of a header is malformed or controls the connection")?;
        http.headers.push((name, Value::Inline(value.trim().into())));
    }
    let signers = ["sigv4", "azuread", "google_iam"].into_iter().filter(|key| section.node(key).is_some());
    let rule = "at most one of basic_auth, authorization, oauth2, sigv4, azuread and google_iam must be configured";
    section.ensure(signers.clone().count() + usize::from(http.authentication.is_some()) <= 1, "url", rule)?;
    for key in signers {
        // A signature is valid for one URL.
        http.follow_redirects = false;
        if key != "sigv4" {
            reader.lack(section.line_of(key), key, "use oauth2, or a proxy that adds the credentials")?;
        }
    }
    if section.bool_or("round_robin_dns", false)? {
        reader.ignore(section, "round_robin_dns", "addresses are tried in the order of the resolver");
    }
    Ok(http)
}

pub(super) fn sigv4(parent: &Section<'_>, reader: &mut Reader<'_>) -> Result<Option<AwsIdentity>, ConfigError> {
    let Some(section) = parent.nested("sigv4", &[SIGV4_KEYS])? else { return Ok(None) };
    let (region, id, secret) = (section.text("region")?, section.text("access_key")?, section.text("secret_key")?);
    section.ensure(id.is_empty() == secret.is_empty(), "access_key", "access_key and secret_key must be set together")?;
    let is_region = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    section.ensure(is_region, "region", "region must have only letters, digits and hyphens")?;
    if id.is_empty() || region.is_empty() || section.is_set("profile") {
        let reason = "set region, access_key and secret_key, and no profile";
        reader.restrict(parent.line_of("sigv4"), || Err(tenant::refused("sigv4 with the settings of the server", reason)))?;
    }
    if section.text_or("service_name", "aps")? != "aps" {
        reader.lack(section.line_of("service_name"), "this service_name", "requests are signed for aps")?;
    }
    if section.bool_or("use_fips_sts_endpoint", false)? {
        reader.ignore(&section, "use_fips_sts_endpoint", "--aws.sts-endpoint selects the endpoint");
    }
    let (profile, role_arn, external_id) = (section.text("profile")?, section.text("role_arn")?, section.text("external_id")?);
    Ok(Some(AwsIdentity { region, keys: (!id.is_empty()).then(|| (id, secret.into())), profile, role_arn, external_id }))
}

/// There is no queue in memory, so `capacity` and `min_shards` have nothing to size. 429 is always retried.
fn queue(section: Option<&Section<'_>>, reader: &Reader<'_>) -> Result<Queue, ConfigError> {
    let backoff_min = period(section, "min_backoff", 30)?;
    let (requests_max, backoff_floor) =
        if reader.is_tenant() { (TENANT_REQUESTS_MAX, backoff_min.max(TENANT_BACKOFF_MIN)) } else { (REQUESTS_MAX, backoff_min) };
    Ok(Queue {
        requests_max: count(section, "max_shards", 50)?.min(requests_max),
        samples_max: count(section, "max_samples_per_send", 2000)?,
        interval: period(section, "batch_send_deadline", 5000)?.max(INTERVAL_MIN),
        backoff_min,
        backoff_max: period(section, "max_backoff", 5000)?.max(backoff_floor),
        age_ms_max: section.map_or(Ok(None), |section| duration(section, "sample_age_limit"))?.filter(|ms| *ms > 0),
    })
}

fn metadata(section: Option<&Section<'_>>) -> Result<Option<(Duration, usize)>, ConfigError> {
    let settings = (period(section, "send_interval", 60_000)?.max(INTERVAL_MIN), count(section, "max_samples_per_send", 2000)?);
    Ok(section.map_or(Ok(true), |section| section.bool_or("send", true))?.then_some(settings))
}

fn period(section: Option<&Section<'_>>, key: &'static str, default_ms: u64) -> Result<Duration, ConfigError> {
    let ms = section.map_or(Ok(None), |section| duration(section, key))?;
    Ok(Duration::from_millis(ms.filter(|ms| *ms > 0).map_or(default_ms, i64::unsigned_abs)))
}

fn count(section: Option<&Section<'_>>, key: &'static str, default: usize) -> Result<usize, ConfigError> {
    const EXPECTED: &str = "a whole number greater than 0, without quotes";
    let Some(section) = section else { return Ok(default) };
    match section.integer::<Option<usize>>(key, EXPECTED)? {
        Some(0) => Err(section.mismatch(key, EXPECTED).into()),
        count => Ok(count.unwrap_or(default)),
    }
}
