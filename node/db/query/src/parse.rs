//! Parses queries and selectors within this node's limits. A long text is parsed on the query threads: compiling its regular expressions
//! can take a second.

use super::engine::QueryError;
use crate::QueryHandle;
use model::Matcher;
use promql::ast::Expr;

/// Bytes of a text that is parsed on the calling thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// Parses and checks a query.
///
/// # Errors
/// The text is not a query, exceeds a limit, or the query threads are overloaded.
pub async fn query(node: &QueryHandle, text: &str) -> Result<Expr, QueryError> {
    let options = node.cluster().config().query.parser_options();
    if text.len() <= INLINE_BYTES_MAX {
        return Ok(promql::parse_cached(text, options, node.patterns())?);
    }
    let text = text.to_owned();
    Ok(node.cluster().compute(move || promql::parse_with(&text, options)).await.map_err(|_| QueryError::Aborted)??)
}

/// Parses the selectors of one request.
///
/// # Errors
/// As [`query`].
pub async fn selectors(node: &QueryHandle, texts: &[&str]) -> Result<Vec<Vec<Matcher>>, QueryError> {
    let limits = node.cluster().config().query.lengths;
    if texts.iter().map(|text| text.len()).sum::<usize>() <= INLINE_BYTES_MAX {
        return Ok(promql::parse_selectors(texts, limits)?);
    }
    let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
    Ok(node.cluster().compute(move || promql::parse_selectors(&texts, limits)).await.map_err(|_| QueryError::Aborted)??)
}
