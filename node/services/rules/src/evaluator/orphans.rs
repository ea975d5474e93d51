//! Settles the alerts of rules that their group no longer defines.
//!
//! Such a rule has often only moved: its group was renamed, or it is now in another group or namespace. Its alerts then go to the rule
//! in its new place. A move can take two requests, in either order, so alerts are resolved only after a grace period.

use super::commit::propose;
use super::state::{Command, Commit, Edit, GroupId, State};
use crate::group::Leader;
use alerting::template::table_link;
use model::time::duration;
use rule_definitions::definition::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The grace period is so many intervals of the group, within these bounds.
const GRACE_INTERVALS: i64 = 4;
const GRACE_MIN: Duration = Duration::from_secs(5);
const GRACE_MAX: Duration = Duration::from_secs(60);
/// The pause before the result of a command is checked. A concurrent commit of the group makes it void.
const PAUSE: Duration = Duration::from_millis(100);
/// Rules that agree in name and labels have consecutive keys. Those of other rules are hashes, and practically never this close.
pub(super) const KEY_DISTANCE_MAX: u64 = 1 << 20;
/// Rules that one commit removes. It is not staged, because the group's driver may be staging one too.
const REMOVALS_MAX: usize = 1000;

/// A rule by its group and its key.
type RuleId = (GroupId, u64);

/// A rule that has alerts and no definition.
#[derive(Debug)]
struct Orphan {
    id: RuleId,
    generator_url: String,
    grace: Duration,
}

/// What the leader knows about orphans.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    revision: u64,
    /// The defined rules by key, each with its group and its index there.
    defined: BTreeMap<u64, BTreeMap<GroupId, (Arc<Group>, usize)>>,
    /// When the grace period of each orphan ends. A new leader starts it again.
    deadlines: BTreeMap<RuleId, Instant>,
}

impl Orphans {
    /// Replaces the definitions with those of a revision of the meta state.
    pub(super) fn define<'a>(&mut self, revision: u64, groups: impl Iterator<Item = (&'a GroupId, &'a Arc<Group>)>) {
        (self.revision, self.defined) = (revision, BTreeMap::new());
        for (id, group) in groups {
            for (index, rule) in group.compiled.iter().enumerate().filter(|(_, rule)| rule.output.is_alert) {
                self.defined.entry(rule.key).or_default().insert(id.clone(), (Arc::clone(group), index));
            }
        }
    }

    /// Moves or resolves what is due, and returns when to call it again at the latest.
    pub(super) async fn settle(&mut self, leader: &Leader) -> Option<Instant> {
        // The keys of these groups may be about to change. Their drivers signal when that is done.
        let unaligned: BTreeSet<GroupId> =
            leader.evaluator().groups.lock().iter().filter(|(_, group)| group.is_unaligned()).map(|(id, _)| id.clone()).collect();
        let (orphans, now) = (leader.read(|state| self.find(&state.evaluator)), Instant::now());
        let (mut known, mut commands, mut expired) = (std::mem::take(&mut self.deadlines), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for orphan in orphans.into_iter().filter(|orphan| !unaligned.contains(&orphan.id.0)) {
            let deadline = known.remove(&orphan.id).unwrap_or(now + orphan.grace);
            self.deadlines.insert(orphan.id.clone(), deadline);
            match self.heir(&orphan, deadline <= now) {
                Some(to) => commands.push(Command::Move { from: orphan.id, to }),
                None if deadline <= now => expired.entry(orphan.id.0).or_default().push(Edit::RemoveRule { rule: orphan.id.1 }),
                None => {}
            }
        }
        for (group, mut edits) in expired {
            edits.truncate(REMOVALS_MAX);
            let found = leader.read(|state| state.evaluator.group(&group).map(|state| (state.sequence + 1, state.cursor)));
            let commit = |(sequence, cursor)| Commit { group, sequence, revision: self.revision, cursor, staged: 0, edits };
            commands.extend(found.map(commit).map(Command::Commit));
        }
        if commands.is_empty() {
            return self.deadlines.values().min().copied();
        }
        for command in commands {
            // The driver of a new group creates its state.
            let is_ready = |id: &GroupId| !unaligned.contains(id) && leader.read(|state| state.evaluator.group(id).is_some());
            let is_early = matches!(&command, Command::Move { to, .. } if !is_ready(&to.0));
            if !is_early && let Err(error) = propose(leader, command).await {
                tracing::debug!(workspace = leader.workspace(), %error, "cannot settle the alerts of a removed rule");
            }
        }
        Some(Instant::now() + PAUSE)
    }

    fn find(&self, state: &State) -> Vec<Orphan> {
        let mut orphans = Vec::new();
        for id in state.group_ids() {
            let Some(group) = state.group(&id) else { continue };
            let grace = duration(group.cursor.interval_ms.saturating_mul(GRACE_INTERVALS)).clamp(GRACE_MIN, GRACE_MAX);
            for (key, rule) in &group.rules {
                if !self.defined.get(key).is_some_and(|groups| groups.contains_key(&id)) {
                    orphans.push(Orphan { id: (id.clone(), *key), generator_url: rule.generator_url.clone(), grace });
                }
            }
        }
        orphans
    }

    /// Returns the rule that has the orphan's name, labels and expression. One with another expression may be an unrelated rule, which
    /// would resolve the alerts, so it is chosen only when the grace period has ended.
    fn heir(&self, Orphan { id: (from, key), generator_url, .. }: &Orphan, has_grace_ended: bool) -> Option<RuleId> {
        let namesakes = self.defined.range(key.saturating_sub(KEY_DISTANCE_MAX)..=key.saturating_add(KEY_DISTANCE_MAX));
        let candidates =
            namesakes.flat_map(|(key, groups)| groups.iter().map(move |(id, (group, index))| (id, *key, &group.compiled[*index])));
        let ranked = candidates.filter_map(|(id, candidate, rule)| {
            let (has_expr, has_key) = (generator_url.ends_with(&table_link(&rule.expr.to_string())), candidate == *key);
            let rank = (has_expr, has_key, id.name == from.name, id.namespace == from.namespace);
            (has_expr || (has_key && has_grace_ended)).then_some((rank, id, candidate))
        });
        ranked.max().map(|(_, id, key)| (id.clone(), key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rule_definitions::definition::test_group as group;

    /// Returns the group and the index of the heir of the last of the rules `before`, in the grace period and after it.
    fn heirs(before: &str, after: &[(&str, &str)]) -> [Option<String>; 2] {
        let id = |name: &str| GroupId { namespace: "n".to_owned(), name: name.to_owned() };
        let (before, mut orphans) = (group(before), Orphans::default());
        let groups: BTreeMap<_, _> = after.iter().map(|(name, rules)| (id(name), group(rules))).collect();
        orphans.define(1, groups.iter());
        let rule = before.compiled.last().unwrap();
        let generator_url = format!("http://a{}", table_link(&rule.expr.to_string()));
        let orphan = Orphan { id: (id("old"), rule.key), generator_url, grace: GRACE_MIN };
        let show = |(id, key): RuleId| format!("{}{}", id.name, orphans.defined[&key][&id].1);
        [false, true].map(|has_ended| orphans.heir(&orphan, has_ended).map(show))
    }

    #[test]
    fn the_heir_has_the_same_name_and_labels_and_if_possible_the_same_expression() {
        let (rule, edited) = ("{alert: A, expr: up == 0}", "{alert: A, expr: up < 1}");
        let always = |heir: &str| [Some(heir.to_owned()), Some(heir.to_owned())];
        assert_eq!(heirs(rule, &[("a", edited), ("b", "{alert: A, expr: up==0, for: 1h}"), ("c", edited)]), always("b0"));
        assert_eq!(heirs(rule, &[("a", &format!("{edited}, {rule}"))]), always("a1"));
        assert_eq!(heirs(&format!("{edited}, {rule}"), &[("old", edited), ("a", rule)]), always("a0"));
        assert_eq!(heirs(rule, &[("a", edited)]), [None, Some("a0".to_owned())]);
        assert_eq!(heirs(rule, &[("a", "{alert: B, expr: up == 0}, {alert: A, expr: up == 0, labels: {a: b}}")]), [None, None]);
    }
}
