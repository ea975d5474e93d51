//! Which series of a workspace a request may touch, where policies do not allow it all of them.

use auth::policy::LabelScope;
use model::Matcher;
use std::fmt::Write;
use std::sync::Arc;

/// Series that may be read, or written: all, or those for which all matchers of at least one set hold.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scope {
    /// None: all series.
    sets: Arc<[Vec<Matcher>]>,
}

impl From<&LabelScope> for Scope {
    fn from(scope: &LabelScope) -> Self {
        match scope {
            LabelScope::All => Self::default(),
            // Never said by policies; were it, it must not read as all.
            LabelScope::AnyOf(sets) if sets.is_empty() => Self { sets: [Matcher::never()].into() },
            LabelScope::AnyOf(sets) => Self { sets: sets.iter().map(|set| set.matchers().to_vec()).collect() },
        }
    }
}

impl Scope {
    /// Whether it is all series.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.sets.is_empty()
    }

    /// The sets of matchers; none for all series.
    #[must_use]
    pub fn sets(&self) -> &[Vec<Matcher>] {
        &self.sets
    }

    /// What of the series that any of `selectors` selects is in the scope; no selector selects all.
    #[must_use]
    pub fn cut(&self, selectors: Vec<Vec<Matcher>>) -> Vec<Vec<Matcher>> {
        if self.is_all() {
            return selectors;
        }
        if selectors.is_empty() {
            return self.sets.to_vec();
        }
        selectors.iter().flat_map(|selector| self.sets.iter().map(|set| [selector.as_slice(), set].concat())).collect()
    }

    /// A text in front of `query` that no query of another scope, or of none, has.
    #[must_use]
    pub fn keyed(&self, query: &Arc<str>) -> Arc<str> {
        if self.is_all() {
            return Arc::clone(query);
        }
        format!("{self}\0{query}").into()
    }
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (at, set) in self.sets.iter().enumerate() {
            f.write_str(if at == 0 { "{" } else { " or {" })?;
            for (at, matcher) in set.iter().enumerate() {
                write!(f, "{}{matcher}", if at == 0 { "" } else { "," })?;
            }
            f.write_char('}')?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::policy::MatcherSet;

    fn scope(sets: &[&str]) -> Scope {
        Scope::from(&LabelScope::AnyOf(sets.iter().map(|set| MatcherSet::parse(set).unwrap()).collect()))
    }

    fn shown(sets: &[Vec<Matcher>]) -> Vec<String> {
        sets.iter().map(|set| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")).collect()
    }

    #[test]
    fn a_scope_of_nothing_is_not_all() {
        let nothing = scope(&[]);
        assert!(!nothing.is_all() && !nothing.cut(Vec::new()).is_empty());
        assert!(!nothing.sets().iter().any(|set| set.iter().all(|matcher| matcher.matches("a"))));
    }

    #[test]
    fn every_selector_is_cut_and_none_means_all_that_may_be_seen() {
        let two = scope(&["{team=\"a\"}", "{team=\"b\",env!=\"prod\"}"]);
        assert_eq!(shown(&two.cut(Vec::new())), ["team=\"a\"", "team=\"b\",env!=\"prod\""]);
        let selectors = vec![vec![Matcher::equal("job", "x")], vec![Matcher::equal("team", "c")]];
        let expected =
            ["job=\"x\",team=\"a\"", "job=\"x\",team=\"b\",env!=\"prod\"", "team=\"c\",team=\"a\"", "team=\"c\",team=\"b\",env!=\"prod\""];
        assert_eq!(shown(&two.cut(selectors.clone())), expected);
        assert_eq!(Scope::default().cut(selectors.clone()), selectors);
        assert_eq!(Scope::default().cut(Vec::new()), Vec::<Vec<Matcher>>::new());
    }

    #[test]
    fn keys_tell_scopes_apart_and_quote_what_could_look_like_another() {
        let query: Arc<str> = "up".into();
        assert_eq!(Scope::default().keyed(&query), query);
        let (one, other) = (scope(&["{a=\"1\"}", "{b=\"2\"}"]), scope(&["{a=\"1\\\"} or {b=\\\"2\"}"]));
        assert_ne!(one.keyed(&query), other.keyed(&query));
        assert_eq!(one.to_string(), "{a=\"1\"} or {b=\"2\"}");
    }
}
