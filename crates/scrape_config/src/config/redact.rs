//! Removes the secrets from a configuration.

use super::{Author, Config, Global, discovery};
use crate::redact::SecretFlow;
use http_config::without_credentials;
use relabel::RelabelRule;
use serde::Deserialize;
use std::path::Path;
use yaml::{Entry, Kind, Node, hide, print};

/// A key that ends in one of these is secret. That includes the keys of the sections that Flotilla does not read.
const SECRET_SUFFIXES: &str = "password passphrase secret secrets token key credentials headers header endpoint_params claims";
/// The mappings whose keys are label or parameter names. Their values are hidden where the targets API hides them.
const PUBLIC_MAPPINGS: [&str; 3] = ["labels", "external_labels", "params"];
/// Ends the keys of all lists of relabel rules.
const RULES_SUFFIX: &str = "relabel_configs";
const PRINTED_BYTES_MAX: usize = 16 << 20;

/// Returns a configuration or a scrape config file with `<secret>` in place of every secret, aliases expanded, and no comments.
///
/// URLs lose their user name, password and query. For an invalid file it returns only a comment, because its secrets cannot be found.
#[must_use]
pub fn redact(bytes: &[u8]) -> String {
    let parse = |global| Config::parse_with(bytes, Author::Operator { directory: Path::new("/") }, global);
    let is_strictly_valid = parse(Global::default()).is_ok();
    let is_valid = is_strictly_valid || parse(Global::lenient()).is_ok();
    let Some(document) = yaml::parse(bytes, yaml::Dialect::Configuration).ok().filter(|_| is_valid) else {
        return "# The configuration is invalid, so its secrets cannot be hidden.\n".to_owned();
    };
    let redactor = Redactor { flow: &SecretFlow::default(), has_invalid_entry: !is_strictly_valid };
    print::document(&redactor.value("", &document.root), PRINTED_BYTES_MAX)
        .unwrap_or_else(|| "# The configuration is too large to show.\n".to_owned())
}

/// Redacts one part of a configuration.
#[derive(Clone, Copy)]
struct Redactor<'a> {
    /// The flow through the relabel rules of the job or the entry that the part belongs to.
    flow: &'a SecretFlow,
    /// Whether an entry of discovery or of `remote_write` was skipped. It can have a secret under a misspelled key.
    has_invalid_entry: bool,
}

impl Redactor<'_> {
    /// Redacts the value of `key`, or an item of it.
    fn value(self, key: &str, node: &Node) -> Node {
        if let (true, Kind::Mapping(entries)) = (PUBLIC_MAPPINGS.contains(&key), &node.kind) {
            let label = |name: &str| if key == "params" { format!("__param_{name}") } else { name.to_owned() };
            return self.public_mapping(node, entries, |name| self.flow.holds_secret(&label(name)));
        }
        if self.is_secret(key) {
            return hide(node);
        }
        let kind = match &node.kind {
            Kind::List(items) => Kind::List(items.iter().map(|item| self.value(key, item)).collect()),
            Kind::Mapping(entries) if key.ends_with(RULES_SUFFIX) => {
                let Ok(rule) = RelabelRule::deserialize(node) else { return hide(node) };
                return self.public_mapping(node, entries, |field| self.flow.hides_field(&rule, field));
            }
            Kind::Mapping(entries) => {
                let own_flow = flow_of(entries);
                let inner = Redactor { flow: own_flow.as_ref().unwrap_or(self.flow), ..self };
                // The keys of `http_headers` are header names, which say nothing about the value.
                let value = |entry: &Entry| inner.value(if key == "http_headers" { "" } else { &entry.key }, &entry.value);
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

    fn is_secret(self, key: &str) -> bool {
        match key {
            "http_headers" => false,
            "targets" => self.flow.holds_secret("__address__"),
            "metrics_path" => self.flow.holds_secret("__metrics_path__"),
            _ if self.has_invalid_entry && (key == "remote_write" || discovery::can_be_skipped(key)) => true,
            _ => SECRET_SUFFIXES.split_whitespace().any(|suffix| key.ends_with(suffix)),
        }
    }

    /// Redacts a mapping in which only `is_secret` decides which values are hidden as a whole.
    fn public_mapping(self, node: &Node, entries: &[Entry], is_secret: impl Fn(&str) -> bool) -> Node {
        let value = |entry: &Entry| if is_secret(&entry.key) { hide(&entry.value) } else { self.value("", &entry.value) };
        Node { line: node.line, kind: Kind::Mapping(entries.iter().map(|entry| Entry { value: value(entry), ..entry.clone() }).collect()) }
    }
}

/// Returns the flow through the relabel rules of a mapping, if it has any.
fn flow_of(entries: &[Entry]) -> Option<SecretFlow> {
    let lists = entries.iter().filter(|entry| entry.key.ends_with(RULES_SUFFIX)).filter_map(|entry| entry.value.as_list());
    let rules: Vec<RelabelRule> = lists.flatten().filter_map(|rule| RelabelRule::deserialize(rule).ok()).collect();
    (!rules.is_empty()).then(|| SecretFlow::of(&rules))
}
