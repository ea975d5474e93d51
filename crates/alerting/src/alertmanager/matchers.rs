//! Alertmanager's matcher syntax.
//!
//! There are two parsers: the classic one, and a newer one that allows UTF-8 label names. An input is valid if either accepts it. Where
//! both do, the classic result is used.

mod classic;
mod utf8;

use crate::LabelSet;
use model::labels::quote;
use model::regex::RegexError;
use model::{MatchOp, Matcher};
use serde::{Deserialize, Serialize};

/// Why a text is not a matcher.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MatcherError {
    /// It is not a name, an operator and a value.
    #[error("bad matcher format: {text}")]
    Format {
        /// The matcher.
        text: String,
    },
    /// A quote is not escaped or not closed.
    #[error("matcher value contains unescaped double quote: {value}")]
    Quote {
        /// The value as it is written.
        value: String,
    },
    /// A single matcher is in braces.
    #[error("unexpected open or close brace: {text}")]
    Brace {
        /// The matcher.
        text: String,
    },
    /// The regular expression is invalid.
    #[error(transparent)]
    Regex(#[from] RegexError),
}

/// A matcher that is not compiled, in the form of API v2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MatcherSpec {
    /// The label name.
    pub name: String,
    /// The value or the regular expression.
    pub value: String,
    /// Whether the value is a regular expression.
    pub is_regex: bool,
    /// False for `!=` and `!~`.
    pub is_equal: bool,
}

impl MatcherSpec {
    /// Creates a matcher from its parts.
    #[must_use]
    pub fn new(name: &str, op: MatchOp, value: impl Into<String>) -> Self {
        let (is_regex, is_equal) = (matches!(op, MatchOp::Regex | MatchOp::NotRegex), matches!(op, MatchOp::Equal | MatchOp::Regex));
        Self { name: name.to_owned(), value: value.into(), is_regex, is_equal }
    }

    /// The operator.
    #[must_use]
    pub fn op(&self) -> MatchOp {
        match (self.is_regex, self.is_equal) {
            (false, true) => MatchOp::Equal,
            (false, false) => MatchOp::NotEqual,
            (true, true) => MatchOp::Regex,
            (true, false) => MatchOp::NotRegex,
        }
    }

    /// Compiles the matcher.
    ///
    /// # Errors
    /// The regular expression is invalid.
    pub fn compile(&self) -> Result<Matcher, RegexError> {
        Matcher::new(&self.name, self.op(), &self.value)
    }
}

impl std::fmt::Display for MatcherSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let op = self.op().as_str();
        if self.name.contains(is_reserved) {
            return write!(f, "{}{op}{}", quote(&self.name), quote(&self.value));
        }
        write!(f, "{}{op}\"{}\"", self.name, self.value.replace('\\', r"\\").replace('\n', r"\n").replace('"', "\\\""))
    }
}

/// Parses a list of matchers that are separated by commas and optionally enclosed in braces. Regular expressions are not checked.
///
/// # Errors
/// Both parsers reject the text. The error is that of the classic parser.
pub fn parse_list(text: &str) -> Result<Vec<MatcherSpec>, MatcherError> {
    classic::list(text).or_else(|error| utf8::list(text).ok_or(error))
}

/// Parses exactly one matcher. A regular expression is not checked.
///
/// # Errors
/// Both parsers reject the text. The error is that of the classic parser.
pub fn parse_one(text: &str) -> Result<MatcherSpec, MatcherError> {
    if text.starts_with('{') || text.ends_with('}') {
        return Err(MatcherError::Brace { text: text.to_owned() });
    }
    classic::one(text).or_else(|error| utf8::list(text).filter(|list| list.len() == 1).and_then(|mut list| list.pop()).ok_or(error))
}

/// Compiles a list of matchers.
///
/// # Errors
/// A regular expression is invalid.
pub fn compile(specs: &[MatcherSpec]) -> Result<Vec<Matcher>, RegexError> {
    specs.iter().map(MatcherSpec::compile).collect()
}

/// Whether the labels satisfy every matcher. A missing label has the empty value.
#[must_use]
pub fn all_match(matchers: &[Matcher], labels: &LabelSet) -> bool {
    matchers.iter().all(|matcher| matcher.matches(&labels[&matcher.name]))
}

/// Formats matchers as Alertmanager does in route keys: `{a="1",b=~"2"}`.
pub fn format_list<'a>(specs: impl IntoIterator<Item = &'a MatcherSpec>) -> String {
    format!("{{{}}}", specs.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

fn is_reserved(c: char) -> bool {
    c.is_whitespace() || "{}!=~,\\\"'`".contains(c)
}

fn split_operator(text: &str) -> Option<(MatchOp, &str)> {
    let operators = [MatchOp::Regex, MatchOp::Equal, MatchOp::NotEqual, MatchOp::NotRegex];
    operators.into_iter().find_map(|op| Some((op, text.strip_prefix(op.as_str())?)))
}
