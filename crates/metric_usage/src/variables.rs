//! Replaces the variables of Grafana, such as `$job`, `${job:regex}` and `[[job]]`, so that an expression parses.

/// Stands for a variable in a name or a string.
pub const MARK: &str = "__variable__";

const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];

/// Where in an expression the next character is.
#[derive(Default)]
struct Position {
    quote: Option<char>,
    is_escaped: bool,
    is_in_comment: bool,
    is_in_range: bool,
    is_in_matchers: bool,
    is_in_grouping: bool,
}

pub(super) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == ':'
}

/// Returns `text` without variables. One that stands alone can be a metric name or a number, which `is_number` decides by its name.
pub fn replace(text: &str, is_number: impl Fn(&str) -> bool) -> String {
    let (mut out, mut rest, mut position) = (String::new(), text, Position::default());
    while let Some(c) = rest.chars().next() {
        if let Some((name, after)) = variable(rest).filter(|_| !position.is_escaped) {
            let replacement = position.replacement(&out, after, || name.starts_with("__") || is_number(name));
            out.push_str(replacement);
            rest = after;
        } else {
            position.advance(c, &out);
            out.push(c);
            rest = &rest[c.len_utf8()..];
        }
    }
    out
}

/// Returns `text` as a query over all values of its variables: a matcher with a variable matches every value, or excludes none.
///
/// Elsewhere a variable gets its `value`, or a usual one if it is built into Grafana. One without a value becomes [`MARK`].
pub fn widen<'a>(text: &str, value: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut out = String::new();
    let mut rest = text;
    let mut position = Position::default();
    // Where the operator before the current string begins, and whether the string has a variable.
    let mut operator_start = 0;
    let mut has_variable = false;
    while let Some(c) = rest.chars().next() {
        // `$1` is a group in the replacement of `label_replace`.
        let found = variable(rest).filter(|found| !position.is_escaped && !found.0.starts_with(|c: char| c.is_ascii_digit()));
        if let Some((name, after)) = found {
            has_variable = position.quote.is_some() && position.is_in_matchers;
            out.push_str(built_in(name).or_else(|| value(name)).unwrap_or(if position.is_in_range { "5m" } else { MARK }));
            rest = after;
            continue;
        }
        let was_quoted = position.quote.is_some();
        position.advance(c, &out);
        if !was_quoted && position.quote.is_some() {
            operator_start = out.trim_end().trim_end_matches(['=', '!', '~']).len();
        }
        out.push(c);
        if was_quoted && position.quote.is_none() && std::mem::take(&mut has_variable) {
            out.truncate(operator_start);
            out.push_str("=~\".*\"");
        }
        rest = &rest[c.len_utf8()..];
    }
    out
}

/// Returns the value of a variable of Grafana for a range of one hour.
fn built_in(name: &str) -> Option<&'static str> {
    match name {
        "__rate_interval" => Some("5m"),
        "__rate_interval_ms" => Some("300000"),
        "__interval" => Some("1m"),
        "__interval_ms" => Some("60000"),
        "__range" => Some("1h"),
        "__range_s" => Some("3600"),
        "__range_ms" => Some("3600000"),
        _ => None,
    }
}

/// If `text` begins with a variable, returns its name and the text after it.
fn variable(text: &str) -> Option<(&str, &str)> {
    let (text, close) = [("${", "}"), ("[[", "]]"), ("$", "")].iter().find_map(|(open, close)| Some((text.strip_prefix(open)?, *close)))?;
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()));
    // A format or a field can follow the name.
    let format_bytes = if close.is_empty() { 0 } else { rest.bytes().take(64).position(|byte| byte == close.as_bytes()[0])? };
    Some((name, rest[format_bytes..].strip_prefix(close)?)).filter(|_| !name.is_empty())
}

/// Returns the word at the end of `text`, or the end of a long word.
fn last_word(text: &str) -> &str {
    &text[text.len() - text.chars().rev().take(64).take_while(|c| is_name_char(*c)).count()..]
}

impl Position {
    fn advance(&mut self, c: char, before: &str) {
        if self.is_in_comment {
            self.is_in_comment = c != '\n';
        } else if let Some(quote) = self.quote {
            self.quote = Some(quote).filter(|_| c != quote || self.is_escaped);
            self.is_escaped = c == '\\' && quote != '`' && !self.is_escaped;
        } else {
            match c {
                '"' | '\'' | '`' => self.quote = Some(c),
                '#' => self.is_in_comment = true,
                '[' | ']' => self.is_in_range = c == '[',
                '{' | '}' => self.is_in_matchers = c == '{',
                '(' => self.is_in_grouping = GROUPINGS.iter().any(|word| word.eq_ignore_ascii_case(last_word(before.trim_end()))),
                ')' => self.is_in_grouping = false,
                _ => {}
            }
        }
    }

    fn replacement(&self, before: &str, after: &str, is_number: impl FnOnce() -> bool) -> &'static str {
        if self.quote.is_some() || self.is_in_grouping {
            return MARK;
        }
        let (previous, next) = (before.trim_end(), after.trim_start());
        if self.is_in_matchers {
            let is_whole_matcher = previous.ends_with(['{', ',']) && next.starts_with(['}', ',']);
            return if is_whole_matcher { "__variable__=\"any\"" } else { MARK };
        }
        // A number is also a duration in seconds.
        let is_time = self.is_in_range || previous.ends_with('@') || last_word(previous).eq_ignore_ascii_case("offset");
        let is_in_number = before.ends_with('.') || last_word(before).starts_with(|c: char| c.is_ascii_digit());
        let is_in_name = before.ends_with(is_name_char) || after.starts_with(is_name_char) || next.starts_with(['{', '[']);
        if is_time || is_in_number || (!is_in_name && is_number()) { "1" } else { MARK }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_widened_query_selects_all_values_of_its_variables() {
        for (written, widened) in [
            (r#"rate(m{a="$a",b !~ 'x${b:regex}',c="d$"}[$__rate_interval])"#, r#"rate(m{a=~".*",b =~".*",c="d$"}[5m])"#),
            (r#"topk($n, label_replace(m[$window], "a", "$1", "b", "(.*)"))"#, r#"topk(3, label_replace(m[5m], "a", "$1", "b", "(.*)"))"#),
            ("sum by ($label) (m)", "sum by (__variable__) (m)"),
        ] {
            assert_eq!(widen(written, |name| (name == "n").then_some("3")), widened);
        }
    }
}
