//! The fields that all kinds of objects share: intervals, limits, credentials and TLS.

use super::relabel::Relabeling;
use super::{MONITOR_BYTES_MAX, MonitorError, Reference, Store, invalid, is_dns_name, read};
use crate::source::{CA_PATH, TOKEN_PATH};
use http_config::Secret;
use serde::Deserialize;
use serde_json::{Value, json};

/// The fields of an object that its struct does not name.
pub(super) type Fields = serde_json::Map<String, Value>;

/// Fields that differ from a setting of a job only in their name.
const RENAMED: [(&str, &str); 22] = [
    ("interval", "scrape_interval"),
    ("scrapeTimeout", "scrape_timeout"),
    ("path", "metrics_path"),
    ("params", "params"),
    ("honorLabels", "honor_labels"),
    ("honorTimestamps", "honor_timestamps"),
    ("trackTimestampsStaleness", "track_timestamps_staleness"),
    ("followRedirects", "follow_redirects"),
    ("enableHttp2", "enable_http2"),
    ("scrapeProtocols", "scrape_protocols"),
    ("fallbackScrapeProtocol", "fallback_scrape_protocol"),
    ("sampleLimit", "sample_limit"),
    ("targetLimit", "target_limit"),
    ("labelLimit", "label_limit"),
    ("labelNameLengthLimit", "label_name_length_limit"),
    ("labelValueLengthLimit", "label_value_length_limit"),
    ("keepDroppedTargets", "keep_dropped_targets"),
    ("bodySizeLimit", "body_size_limit"),
    ("scrapeNativeHistograms", "scrape_native_histograms"),
    ("scrapeClassicHistograms", "always_scrape_classic_histograms"),
    ("convertClassicHistogramsToNHCB", "convert_classic_histograms_to_nhcb"),
    ("nativeHistogramBucketLimit", "native_histogram_bucket_limit"),
];

/// The fields of a [`Reader::section`] whose setting is not their name in snake case: the enclosing field, the field and the setting.
const RESPELLED: [(&str, &str, &str); 7] = [
    ("webhookConfigs", "urlSecret", "url"),
    ("discordConfigs", "apiURL", "webhook_url"),
    ("pagerdutyConfigs", "pagerDutyImageConfigs", "images"),
    ("pagerdutyConfigs", "pagerDutyLinkConfigs", "links"),
    ("pagerDutyLinkConfigs", "alt", "text"),
    ("snsConfigs", "useAWSHTTPClient", "use_aws_http_client"),
    ("sigv4", "useFIPSSTSEndpoint", "use_fips_sts_endpoint"),
];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Pair {
    key: String,
    value: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Days {
    start: i64,
    end: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KeySelector {
    name: String,
    key: String,
    /// As with the Operator, a key is required whatever this says.
    #[serde(rename = "optional")]
    _optional: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct SecretOrConfigMap {
    secret: Option<Value>,
    config_map: Option<Value>,
}

/// Translates fields, and looks up the keys that they refer to.
pub(super) struct Reader<'a> {
    lookup: &'a mut dyn FnMut(&Reference) -> Option<Secret>,
    /// The size of the texts that the translation has in addition to those of the object.
    bytes: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(lookup: &'a mut dyn FnMut(&Reference) -> Option<Secret>) -> Self {
        Self { lookup, bytes: 0 }
    }

    /// Counts a text that a small object could otherwise repeat without bounds.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), MonitorError> {
        self.bytes += bytes;
        if self.bytes > MONITOR_BYTES_MAX { Err(MonitorError::TooLarge) } else { Ok(()) }
    }

    /// Translates the value of the field `name`, whose own fields are settings in camel case or keys of Secrets. The parser of the result
    /// refuses the settings that it does not know. The JSON parser bounds the depth of the recursion.
    pub(super) fn section(&mut self, path: &str, name: &str, value: &Value) -> Result<Value, MonitorError> {
        match value {
            Value::Array(items) => {
                items.iter().enumerate().map(|(index, item)| self.section(&format!("{path}[{index}]"), name, item)).collect()
            }
            Value::Object(fields) if fields.contains_key("key") => self.key(path, Store::Secret, value),
            Value::Object(fields) => self.fields(path, name, fields),
            _ => Ok(value.clone()),
        }
    }

    /// Translates an object in a [`Reader::section`]. `parent` is the name of the field that has it.
    pub(super) fn fields(&mut self, path: &str, parent: &str, fields: &Fields) -> Result<Value, MonitorError> {
        let mut section = match parent {
            "threading" => json!({"enabled": true}),
            // This empty value turns off the default.
            "emailConfigs" if fields.get("html").is_some_and(|html| html == "") => json!({"html": ""}),
            _ => json!({}),
        };
        let mut credentials = Fields::new();
        for (name, field, value) in given(path, fields) {
            let respelled = RESPELLED.iter().find(|(known_parent, known, _)| (*known_parent, *known) == (parent, name));
            let setting = respelled.map_or_else(|| snake_case(name), |(.., setting)| (*setting).to_owned());
            let translated = match name {
                _ if setting.contains("proxy") || setting.ends_with("_file") => return Err(MonitorError::Unsupported { field }),
                "basicAuth" | "authorization" | "bearerTokenSecret" | "oauth2" | "tlsConfig" => {
                    credentials.insert(name.to_owned(), value.clone());
                    continue;
                }
                "labels" | "attributes" => value.clone(),
                "role" | "threadByDate" => json!(read::<String>(&field, value)?.to_ascii_lowercase()),
                "details" | "headers" | "customFields" => {
                    read::<Vec<Pair>>(&field, value)?.into_iter().map(|Pair { key, value }| (key, value)).collect()
                }
                "daysOfMonth" => {
                    let range = |Days { start, end }| format!("{start}:{}", end.unwrap_or(start));
                    read::<Vec<Days>>(&field, value)?.into_iter().map(range).collect()
                }
                _ => match self.section(&field, name, value)? {
                    // A Secret that was made from a file often ends in a line break.
                    Value::String(url) if setting.ends_with("url") => json!(url.trim()),
                    other => other,
                },
            };
            section[setting] = translated;
        }
        self.apply(path, &credentials, &mut section)?;
        Ok(section)
    }

    /// Adds `fields`, which are at `path`, to `job`.
    pub(super) fn apply(&mut self, path: &str, fields: &Fields, job: &mut Value) -> Result<(), MonitorError> {
        for (name, field, value) in given(path, fields) {
            let (setting, value) = match name {
                "scheme" => ("scheme", scheme(&field, value)?),
                "metricRelabelings" => ("metric_relabel_configs", json!(read::<Vec<Relabeling>>(&field, value)?)),
                "nativeHistogramMinBucketFactor" => ("native_histogram_min_bucket_factor", quantity(&field, value)?),
                "bearerTokenFile" if value == TOKEN_PATH => ("bearer_token_file", value.clone()),
                "bearerTokenFile" => return Err(invalid(field, TOKEN_PATH)),
                // Older clients write this field without a name where it is not set.
                "bearerTokenSecret" if read::<KeySelector>(&field, value)?.name.is_empty() => continue,
                "bearerTokenSecret" => ("bearer_token", self.key(&field, Store::Secret, value)?),
                "basicAuth" => ("basic_auth", self.basic_auth(&field, value)?),
                "authorization" => ("authorization", self.authorization(&field, value)?),
                "oauth2" => ("oauth2", self.oauth2(&field, value)?),
                "tlsConfig" => ("tls_config", self.tls(&field, value)?),
                _ => match RENAMED.iter().find(|(known, _)| *known == name) {
                    Some((_, setting)) => (*setting, value.clone()),
                    None => return Err(MonitorError::Unsupported { field }),
                },
            };
            job[setting] = value;
        }
        Ok(())
    }

    fn basic_auth(&mut self, path: &str, value: &Value) -> Result<Value, MonitorError> {
        let mut section = json!({});
        for (name, field, value) in given(path, &read(path, value)?) {
            section[name] = match name {
                "username" | "password" => self.key(&field, Store::Secret, value)?,
                _ => return Err(MonitorError::Unsupported { field }),
            };
        }
        Ok(section)
    }

    fn authorization(&mut self, path: &str, value: &Value) -> Result<Value, MonitorError> {
        let mut section = json!({"type": "Bearer"});
        for (name, field, value) in given(path, &read(path, value)?) {
            section[name] = match name {
                "type" => json!(read::<String>(&field, value)?.trim()),
                "credentials" => self.key(&field, Store::Secret, value)?,
                _ => return Err(MonitorError::Unsupported { field }),
            };
        }
        Ok(section)
    }

    fn oauth2(&mut self, path: &str, value: &Value) -> Result<Value, MonitorError> {
        let mut section = json!({});
        for (name, field, value) in given(path, &read(path, value)?) {
            let (setting, value) = match name {
                "clientId" => ("client_id", self.secret_or_config_map(&field, value)?),
                "clientSecret" => ("client_secret", self.key(&field, Store::Secret, value)?),
                "tokenUrl" => ("token_url", value.clone()),
                "scopes" => ("scopes", value.clone()),
                "endpointParams" => ("endpoint_params", value.clone()),
                "tlsConfig" => ("tls_config", self.tls(&field, value)?),
                _ => return Err(MonitorError::Unsupported { field }),
            };
            section[setting] = value;
        }
        Ok(section)
    }

    fn tls(&mut self, path: &str, value: &Value) -> Result<Value, MonitorError> {
        let mut section = json!({});
        for (name, field, value) in given(path, &read(path, value)?) {
            let (setting, value) = match name {
                "ca" | "cert" => (name, self.secret_or_config_map(&field, value)?),
                "keySecret" => ("key", self.key(&field, Store::Secret, value)?),
                "caFile" if value == CA_PATH => ("ca_file", value.clone()),
                "caFile" => return Err(invalid(field, CA_PATH)),
                "serverName" => ("server_name", value.clone()),
                "insecureSkipVerify" => ("insecure_skip_verify", value.clone()),
                "minVersion" => ("min_version", value.clone()),
                "maxVersion" => ("max_version", value.clone()),
                _ => return Err(MonitorError::Unsupported { field }),
            };
            section[setting] = value;
        }
        Ok(section)
    }

    fn secret_or_config_map(&mut self, field: &str, value: &Value) -> Result<Value, MonitorError> {
        match read::<SecretOrConfigMap>(field, value)? {
            SecretOrConfigMap { secret: Some(key), config_map: None } => self.key(&format!("{field}.secret"), Store::Secret, &key),
            SecretOrConfigMap { secret: None, config_map: Some(key) } => self.key(&format!("{field}.configMap"), Store::ConfigMap, &key),
            _ => Err(invalid(field, "either a secret or a configMap")),
        }
    }

    fn key(&mut self, field: &str, store: Store, value: &Value) -> Result<Value, MonitorError> {
        let KeySelector { name, key, .. } = read(field, value)?;
        if !is_dns_name(&name) {
            return Err(invalid(format!("{field}.name"), "the name of an object in the namespace of the monitor"));
        }
        if !(1..=253).contains(&key.len()) {
            return Err(invalid(format!("{field}.key"), "1 to 253 characters"));
        }
        let reference = Reference { store, name, key };
        let text = (self.lookup)(&reference).ok_or(MonitorError::Unresolved { reference })?;
        self.charge(text.expose().len())?;
        Ok(json!(text.expose()))
    }
}

/// Adds the fields of a Probe's `prober`, other than `url`, to `job`.
pub(super) fn prober(fields: &Fields, job: &mut Value) -> Result<(), MonitorError> {
    for (name, field, value) in given("spec.prober", fields) {
        match name {
            "scheme" => job["scheme"] = scheme(&field, value)?,
            "path" => job["metrics_path"] = value.clone(),
            _ => return Err(MonitorError::Unsupported { field }),
        }
    }
    Ok(())
}

/// Returns the name, path and value of the fields that are set. Charts often write an empty value for one that is not.
pub(super) fn given<'a>(path: &'a str, fields: &'a Fields) -> impl Iterator<Item = (&'a str, String, &'a Value)> {
    let is_set = |name: &str, value: &Value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Bool(is_on) => *is_on || name != "proxyFromEnvironment",
        Value::Number(_) => true,
    };
    fields
        .iter()
        .filter(move |(name, value)| is_set(name, value))
        .map(move |(name, value)| (name.as_str(), format!("{path}.{name}"), value))
}

/// Turns `chatID` into `chat_id`.
pub(super) fn snake_case(name: &str) -> String {
    let (mut snake, mut was_uppercase) = (String::new(), true);
    for character in name.chars() {
        snake.extend((character.is_ascii_uppercase() && !was_uppercase).then_some('_'));
        snake.push(character.to_ascii_lowercase());
        was_uppercase = character.is_ascii_uppercase();
    }
    snake
}

fn scheme(field: &str, value: &Value) -> Result<Value, MonitorError> {
    let scheme = read::<String>(field, value)?.to_ascii_lowercase();
    if matches!(scheme.as_str(), "http" | "https") { Ok(json!(scheme)) } else { Err(invalid(field, "http or https")) }
}

/// Reads a Kubernetes quantity. Clients write 1.1 as `1100m`.
fn quantity(field: &str, value: &Value) -> Result<Value, MonitorError> {
    let parse = |text: &str| {
        let scaled = [('n', 1e9), ('u', 1e6), ('m', 1e3)].into_iter().find_map(|(unit, divisor)| Some((text.strip_suffix(unit)?, divisor)));
        let (digits, divisor) = scaled.unwrap_or((text, 1.0));
        digits.parse::<f64>().ok().map(|number| number / divisor)
    };
    let number = value.as_f64().or_else(|| value.as_str().and_then(parse)).filter(|number| number.is_finite());
    number.map(Value::from).ok_or_else(|| invalid(field, "a number, such as 1.1 or 1100m"))
}
