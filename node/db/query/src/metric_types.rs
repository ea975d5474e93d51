//! Checks that a query may be evaluated in slices of time although a metric can change its `__type__` or `__unit__`.
//!
//! `rate(m[5m])` fails if `m` and `m{__type__="counter"}` both have values anywhere in the range, which no single slice may see.

use crate::QueryHandle;
use crate::federation::Member;
use futures::future::try_join_all;
use model::{Labels, MatchOp, Matcher};
use promql::{Plan, Select, TYPE_AND_UNIT};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::memory::Claim;
use storage::read::scatter::scatter;
use tokio::time::Instant;

/// Looks series up in the indexes of the shards.
pub(crate) struct Lookup<'a> {
    pub(crate) node: &'a QueryHandle,
    pub(crate) members: &'a [Member],
    pub(crate) memory: &'a Claim,
    pub(crate) deadline: Instant,
    pub(crate) cancelled: &'a Arc<AtomicBool>,
}

impl Lookup<'_> {
    /// Returns whether each of [`Plan::reads_of_one_type`] has one type and unit. Takes a second round of requests only if they have any.
    pub(crate) async fn are_uniform(&self, plan: &Plan) -> Result<bool, ReadError> {
        let reads = plan.reads_of_one_type();
        let with_type: Vec<Vec<Matcher>> = reads.iter().flat_map(|read| other_types(read, &Labels::empty())).collect();
        let typed = self.find(&reads, &with_type).await?;
        let mut others = Vec::new();
        for read in &reads {
            others.extend(typed.iter().find(|labels| read.matches(labels)).into_iter().flat_map(|example| other_types(read, example)));
        }
        Ok(self.find(&reads, &others).await?.is_empty())
    }

    /// Returns the first series of each selector on each shard, within the time of `reads`.
    async fn find(&self, reads: &[&Select], selectors: &[Vec<Matcher>]) -> Result<Vec<Labels>, ReadError> {
        let start_ms = reads.iter().map(|read| read.start_ms.saturating_add(1)).min();
        let end_ms = reads.iter().map(|read| read.end_ms).max();
        let Some((start_ms, end_ms)) = start_ms.zip(end_ms).filter(|_| !selectors.is_empty()) else { return Ok(Vec::new()) };
        let mut lookups = Vec::new();
        for member in self.members {
            let Some(matcher_sets) = member.selectors(selectors) else { continue };
            let memory = Some(self.memory.clone());
            let stale_reads = member.stale_reads.clone();
            let spec = ReadSpec { matcher_sets, limit: Some(1), memory, stale_reads, ..ReadSpec::new(ReadKind::Series, start_ms, end_ms) };
            lookups.push(self.find_in(member, spec));
        }
        Ok(try_join_all(lookups).await?.concat())
    }

    async fn find_in(&self, member: &Member, spec: ReadSpec) -> Result<Vec<Labels>, ReadError> {
        let mut all = Vec::new();
        for found in scatter(self.node.storage(), &member.workspace.record, spec, self.deadline, self.cancelled).await? {
            if let Found::Series(series) = found {
                all.extend(series.into_iter().map(|labels| member.labels(labels)));
            }
        }
        Ok(all)
    }
}

/// Returns selectors for the series of `read` whose type or unit is not that of `example`.
fn other_types(read: &Select, example: &Labels) -> Vec<Vec<Matcher>> {
    let differs = TYPE_AND_UNIT.map(|name| Matcher::new(name, MatchOp::NotEqual, example.get(name).unwrap_or("")));
    differs.into_iter().flatten().map(|matcher| read.matchers.iter().cloned().chain([matcher]).collect()).collect()
}
