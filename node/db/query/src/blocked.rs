//! Rejects queries that an operator has blocked in a workspace.

use crate::engine::QueryError;
use crate::federation::Federation;
use crate::{QueryHandle, metrics};
use meta::blocked::BlockedQuery;
use promql::ast::{Expr, ExprKind};
use std::sync::Arc;

/// Compiled patterns, by their text and whether it is a regular expression.
pub(crate) type Cache = parking_lot::Mutex<model::lru::ByteLru<(String, bool), Arc<Pattern>>>;

/// Bytes of compiled patterns that a node keeps.
pub(crate) const CACHE_BYTES: u64 = 8 << 20;

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Pattern {
    /// The pattern as `Display` prints it, if it is a query.
    canonical: Option<String>,
    regex: Option<model::regex::Regex>,
}

impl Pattern {
    fn new(rule: &BlockedQuery, options: promql::Options) -> Self {
        let canonical = promql::parse_with(&rule.pattern, options).ok().map(|expr| canonical(&expr));
        // The API accepts only expressions that compile.
        Self { canonical, regex: rule.regex.then(|| rule.compile().ok()).flatten() }
    }

    fn matches(&self, rule: &BlockedQuery, text: &str) -> bool {
        rule.pattern.trim() == text
            || self.canonical.as_deref() == Some(text)
            || self.regex.as_ref().is_some_and(|regex| regex.is_match(text))
    }
}

/// Returns a query as `Display` prints it, without outer parentheses.
fn canonical(mut expr: &Expr) -> String {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr.to_string()
}

fn compiled(node: &QueryHandle, rule: &BlockedQuery) -> Arc<Pattern> {
    let key = (rule.pattern.clone(), rule.regex);
    if let Some(pattern) = node.blocked_patterns().lock().get(&key) {
        return Arc::clone(pattern);
    }
    let pattern = Arc::new(Pattern::new(rule, node.cluster().config().query.parser_options()));
    let bytes = size_of::<Pattern>() + 2 * rule.pattern.len() + pattern.regex.as_ref().map_or(0, model::regex::Regex::cost);
    node.blocked_patterns().lock().insert(key, Arc::clone(&pattern), bytes as u64);
    pattern
}

/// Checks a query as it was written and in its canonical form, so that white space and comments do not evade a pattern.
pub(crate) fn check_query(node: &QueryHandle, workspaces: &Federation, text: &str, expr: &Expr) -> Result<(), QueryError> {
    check(node, workspaces, || vec![text.trim().to_owned(), canonical(expr)])
}

/// Fails if any of the workspaces blocks any of the texts.
pub(crate) fn check(node: &QueryHandle, workspaces: &Federation, texts: impl FnOnce() -> Vec<String>) -> Result<(), QueryError> {
    let texts = std::cell::LazyCell::new(texts);
    for member in workspaces.members() {
        for rule in &member.workspace.record.blocked_queries {
            let pattern = compiled(node, rule);
            if texts.iter().any(|text| pattern.matches(rule, text)) {
                metrics::count_refused_query(member.id(), "blocked");
                return Err(QueryError::Blocked { reason: rule.reason.clone() });
            }
        }
    }
    Ok(())
}

/// Returns the end of the error message.
pub(crate) fn reason_suffix(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(" (reason: {reason})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blocks(pattern: &str, regex: bool, query: &str) -> bool {
        let rule = BlockedQuery { pattern: pattern.to_owned(), regex, reason: String::new() };
        let compiled = Pattern::new(&rule, promql::Options::default());
        [query.to_owned(), canonical(&promql::parse(query).unwrap())].iter().any(|text| compiled.matches(&rule, text))
    }

    #[test]
    fn a_literal_pattern_blocks_the_same_query_in_any_spelling_and_no_other() {
        assert!(blocks("sum(rate(m[5m])) by (a)", false, "sum by(a) ( rate(m[300s]) ) # again"));
        assert!(blocks("sum(m)", false, "((sum(m)))"));
        assert!(!blocks("rate(m[5m])", false, "sum(rate(m[5m]))"));
        assert!(!blocks(".*", false, "m"));
    }

    #[test]
    fn a_regular_expression_matches_the_whole_query_across_lines() {
        assert!(blocks(".*secret.*", true, "sum(\n  secret\n)"));
        assert!(blocks(r"rate\(m\[.*", true, "rate ( m [1d] )"));
        assert!(!blocks("secret", true, "sum(secret)"));
    }
}
