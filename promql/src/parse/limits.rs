//! Limits on the length of a query and on its regular expressions.

use super::{Fatal, Parsed, Parser};
use crate::ast::{Expr, ExprKind, Span};
use model::regex::{Regex, RegexError, check_length};
use model::{MatchOp, Matcher};

/// Memory for the compiled patterns of any query, and how much more for each byte of its text.
const PATTERNS_BYTES: usize = 32 << 20;
const PATTERNS_BYTES_PER_BYTE: usize = 64;

/// Memory that the compiled patterns of a text of this length may take together.
pub(super) fn patterns_cost_max(text_bytes: usize) -> usize {
    text_bytes.saturating_mul(PATTERNS_BYTES_PER_BYTE).saturating_add(PATTERNS_BYTES)
}

impl Parser<'_> {
    /// Builds a matcher within the limits. An invalid pattern is reported and yields none.
    pub(super) fn limited_matcher(&mut self, span: Span, name: String, op: MatchOp, value: String) -> Parsed<Option<Matcher>> {
        let is_regex = matches!(op, MatchOp::Regex | MatchOp::NotRegex);
        let length = if is_regex { check_length(value.as_bytes(), self.options.limits.regex_bytes) } else { Ok(()) };
        let matcher = length.and_then(|()| match self.patterns {
            Some(cache) => Matcher::cached(cache, name, op, value),
            None => Matcher::new(name, op, value),
        });
        let matcher = match matcher {
            Ok(matcher) => matcher,
            Err(error) => {
                self.error(span, error.to_string());
                // Only a syntax error is cheap to find, so any other error ends the parse.
                return if matches!(error, RegexError::Syntax(_)) { Ok(None) } else { Err(Fatal) };
            }
        };
        let Some(left) = self.patterns_cost_left.checked_sub(matcher.regex().map_or(0, Regex::cost)) else {
            self.error(span, "the regular expressions of the query need too much memory together");
            return Err(Fatal);
        };
        self.patterns_cost_left = left;
        Ok(Some(matcher))
    }

    /// Checks the length of a function argument that is compiled as a regular expression during evaluation.
    pub(super) fn check_pattern_argument(&mut self, mut argument: &Expr) {
        while let ExprKind::Paren(inner) = &argument.kind {
            argument = inner;
        }
        if let ExprKind::String(pattern) = &argument.kind
            && let Err(error) = check_length(pattern, self.options.limits.regex_bytes)
        {
            self.error(argument.span, error.to_string());
        }
    }
}
