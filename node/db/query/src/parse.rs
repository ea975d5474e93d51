//! Parses queries and selectors within this node's limits. A long text is parsed on the query threads: compiling its regular expressions
//! can take a second.

use super::engine::QueryError;
use crate::QueryHandle;
use model::Matcher;
use promql::ast::Expr;

/// Bytes of a text that is parsed on the calling thread.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// A query with more tokens is long. Its syntax tree and its plan take about 640 bytes for each.
const SHORT_TOKENS_MAX: usize = 2048;

/// Whether the queries or selectors of a request need one of the slots for long queries before they are parsed.
pub(crate) fn is_long<'a>(texts: impl IntoIterator<Item = &'a str> + Clone) -> bool {
    let bytes: usize = texts.clone().into_iter().map(str::len).sum();
    bytes > SHORT_TOKENS_MAX && texts.into_iter().map(count_tokens).sum::<usize>() > SHORT_TOKENS_MAX
}

/// The operators of a regular expression count as tokens, except `|`: a list of values needs no automaton.
fn count_tokens(text: &str) -> usize {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':' | b'.');
    let mut bytes = text.bytes().peekable();
    let mut tokens = 0;
    while let Some(first) = bytes.next() {
        match first {
            b'"' | b'\'' | b'`' => {
                while let Some(byte) = bytes.next().filter(|byte| *byte != first) {
                    bytes.next_if(|_| byte == b'\\' && first != b'`');
                    tokens += usize::from(b"*+?[{".contains(&byte));
                }
            }
            b'#' => while bytes.next_if(|byte| !matches!(byte, b'\n' | b'\r')).is_some() {},
            _ => while is_word(&first) && bytes.next_if(is_word).is_some() {},
        }
        tokens += usize::from(!first.is_ascii_whitespace());
    }
    tokens
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c16_operators_make_a_query_long_and_lists_of_values_do_not() {
        assert!(is_long(["a{b='c'}"; 1000]));
        let is_long = |text: &str| is_long([text]);
        let sum = "+a".repeat(SHORT_TOKENS_MAX / 2);
        for start in ["a", r#"a{b="\"'"}"#, r"a{b=`\`}", "a # it's\n"] {
            assert!(is_long(&format!("{start}{sum}")), "{start}");
        }
        let matching = |alternative: &str| format!(r#"a{{b=~"\"{}"}}"#, alternative.repeat(SHORT_TOKENS_MAX));
        assert!(!is_long(&matching("|pod-1.a")) && is_long(&matching("|a.*b")));
        assert!(!is_long(&["a_long_metric_name"; 500].join("  +  ")));
    }
}
