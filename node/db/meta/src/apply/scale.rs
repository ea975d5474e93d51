//! Generations of shard maps (`invariants.md` C8): what may begin, and the one decision on each revision.

use super::backup::Applied;
use crate::command::MetaResponse;
use crate::state::{GenerationRecord, MetaState, PendingGeneration, ScaleReason, WorkspaceRecord};
use crate::usage::Taken;
use model::generation::HISTORY;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use model::planted::{self, Bug};
use model::time::format_time;
use std::collections::BTreeSet;

/// What is asked of [`MetaState::begin_scale`].
pub(super) struct BeginScale {
    pub(super) id: String,
    pub(super) shards: u32,
    pub(super) replace: Vec<u64>,
    pub(super) from_ms: i64,
    pub(super) decide_by_ms: i64,
    pub(super) interval_ms: i64,
    pub(super) reason: ScaleReason,
    pub(super) now_ms: i64,
}

/// What is asked of [`MetaState::spread_history`].
#[derive(Clone, Copy)]
pub(super) struct SpreadHistory<'a> {
    pub(super) id: &'a str,
    pub(super) shards: u32,
    pub(super) end_ms: i64,
    pub(super) decide_by_ms: i64,
    pub(super) now_ms: i64,
}

impl MetaState {
    pub(super) fn begin_scale(&mut self, begin: BeginScale) -> MetaResponse {
        let BeginScale { id, shards, replace, from_ms, decide_by_ms, interval_ms, reason, now_ms } = begin;
        let Some(workspace) = self.workspaces.get(&id) else { return MetaResponse::NotFound { id } };
        if let Some(pending) = &workspace.pending {
            // The same command, proposed again because its first outcome was not heard of.
            let is_same = pending.generation.from_ms == from_ms && pending.generation.shards.len() == shards as usize;
            return match is_same {
                true => MetaResponse::Workspace { workspace: Box::new(workspace.clone()) },
                false => MetaResponse::Conflict {
                    id,
                    reason: format!("resharding has been in progress since {}", format_time(pending.began_ms)),
                },
            };
        }
        let Some(newest) = workspace.generations.last().cloned() else { return MetaResponse::NotFound { id } };
        if newest.from_ms == from_ms && newest.shards.len() == shards as usize {
            return MetaResponse::Workspace { workspace: Box::new(workspace.clone()) };
        }
        let is_replacing = newest.shards.iter().any(|shard| replace.contains(shard));
        if let Some(reason) = refusal(&newest, shards, is_replacing, from_ms.saturating_sub(interval_ms)) {
            return MetaResponse::Conflict { id, reason };
        }
        // Extended, or cut at its end: only so does the jump hash leave most series where they are.
        let mut list: Vec<u64> = newest.shards.iter().take(shards as usize).copied().collect();
        let more = shards.saturating_sub(u32::try_from(list.len()).unwrap_or(u32::MAX));
        let replaced = list.iter().filter(|shard| replace.contains(shard)).count();
        let mut added = match self.new_shards(&id, more.saturating_add(u32::try_from(replaced).unwrap_or(u32::MAX))) {
            Ok(ids) => ids.into_iter(),
            Err(full) => return *full,
        };
        // A new shard in the same position takes exactly the series of the old one.
        list.iter_mut().filter(|shard| replace.contains(shard)).zip(added.by_ref()).for_each(|(old, new)| *old = new);
        list.extend(added);
        self.revision += 1;
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        let (generation, rev) = (newest.generation + 1, workspace.decided_rev + 1);
        let generation = GenerationRecord { generation, rev, from_ms, shards: list };
        workspace.pending = Some(PendingGeneration { generation, decide_by_ms, accepted: BTreeSet::new(), reason, began_ms: now_ms });
        MetaResponse::Workspace { workspace: Box::new(workspace.clone()) }
    }

    /// Cuts the generation [`HISTORY`] off the first one, which moves no sample and so needs no fence. Its new shards are then pending.
    pub(super) fn spread_history(&mut self, SpreadHistory { id, shards, end_ms, decide_by_ms, now_ms }: SpreadHistory<'_>) -> Applied {
        let wanted = shards.min(SHARDS_PER_WORKSPACE_MAX) as usize;
        let lacks_shards = |workspace: &&WorkspaceRecord| workspace.pending.is_none() && workspace.oldest_shards().len() < wanted;
        let Some(workspace) = self.workspaces.get(id).filter(lacks_shards) else { return Ok(()) };
        let (first, later) = match &workspace.generations[..] {
            // An earlier attempt was aborted.
            [history, first, later @ ..] if history.generation == HISTORY && history.shards == first.shards => (first, later),
            [first, later @ ..] if first.generation != HISTORY && first.from_ms == i64::MIN => (first, later),
            _ => return Err("its history has been placed before".to_owned()),
        };
        let end_ms = later.first().map_or(end_ms, |next| end_ms.min(next.from_ms.saturating_sub(1))).max(i64::MIN + 1);
        let (rev, kept) = (workspace.decided_rev + 1, first.shards.len());
        let history = GenerationRecord { generation: HISTORY, rev, from_ms: i64::MIN, shards: first.shards.clone() };
        let cut = [history.clone(), GenerationRecord { rev, from_ms: end_ms, ..first.clone() }];
        let generations = cut.into_iter().chain(later.iter().cloned()).collect();
        let mut list: Vec<u64> = workspace.current_shards().iter().take(wanted).copied().collect();
        match self.new_shards(id, (wanted - list.len()) as u32) {
            Ok(added) => list.extend(added),
            Err(full) if list.len() <= kept => return Err(full.to_string()),
            Err(_) => {}
        }
        let Some(workspace) = self.workspaces.get_mut(id) else { return Ok(()) };
        let (generation, reason) = (GenerationRecord { rev: rev + 1, shards: list, ..history }, ScaleReason::Asked);
        workspace.pending = Some(PendingGeneration { generation, decide_by_ms, accepted: BTreeSet::new(), reason, began_ms: now_ms });
        (workspace.generations, workspace.decided_rev) = (generations, rev);
        Ok(())
    }

    pub(super) fn accept_fence(&mut self, id: String, rev: u64, shard: u64) -> MetaResponse {
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        let must_accept: BTreeSet<u64> = workspace.fenced_shards().iter().copied().collect();
        let Some(pending) = workspace.pending.as_mut().filter(|pending| pending.generation.rev == rev) else {
            return decided(workspace);
        };
        if !must_accept.contains(&shard) {
            return MetaResponse::Conflict { id, reason: format!("shard {shard} is not part of the newest generation") };
        }
        if pending.accepted.insert(shard) {
            self.revision += 1;
        }
        if pending.accepted == must_accept
            && let Some(pending) = workspace.pending.take()
        {
            workspace.decided_rev = rev;
            match workspace.generations.first_mut().filter(|first| first.generation == pending.generation.generation) {
                Some(history) => *history = pending.generation,
                None => workspace.generations.push(pending.generation),
            }
        }
        decided(workspace)
    }

    pub(super) fn abort_scale(&mut self, id: String, rev: u64) -> MetaResponse {
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        if planted::is(Bug::DecidedTwice) && workspace.generations.len() > 1 {
            workspace.generations.retain(|generation| generation.rev != rev);
        }
        let Some(pending) = workspace.pending.take_if(|pending| pending.generation.rev == rev) else {
            return decided(workspace);
        };
        workspace.decided_rev = rev;
        if let Some(history) = workspace.generations.first_mut().filter(|first| first.generation == pending.generation.generation) {
            // This replaces the fence in the shards that have taken it.
            (history.rev, workspace.decided_rev) = (rev + 1, rev + 1);
        }
        let kept: BTreeSet<u64> = workspace.generations.iter().flat_map(|g| g.shards.iter().copied()).collect();
        let answer = decided(workspace);
        self.drop_shards(pending.generation.shards.iter().filter(|shard| !kept.contains(shard)));
        self.revision += 1;
        answer
    }

    /// What the shards that go have `taken` stays with the workspace.
    pub(super) fn retire_generations(&mut self, id: String, before_ms: i64, taken: &[(u64, Taken)]) -> MetaResponse {
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        let (over, retired) = workspace.retiring(before_ms);
        if over == 0 || workspace.is_spreading() {
            return decided(workspace);
        }
        workspace.generations.drain(..over);
        taken.iter().filter(|(shard, _)| retired.contains(shard)).for_each(|(_, taken)| workspace.retired.add(taken));
        let answer = decided(workspace);
        self.drop_shards(retired.iter());
        self.revision += 1;
        answer
    }

    fn drop_shards<'s>(&mut self, shards: impl Iterator<Item = &'s u64>) {
        for shard in shards {
            self.retire_cold_shard(*shard);
            self.shards.remove(shard);
            self.changes.remove(shard);
        }
    }
}

fn decided(workspace: &WorkspaceRecord) -> MetaResponse {
    MetaResponse::Workspace { workspace: Box::new(workspace.clone()) }
}

/// Why there cannot be a generation of so many shards after `newest`, which must have begun by `begun_by_ms`.
fn refusal(newest: &GenerationRecord, shards: u32, is_replacing: bool, begun_by_ms: i64) -> Option<String> {
    if shards == 0 || shards > SHARDS_PER_WORKSPACE_MAX {
        return Some(format!("a workspace has 1 to {SHARDS_PER_WORKSPACE_MAX} shards"));
    }
    if newest.shards.len() == shards as usize && !is_replacing {
        return Some(format!("it has {shards} shards"));
    }
    // Generation 1 has a start only if a restore has cut its history off.
    if newest.generation > 1 && newest.from_ms > begun_by_ms {
        return Some("the previous resharding is too recent".to_owned());
    }
    None
}

#[cfg(test)]
mod tests;
