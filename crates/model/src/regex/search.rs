//! Patterns that match anywhere in a text, as Go's `regexp` package applies them.

use super::size::Size;
use super::{PROGRAM_BYTES_MAX, RegexError, check_length, group, reference_name, translate, unsupported};
use crate::limits::SHORT_REGEX_BYTES_MAX;

/// A compiled pattern that is not anchored, and in which `.` does not match a line feed.
#[derive(Clone, Debug)]
pub struct Search {
    engine: regex::Regex,
    group_names: Vec<Option<String>>,
    cost: usize,
}

impl Search {
    /// Compiles a pattern of at most [`SHORT_REGEX_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// See [`RegexError`].
    pub fn new(pattern: &str) -> Result<Self, RegexError> {
        check_length(pattern.as_bytes(), SHORT_REGEX_BYTES_MAX)?;
        let translated = translate::translate(pattern)?;
        let hir = regex_syntax::parse(&translated.pattern).map_err(|e| unsupported(&e))?;
        let size = Size::of(&hir, translated.costly_classes);
        let engine = regex::RegexBuilder::new(&translated.pattern).size_limit(PROGRAM_BYTES_MAX).build().map_err(|e| match e {
            regex::Error::CompiledTooBig(_) => RegexError::TooLarge,
            other => unsupported(&other),
        })?;
        Ok(Self { engine, group_names: translated.group_names, cost: size.program_bytes().saturating_add(size.class_bytes()) })
    }

    /// Returns an estimate of the memory, in bytes, that compiling the pattern took.
    #[must_use]
    pub fn cost(&self) -> usize {
        self.cost
    }

    /// Returns the number of capturing groups.
    #[must_use]
    pub fn groups(&self) -> usize {
        self.group_names.len()
    }

    /// Returns whether a part of `text` matches.
    #[must_use]
    pub fn is_match(&self, text: &str) -> bool {
        self.engine.is_match(text)
    }

    /// Replaces every match as Go's `ReplaceAllString` does. Passes the result to `emit` in pieces, each with the offset in `text` at
    /// which the search continues, so that the caller can limit size and work.
    ///
    /// # Errors
    /// The first error of `emit`.
    pub fn replace_all<E>(&self, text: &str, template: &str, mut emit: impl FnMut(&str, usize) -> Result<(), E>) -> Result<(), E> {
        let mut end = 0;
        for groups in self.engine.captures_iter(text) {
            let Some(whole) = groups.get(0) else { continue };
            emit(&text[end..whole.start()], whole.end())?;
            end = whole.end();
            let mut rest = template;
            while let Some((before, reference)) = rest.split_once('$') {
                emit(before, end)?;
                let (piece, tail) = match reference_name(reference) {
                    Some((name, tail)) => (group(&self.group_names, &groups, name).unwrap_or_default(), tail),
                    None => ("$", reference.strip_prefix('$').unwrap_or(reference)),
                };
                emit(piece, end)?;
                rest = tail;
            }
            emit(rest, end)?;
        }
        emit(&text[end..], text.len())
    }
}
