//! Typed access to one mapping of `alertmanager.yml` or `prometheus.yml`.

use super::error::{Cause, ConfigError, Findings, Refused};
use super::render::choice;
use super::secret::{PLACEHOLDER, Secret};
use std::collections::BTreeMap;
use std::time::Duration;
use url::Url;
use yaml::{Entry, Kind, Node};

const URL: &str = "a URL with the scheme http or https and a host";

/// The names and templates of the string members of a JSON object.
pub(super) type Members = Vec<(&'static str, String)>;

/// A mapping whose keys are known. An absent key has its default; a key without a value has the zero value of its type.
#[derive(Clone, Copy)]
pub struct Section<'a> {
    entries: &'a [Entry],
    line: u64,
}

/// Omits the values, which may be secrets.
impl std::fmt::Debug for Section<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Section").field("line", &self.line).finish_non_exhaustive()
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if the value is not what its summary describes")]
impl<'a> Section<'a> {
    /// Rejects keys that are not among the space-separated `keys`.
    pub fn with_keys(node: &'a Node, name: &'static str, keys: &[&str]) -> Result<Self, ConfigError> {
        let entries = node.as_mapping().ok_or_else(|| Cause::Type { key: name.to_owned(), expected: "a mapping" }.at(node.line))?;
        let is_known = |key: &str| keys.iter().flat_map(|keys| keys.split_whitespace()).any(|known| known == key);
        match entries.iter().find(|entry| !is_known(&entry.key)) {
            Some(entry) => Err(Cause::UnknownField { key: entry.key.to_string(), section: name }.at(entry.line)),
            None => Ok(Self { entries, line: node.line }),
        }
    }

    /// Reads the section below `key`, if there is one, like [`Self::with_keys`].
    pub fn nested(&self, key: &'static str, keys: &[&str]) -> Result<Option<Self>, ConfigError> {
        self.node(key).map(|node| Self::with_keys(node, key, keys)).transpose()
    }

    /// Returns the keys, in the order of the file.
    pub fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.entries.iter().map(|entry| &*entry.key)
    }

    /// Rejects keys that are not among the space-separated `keys`, and refuses those that name files.
    pub(super) fn new(node: &'a Node, name: &'static str, keys: &[&str], findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Self::with_keys(node, name, keys)?;
        for entry in section.entries {
            let key = &*entry.key;
            if (key.ends_with("_file") || key.ends_with("_ref") || key == "files") && section.is_set(key) {
                findings.refuse(entry.line, Refused::File { key: key.to_owned() });
            }
            if entry.value.as_text() == Some(PLACEHOLDER) {
                findings.refuse(entry.line, Refused::Placeholder { key: key.to_owned() });
            }
        }
        Ok(section)
    }

    /// Reads a mapping whose keys are checked elsewhere.
    pub(super) fn unchecked(node: &'a Node) -> Result<Self, ConfigError> {
        let entries = node.as_mapping().ok_or_else(|| Cause::Violation { rule: "expected a mapping" }.at(node.line))?;
        Ok(Self { entries, line: node.line })
    }

    fn entry(&self, key: &str) -> Option<&'a Entry> {
        self.entries.iter().find(|entry| &*entry.key == key)
    }

    /// Returns the value of a key unless it is null.
    pub fn node(&self, key: &str) -> Option<&'a Node> {
        self.entry(key).map(|entry| &entry.value).filter(|value| !value.is_null())
    }

    /// Returns the line of a key, or that of the section if the key is absent.
    pub fn line_of(&self, key: &str) -> u64 {
        self.entry(key).map_or(self.line, |entry| entry.line)
    }

    /// Returns whether a key has a value that is not empty.
    pub fn is_set(&self, key: &str) -> bool {
        self.node(key).is_some_and(|value| match &value.kind {
            Kind::Null => false,
            Kind::Scalar { text, .. } => !text.is_empty(),
            Kind::List(items) => !items.is_empty(),
            Kind::Mapping(entries) => !entries.is_empty(),
        })
    }

    /// Returns whether a setting is given, inline or as a file.
    pub fn is_given(&self, key: &str) -> bool {
        self.is_set(key) || self.is_set(&format!("{key}_file"))
    }

    /// Rejects each of `keys` that is given both inline and as a file.
    pub fn inline_or_file(&self, keys: &[&str]) -> Result<(), ConfigError> {
        for key in keys {
            let file = format!("{key}_file");
            if self.is_set(key) && self.is_set(&file) {
                let line = self.line_of(&file);
                return Err(Cause::Exclusive { first: (*key).to_owned(), second: file }.at(line));
            }
        }
        Ok(())
    }

    /// Fails with `rule`, at the line of `key`, unless the condition holds.
    pub fn ensure(&self, holds: bool, key: &str, rule: &'static str) -> Result<(), ConfigError> {
        if holds { Ok(()) } else { Err(Cause::Violation { rule }.at(self.line_of(key))) }
    }

    pub(super) fn refuse(&self, key: &str, reason: &'static str, findings: &mut Findings) {
        findings.refuse(self.line_of(key), Refused::Setting { key: key.to_owned(), reason });
    }

    /// Returns the error for a value that is not what is `expected`.
    pub fn mismatch(&self, key: &str, expected: &'static str) -> ConfigError {
        Cause::Type { key: key.to_owned(), expected }.at(self.line_of(key))
    }

    /// Reads text that has a default.
    pub fn text_or(&self, key: &str, default: &str) -> Result<String, ConfigError> {
        let text = self.entry(key).map_or(Some(default), |entry| entry.value.as_text());
        text.map(str::to_owned).ok_or_else(|| self.mismatch(key, "text"))
    }

    /// Reads text, which is empty by default.
    pub fn text(&self, key: &str) -> Result<String, ConfigError> {
        self.text_or(key, "")
    }

    /// Reads text of at most 1024 bytes.
    pub fn short_text(&self, key: &str) -> Result<String, ConfigError> {
        Some(self.text(key)?).filter(|text| text.len() <= 1024).ok_or_else(|| self.mismatch(key, "at most 1024 bytes long"))
    }

    pub(super) fn members(&self, keys: &[&'static str]) -> Result<Members, ConfigError> {
        keys.iter().map(|key| Ok((*key, self.text(key)?))).collect()
    }

    /// Reads text whose default is a call of the template `name`.
    pub(super) fn template(&self, key: &str, name: &str) -> Result<String, ConfigError> {
        self.text_or(key, &template_call(name))
    }

    /// Reads text that takes the global value if it is empty.
    pub(super) fn inherited(&self, key: &str, global: &str) -> Result<String, ConfigError> {
        self.text(key).map(|text| if text.is_empty() { global.to_owned() } else { text })
    }

    /// Reads a template that must give one of `values`, and warns of a constant that is none of them.
    pub(super) fn one_of(&self, key: &str, values: &[&'static str], findings: &mut Findings) -> Result<String, ConfigError> {
        let text = self.text(key)?;
        if !text.is_empty() && !text.contains("{{") && choice(&text, values).is_none() {
            findings.warnings.push(format!(
                "line {}: {key} is not one of {}, so the default is used",
                self.line_of(key),
                values.join(", ")
            ));
        }
        Ok(text)
    }

    /// Reads text, and fails with `rule` if it is empty.
    pub fn required(&self, key: &str, rule: &'static str) -> Result<String, ConfigError> {
        let text = self.text(key)?;
        self.ensure(!text.is_empty(), key, rule).map(|()| text)
    }

    /// Reads text that must not be shown.
    pub fn secret(&self, key: &str) -> Result<Secret, ConfigError> {
        self.text(key).map(Secret::from)
    }

    /// Reads a secret that may be given as a file. A file, which is refused, gives an empty secret.
    pub(super) fn given_secret(&self, key: &str) -> Result<Option<Secret>, ConfigError> {
        let secret = self.secret(key)?;
        Ok(self.is_given(key).then_some(secret))
    }

    /// Reads a URL like [`Self::given_secret`]. Every URL counts as a secret, because many contain a token.
    pub(super) fn url(&self, key: &str) -> Result<Option<Secret>, ConfigError> {
        let text = self.text(key)?;
        if self.node(key).is_some() && text != PLACEHOLDER && !is_http_url(&text) {
            return Err(self.mismatch(key, URL));
        }
        self.given_secret(key)
    }

    /// Reads a boolean unless it is absent or null.
    pub fn optional_bool(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        self.node(key).map(|value| value.as_text().and_then(yaml::boolean).ok_or_else(|| self.mismatch(key, "true or false"))).transpose()
    }

    /// Reads a boolean that has a default.
    pub fn bool_or(&self, key: &str, default: bool) -> Result<bool, ConfigError> {
        Ok(self.optional_bool(key)?.unwrap_or(default && self.entry(key).is_none()))
    }

    /// Reads a number, which is 0 by default.
    pub fn integer<T: serde::de::DeserializeOwned + Default>(&self, key: &str, expected: &'static str) -> Result<T, ConfigError> {
        self.node(key).map_or_else(|| Ok(T::default()), |value| T::deserialize(value).map_err(|_| self.mismatch(key, expected)))
    }

    /// Reads `timeout`, a duration in Go's syntax. Zero means none.
    pub(super) fn timeout(&self) -> Result<Option<Duration>, ConfigError> {
        let duration = go_duration(&self.text("timeout")?).ok_or_else(|| self.mismatch("timeout", "a duration such as 10s or 1m30s"))?;
        Ok(Some(duration).filter(|duration| !duration.is_zero()))
    }

    /// Reads a list, which is empty by default.
    pub fn list(&self, key: &str) -> Result<&'a [Node], ConfigError> {
        self.node(key).map_or(Some(&[][..]), Node::as_list).ok_or_else(|| self.mismatch(key, "a list"))
    }

    /// Reads a list of texts.
    pub fn text_list(&self, key: &str) -> Result<Vec<String>, ConfigError> {
        let texts: Option<Vec<String>> = self.list(key)?.iter().map(|item| item.as_text().map(str::to_owned)).collect();
        texts.ok_or_else(|| self.mismatch(key, "a list of texts"))
    }

    /// Reads a mapping with any keys.
    pub fn mapping(&self, key: &str) -> Result<&'a [Entry], ConfigError> {
        self.node(key).map_or(Some(&[][..]), Node::as_mapping).ok_or_else(|| self.mismatch(key, "a mapping"))
    }

    /// Reads a mapping of names to texts.
    pub fn text_map(&self, key: &str) -> Result<BTreeMap<String, String>, ConfigError> {
        let pair = |entry: &Entry| Some((entry.key.to_string(), entry.value.as_text()?.to_owned()));
        self.mapping(key)?.iter().map(pair).collect::<Option<_>>().ok_or_else(|| self.mismatch(key, "a mapping of names to texts"))
    }

    /// Reads the section below `key`, if there is one.
    pub(super) fn child(&self, key: &'static str, keys: &[&str], findings: &mut Findings) -> Result<Option<Self>, ConfigError> {
        self.node(key).map(|node| Self::new(node, key, keys, findings)).transpose()
    }

    /// Reads the list of sections below `key`.
    pub(super) fn children(&self, key: &'static str, keys: &str, findings: &mut Findings) -> Result<Vec<Self>, ConfigError> {
        self.list(key)?.iter().map(|node| Self::new(node, key, &[keys], findings)).collect()
    }
}

pub(super) fn template_call(name: &str) -> String {
    format!("{{{{ template \"{name}\" . }}}}")
}

/// Returns whether the text is an `http` or `https` URL with a host.
#[must_use]
pub fn is_http_url(text: &str) -> bool {
    // The parser repairs `http:host` and `http:///host`, which Alertmanager rejects.
    let has_authority = text.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/'));
    has_authority && Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

/// Capitalizes each hyphen-separated word of a header name.
pub(super) fn canonical_header(name: &str) -> String {
    let mut starts_word = true;
    let recase = |c: char| if std::mem::replace(&mut starts_word, c == '-') { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
    name.chars().map(recase).collect()
}

pub(super) fn is_header_name(name: &str) -> bool {
    (1..=76).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// A plain number is in nanoseconds. A negative duration counts as zero.
fn go_duration(text: &str) -> Option<Duration> {
    if let Ok(nanoseconds) = text.parse() {
        return Some(Duration::from_nanos(nanoseconds));
    }
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    let mut seconds = 0.0;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|c| !is_digit(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_digit).unwrap_or(tail.len()));
        let unit_seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" | "μs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit_seconds;
        rest = tail;
    }
    (seconds < 9.2e9).then(|| Duration::from_secs_f64(if text.starts_with('-') { 0.0 } else { seconds }))
}
