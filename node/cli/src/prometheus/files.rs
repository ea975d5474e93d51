//! The settings of a node that Prometheus has in its files.

use super::FlagError;
use base::config::WebFile;
use base::config::settings::{self as s, Setting};
use std::path::Path;
use yaml::{Dialect, Node};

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

/// Returns the settings that make the node take its TLS from a web configuration.
pub(super) fn web_settings(path: &Path, warnings: &mut Vec<String>) -> Result<Vec<(&'static Setting, String)>, FlagError> {
    let file = WebFile::read(path).map_err(|source| FlagError::WebConfig { path: path.to_owned(), source })?;
    let Some(tls) = file.tls else { return Ok(Vec::new()) };
    if tls.clients.is_none() && tls.client_allowed_sans.is_some() {
        warnings.push("client_allowed_sans of --web.config.file has no effect without client_auth_type".to_owned());
    }
    let files =
        [&s::WEB_TLS_CERT_FILE, &s::WEB_TLS_KEY_FILE, &s::WEB_TLS_CLIENT_CA_FILE].map(|setting| (setting, path.display().to_string()));
    Ok([(&s::WEB_TLS, "required".to_owned())].into_iter().chain(files).collect())
}
