//! Removes the secrets from a configuration.

use super::{Author, Config};
use http_config::without_credentials;
use std::path::Path;
use yaml::{Entry, Kind, Node, hide, print};

/// A key that ends in one of these is secret. That includes the keys of the sections that Flotilla does not read.
const SECRET_SUFFIXES: &str = "password passphrase secret secrets token key credentials headers header endpoint_params claims";
/// The mappings whose keys are label or parameter names. Their values are hidden where the targets API hides them.
const PUBLIC_MAPPINGS: [&str; 3] = ["labels", "external_labels", "params"];
const PRINTED_BYTES_MAX: usize = 16 << 20;

/// Returns a configuration or a scrape config file with `<secret>` in place of every secret, aliases expanded, and no comments.
///
/// URLs lose their user name, password and query. For an invalid file it returns only a comment, because its secrets cannot be found.
#[must_use]
pub fn redact(bytes: &[u8]) -> String {
    let is_valid = Config::parse(bytes, Author::Operator { directory: Path::new("/") }).is_ok();
    let Some(document) = yaml::parse(bytes, yaml::Dialect::Configuration).ok().filter(|_| is_valid) else {
        return "# The configuration is invalid, so its secrets cannot be hidden.\n".to_owned();
    };
    print::document(&redacted("", &document.root), PRINTED_BYTES_MAX)
        .unwrap_or_else(|| "# The configuration is too large to show.\n".to_owned())
}

/// Redacts the value of `key`, or an item of it.
fn redacted(key: &str, node: &Node) -> Node {
    if let (true, Kind::Mapping(entries)) = (PUBLIC_MAPPINGS.contains(&key), &node.kind) {
        let is_secret = if key == "params" { crate::redact::is_secret } else { crate::redact::is_secret_label };
        let value = |entry: &Entry| if is_secret(&entry.key) { hide(&entry.value) } else { redacted("", &entry.value) };
        let kind = Kind::Mapping(entries.iter().map(|entry| Entry { value: value(entry), ..entry.clone() }).collect());
        return Node { line: node.line, kind };
    }
    if key != "http_headers" && SECRET_SUFFIXES.split_whitespace().any(|suffix| key.ends_with(suffix)) {
        return hide(node);
    }
    let kind = match &node.kind {
        Kind::List(items) => Kind::List(items.iter().map(|item| redacted(key, item)).collect()),
        Kind::Mapping(entries) => {
            // The keys of `http_headers` are header names, which say nothing about the value.
            let value = |entry: &Entry| redacted(if key == "http_headers" { "" } else { &entry.key }, &entry.value);
            Kind::Mapping(entries.iter().map(|entry| Entry { value: value(entry), ..entry.clone() }).collect())
        }
        Kind::Scalar { text, .. } if ["url", "server", "servers", "endpoint", "host"].iter().any(|suffix| key.ends_with(suffix)) => {
            match without_credentials(text) {
                Some(url) => Kind::Scalar { text: url.into(), is_string: true },
                // Credentials in a text that is not a valid URL.
                None if text.contains('@') => return hide(node),
                None => node.kind.clone(),
            }
        }
        Kind::Scalar { text, is_string } => Kind::Scalar { text: crate::redact::text(text).into(), is_string: *is_string },
        Kind::Null => Kind::Null,
    };
    Node { line: node.line, kind }
}
