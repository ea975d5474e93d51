//! Regular expressions as RE2 reads them: translated for the `regex` crate, or refused where the two might differ.
//!
//! Patterns are scanned once and written anew with everything explicit, so that no construct that the two dialects read
//! differently ever reaches the other engine.

mod cache;
mod literal;
mod plain;
mod search;
mod size;
#[cfg(test)]
mod tests;
mod translate;

pub use cache::RegexCache;
pub use search::Search;

use crate::limits::{REGEX_BYTES_MAX, SHORT_REGEX_BYTES_MAX};
use literal::Shape;
use size::Size;
use std::sync::{Arc, OnceLock};

/// Bytes of the compiled program of a short pattern.
const PROGRAM_BYTES_MAX: usize = 4 << 20;
/// Bytes of compiled program that a long pattern may take for each byte of its text.
const PROGRAM_BYTES_PER_BYTE: usize = 128;
/// Bytes of the lazy DFA's cache, at least. The engine falls back to a much slower search if few states fit.
const DFA_BYTES_MIN: usize = 2 << 20;
/// Bytes that a search may take to track the groups of a long pattern.
const GROUP_TABLE_BYTES_MAX: usize = 64 << 20;

/// Why a pattern was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    /// Not a pattern RE2 accepts; the text is Go's.
    #[error("error parsing regexp: {0}")]
    Syntax(String),
    /// Longer than the configured limit or than [`REGEX_BYTES_MAX`].
    #[error("error parsing regexp: pattern of {bytes} bytes is longer than {bytes_max}")]
    TooLong {
        /// Bytes of the pattern.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Its program would exceed the memory that one pattern may take.
    #[error("error parsing regexp: expression is too large")]
    TooLarge,
    /// RE2 may accept it, but it cannot be translated.
    #[error("error parsing regexp: unsupported expression: {reason}")]
    Unsupported {
        /// What the engine said.
        reason: String,
    },
}

/// A compiled pattern; cheap to clone.
#[derive(Clone, Debug)]
pub struct Regex {
    inner: Arc<Compiled>,
}

#[derive(Debug)]
struct Compiled {
    /// The pattern as the engine reads it, not anchored.
    translated: String,
    /// The engine that tracks groups. Compiled when groups are first asked for, or at once if it also decides matches.
    engine: OnceLock<Result<regex::Regex, RegexError>>,
    /// The engine that decides matches of a long pattern. Without groups, a search needs memory linear in the program.
    without_groups: Option<regex::Regex>,
    group_names: Vec<Option<String>>,
    shape: Shape,
    prefix: String,
    pattern_bytes: usize,
    size: Size,
}

impl Compiled {
    fn engine(&self) -> Result<&regex::Regex, &RegexError> {
        let compiled = || {
            let is_long = self.pattern_bytes > SHORT_REGEX_BYTES_MAX;
            if is_long && self.size.group_table_bytes(self.group_names.len()) > GROUP_TABLE_BYTES_MAX {
                return Err(RegexError::TooLarge);
            }
            compile(&self.translated, self.pattern_bytes, PROGRAM_BYTES_MAX)
        };
        self.engine.get_or_init(compiled).as_ref()
    }
}

fn compile(translated: &str, pattern_bytes: usize, program_bytes_max: usize) -> Result<regex::Regex, RegexError> {
    let by_length = pattern_bytes * PROGRAM_BYTES_PER_BYTE;
    let mut builder = regex::RegexBuilder::new(&format!(r"\A(?s:{translated})\z"));
    builder.size_limit(program_bytes_max.max(by_length)).dfa_size_limit(DFA_BYTES_MIN.max(by_length / 2));
    builder.build().map_err(|e| match e {
        regex::Error::CompiledTooBig(_) => RegexError::TooLarge,
        other => unsupported(&other),
    })
}

/// Checks the length of a pattern against a limit.
///
/// # Errors
/// [`RegexError::TooLong`].
pub fn check_length(pattern: &[u8], bytes_max: usize) -> Result<(), RegexError> {
    if pattern.len() > bytes_max { Err(RegexError::TooLong { bytes: pattern.len(), bytes_max }) } else { Ok(()) }
}

impl Regex {
    /// Compiles `pattern` so that it matches whole values: `^(?s:pattern)$`.
    ///
    /// # Errors
    /// See [`RegexError`].
    pub fn anchored(pattern: &str) -> Result<Self, RegexError> {
        Self::anchored_within(pattern, PROGRAM_BYTES_MAX)
    }

    /// The same for patterns that are kept for long, whose programs may take so many bytes. The program of a long pattern
    /// may grow in proportion to its text.
    ///
    /// # Errors
    /// See [`RegexError`].
    pub fn anchored_within(pattern: &str, program_bytes_max: usize) -> Result<Self, RegexError> {
        check_length(pattern.as_bytes(), REGEX_BYTES_MAX)?;
        let pattern_bytes = pattern.len();
        let is_long = pattern_bytes > SHORT_REGEX_BYTES_MAX;
        let translated = translate::translate(pattern)?;

        let (shape, prefix, size) = if let Some(set) = plain::alternatives(pattern) {
            let prefix = literal::prefix_of_set(&set);
            (Shape::Set(set), prefix, Size::of_literals(pattern_bytes))
        } else {
            let hir = regex_syntax::parse(&format!("(?s:{})", translated.pattern)).map_err(|e| unsupported(&e))?;
            (Shape::of(&hir, pattern_bytes), literal::prefix(&hir), Size::of(&hir, translated.costly_classes))
        };
        let (mut engine, mut without_groups) = (OnceLock::new(), None);
        match shape {
            Shape::Other if is_long => without_groups = Some(compile(&translated.without_groups(), pattern_bytes, program_bytes_max)?),
            Shape::Other => engine = OnceLock::from(Ok(compile(&translated.pattern, pattern_bytes, program_bytes_max)?)),
            _ => {}
        }
        let translate::Translated { pattern: translated, group_names, .. } = translated;
        Ok(Self { inner: Arc::new(Compiled { translated, engine, without_groups, group_names, shape, prefix, pattern_bytes, size }) })
    }

    /// Prepares the pattern for [`Self::expand`], which matches nothing if this fails.
    ///
    /// # Errors
    /// Tracking the groups would take too much memory.
    pub fn with_groups(self) -> Result<Self, RegexError> {
        self.inner.engine().map_err(Clone::clone)?;
        Ok(self)
    }

    /// An estimate of the memory, in bytes, that compiling the pattern took.
    #[must_use]
    pub fn cost(&self) -> usize {
        let held = match &self.inner.shape {
            Shape::Set(set) => set.iter().map(|text| size_of::<String>() + text.len()).sum(),
            Shape::Other => self.inner.size.program_bytes(),
            Shape::Around { .. } | Shape::Contains(_) => self.inner.pattern_bytes,
        };
        held.saturating_add(self.inner.size.class_bytes())
    }

    /// Whether the whole of `value` matches.
    #[must_use]
    pub fn is_match(&self, value: &str) -> bool {
        let engine = || self.inner.without_groups.as_ref().or_else(|| self.inner.engine().ok());
        let by_engine = || has_prefix(value, self.prefix()) && engine().is_some_and(|engine| engine.is_match(value));
        self.inner.shape.decides(value).unwrap_or_else(by_engine)
    }

    /// Whether it is known to match every text that is not empty.
    #[must_use]
    pub fn matches_any_text(&self) -> bool {
        matches!(&self.inner.shape, Shape::Around { prefix, suffix, .. } if prefix.is_empty() && suffix.is_empty())
    }

    /// All values that match, sorted, if the pattern is a choice of at most 256 literals, or of one for each byte of its text.
    #[must_use]
    pub fn set_matches(&self) -> Option<&[String]> {
        if let Shape::Set(set) = &self.inner.shape { Some(set) } else { None }
    }

    /// What every value that matches begins with; may be empty.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.inner.prefix
    }

    /// If the whole of `value` matches, `template` with `$1`, `${1}`, `$name` and `${name}` replaced by what the groups
    /// matched and `$$` by a dollar sign, as Go's `Regexp.Expand` does.
    #[must_use]
    pub fn expand(&self, value: &str, template: &str) -> Option<String> {
        if self.inner.shape.decides(value) == Some(false) {
            return None;
        }
        let groups = self.inner.engine().ok()?.captures(value)?;
        let mut out = String::with_capacity(template.len());
        let mut rest = template;
        while let Some(dollar) = rest.find('$') {
            out.push_str(&rest[..dollar]);
            let reference = &rest[dollar + 1..];
            if let Some(tail) = reference.strip_prefix('$') {
                out.push('$');
                rest = tail;
            } else if let Some((name, tail)) = reference_name(reference) {
                out.push_str(group(&self.inner.group_names, &groups, name).unwrap_or_default());
                rest = tail;
            } else {
                out.push('$');
                rest = reference;
            }
        }
        out.push_str(rest);
        Some(out)
    }
}

/// As [`str::starts_with`]. An empty text may have an unmapped address, at which the vectorized `memcmp` is very slow.
#[inline]
#[must_use]
pub fn has_prefix(value: &str, prefix: &str) -> bool {
    prefix.is_empty() || value.starts_with(prefix)
}

/// What the group with a number or a name matched.
fn group<'v>(names: &[Option<String>], groups: &regex::Captures<'v>, name: &str) -> Option<&'v str> {
    let index = if name.bytes().all(|b| b.is_ascii_digit()) && (name == "0" || !name.starts_with('0')) {
        name.parse::<usize>().ok()?
    } else {
        names.iter().rposition(|n| n.as_deref() == Some(name))? + 1
    };
    groups.get(index).map(|m| m.as_str())
}

/// The name behind a dollar sign, with or without braces, and what follows it.
fn reference_name(text: &str) -> Option<(&str, &str)> {
    let (braced, body) = text.strip_prefix('{').map_or((false, text), |body| (true, body));
    let end = body.find(|c: char| !(c == '_' || c.is_alphanumeric())).unwrap_or(body.len());
    let (name, tail) = body.split_at(end);
    let tail = if braced { tail.strip_prefix('}')? } else { tail };
    if name.is_empty() { None } else { Some((name, tail)) }
}

fn unsupported(error: &dyn std::fmt::Display) -> RegexError {
    let text = error.to_string();
    RegexError::Unsupported { reason: text.lines().last().unwrap_or_default().to_owned() }
}
