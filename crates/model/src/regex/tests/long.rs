//! Patterns of hundreds of kilobytes.

use super::*;
use crate::limits::REGEX_BYTES_DEFAULT;

fn joined(count: usize, one: impl Fn(usize) -> String) -> String {
    (0..count).map(one).collect::<Vec<_>>().join("|")
}

fn filled(part: &str) -> String {
    part.repeat(REGEX_BYTES_DEFAULT / part.len())
}

#[test]
fn alternations_of_5000_literals_are_sets() {
    let hosts = joined(5_000, |i| format!(r"web\-{i}\.eu-west\.example\.com"));
    for (before, after, prefix, suffix) in [
        ("", "", "", ""),
        ("(", ")", "", ""),
        ("(?:", ")", "", ""),
        ("^(", ")$", "", ""),
        ("https://(", ")", "https://", ""),
        ("(", "):9100", "", ":9100"),
        (r"a\.(", r")\.b", "a.", ".b"),
        ("((", "))", "", ""),
        ("(http|https)://(", ")(:9100)?", "http://", ":9100"),
    ] {
        let regex = Regex::anchored(&format!("{before}{hosts}{after}")).unwrap();
        let copies = if after.ends_with('?') { 4 } else { 1 };
        assert_eq!(regex.set_matches().map(<[String]>::len), Some(5_000 * copies), "{before}…{after}");
        assert!(regex.is_match(&format!("{prefix}web-4999.eu-west.example.com{suffix}")));
        assert!(!regex.is_match(&format!("{prefix}web-5000.eu-west.example.com{suffix}")));
        assert!(!regex.is_match(&format!("{prefix}web-1xeu-west.example.com{suffix}")));
        assert!(regex.inner.engine.get().is_none() && regex.inner.without_groups.is_none());
    }
}

#[test]
fn long_patterns_that_are_not_sets_match() {
    for (pattern, yes, no) in [
        (joined(12_000, |i| format!("deployment-{i}-.*")), "deployment-11999-x", "deployment-12000-x"),
        (joined(10_000, |i| format!("(job-{i})-([a-z0-9]+)")), "job-77-a1", "job-77-"),
        (format!("(?i)({})", joined(12_000, |i| format!("deployment-{i}"))), "DEPLOYMENT-7", "deployment-"),
    ] {
        let regex = Regex::anchored(&pattern).unwrap();
        assert!(regex.set_matches().is_none() && regex.is_match(yes) && !regex.is_match(no), "{yes}");
    }
}

#[test]
fn groups_of_a_long_pattern_expand_or_are_refused() {
    let pods = Regex::anchored(&format!("({})", joined(10_000, |i| format!("{i}-of-a-long-deployment")))).unwrap().with_groups().unwrap();
    assert_eq!(pods.expand("9999-of-a-long-deployment", "<$1>").as_deref(), Some("<9999-of-a-long-deployment>"));
    assert_eq!(pods.expand("other", "$1"), None);
    let many = Regex::anchored(&joined(10_000, |i| format!("(job-{i})-(.+)"))).unwrap();
    assert_eq!(many.with_groups().unwrap_err(), RegexError::TooLarge);
}

#[test]
fn long_patterns_that_would_take_much_memory_or_time_are_refused() {
    let folded = |part: &str| format!("(?i){}", filled(part));
    for pattern in [filled(r"\pL"), filled("a{1000}"), folded(r"[\x00-\x{10FFFF}]"), folded(r"[\Da]")] {
        assert_eq!(Regex::anchored(&pattern).unwrap_err(), RegexError::TooLarge, "{}", &pattern[..20]);
    }
    for pattern in [filled("("), filled("[[:"), format!("{}{}", filled("("), filled(")"))] {
        assert!(Regex::anchored(&pattern).is_err(), "{}", &pattern[..20]);
    }
    assert!(matches(&filled("{"), &filled("{")));
}

#[test]
fn a_set_is_not_expanded_beyond_a_multiple_of_the_pattern() {
    let prefix = "p".repeat(20_000);
    let regex = Regex::anchored(&format!("{prefix}({})", joined(5_000, |i| i.to_string()))).unwrap();
    assert!(regex.set_matches().is_none(), "the set would take 100 MB");
    assert!(regex.is_match(&format!("{prefix}4999")));
}

proptest! {
    #[test]
    fn plain_alternations_agree_with_the_engine(
        pattern in r"\^?(a|b|\||\\\.|\\\||\]){0,3}(\(|\(\?:)?(a|b|\||-|\\-|\\\$){0,5}\)?(a|\||\?){0,2}\$?",
        values in prop::collection::vec(r"[ab.|\]$-]{0,3}", 30),
    ) {
        if let (Some(set), Ok(regex)) = (plain::alternatives(&pattern), Regex::anchored(&pattern)) {
            for value in set.iter().chain(&values) {
                prop_assert_eq!(set.contains(value), regex.inner.engine().unwrap().is_match(value), "{}", value);
            }
        }
    }
}
