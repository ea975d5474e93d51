//! The selectors of the expressions of one reader.

use super::variables::{self, MARK, is_name_char};
use crate::{Demand, Names};
use model::labels::{METRIC_NAME, quote};
use model::{MatchOp, Matcher};
use promql::usage::{has_fixed_time, needed_labels, selectors};
use promql::{Options, Plan, QueryParams};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The unparsed expressions that are listed for one reader, and the characters of each and of its error.
const UNPARSED_MAX: usize = 50;
const UNPARSED_CHARS_MAX: usize = 500;
/// The variables of an expression that are tried both as a metric name and as a number.
const AMBIGUOUS_MAX: usize = 5;
/// The time at which expressions are planned. An `@` modifier does not name it.
const NOW_MS: i64 = 1 << 50;

/// What a rule or a dashboard reads.
#[derive(Debug, Default)]
pub struct Analysis {
    /// What it needs of each metric.
    pub demands: BTreeMap<Names, Demand>,
    /// Expressions with the errors of the parser.
    pub unparsed: Vec<(String, String)>,
}

/// The language in which expressions are analyzed. Its limits are the highest that a node can have.
const OPTIONS: Options = Options {
    limits: promql::Limits { query_bytes: model::limits::QUERY_BYTES_MAX, regex_bytes: model::limits::REGEX_BYTES_MAX },
    ..Options::ALL
};

impl Analysis {
    /// Adds an expression that has no variables. `lookback_ms` is the lookback delta.
    pub fn add(&mut self, text: &str, lookback_ms: i64) {
        if let Err(error) = self.try_add(text, Some(lookback_ms)) {
            self.add_unparsed(text, &error);
        }
    }

    /// Adds an expression of a dashboard or a template, which can be evaluated at any time. `numbers` are the variables with numeric values.
    ///
    /// Any other variable that stands alone is a metric name, unless the expression is valid only with a number in its place.
    pub fn add_with_variables(&mut self, text: &str, numbers: &BTreeSet<String>) {
        let ambiguous = RefCell::new(BTreeSet::new());
        let first = variables::replace(text, |name| {
            ambiguous.borrow_mut().extend((!numbers.contains(name)).then(|| name.to_owned()));
            numbers.contains(name)
        });
        let Err(error) = self.try_add(&first, None) else { return };
        let ambiguous = Vec::from_iter(ambiguous.into_inner());
        // Each choice has a bit for each variable that is a number.
        let mut choices: Vec<u32> = if ambiguous.len() <= AMBIGUOUS_MAX { (1..1 << ambiguous.len()).collect() } else { Vec::new() };
        choices.sort_by_key(|choice| choice.count_ones());
        let with = |choice: u32| {
            variables::replace(text, |name| ambiguous.iter().position(|other| other == name).is_none_or(|at| (choice >> at) & 1 == 1))
        };
        if !choices.into_iter().any(|choice| self.try_add(&with(choice), None).is_ok()) {
            self.add_unparsed(text, &error);
        }
    }

    /// Adds a request for the values of one label among the series of a selector.
    pub fn add_label_values(&mut self, selector: &str, label: &str) {
        let replace = |text| variables::replace(text, |_| false);
        match promql::parse_selector(&replace(selector)) {
            Ok(matchers) => self.insert(&matchers, Demand { labels: Some(needed_labels(&matchers, &[replace(label)])), age_ms: None }),
            Err(error) => self.add_unparsed(selector, &error.to_string()),
        }
    }

    /// Lists a text whose selectors are unknown, and counts everything in it that could be a metric name as read.
    pub fn add_unparsed(&mut self, text: &str, error: &str) {
        self.list_unparsed(text, error);
        self.add_words(text);
    }

    /// Counts everything in a text that could be a metric name as read.
    pub fn add_words(&mut self, text: &str) {
        let replaced = variables::replace(text, |_| true);
        let words = replaced.split(|c| !is_name_char(c)).filter(|word| *word != ":" && word.starts_with(|c: char| !c.is_ascii_digit()));
        let quoted =
            replaced.split(['"', '\'', '`']).filter(|part| part.contains('.') && part.chars().all(|c| is_name_char(c) || c == '.'));
        for name in words.chain(quoted).filter(|name| ![MARK, METRIC_NAME].contains(name)) {
            self.insert(&[Matcher::equal(METRIC_NAME, name)], Demand::ALL);
        }
        if text.contains(METRIC_NAME) || replaced.contains(&format!("{MARK}{{")) || replaced.contains(&format!("{MARK}[")) {
            self.demands.insert(Names::Broad(String::new()), Demand::ALL);
        }
    }

    /// Lists an expression as not analyzed, without guessing what it reads.
    pub fn list_unparsed(&mut self, text: &str, error: &str) {
        let short = |text: &str| text.chars().take(UNPARSED_CHARS_MAX).collect::<String>();
        let entry = (short(text), short(error));
        if self.unparsed.len() < UNPARSED_MAX && !self.unparsed.contains(&entry) {
            self.unparsed.push(entry);
        }
    }

    /// Without `lookback_ms`, the ages of the samples count as unknown.
    fn try_add(&mut self, text: &str, lookback_ms: Option<i64>) -> Result<(), String> {
        let expr = promql::parse_with(text, OPTIONS).map_err(|error| error.to_string())?;
        let mut params = QueryParams::instant(NOW_MS);
        params.lookback_ms = lookback_ms.unwrap_or(params.lookback_ms);
        // `step()` and `range()` are valid durations only in a range query.
        let ranged = || Plan::new(&expr, QueryParams { end_ms: NOW_MS + 60_000, step_ms: 60_000, ..params });
        let plan = Plan::new(&expr, params).or_else(|_| ranged()).map_err(|error| error.to_string())?;
        let has_age = lookback_ms.is_some() && !has_fixed_time(&plan);
        for selector in selectors(&plan) {
            let age_ms = has_age.then(|| NOW_MS.saturating_sub(selector.after_ms).max(0));
            self.insert(selector.matchers, Demand { labels: selector.labels(), age_ms });
        }
        Ok(())
    }

    fn insert(&mut self, matchers: &[Matcher], mut demand: Demand) {
        demand.labels.take_if(|labels| labels.iter().any(|label| label.contains(MARK)));
        let of_name: Vec<Matcher> = matchers.iter().filter(|matcher| matcher.name == METRIC_NAME).filter_map(without_variables).collect();
        let names = match Names::of(&of_name) {
            Names::Broad(_) => Names::Broad(String::new()),
            names => names,
        };
        demand.add_to(&mut self.demands, names);
    }
}

/// Widens a matcher of the metric name to all values of its variables. Returns `None` if it then restricts nothing.
fn without_variables(matcher: &Matcher) -> Option<Matcher> {
    let pattern = match matcher.op {
        _ if !matcher.value.contains(MARK) => return Some(matcher.clone()),
        MatchOp::NotEqual | MatchOp::NotRegex => return None,
        MatchOp::Regex => matcher.value.clone(),
        MatchOp::Equal => matcher.value.replace(|c| !is_name_char(c), "."),
    };
    Matcher::new(METRIC_NAME, MatchOp::Regex, pattern.replace(MARK, ".*")).ok()
}

/// Returns the metrics whose whole names match a regular expression.
pub fn matching(pattern: &str) -> Names {
    Names::Pattern(format!("{{{METRIC_NAME}=~{}}}", quote(pattern)))
}

/// Parses the text of [`Names::Pattern`].
///
/// # Errors
/// The message of the parser.
pub fn pattern_matchers(text: &str) -> Result<Vec<Matcher>, String> {
    // The parser refuses a selector that matches the empty name.
    let text = text.replacen('{', &format!("{{{METRIC_NAME}!=\"\","), 1);
    promql::parse_selectors(&[text], OPTIONS.limits).map(|sets| sets.concat()).map_err(|error| error.to_string())
}

/// Lists the names, each with its labels unless it needs all.
#[cfg(any(test, feature = "test-util"))]
#[must_use]
pub fn shown(demands: &BTreeMap<Names, Demand>) -> String {
    let one = |(names, demand): (&Names, &Demand)| {
        let labels = demand.labels.as_ref().map(|labels| format!("({})", Vec::from_iter(labels.clone()).join(",")));
        match names {
            Names::Exact(text) | Names::Pattern(text) => format!("{text}{}", labels.unwrap_or_default()),
            _ => "*".to_owned(),
        }
    };
    demands.iter().map(one).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_understood_wherever_they_stand() {
        for (text, expected) in [
            (r#"sum by (job) (rate(x{a=~"$a|${b:regex}|[[c]]$"}[$__rate_interval]))"#, "x(a,job,le)"),
            ("max_over_time(x[${__range_s}s:$step] offset $shift) / $__range_s > $limit", "x"),
            ("topk($n, sum by (job, $by) (x)) # it's $5", "x"),
            ("histogram_quantile(0.$p, sum by (le) (rate(x_bucket[[[window]]])))", "x_bucket(le)"),
            (r#"sum(x{job="a", $filters}) + sum(y{$label="a"})"#, "x y"),
            (r#"label_replace(x, "a", "$1", "b", "(\"$a)")"#, "x"),
            ("sum(node_${kind}_total)", r#"{__name__=~"node_.*_total"}(le)"#),
            (r#"{__name__=~"a_($kind)", __name__!="$other"}"#, r#"{__name__=~"a_(.*)"}"#),
            ("rate($metric[5m])", "*"),
            ("sum($metric)", "*"),
            ("topk($n, x / $m)", "x *"),
            ("clamp(topk($n, $m), $low, $high)", "*"),
        ] {
            let mut analysis = Analysis::default();
            analysis.add_with_variables(text, &BTreeSet::from(["limit".to_owned()]));
            assert_eq!((shown(&analysis.demands).as_str(), analysis.unparsed), (expected, Vec::new()), "{text}");
        }
    }

    #[test]
    fn the_names_in_an_unparsed_expression_count_as_read() {
        for (text, expected) in
            [("$function(x, a_$b, {'c.d'})", r#"c c.d d x {__name__=~"a_.*"}"#), ("f({__name__=~'a.+'})", "a f *"), ("f($m[5m])", "f *")]
        {
            let mut analysis = Analysis::default();
            analysis.add_with_variables(text, &BTreeSet::new());
            assert_eq!((shown(&analysis.demands).as_str(), analysis.unparsed[0].0.as_str()), (expected, text));
        }
    }
}
