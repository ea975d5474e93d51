//! The kinds of settings that only receivers have.

use super::error::{ConfigError, Findings, Refused};
use super::render::choice;
use http_config::{Secret, is_http_url};
use model::time::parse_go_duration;
use std::ops::Deref;
use std::time::Duration;
use yaml::{Node, PLACEHOLDER, section};

const URL: &str = "a URL with the scheme http or https and a host";
const DURATION: &str = "a duration such as 10s or 1m30s";

/// The names and templates of the string members of a JSON object.
pub(super) type Members = Vec<(&'static str, String)>;

/// A mapping of `alertmanager.yml` whose unsupported settings are noted in the [`Findings`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Section<'a>(section::Section<'a>);

impl<'a> Deref for Section<'a> {
    type Target = section::Section<'a>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a> Section<'a> {
    /// Rejects keys that are not among the space-separated `keys`, and refuses those that name files.
    pub(super) fn new(node: &'a Node, name: &'static str, keys: &[&str], findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Self(section::Section::with_keys(node, name, keys)?);
        for entry in section.entries() {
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

    pub(super) fn refuse(&self, key: &str, reason: &'static str, findings: &mut Findings) {
        findings.refuse(self.line_of(key), Refused::Setting { key: key.to_owned(), reason });
    }

    pub(super) fn members(&self, keys: &[&'static str]) -> Result<Members, ConfigError> {
        keys.iter().map(|key| Ok((*key, self.text(key)?))).collect()
    }

    /// Reads text whose default is a call of the template `name`.
    pub(super) fn template(&self, key: &str, name: &str) -> Result<String, ConfigError> {
        Ok(self.text_or(key, &template_call(name))?)
    }

    /// Reads texts with default templates. For the `kind` `slack`, that of `title_link` is `slack.default.titlelink`.
    pub(super) fn with_defaults(&self, kind: &str, keys: &[&'static str]) -> Result<Members, ConfigError> {
        keys.iter().map(|key| Ok((*key, self.template(key, &format!("{kind}.default.{}", key.replace('_', "")))?))).collect()
    }

    /// Reads text that takes the global value if it is empty.
    pub(super) fn inherited(&self, key: &str, global: &str) -> Result<String, ConfigError> {
        Ok(self.text(key).map(|text| if text.is_empty() { global.to_owned() } else { text })?)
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

    /// Reads text that must not be shown.
    pub(super) fn secret(&self, key: &str) -> Result<Secret, ConfigError> {
        Ok(self.text(key)?.into())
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
            return Err(self.mismatch(key, URL).into());
        }
        self.given_secret(key)
    }

    /// Reads `timeout`, a duration in Go's syntax. Zero means none.
    pub(super) fn timeout(&self) -> Result<Option<Duration>, ConfigError> {
        let duration = parse_go_duration(&self.text("timeout")?).ok_or_else(|| self.mismatch("timeout", DURATION))?;
        Ok(Some(duration).filter(|duration| !duration.is_zero()))
    }

    /// Reads a duration in Go's syntax as whole seconds. Unless it is zero, it needs a unit.
    pub(super) fn seconds(&self, key: &str, default: &str) -> Result<u64, ConfigError> {
        let text = self.text_or(key, default)?;
        let duration = parse_go_duration(&text).filter(|duration| duration.is_zero() || text.ends_with(char::is_alphabetic));
        Ok(duration.ok_or_else(|| self.mismatch(key, DURATION))?.as_secs())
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
