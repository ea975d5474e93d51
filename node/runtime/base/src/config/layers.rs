//! The texts that each layer gives for each setting: file, environment, flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use yaml::{Dialect, Entry, Node};

use super::settings::{self, ENV_PREFIX, SETTINGS};
use super::{Fact, Flags, Origin, Problem, Setting};

/// Variables with our prefix that are no settings: those of tests and of `flotilla ctl`.
const NO_SETTINGS: &[&str] = &[
    "FLOTILLA_CONFORMANCE",
    "FLOTILLA_CLIENTS",
    "FLOTILLA_BINARY",
    "FLOTILLA_URL",
    "FLOTILLA_USER",
    "FLOTILLA_TOKEN",
    "FLOTILLA_CA",
    "FLOTILLA_CERT",
    "FLOTILLA_KEY",
];

/// Texts of the layers above the defaults.
#[derive(Debug, Default)]
pub(super) struct Layers {
    texts: BTreeMap<&'static str, Vec<(Origin, String)>>,
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<String>,
}

impl Layers {
    /// Texts for a setting, the one that wins last.
    pub(super) fn texts(&self, setting: &Setting) -> &[(Origin, String)] {
        self.texts.get(setting.key).map_or(&[], Vec::as_slice)
    }

    /// Reads the file and then its text. A missing or unreadable file is a problem: it was asked for by name.
    pub(super) fn add_file(&mut self, path: &Path) {
        match std::fs::read(path) {
            Ok(bytes) => self.add_yaml(&path.display().to_string(), &bytes),
            Err(error) => {
                self.problem(Origin::File { path: path.display().to_string(), line: 0 }, Fact::Unreadable { reason: error.to_string() })
            }
        }
    }

    /// Reads `section: {name: value}` and `section.name: value` pairs.
    pub(super) fn add_yaml(&mut self, path: &str, bytes: &[u8]) {
        let at = |line| Origin::File { path: path.to_owned(), line };
        let document = match yaml::parse(bytes, Dialect::Standard) {
            Ok(document) => document,
            Err(error) => return self.problem(at(error.line), Fact::Yaml { reason: error.cause.to_string() }),
        };
        self.warnings.extend(document.warning().map(|warning| format!("{path}: {warning}")));
        let Some(sections) = document.root.as_mapping() else {
            return self.problem(at(document.root.line), Fact::Yaml { reason: "expected a mapping of sections to settings".to_owned() });
        };
        for Entry { key: section, line, value } in sections {
            if section.contains('.') {
                self.add_file_value(at(*line), section.to_string(), value);
            } else if !SETTINGS.iter().any(|setting| setting.section() == &**section) {
                self.problem(at(*line), Fact::UnknownKey { key: section.to_string(), near: None });
            } else if let Some(entries) = value.as_mapping() {
                entries.iter().for_each(|entry| self.add_file_value(at(entry.line), format!("{section}.{}", entry.key), &entry.value));
            } else {
                self.problem(at(*line), Fact::Yaml { reason: format!("{section} must be a mapping of names to values") });
            }
        }
    }

    /// Takes a scalar as it is written, and a list of scalars joined by commas. An empty value is the empty text.
    fn add_file_value(&mut self, origin: Origin, key: String, value: &Node) {
        let Some(setting) = settings::by_key(&key) else {
            let near = nearest(&key, SETTINGS.iter().map(|setting| setting.key.to_owned()));
            return self.problem(origin, Fact::UnknownKey { key, near });
        };
        // An empty `auth.enabled` must not count as the decision to run without access control.
        if value.is_null() && *setting == settings::AUTH_ENABLED {
            return;
        }
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        match items.iter().map(Node::as_text).collect::<Option<Vec<_>>>() {
            Some(texts) => self.text(setting, origin, texts.join(",")),
            None => self.problem(origin, Fact::Yaml { reason: format!("{key} must be a single value or a list of values") }),
        }
    }

    /// Takes the variables that begin with our prefix.
    pub(super) fn add_env(&mut self, variables: impl IntoIterator<Item = (OsString, OsString)>) {
        for (name, value) in variables {
            let Some(name) = name.to_str().filter(|name| name.starts_with(ENV_PREFIX)) else { continue };
            if NO_SETTINGS.contains(&name) || is_service_link(name) {
                continue;
            }
            let origin = Origin::Env { name: name.to_owned() };
            match (SETTINGS.iter().find(|setting| setting.env_name() == name), value.into_string()) {
                (Some(setting), Ok(text)) => self.text(setting, origin, text),
                (Some(_), Err(_)) => self.problem(origin, Fact::NotUtf8),
                (None, _) => {
                    let near = nearest(name, SETTINGS.iter().map(|setting| setting.env_name()));
                    self.problem(origin, Fact::UnknownKey { key: name.to_owned(), near });
                }
            }
        }
    }

    /// Takes the given flags.
    pub(super) fn add_flags(&mut self, flags: &Flags) {
        for (setting, text) in flags.iter() {
            self.text(setting, Origin::Flag { name: setting.flag.to_owned() }, text.to_owned());
        }
    }

    fn text(&mut self, setting: &Setting, origin: Origin, text: String) {
        self.texts.entry(setting.key).or_default().push((origin, text));
    }

    /// Adds a problem.
    pub(super) fn problem(&mut self, origin: Origin, fact: Fact) {
        self.problems.push(Problem { origin, fact });
    }
}

/// Whether Kubernetes sets this variable for a service named `flotilla` or `flotilla-...`.
fn is_service_link(name: &str) -> bool {
    let protocol = |tail: &str| {
        let tail = tail.trim_start_matches(|c: char| c.is_ascii_digit());
        ["_TCP", "_UDP", "_SCTP"].iter().any(|p| tail.strip_prefix(p).is_some_and(|end| matches!(end, "" | "_PROTO" | "_PORT" | "_ADDR")))
    };
    !name.contains("__")
        && (name.ends_with("_SERVICE_HOST")
            || name.ends_with("_PORT")
            || name.contains("_SERVICE_PORT_")
            || name.rsplit_once("_PORT_").is_some_and(|(_, tail)| protocol(tail))
            || name.match_indices("_PORT_").any(|(at, found)| protocol(&name[at + found.len()..])))
}

/// The candidate that differs least from `key`, if it differs in few characters only.
fn nearest(key: &str, candidates: impl Iterator<Item = String>) -> Option<String> {
    candidates
        .map(|candidate| (strsim::levenshtein(key, &candidate), candidate))
        .min()
        .filter(|(distance, _)| *distance <= 3)
        .map(|(_, candidate)| candidate)
}
