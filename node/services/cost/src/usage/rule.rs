//! What a rule reads: its expression, and the queries in its templates.

use alerting::rules::Rule;
use metric_usage::analysis::Analysis;
use metric_usage::variables::MARK;
use std::collections::BTreeSet;

const FUNCTION: &str = "query";
const KEYWORDS: [&str; 4] = ["with", "range", "if", "else"];

/// Analyzes a rule whose queries lie `offset_ms` before its evaluations.
pub(super) fn analyze(rule: &Rule, lookback_ms: i64, offset_ms: i64) -> Analysis {
    let mut analysis = Analysis::default();
    analysis.add(&rule.expr, lookback_ms);
    for demand in analysis.demands.values_mut() {
        demand.age_ms = demand.age_ms.map(|age_ms| age_ms.saturating_add(offset_ms.max(0)));
    }
    if rule.may_query() {
        rule.labels().into_values().chain(rule.annotations().into_values()).for_each(|template| add_template(&mut analysis, template));
    }
    analysis
}

#[derive(Debug)]
enum Token<'a> {
    Word(&'a str),
    Text(String),
    /// The start of an action or of a pipeline in parentheses.
    Open,
    Close,
    Pipe,
}

/// Adds the queries that are string literals or formats of `printf`. A template that builds one in another way counts as unparsed.
fn add_template(analysis: &mut Analysis, template: &str) {
    use Token::{Close, Open, Pipe, Text, Word};
    let tokens = tokens(template);
    let mut is_known = true;
    for at in (0..tokens.len()).filter(|at| matches!(tokens[*at], Word(FUNCTION))) {
        let (before, after) = (&tokens[..at], &tokens[at + 1..]);
        let piped = before.split_last().filter(|(last, _)| matches!(last, Pipe)).map(|(_, before)| {
            let command = &before[before.iter().rposition(|token| matches!(token, Open | Close | Pipe)).map_or(0, |at| at + 1)..];
            let is_prefix = |token: &&Token<'_>| matches!(token, Word(word) if word.starts_with('$') || KEYWORDS.contains(word));
            &command[command.iter().take_while(is_prefix).count()..]
        });
        match (piped, after) {
            (Some([Text(text)]), _) | (None, [Text(text), ..]) => analysis.add_with_variables(text, &BTreeSet::new()),
            (Some([Word("printf"), Text(format), ..]), _) | (None, [Open, Word("printf"), Text(format), ..]) => {
                let text =
                    ["%s", "%v", "%d"].iter().fold(format.replace("%q", &format!("\"{MARK}\"")), |text, verb| text.replace(verb, "${v}"));
                analysis.add_with_variables(&text, &BTreeSet::new());
            }
            _ => is_known = false,
        }
    }
    if !is_known {
        analysis.add_unparsed(template, "the argument of the function query is neither a string nor a format of printf");
    }
}

/// Splits the actions of a Go template into tokens.
fn tokens(template: &str) -> Vec<Token<'_>> {
    let is_word_char = |c: char| c.is_alphanumeric() || "_.$".contains(c);
    let (mut tokens, mut rest) = (Vec::new(), template);
    while let Some((_, action)) = rest.split_once("{{") {
        tokens.push(Token::Open);
        rest = action;
        while let Some(c) = rest.chars().next().filter(|_| !rest.starts_with("}}")) {
            let mut length = c.len_utf8();
            match c {
                '(' => tokens.push(Token::Open),
                ')' => tokens.push(Token::Close),
                '|' => tokens.push(Token::Pipe),
                '"' | '`' => {
                    let (text, bytes) = literal(rest, c);
                    tokens.push(Token::Text(text));
                    length = bytes;
                }
                _ if is_word_char(c) => {
                    length = rest.find(|c| !is_word_char(c)).unwrap_or(rest.len());
                    tokens.push(Token::Word(&rest[..length]));
                }
                _ => {}
            }
            rest = &rest[length..];
        }
    }
    tokens
}

/// Returns the value and the length of the string literal at the start of `text`.
fn literal(text: &str, quote: char) -> (String, usize) {
    let (mut value, mut chars) = (String::new(), text.char_indices().skip(1));
    while let Some((at, c)) = chars.next() {
        match c {
            _ if c == quote => return (value, at + 1),
            '\\' if quote == '"' => value.extend(chars.next().map(|(_, c)| if "nrt".contains(c) { ' ' } else { c })),
            _ => value.push(c),
        }
    }
    (value, text.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage::{Reader, Source, Usage};
    use metric_usage::analysis::shown;
    use model::labels::METRIC_NAME;
    use promql::{Options, Plan, QueryParams};
    use rule_definitions::definition::parse_bytes;
    use std::path::{Path, PathBuf};

    #[test]
    fn the_queries_of_templates_are_found() {
        for (template, expected, is_parsed) in [
            (r#"a query {{ $labels.query }} {{ with query "sum(x{a=\"}}\"})" }}{{ end }}"#, "x(a,le)", true),
            (r#"{{ with printf `x{a="%s",b=%q}` $labels.a $labels.b | query }}{{ . | first | value }}{{ end }}"#, "x", true),
            (r#"{{ printf "%.2f" (query (printf "x_%s" $labels.a) | first | value) }} {{ "y" | query }}"#, r#"y {__name__=~"x_.*"}"#, true),
            (r#"{{ $q := "x" }}{{ query $q }}"#, "query x", false),
            (r#"{{ print "x" "y" | query }}"#, "print query x y", false),
            (r#"{{ printf "x{a='%s'}" (toUpper "b") | query }}"#, "a b printf query s toUpper x", false),
        ] {
            let mut analysis = Analysis::default();
            add_template(&mut analysis, template);
            assert_eq!((shown(&analysis.demands).as_str(), analysis.unparsed.is_empty()), (expected, is_parsed), "{template}");
        }
    }

    #[test]
    fn the_age_includes_the_query_offset_and_is_unbounded_at_a_fixed_time() {
        let file = b"groups: [{name: g, rules: [{record: a, expr: 'rate(x[1h])'}, {record: b, expr: 'x @ 5'}]}]";
        let rules = parse_bytes(file, Options::default()).unwrap().groups.remove(0).rules;
        let ages = rules.iter().map(|rule| analyze(rule, 300_000, 7).demands.into_values().next().unwrap().age_ms);
        assert_eq!(Vec::from_iter(ages), [Some(3_600_007), None]);
    }

    fn files(folder: &Path) -> Vec<PathBuf> {
        let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }

    #[test]
    #[ignore = "needs FLOTILLA_CONFORMANCE"]
    fn no_input_of_the_conformance_rules_is_without_a_reader() {
        let folder = PathBuf::from(std::env::var_os("FLOTILLA_CONFORMANCE").unwrap());
        let paths = [files(&folder.join("rules")), files(&folder.join("rules-more"))].concat();
        let parsed = paths.iter().filter_map(|path| parse_bytes(&std::fs::read(path).unwrap(), Options::ALL).ok());
        let rules: Vec<Rule> = parsed.flat_map(|file| file.groups).flat_map(|group| group.rules).collect();
        assert!(rules.len() >= 821, "{}", rules.len());
        let mut usage = Usage::default();
        for (number, rule) in rules.iter().enumerate() {
            usage.add(Source::Rule, &number.to_string(), analyze(rule, 300_000, 0));
        }
        assert_eq!(usage.unparsed, []);
        for (number, rule) in rules.iter().enumerate() {
            let is_own = |reader: &Reader| reader.name == number.to_string();
            let plan = Plan::new(&promql::parse_with(&rule.expr, Options::ALL).unwrap(), QueryParams::instant(0)).unwrap();
            for select in plan.fragments() {
                let name = promql::usage::exact_name(&select.matchers);
                let is_named = select.matchers.iter().any(|matcher| matcher.name == METRIC_NAME);
                assert!(name.is_none_or(|name| usage.readers(name).iter().any(is_own)), "{}", rule.expr);
                assert!(is_named || usage.broad.iter().any(is_own), "{}", rule.expr);
            }
        }
    }
}
