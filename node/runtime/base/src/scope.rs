//! Which series of a workspace a request may touch, where policies do not allow it all of them.

use auth::policy::LabelScope;
use model::Matcher;
use std::fmt::Write;
use std::sync::Arc;

/// The label that tells the workspaces of a request apart. No sample is taken that has it.
pub const WORKSPACE_LABEL: &str = "__workspace__";
/// The label that tells the sources of a rule group apart. It is Mimir's, and unlike [`WORKSPACE_LABEL`] it can be stored.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// Whether no stored series may have a label of this name, because it would say whose series it is.
#[inline]
#[must_use]
pub fn is_reserved_label(name: &[u8]) -> bool {
    matches!(name, b"__tenant__" | b"__tenant_id__") || name == WORKSPACE_LABEL.as_bytes() || name.starts_with(b"__flotilla_")
}

/// Series that may be read, or written: all, or those for which all matchers of at least one set hold.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scope {
    /// None: all series.
    sets: Arc<[Vec<Matcher>]>,
}

impl Scope {
    /// Returns the series that `scope` selects in one workspace. No stored series has [`WORKSPACE_LABEL`], so matchers on it are
    /// decided here.
    #[must_use]
    pub fn of(scope: &LabelScope, workspace: &str) -> Self {
        let LabelScope::AnyOf(sets) = scope else { return Self::default() };
        let sets: Vec<_> = sets.iter().filter_map(|set| Matcher::given(set.matchers(), WORKSPACE_LABEL, workspace)).collect();
        if sets.is_empty() {
            Self { sets: [Matcher::never()].into() }
        } else if sets.iter().any(Vec::is_empty) {
            Self::default()
        } else {
            Self { sets: sets.into() }
        }
    }

    /// Whether it has the series whose label values `value` returns, with an empty text for a missing label.
    #[must_use]
    pub fn admits<'a>(&self, value: impl Fn(&str) -> &'a str) -> bool {
        self.is_all() || self.sets.iter().any(|set| set.iter().all(|matcher| matcher.matches(value(&matcher.name))))
    }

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
        Scope::of(&LabelScope::AnyOf(sets.iter().map(|set| MatcherSet::parse(set).unwrap()).collect()), "w")
    }

    fn shown(sets: &[Vec<Matcher>]) -> Vec<String> {
        sets.iter().map(|set| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")).collect()
    }

    #[test]
    fn matchers_on_the_workspace_label_are_decided_by_the_workspace() {
        assert_eq!(scope(&["{__workspace__!=\"w\"}"]), scope(&[]));
        assert!(scope(&["{__workspace__!=\"v\"}", "{team=\"a\"}"]).is_all());
        assert_eq!(scope(&["{__workspace__=~\"v|w\",team=\"a\"}", "{__workspace__=\"v\"}"]), scope(&["{team=\"a\"}"]));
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
