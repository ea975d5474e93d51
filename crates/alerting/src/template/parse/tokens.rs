//! Checks how the tokens of an action follow each other. `gotmpl` reads `humanize($value)` or `"a".b` as two operands; Go refuses them.

const KEYWORDS: [&str; 10] = ["if", "else", "end", "range", "with", "define", "block", "template", "break", "continue"];

/// What directly precedes a token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Previous {
    Separator,
    Keyword,
    /// An operand that a field may follow.
    Receiver,
    Constant,
}

/// Checks `content`, which is `action` without a leading trim marker. Returns a description of the fault, or the offsets in
/// `action` of each `|` that ends a pipeline, which Go ignores and `gotmpl` refuses.
pub(super) fn check(content: &str, action: &str) -> Result<Vec<usize>, String> {
    let mut final_pipes = Vec::new();
    let comment = if content.len() == action.len() { Some(content) } else { content.get(1..) };
    if comment.is_some_and(|comment| comment.starts_with("/*")) {
        return Ok(final_pipes);
    }
    let (mut rest, mut previous, mut expects_name) = (content, Previous::Separator, false);
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let is_separated = matches!(previous, Previous::Separator | Previous::Keyword);
        let (tail, is_allowed, next) = match first {
            '|' | ',' | ':' | '=' | ' ' | '\t' | '\r' | '\n' => (after, true, Previous::Separator),
            '(' => (after, is_separated, Previous::Separator),
            ')' => (after, true, Previous::Receiver),
            '"' | '\'' | '`' => {
                let next = if std::mem::take(&mut expects_name) { Previous::Separator } else { Previous::Constant };
                (after_quote(after, first)?, previous == Previous::Separator, next)
            }
            '.' if after.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
                (after.trim_start_matches(is_word), previous != Previous::Constant, Previous::Receiver)
            }
            '.' if !after.starts_with(|c: char| c.is_ascii_digit()) => (after, is_separated, Previous::Constant),
            '-' if after.is_empty() => (after, true, previous),
            '0'..='9' | '.' | '+' | '-' => {
                let tail = after.trim_start_matches(|c| is_word(c) || "+-.".contains(c));
                (tail, is_separated && is_number(&rest[..rest.len() - tail.len()]), Previous::Constant)
            }
            _ if first == '$' || is_word(first) => {
                let tail = after.trim_start_matches(is_word);
                let word = &rest[..rest.len() - tail.len()];
                expects_name = matches!(word, "template" | "block");
                let operand = if matches!(word, "true" | "false" | "nil") { Previous::Constant } else { Previous::Receiver };
                (
                    tail,
                    previous == Previous::Separator && !tail.starts_with('='),
                    if KEYWORDS.contains(&word) { Previous::Keyword } else { operand },
                )
            }
            _ => (after, false, previous),
        };
        if !is_allowed {
            return Err(format!("unexpected {:?} in operand", rest[..rest.len() - tail.len()].chars().take(20).collect::<String>()));
        }
        if first == '|' && (matches!(after.trim_start(), "" | "-") || after.trim_start().starts_with(')')) {
            final_pipes.push(action.len() - rest.len());
        }
        (rest, previous) = (tail, next);
    }
    Ok(final_pipes)
}

/// Returns false for text that `gotmpl` would read as a number and something else, such as `5m`.
fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let radix = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)));
    if let Some((digits, radix)) = radix {
        return !digits.ends_with('_')
            && digits.chars().all(|c| c.is_digit(radix) || c == '_' || (digits.contains('p') && ".p+-".contains(c)));
    }
    let is_digit = |c: char| c.is_ascii_digit();
    let separates_digits = |(at, _)| unsigned[..at].ends_with(is_digit) && unsigned[at + 1..].starts_with(is_digit);
    let digits = unsigned.replace('_', "");
    let is_bad_octal = digits.starts_with('0') && digits.chars().all(is_digit) && digits.contains(['8', '9']);
    unsigned.match_indices('_').all(separates_digits) && !is_bad_octal && digits.parse().is_ok_and(f64::is_finite)
}

/// Returns what follows the closing quote.
fn after_quote(text: &str, quote: char) -> Result<&str, String> {
    let mut characters = text.chars();
    while let Some(c) = characters.next().filter(|c| *c != quote) {
        if c == '\n' && quote != '`' {
            return Err("unterminated quoted string".to_owned());
        }
        if c == '\\' && quote != '`' {
            let escaped = characters.next().unwrap_or(quote);
            if escaped != quote && !r"abfnrtvxuU0123\".contains(escaped) {
                return Err(format!("invalid escape sequence \\{escaped}; write \\\\ for a backslash"));
            }
        }
    }
    Ok(characters.as_str())
}
