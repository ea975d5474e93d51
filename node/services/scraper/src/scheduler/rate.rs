//! Chooses the jobs that stay current while the ingestion rate of a workspace is below what it scrapes.

use super::Plan;
use crate::ScraperHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The part of the rate that small jobs may take. The rest is for rules, senders and the large jobs.
const SMALL_JOBS_SHARE: f64 = 0.5;
/// The delayed jobs of a workspace that a node names.
const NAMED_MAX: usize = 20;

/// Returns the jobs that do not fit into `rate`, the largest first. The smallest are served first.
fn delayed(demands: BTreeMap<Arc<str>, f64>, mut rate: f64) -> Vec<Arc<str>> {
    let mut by_size = Vec::from_iter(demands);
    by_size.sort_by(|a, b| b.1.total_cmp(&a.1));
    while let Some((_, demand)) = by_size.pop_if(|(_, demand)| *demand <= rate) {
        rate -= demand;
    }
    by_size.into_iter().map(|(job, _)| job).collect()
}

/// Marks the targets of small jobs, and announces the other jobs. Each of the `nodes` that scrape has an equal part of the rate.
pub(super) fn favour_small_jobs(node: &ScraperHandle, workspaces: &mut BTreeMap<String, Plan>, nodes: usize) {
    let (mut named, mut over_rate) = (BTreeMap::new(), BTreeSet::new());
    for (id, plan) in workspaces {
        let rate = node.queue.is_limited(id).then(|| node.metadata.view().workspace(id)?.record.quotas.ingestion_rate).flatten();
        if !std::mem::replace(&mut plan.is_limited, rate.is_some()) && rate.is_none() {
            continue;
        }
        let owned = plan.schedule.owned();
        let targets: Vec<_> =
            owned.filter_map(|(target, interval_ms)| target.read_member(|one| (target, interval_ms, Arc::clone(&one.pool)))).collect();
        let mut demands = BTreeMap::new();
        for (target, interval_ms, job) in &targets {
            *demands.entry(Arc::clone(job)).or_default() += target.samples.load(Ordering::Relaxed) as f64 * 1000.0 / *interval_ms as f64;
        }
        over_rate.extend(rate.filter(|rate| demands.values().sum::<f64>() > rate / nodes as f64).map(|_| id.clone()));
        let delayed = rate.map(|rate| delayed(demands, rate * SMALL_JOBS_SHARE / nodes as f64));
        let slow: Option<BTreeSet<&Arc<str>>> = delayed.as_ref().map(|jobs| jobs.iter().collect());
        for (target, _, job) in &targets {
            target.write_status.is_favoured.store(slow.as_ref().is_some_and(|slow| !slow.contains(job)), Ordering::Relaxed);
        }
        let largest = delayed.iter().flatten().take(NAMED_MAX).map(ToString::to_string).collect::<BTreeSet<_>>();
        named.extend((!largest.is_empty()).then(|| (id.clone(), largest)));
    }
    node.lists.set_delayed_pools(named, over_rate);
}
