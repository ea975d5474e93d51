//! Keeps alerts with their rule when an edit reorders namesakes, the rules of a group that agree in name and labels.
//!
//! The keys of namesakes follow their order. So before a new version is evaluated, the stored alerts get the key of the namesake that has
//! their expression. Only the rules that remain are matched by order.

use super::Driver;
use crate::evaluator::commit::commit;
use crate::evaluator::orphans::KEY_DISTANCE_MAX;
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::state::{Commit, Edit};
use db_client::CallError;
use rule_definitions::definition::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The generator URLs of rules, by key.
type Links = BTreeMap<u64, String>;

impl Driver {
    /// Gives the stored alerts the keys and links that their rules have in `assignment`, once for each version.
    pub(super) async fn align(&mut self, revision: u64, assignment: &Assignment) -> Result<(), CallError> {
        if self.aligned.as_ref().is_some_and(|group| Arc::ptr_eq(group, &assignment.group)) {
            return Ok(());
        }
        self.note_added_rules(&assignment.group);
        let found = self.read(|state| (!state.rules.is_empty()).then_some((state.sequence + 1, state.cursor))).flatten();
        if let Some((sequence, cursor)) = found {
            let (before, after) = (self.aligned.as_ref().map(|group| self.links(group)).unwrap_or_default(), self.links(&assignment.group));
            let edits = plan(&self.stored_links(), &before, &after);
            if !edits.is_empty() {
                commit(&self.leader, Commit { group: self.id.clone(), sequence, revision, cursor, staged: 0, edits }).await?;
                // The cursor has not changed, so it does not show whether the commit was applied.
                if !plan(&self.stored_links(), &Links::new(), &after).is_empty() {
                    return Err(CallError::unavailable("the alerts of the group changed during an edit"));
                }
            }
        }
        self.aligned = Some(Arc::clone(&assignment.group));
        if let Some(running) = self.leader.evaluator().groups.lock().get_mut(&self.id) {
            running.aligned = Some(Arc::clone(&assignment.group));
        }
        self.leader.evaluator().orphaned.notify_one();
        Ok(())
    }

    fn links(&self, group: &Group) -> Links {
        let alerting = group.compiled.iter().filter(|rule| rule.output.is_alert);
        alerting.map(|rule| (rule.key, self.generator_url(&rule.expr.to_string()))).collect()
    }

    fn stored_links(&self) -> Links {
        self.read(|state| state.rules.iter().map(|(key, rule)| (*key, rule.generator_url.clone())).collect::<Links>()).unwrap_or_default()
    }
}

/// Returns the part of a link that depends only on the expression. It is empty if the expression is too long for a link.
fn expression(link: &str) -> &str {
    link.rfind("/graph?").map_or("", |start| &link[start..])
}

fn namesakes(key: u64) -> RangeInclusive<u64> {
    key.saturating_sub(KEY_DISTANCE_MAX)..=key.saturating_add(KEY_DISTANCE_MAX)
}

/// Returns the key in `after` of each earlier rule that still exists. A new leader does not know the rules `before`.
fn successors(stored: &Links, before: &Links, after: &Links) -> BTreeMap<u64, u64> {
    let earlier: BTreeMap<u64, &str> = stored.iter().chain(before).map(|(key, link)| (*key, expression(link))).collect();
    let mut free: BTreeSet<(&str, u64)> = after.iter().map(|(key, link)| (expression(link), *key)).collect();
    let mut found = BTreeMap::new();
    for (&key, &text) in &earlier {
        if free.remove(&(text, key)) {
            found.insert(key, key);
        }
    }
    for (&key, &text) in earlier.iter().filter(|(_, text)| !text.is_empty()) {
        let near = namesakes(key);
        let same = free.range((text, *near.start())..=(text, *near.end())).next().copied();
        if let Some(rule) = same.filter(|_| !found.contains_key(&key)) {
            free.remove(&rule);
            found.insert(key, rule.1);
        }
    }
    let mut free: BTreeSet<u64> = free.into_iter().map(|(_, key)| key).collect();
    for &key in earlier.keys() {
        // Only rules with alerts are stored, so their position among the remaining rules is unknown without `before`.
        let next = free.range(if before.contains_key(&key) { namesakes(key) } else { key..=key }).next().copied();
        if let Some(next) = next.filter(|_| !found.contains_key(&key)) {
            free.remove(&next);
            found.insert(key, next);
        }
    }
    found
}

/// Alerts without a successor get a key that no rule has, which makes them orphans.
fn plan(stored: &Links, before: &Links, after: &Links) -> Vec<Edit> {
    let (successors, mut keys, mut links) = (successors(stored, before, after), Vec::new(), Vec::new());
    let mut taken: BTreeSet<u64> = stored.keys().copied().collect();
    for (&key, link) in stored {
        let Some(&rule) = successors.get(&key) else {
            if after.contains_key(&key) {
                let mut spare = key.wrapping_add(KEY_DISTANCE_MAX / 2);
                while !taken.insert(spare) {
                    spare = spare.wrapping_add(1);
                }
                keys.push((key, spare));
            }
            continue;
        };
        if rule != key {
            keys.push((key, rule));
        }
        if expression(link) != expression(&after[&rule]) {
            links.push(Edit::Link { rule, generator_url: after[&rule].clone() });
        }
    }
    (!keys.is_empty()).then_some(Edit::Rekey { keys }).into_iter().chain(links).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the expression of a namesake. A space is a rule without alerts.
    fn links(host: &str, rules: &str) -> Links {
        (0..).zip(rules.chars()).filter(|(_, text)| *text != ' ').map(|(key, text)| (key, format!("{host}/graph?{text}"))).collect()
    }

    #[test]
    fn namesakes_are_matched_by_expression_and_then_by_order() {
        let show = |edit: &Edit| match edit {
            Edit::Rekey { keys } => format!("{keys:?}"),
            Edit::Link { rule, generator_url } => format!("{rule}={generator_url}"),
            other => panic!("{other:?}"),
        };
        for (stored, before, after, want) in [
            ("ab", "ab", "ab", ""),
            ("ab", "ab", "ba", "[(0, 1), (1, 0)]"),
            ("ab", "", "ba", "[(0, 1), (1, 0)]"),
            ("a", "a", "ba", "[(0, 1)]"),
            ("ab", "ab", "b", "[(0, 524288), (1, 0)]"),
            ("a", "ab", "b", "[(0, 524288)]"),
            ("ab", "ab", "a", ""),
            ("aa", "aa", "baa", "[(0, 2)]"),
            (" b", "ab", "xy", "1=new/graph?y"),
            (" b", "", "xy", "1=new/graph?y"),
            (" b", "abc", "xya", "[(1, 0)] 0=new/graph?x"),
        ] {
            let edits = plan(&links("old", stored), &links("new", before), &links("new", after));
            assert_eq!(edits.iter().map(show).collect::<Vec<_>>().join(" "), want, "{stored:?} of {before:?} to {after:?}");
        }
    }
}
