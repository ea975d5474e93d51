//! Inhibition: a firing alert mutes others.

use super::alert::{Alert, Fingerprint, LabelSet};
use super::matchers::all_match;
use model::{Matcher, Timestamp};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// An inhibition rule.
#[derive(Clone, Debug)]
pub struct InhibitRule {
    /// Its line in the configuration.
    pub line: u64,
    /// Selects the alerts that inhibit.
    pub source: Vec<Matcher>,
    /// Selects the alerts that are inhibited.
    pub target: Vec<Matcher>,
    /// The labels that must be equal in both. A missing label has the empty value.
    pub equal: Vec<String>,
}

impl InhibitRule {
    fn key(&self, labels: &LabelSet) -> u128 {
        let mut hash = Xxh3::new();
        for name in &self.equal {
            hash.update(labels[name].as_bytes());
            hash.update(&[0xff]);
        }
        hash.digest128()
    }
}

/// Of all source alerts with the same `equal` labels, those that end last. The others cannot inhibit anything that these do not.
#[derive(Clone, Copy, Debug, Default)]
struct Sources {
    any: Option<(Timestamp, Fingerprint)>,
    /// Only a source that is not a target itself can inhibit an alert that matches both sides of the rule.
    not_target: Option<(Timestamp, Fingerprint)>,
}

/// An index of the source alerts of each rule. It is built from all alerts, so it stays correct as alerts end.
#[derive(Debug, Default)]
pub struct Inhibitor {
    sources: Vec<BTreeMap<u128, Sources>>,
    aliases: BTreeMap<Fingerprint, LabelSet>,
}

impl Inhibitor {
    /// Indexes the alerts. Takes time proportional to the number of alerts times the number of rules.
    ///
    /// An alert in `aliases` also inhibits, and is inhibited, as if it had those labels. Alerts with and without the external labels
    /// then inhibit each other, even if `equal` names one of them.
    pub fn new<'a>(
        rules: &[InhibitRule],
        alerts: impl Iterator<Item = (Fingerprint, &'a Alert)>,
        aliases: BTreeMap<Fingerprint, LabelSet>,
    ) -> Self {
        let mut sources = vec![BTreeMap::<u128, Sources>::new(); rules.len()];
        for (fingerprint, alert) in alerts {
            for labels in std::iter::once(&alert.labels).chain(aliases.get(&fingerprint)) {
                for (rule, by_key) in rules.iter().zip(&mut sources).filter(|(rule, _)| all_match(&rule.source, labels)) {
                    let (known, source) = (by_key.entry(rule.key(labels)).or_default(), Some((alert.ends_at_ms, fingerprint)));
                    known.any = known.any.max(source);
                    if !all_match(&rule.target, labels) {
                        known.not_target = known.not_target.max(source);
                    }
                }
            }
        }
        Self { sources, aliases }
    }

    /// Returns the first rule that inhibits an alert with these labels, and a source alert. `rules` are those of [`Inhibitor::new`],
    /// or a prefix of them.
    #[must_use]
    pub fn inhibitor_of<'a>(
        &self,
        rules: &'a [InhibitRule],
        labels: &LabelSet,
        now_ms: Timestamp,
    ) -> Option<(&'a InhibitRule, Fingerprint)> {
        let own = (!self.aliases.is_empty()).then(|| Fingerprint::of(labels));
        let find = |labels: &LabelSet| {
            let is_target =
                |(rule, by_key): &(&InhibitRule, &BTreeMap<u128, Sources>)| !by_key.is_empty() && all_match(&rule.target, labels);
            rules.iter().zip(&self.sources).filter(is_target).find_map(|(rule, by_key)| {
                let sources = by_key.get(&rule.key(labels))?;
                let (ends_at_ms, source) = if all_match(&rule.source, labels) { sources.not_target } else { sources.any }?;
                (ends_at_ms > now_ms && Some(source) != own).then_some((rule, source))
            })
        };
        find(labels).or_else(|| self.aliases.get(&own?).and_then(find))
    }
}
