//! Go's `text/template` and `html/template`, with the functions of Prometheus and Alertmanager.
//!
//! The crate `gotmpl` parses templates and escapes HTML. This module executes the parsed tree, because templates need Go's typed values
//! and methods, and because tenants write them: every execution has a budget of steps, which also pays for the bytes that it handles.
//! The result depends only on the template, the data and the time that the caller passes.
//!
//! | module | holds |
//! |---|---|
//! | [`notification`] | the data of Alertmanager's templates |
//! | `parse` | parsing, and the checks that Go makes while it parses |
//! | `execute`, `budget` | the interpreter and its limits |
//! | `value`, `format`, `json` | values, `printf`, `toJson` |
//! | `call`, `builtin`, `functions`, `humanize`, `pattern`, `queries`, `methods` | functions and methods |
//! | `time`, `layout` | times, durations and Go's time layouts |
//! | `html` | contextual escaping |

mod budget;
mod builtin;
mod call;
mod error;
mod execute;
mod format;
mod functions;
mod html;
mod humanize;
mod json;
mod layout;
mod methods;
pub mod notification;
mod parse;
mod pattern;
mod queries;
#[cfg(test)]
mod tests;
mod time;
mod value;

pub use budget::Limits;
pub use error::{Error, ExecuteCause, ParseCause, ParseError};
pub use functions::table_link;
pub use queries::QUERIES_MAX;
pub use value::Value;

pub(crate) use execute::Environment;
pub(crate) use queries::Queries;

use gotmpl::parse::ListNode;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes of one template file or field.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;
/// Levels of nested actions and parentheses. Each `else if` is a level.
pub const NESTING_MAX: usize = 64;
/// Levels of nested actions, parentheses and template calls during execution.
pub const CALL_DEPTH_MAX: usize = 100;
/// Levels of nested lists and maps in a value.
pub const VALUE_DEPTH_MAX: u8 = 32;

/// The functions that a template may call besides Go's predefined ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Functions {
    /// Those of labels and annotations in alerting rules. `$labels`, `$externalLabels`, `$externalURL` and `$value` are defined.
    Prometheus,
    /// Those of notifications.
    Alertmanager,
}

type Definitions = BTreeMap<String, Arc<ListNode>>;

/// A parsed template. Cloning shares the tree.
#[derive(Clone, Debug)]
pub struct Template {
    source: Arc<str>,
    /// `None` for text without actions.
    parsed: Option<Arc<Parsed>>,
}

#[derive(Debug)]
struct Parsed {
    name: String,
    functions: Functions,
    body: Arc<ListNode>,
    definitions: Definitions,
    calls_query: bool,
}

impl Template {
    /// Parses `source`. `name` appears in errors. Text without `{{` is not parsed.
    ///
    /// # Errors
    /// Go would refuse the template, or it exceeds [`SOURCE_BYTES_MAX`] or [`NESTING_MAX`].
    pub fn parse(name: &str, source: &str, functions: Functions) -> Result<Self, ParseError> {
        let parsed = source.contains("{{").then(|| parse::parse(name, source, functions)).transpose()?;
        Ok(Self { source: source.into(), parsed: parsed.map(Arc::new) })
    }

    /// Returns the text that was parsed.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source
    }

    pub(crate) fn calls_query(&self) -> bool {
        self.parsed.as_ref().is_some_and(|parsed| parsed.calls_query)
    }

    /// Executes the template as text. Returns the result and the steps that it took.
    pub(crate) fn execute(&self, data: &Value, environment: &Environment<'_>) -> (Result<String, Error>, u64) {
        match &self.parsed {
            Some(parsed) => execute::text(parsed, data, environment),
            None => (Ok(self.source.to_string()), 0),
        }
    }
}

impl PartialEq for Template {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Template {}

/// How the values in the output of a template are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Text,
    Html,
}

/// The named templates of an Alertmanager configuration, which the fields of its receivers can call.
#[derive(Clone, Debug, Default)]
pub struct TemplateSet {
    definitions: Definitions,
}

impl TemplateSet {
    /// Returns a set without templates.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the definitions of a template file, and the rest of the file under `name`. A definition replaces an earlier one of the same
    /// name, unless it is empty.
    ///
    /// # Errors
    /// See [`Template::parse`]. The set is unchanged then.
    pub fn add(&mut self, name: &str, source: &str) -> Result<(), ParseError> {
        let parsed = parse::parse(name, source, Functions::Alertmanager)?;
        for (name, body) in std::iter::once((parsed.name, parsed.body)).chain(parsed.definitions) {
            if !body.is_empty_tree() || !self.definitions.contains_key(&name) {
                self.definitions.insert(name, body);
            }
        }
        Ok(())
    }

    /// Returns whether a template of this name is defined.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.definitions.contains_key(name)
    }

    /// Returns the names of its templates.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.definitions.keys().map(String::as_str)
    }

    /// Executes a template as Go's `text/template` does, within [`Limits::NOTIFICATION`]. `now_ms` is the time of `now` and `since`.
    ///
    /// # Errors
    /// [`Error::Execute`].
    pub fn text(&self, template: &Template, data: &Value, now_ms: i64) -> Result<String, Error> {
        template.execute(data, &self.environment(now_ms)).0
    }

    /// Executes a template as Go's `html/template` does: each value is escaped for its place in the document.
    ///
    /// # Errors
    /// [`Error::Execute`], also if the output ends inside a tag.
    pub fn html(&self, template: &Template, data: &Value, now_ms: i64) -> Result<String, Error> {
        match &template.parsed {
            Some(parsed) => execute::html(parsed, data, &self.environment(now_ms)).0,
            None => execute::html(&parse::parse("", &template.source, Functions::Alertmanager)?, data, &self.environment(now_ms)).0,
        }
    }

    /// Parses `source` and executes it with [`Self::text`].
    ///
    /// # Errors
    /// See [`Error`].
    pub fn expand_text(&self, source: &str, data: &Value, now_ms: i64) -> Result<String, Error> {
        self.text(&Template::parse("", source, Functions::Alertmanager)?, data, now_ms)
    }

    /// Parses `source` and executes it with [`Self::html`].
    ///
    /// # Errors
    /// See [`Error`].
    pub fn expand_html(&self, source: &str, data: &Value, now_ms: i64) -> Result<String, Error> {
        self.html(&Template::parse("", source, Functions::Alertmanager)?, data, now_ms)
    }

    /// Parses `source` and executes it within `steps_max` steps. Returns the result and the steps that it took.
    pub(crate) fn expand_within(
        &self,
        source: &str,
        syntax: Syntax,
        data: &Value,
        now_ms: i64,
        steps_max: u64,
    ) -> (Result<String, Error>, u64) {
        let environment = Environment { limits: Limits { steps_max, ..Limits::NOTIFICATION }, ..self.environment(now_ms) };
        match (parse::parse("", source, Functions::Alertmanager), syntax) {
            (Ok(parsed), Syntax::Text) => execute::text(&parsed, data, &environment),
            (Ok(parsed), Syntax::Html) => execute::html(&parsed, data, &environment),
            (Err(error), _) => (Err(error.into()), 0),
        }
    }

    fn environment(&self, now_ms: i64) -> Environment<'_> {
        Environment { shared: Some(&self.definitions), limits: Limits::NOTIFICATION, now_ms, external_url: "", query: None }
    }
}
