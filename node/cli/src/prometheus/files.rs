//! The settings of a node that Prometheus has in its files.

use super::FlagError;
use base::config::settings::{self as s, Setting};
use std::path::Path;
use yaml::{Dialect, Node};

/// The keys of a web configuration that only tune what Flotilla has fixed values for.
const TUNING: [&str; 7] =
    ["http_server_config", "rate_limit", "min_version", "max_version", "cipher_suites", "prefer_server_cipher_suites", "curve_preferences"];

fn read(path: &Path) -> Result<Node, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    yaml::parse(&bytes, Dialect::Standard).map(|document| document.root).map_err(|error| error.to_string())
}

/// Returns a value below `storage.tsdb` in `prometheus.yml`. The node reports a file that cannot be read.
pub(super) fn tsdb_value(config_file: &Path, keys: &[&str]) -> Option<String> {
    let root = read(config_file).ok()?;
    let value = ["storage", "tsdb"].iter().chain(keys).copied().try_fold(&root, Node::get)?;
    value.as_text().filter(|text| !text.is_empty()).map(str::to_owned)
}

pub(super) fn retention(config_file: &Path) -> Option<String> {
    tsdb_value(config_file, &["retention", "time"])
}

pub(super) fn out_of_order_window_ms(config_file: &Path) -> Result<Option<i64>, FlagError> {
    let expected = "a duration in storage.tsdb.out_of_order_time_window, such as 30m";
    let text = tsdb_value(config_file, &["out_of_order_time_window"]);
    text.map(|text| model::time::parse_duration(&text))
        .transpose()
        .map_err(|_| FlagError::Value { flag: "config.file".to_owned(), expected })
}

/// Returns the TLS settings of a web configuration, and adds its [`TUNING`] keys to `ignored`. Any other protection is refused, because the node would run without it.
pub(super) fn web_settings(path: &Path, ignored: &mut Vec<String>) -> Result<Vec<(&'static Setting, String)>, FlagError> {
    let invalid = |cause: String| FlagError::WebConfig { path: path.to_owned(), cause };
    let root = read(path).map_err(invalid)?;
    let sections = root.as_mapping().or(root.is_null().then_some(&[])).ok_or_else(|| invalid("expected a mapping".to_owned()))?;
    let tls = root.get("tls_server_config").and_then(Node::as_mapping);
    let mut settings = Vec::new();
    for entry in sections.iter().filter(|entry| &*entry.key != "tls_server_config" || tls.is_none()).chain(tls.unwrap_or_default()) {
        let text = entry.value.as_text().unwrap_or_default();
        let file = path.parent().unwrap_or(path).join(text).display().to_string();
        match (&*entry.key, text) {
            _ if entry.value.is_null() || entry.value.as_mapping().is_some_and(<[_]>::is_empty) => {}
            ("min_version", "TLS13") => {
                return Err(invalid("min_version: TLS13 is not supported: the node also accepts TLS 1.2".to_owned()));
            }
            (key, _) if TUNING.contains(&key) => ignored.push(key.to_owned()),
            ("cert_file", _) => settings.extend([(&s::WEB_TLS, "required".to_owned()), (&s::WEB_TLS_CERT_FILE, file)]),
            ("key_file", _) => settings.push((&s::WEB_TLS_KEY_FILE, file)),
            ("client_ca_file", _) => settings.push((&s::WEB_TLS_CLIENT_CA_FILE, file)),
            ("client_auth_type", "NoClientCert") => {}
            ("client_auth_type", "VerifyClientCertIfGiven") => settings.push((&s::WEB_TLS_CLIENT_AUTH, "optional".to_owned())),
            ("client_auth_type", "RequireAndVerifyClientCert") => settings.push((&s::WEB_TLS_CLIENT_AUTH, "required".to_owned())),
            // The HTTP server reads them for each request.
            ("basic_auth_users", _) if root.get("basic_auth_users").is_some() => {}
            (key, _) => return Err(invalid(format!("line {}: {key} is not supported as written", entry.line))),
        }
    }
    let has = |wanted: &Setting| settings.iter().any(|(setting, _)| *setting == wanted);
    if has(&s::WEB_TLS_CLIENT_CA_FILE) && !has(&s::WEB_TLS_CLIENT_AUTH) {
        ignored.push("client_ca_file without client_auth_type".to_owned());
    }
    Ok(settings)
}
