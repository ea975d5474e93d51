//! What an author may write, the warnings about a file, and the types of values that only `prometheus.yml` has.

use super::{Author, Cause, ConfigError};
use crate::LabelSet;
use crate::job::tenant;
use model::labels::is_plain_label_name;
use std::path::{Component, Path, PathBuf};
use yaml::Node;
use yaml::section::Section;

/// The warnings about one file that are listed.
const WARNINGS_MAX: usize = 100;

/// What the current discovery and HTTP settings are for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Scraping,
    Alerting,
    Forwarding,
}

/// The state of reading one file.
pub(super) struct Reader<'a> {
    author: Author<'a>,
    warnings: Vec<(u64, String)>,
    /// The relabel rules so far.
    pub(super) rule_count: usize,
    /// A setting without which the current job cannot run.
    pub(super) missing_feature: Option<String>,
    pub(super) purpose: Purpose,
    /// See [`Global::is_lenient`](super::Global::is_lenient).
    pub(super) is_lenient: bool,
    /// Whether a missing feature stops only the current entry of discovery.
    is_isolated: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(author: Author<'a>) -> Self {
        Self {
            author,
            warnings: Vec::new(),
            rule_count: 0,
            missing_feature: None,
            purpose: Purpose::Scraping,
            is_lenient: false,
            is_isolated: false,
        }
    }

    pub(super) fn is_tenant(&self) -> bool {
        matches!(self.author, Author::Tenant)
    }

    pub(super) fn document(&mut self, bytes: &[u8]) -> Result<Node, ConfigError> {
        let document = yaml::parse(bytes, yaml::Dialect::Configuration)?;
        self.warnings.extend(document.ignored_from_line.zip(document.warning()));
        Ok(document.root)
    }

    /// Fails at `line` if the author is a tenant and `check` fails.
    pub(super) fn restrict(&self, line: u64, check: impl FnOnce() -> Result<(), Cause>) -> Result<(), ConfigError> {
        if self.is_tenant() { check().map_err(|cause| cause.at(line)) } else { Ok(()) }
    }

    pub(super) fn warn(&mut self, line: u64, text: &str) {
        self.warnings.push((line, format!("line {line}: {text}")));
    }

    /// Warns if a setting that has no effect is set.
    pub(super) fn ignore(&mut self, section: &Section<'_>, key: &str, reason: &str) {
        if section.is_set(key) {
            self.warn(section.line_of(key), &format!("{key} has no effect: {reason}"));
        }
    }

    /// Does the same for the path of a file, which is an error for a tenant.
    pub(super) fn ignore_file(&mut self, section: &Section<'_>, key: &str, reason: &str) -> Result<(), ConfigError> {
        self.file(section, key)?;
        self.ignore(section, key, reason);
        Ok(())
    }

    /// Records a setting that Flotilla lacks and the job needs. The operator's job fails alone, and a tenant gets an error.
    pub(super) fn lack(&mut self, line: u64, setting: &str, reason: &'static str) -> Result<(), ConfigError> {
        self.restrict(line, || Err(tenant::refused(setting, reason)))?;
        let effect = match self.purpose {
            _ if self.is_isolated => "this entry of discovery finds nothing",
            Purpose::Scraping => "the job is not scraped",
            Purpose::Forwarding => "this destination gets no samples",
            Purpose::Alerting => "the Alertmanagers of this entry get no alerts",
        };
        self.warn(line, &format!("{setting} is not supported, so {effect}: {reason}"));
        self.missing_feature.get_or_insert_with(|| setting.to_owned());
        Ok(())
    }

    /// Reads an entry of discovery without which the rest of its job can run. Also returns a setting that it needs and Flotilla lacks.
    pub(super) fn isolated<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> (T, Option<String>) {
        let of_job = self.missing_feature.take();
        self.is_isolated = true;
        let entry = read(self);
        self.is_isolated = false;
        (entry, std::mem::replace(&mut self.missing_feature, of_job))
    }

    /// Reads the path of a file.
    pub(super) fn file(&self, section: &Section<'_>, key: &str) -> Result<Option<PathBuf>, ConfigError> {
        let text = section.text(key)?;
        if text.is_empty() {
            return Ok(None);
        }
        self.restrict(section.line_of(key), || match self.purpose {
            Purpose::Forwarding => Err(tenant::refused(key, "the files of the server cannot be used")),
            Purpose::Scraping | Purpose::Alerting => tenant::check_file(key, Path::new(&text)),
        })?;
        Ok(Some(self.path(&text)))
    }

    /// Resolves a path of the operator. A tenant's stays as it is written.
    pub(super) fn path(&self, text: &str) -> PathBuf {
        match self.author {
            Author::Operator { directory } if Path::new(text).is_relative() => cleaned(&directory.join(text)),
            _ => text.into(),
        }
    }

    /// Returns the warnings in the order of their lines, without those that aliases repeat.
    pub(super) fn into_warnings(mut self) -> Vec<String> {
        self.warnings.sort();
        self.warnings.dedup();
        let unlisted = self.warnings.len().saturating_sub(WARNINGS_MAX);
        let rest = (unlisted > 0).then(|| format!("{unlisted} more warnings"));
        self.warnings.into_iter().take(WARNINGS_MAX).map(|(_, text)| text).chain(rest).collect()
    }
}

/// Removes `.` and `..` without reading the file system, as Prometheus does.
pub(super) fn cleaned(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match (part, cleaned.components().next_back()) {
            (Component::CurDir, _) | (Component::ParentDir, Some(Component::RootDir)) => {}
            (Component::ParentDir, Some(Component::Normal(_))) => _ = cleaned.pop(),
            _ => cleaned.push(part),
        }
    }
    cleaned
}

/// Returns whether `*` occurs only in the last element of a path.
pub(super) fn is_pattern(text: &str) -> bool {
    text.split_once('*').is_none_or(|(_, rest)| !rest.contains('/'))
}

/// Reads the list of sections below `key`. None may be null.
pub(super) fn sections<'a>(parent: &Section<'a>, key: &'static str, keys: &[&str]) -> Result<Vec<Section<'a>>, ConfigError> {
    sections_of(parent.list(key)?, key, keys)
}

pub(crate) fn sections_of<'a>(items: &'a [Node], list: &'static str, keys: &[&str]) -> Result<Vec<Section<'a>>, ConfigError> {
    let section = |item: &'a Node| {
        if item.is_null() { Err(Cause::Empty { list }.at(item.line)) } else { Ok(Section::with_keys(item, list, keys)?) }
    };
    items.iter().map(section).collect()
}

/// Reads a list of texts, each with its line.
pub(super) fn texts(section: &Section<'_>, key: &str) -> Result<Vec<(u64, String)>, ConfigError> {
    Ok(section.list(key)?.iter().map(|item| item.line).zip(section.text_list(key)?).collect())
}

/// Reads a mapping of names to lists of texts.
pub(super) fn text_lists(section: &Section<'_>, key: &str) -> Result<Vec<(String, Vec<String>)>, ConfigError> {
    let list = |entry: &yaml::Entry| {
        let texts = entry.value.as_list().and_then(|items| items.iter().map(|item| item.as_text().map(str::to_owned)).collect());
        let cause = || yaml::section::Cause::Type { key: format!("{key}.{}", entry.key), expected: "a list of texts, such as [a]" };
        texts.map(|texts| (entry.key.to_string(), texts)).ok_or_else(|| Cause::from(cause()).at(entry.line))
    };
    section.mapping(key)?.iter().map(list).collect()
}

pub(crate) fn labels(section: &Section<'_>, key: &str, is_legacy: bool) -> Result<LabelSet, ConfigError> {
    let mut labels = LabelSet::new();
    for entry in section.mapping(key)? {
        check_label_name("label name", &entry.key, is_legacy).map_err(|cause| cause.at(entry.line))?;
        let cause = || yaml::section::Cause::Type { key: format!("the label {:?}", entry.key), expected: "text" };
        let value = entry.value.as_text().ok_or_else(|| Cause::from(cause()).at(entry.line))?;
        labels.insert(entry.key.to_string(), value.to_owned());
    }
    Ok(labels)
}

pub(super) fn check_label_name(what: &'static str, name: &str, is_legacy: bool) -> Result<(), Cause> {
    let expected = match name {
        "" => "a name that is not empty",
        _ if is_legacy && !is_plain_label_name(name) => "letters, digits and underscores, because metric_name_validation_scheme is legacy",
        _ => return Ok(()),
    };
    Err(Cause::Invalid { what, value: name.to_owned(), expected })
}

/// Reads a value with `parse`, unless it is absent or null.
pub(super) fn parsed<T>(
    section: &Section<'_>,
    key: &'static str,
    expected: &'static str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, ConfigError> {
    if section.node(key).is_none() {
        return Ok(None);
    }
    let value = section.text(key)?;
    parse(&value).map(Some).ok_or_else(|| Cause::Invalid { what: key, value, expected }.at(section.line_of(key)))
}

/// Reads a duration in milliseconds.
pub(super) fn duration(section: &Section<'_>, key: &'static str) -> Result<Option<i64>, ConfigError> {
    parsed(section, key, "a duration with a unit, such as 15s or 1m30s", |text| model::time::parse_duration(text).ok())
}

/// Reads a size such as `10MB` or `1MiB512KiB`. Every unit is a power of 1024. A negative size counts as 0.
#[must_use]
pub fn size(text: &str) -> Option<u64> {
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut bytes = 0.0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_digit(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_digit).unwrap_or(tail.len()));
        let prefix = unit.strip_suffix("iB").filter(|prefix| !prefix.is_empty()).or_else(|| unit.strip_suffix('B'))?;
        let power = ["", "K", "M", "G", "T", "P", "E"].iter().position(|known| *known == prefix)?;
        bytes += number.parse::<f64>().ok()? * (1u64 << (10 * power)) as f64;
        rest = tail;
        if rest.is_empty() {
            return (bytes < i64::MAX as f64).then_some(if text.starts_with('-') { 0 } else { bytes as u64 });
        }
    }
}

/// Returns the variant of an enum that has this name in JSON.
pub(super) fn variant<T: serde::de::DeserializeOwned>(name: &str) -> Option<T> {
    T::deserialize(serde::de::value::StrDeserializer::<yaml::Error>::new(name)).ok()
}
