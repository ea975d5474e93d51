//! From discovered labels to the URL of an Alertmanager.

use super::{
    ADDRESS, DROPPED_MAX, ERRORS_MAX, Invalid, LABELS_MAX, Pairs, RELABELED_BYTES_MAX, SCHEME, address, discovered, get, is_too_large,
    shortened,
};
use crate::LabelSet;
use crate::alertmanager::Entry;
use crate::discovery::TargetGroup;
use relabel::{Relabel, Relabelled};
use std::collections::{BTreeMap, BTreeSet};

const PATH: &str = "__alerts_path__";
/// The Alertmanagers of one entry. Each has a queue of its own.
const ACTIVE_MAX: usize = 64;

/// The Alertmanagers of one entry of `alerting.alertmanagers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alertmanagers {
    /// The URLs that get alerts.
    pub active: BTreeSet<String>,
    /// The URLs, before relabeling, of the first that were dropped.
    pub dropped: BTreeSet<String>,
    /// Why the first invalid ones are invalid.
    pub errors: Vec<String>,
}

/// Relabels the addresses that were discovered for `entry`. It can take seconds, so it belongs on a worker thread.
pub fn alertmanagers<'a>(entry: &Entry, groups: impl IntoIterator<Item = &'a TargetGroup>) -> Alertmanagers {
    let relabel = match Relabel::of_job(&entry.relabel) {
        Ok(relabel) => relabel,
        Err(error) => return Alertmanagers { errors: vec![format!("relabel_configs: {error}")], ..Alertmanagers::default() },
    };
    let defaults = LabelSet::from([(SCHEME.to_owned(), entry.scheme.clone()), (PATH.to_owned(), entry.path.clone())]);
    let mut found = Alertmanagers::default();
    for group in groups {
        for own in &group.targets {
            let labels = discovered(own, &group.labels, &defaults);
            match kept_url(&relabel, &labels) {
                Ok(Some(url)) => _ = found.active.insert(url),
                Ok(None) if found.dropped.len() < DROPPED_MAX => _ = found.dropped.insert(shortened(&url(&labels))),
                Err(error) if found.errors.len() < ERRORS_MAX => {
                    found.errors.push(format!("target {:?}: {error}", shortened(get(&labels, ADDRESS))));
                }
                Ok(None) | Err(_) => {}
            }
        }
    }
    if found.active.len() > ACTIVE_MAX {
        found.errors.push(format!("{} Alertmanagers were found, and only the first {ACTIVE_MAX} get alerts", found.active.len()));
        found.active = found.active.into_iter().take(ACTIVE_MAX).collect();
    }
    found
}

/// Returns `None` if a rule drops the target.
fn kept_url(relabel: &Relabel, discovered: &Pairs<'_>) -> Result<Option<String>, Invalid> {
    if is_too_large(discovered.iter().copied()) {
        return Err(Invalid::TooLarge);
    }
    let checked = |labels: &Pairs<'_>| match get(labels, ADDRESS) {
        "" => Err(Invalid::NoAddress),
        address if address.contains('/') => Err(Invalid::Address(shortened(address))),
        _ => Ok(Some(url(labels))),
    };
    match relabel.apply_within(discovered, LABELS_MAX, RELABELED_BYTES_MAX).ok_or(Invalid::Growth)? {
        Relabelled::Unchanged => checked(discovered),
        Relabelled::Changed(edited) => checked(&edited.labels()),
        Relabelled::Dropped => Ok(None),
    }
}

fn url(labels: &Pairs<'_>) -> String {
    address::url(get(labels, SCHEME), get(labels, ADDRESS), get(labels, PATH), &BTreeMap::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Author, Config};
    use crate::discovery::Discovery;

    fn found(fields: &str) -> Alertmanagers {
        let text = format!("alerting: {{alertmanagers: [{{{fields}}}]}}");
        let config = Config::parse(text.as_bytes(), Author::Operator { directory: "/etc".as_ref() }).unwrap();
        let entry = &config.alerting.entries[0];
        let [Discovery::Static(groups)] = &entry.discovery[..] else { panic!("{entry:?}") };
        alertmanagers(entry, groups)
    }

    #[test]
    fn rules_choose_the_alertmanagers_and_their_urls() {
        let found = found(
            "scheme: https, path_prefix: am/,
             static_configs: [{targets: [a, a, b, 'c/d']}, {targets: [e], labels: {__scheme__: http, path: /x}}],
             relabel_configs: [{source_labels: [__address__], regex: b, action: drop},
               {source_labels: [path], regex: (.+), target_label: __alerts_path__}]",
        );
        assert_eq!(Vec::from_iter(found.active), ["http://e/x", "https://a/am/api/v2/alerts"]);
        assert_eq!(Vec::from_iter(found.dropped), ["https://b/am/api/v2/alerts"]);
        assert_eq!(found.errors, [r#"target "c/d": "c/d" is not a valid hostname"#]);
    }

    #[test]
    fn too_many_alertmanagers_are_an_error_and_the_first_stay() {
        let targets: Vec<String> = (0..=ACTIVE_MAX).map(|number| format!("a{number}")).collect();
        let found = found(&format!("static_configs: [{{targets: {targets:?}}}]"));
        assert_eq!(found.active.len(), ACTIVE_MAX);
        assert_eq!(found.errors, ["65 Alertmanagers were found, and only the first 64 get alerts"]);
    }
}
