//! What a leader knows of the definitions of its pools and of their discovery.

use super::draft::{Draft, MechanismDraft, PoolDraft};
use crate::definitions::{Definitions, Pool, Problem};
use crate::discovery::GroupStream;
use crate::list::{Origin, Shared, Spec, digest};
use futures::StreamExt;
use futures::stream::{AbortHandle, BoxStream, abortable};
use scrape_config::discovery::{Discovery, TargetGroup};
use scrape_config::source::Access;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a pool waits for its slowest mechanism, and a new leader for its slowest origin, before the rest is published.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A result of one mechanism of a pool.
#[derive(Debug)]
pub(super) struct Discovered {
    pub(super) pool: String,
    mechanism: u64,
    pub(super) result: Result<Vec<Arc<TargetGroup>>, String>,
}

/// A running mechanism. Dropping it ends its stream.
#[derive(Debug)]
struct Mechanism {
    stream: AbortHandle,
    draft: MechanismDraft,
}

impl Drop for Mechanism {
    fn drop(&mut self) {
        self.stream.abort();
    }
}

#[derive(Debug)]
struct Followed {
    origin: Origin,
    pool: Pool,
    spec: Shared<Spec>,
    mechanisms: Vec<Mechanism>,
    defined_at: Instant,
    /// Replaced by an empty one at each change.
    built: super::draft::Built,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Pools {
    started_at: Instant,
    /// The origins that have answered. Each keeps its last known pools.
    origins: BTreeMap<Origin, Definitions>,
    followed: BTreeMap<String, Followed>,
    conflicts: Vec<Problem>,
    has_started: bool,
}

impl Pools {
    pub(super) fn new(now: Instant) -> Self {
        Self { started_at: now, origins: BTreeMap::new(), followed: BTreeMap::new(), conflicts: Vec::new(), has_started: false }
    }

    /// Takes new definitions of an origin. Starts only the mechanisms that are new to their pool, and returns their results.
    pub(super) fn define<E: ToString + 'static>(
        &mut self,
        origin: Origin,
        definitions: Definitions,
        now: Instant,
        mut discover: impl FnMut(&Access, &Discovery) -> GroupStream<E>,
    ) -> Vec<BoxStream<'static, Discovered>> {
        let known = self.origins.entry(origin).or_default();
        *known = Definitions { pools: definitions.pools.or(known.pools.take()), ..definitions };
        let (mut before, mut started) = (std::mem::take(&mut self.followed), Vec::new());
        self.conflicts.clear();
        for (origin, pool) in self.origins.iter().flat_map(|(origin, known)| known.pools.iter().flatten().map(|pool| (*origin, pool))) {
            match self.followed.entry(pool.name.clone()) {
                Entry::Occupied(first) => {
                    let (ignored, applied) = (origin.description(), first.get().origin.description());
                    let message = format!("the pool of {ignored} is not scraped, because {applied} defines a pool with the same name");
                    self.conflicts.push(Problem { subject: pool.name.clone(), message });
                }
                Entry::Vacant(place) => {
                    place.insert(match before.remove(&pool.name) {
                        Some(same) if same.origin == origin && same.pool == *pool => same,
                        old => {
                            let old = old.map(|old| old.mechanisms).unwrap_or_default();
                            let mechanisms = mechanisms(pool, old, &mut discover, &mut started);
                            let spec = Shared::from(Spec::new(origin, pool));
                            Followed { origin, pool: pool.clone(), spec, mechanisms, defined_at: now, built: Arc::default() }
                        }
                    });
                }
            }
        }
        started
    }

    pub(super) fn record(&mut self, discovered: Discovered) {
        let Some(followed) = self.followed.get_mut(&discovered.pool) else { return };
        let Some(mechanism) = followed.mechanisms.iter_mut().find(|mechanism| mechanism.draft.key == discovered.mechanism) else { return };
        match discovered.result {
            Ok(groups) => mechanism.draft = mechanism.draft.with_groups(groups),
            Err(error) => mechanism.draft.error = Some(error),
        }
        followed.built = Arc::default();
    }

    /// Returns a cheap copy from which a list can be built on another thread.
    pub(super) fn draft(&mut self, workspace: &str, now: Instant) -> Draft {
        let pools = self.followed.values().map(|followed| PoolDraft {
            origin: followed.origin,
            pool: followed.pool.clone(),
            spec: followed.spec.clone(),
            is_awaited: now < followed.defined_at + WAIT_MAX && followed.mechanisms.iter().any(|mechanism| mechanism.draft.is_waiting()),
            mechanisms: followed.mechanisms.iter().map(|mechanism| mechanism.draft.clone()).collect(),
            built: Arc::clone(&followed.built),
        });
        let pools: Vec<PoolDraft> = pools.collect();
        let is_waiting = pools.iter().any(|pool| pool.is_awaited);
        // A leader that could not fetch the previous list would remove whatever its first list lacks.
        self.has_started |= now >= self.started_at + WAIT_MAX || self.origins.len() == Origin::ALL.len() && !is_waiting;
        Draft {
            workspace: workspace.to_owned(),
            known: self.origins.iter().filter(|(_, known)| known.pools.is_some()).map(|(origin, _)| *origin).collect(),
            problems: self.origins.values().flat_map(|known| &known.problems).chain(&self.conflicts).cloned().collect(),
            failed_origins: self
                .origins
                .values()
                .filter(|known| known.is_partial || known.pools.is_none() && !known.problems.is_empty())
                .count(),
            is_starting: !self.has_started,
            is_waiting,
            pools,
        }
    }
}

/// Returns the mechanisms of a new version of a pool. Those among `old` whose settings are unchanged go on.
fn mechanisms<E: ToString + 'static>(
    pool: &Pool,
    mut old: Vec<Mechanism>,
    discover: &mut impl FnMut(&Access, &Discovery) -> GroupStream<E>,
    started: &mut Vec<BoxStream<'static, Discovered>>,
) -> Vec<Mechanism> {
    let mut mechanisms: Vec<Mechanism> = Vec::new();
    for settings in &pool.job.discovery {
        let key = digest(&(&pool.access, settings)).0;
        if let Some(position) = old.iter().position(|mechanism| mechanism.draft.key == key) {
            let mut kept = old.swap_remove(position);
            // The relabel rules may have changed.
            kept.draft.relabeled = Arc::default();
            kept.draft.earlier = Arc::default();
            mechanisms.push(kept);
        } else if mechanisms.iter().all(|mechanism| mechanism.draft.key != key) {
            let name = pool.name.clone();
            let results = discover(&pool.access, settings).map(move |result| Discovered {
                pool: name.clone(),
                mechanism: key,
                result: result.map_err(|error| error.to_string()),
            });
            let (results, stream) = abortable(results);
            started.push(results.boxed());
            mechanisms.push(Mechanism { stream, draft: MechanismDraft { key, ..MechanismDraft::default() } });
        }
    }
    mechanisms
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt, stream};
    use scrape_config::job::Job;

    fn pool(name: &str, interval_ms: i64, mechanisms: &[&str]) -> Pool {
        let discovery = mechanisms.iter().map(|key| Discovery::Unsupported { key: (*key).to_owned() }).collect();
        Pool { name: name.to_owned(), job: Arc::new(Job { interval_ms, discovery, ..Job::default() }), access: Access::Operator }
    }

    fn define(pools: &mut Pools, origin: Origin, defined: Option<Vec<Pool>>) -> Vec<BoxStream<'static, Discovered>> {
        let discover = |_: &Access, _: &Discovery| stream::iter([Err("refused")]).chain(stream::pending()).boxed();
        pools.define(origin, Definitions { pools: defined, is_partial: false, problems: Vec::new() }, pools.started_at, discover)
    }

    #[test]
    fn a_reload_starts_and_ends_only_the_mechanisms_that_have_changed() {
        let mut pools = Pools::new(Instant::now());
        let mut first = define(&mut pools, Origin::File, Some(vec![pool("p", 1000, &["a", "b", "a"])]));
        assert_eq!(first.len(), 2);
        assert_eq!(define(&mut pools, Origin::File, Some(vec![pool("p", 2000, &["c", "a"])])).len(), 1);
        assert!(define(&mut pools, Origin::File, None).is_empty());
        assert_eq!(pools.followed["p"].mechanisms.len(), 2);
        let is_running: Vec<bool> = first.iter_mut().map(|stream| stream.next().now_or_never().unwrap().is_some()).collect();
        assert_eq!(is_running, [true, false]);
    }

    /// The oracle is a leader that starts with the same groups and rules.
    #[test]
    fn groups_and_rules_that_change_give_the_targets_of_a_new_leader() {
        let start = |pools: &mut Pools, kept: u64| {
            let rules = format!(r#"[{{"action":"keep","source_labels":["__address__"],"regex":".*{kept}"}}]"#);
            let mut pool = pool("p", 1000, &["a"]);
            let job = Arc::make_mut(&mut pool.job);
            (job.relabel, job.timeout_ms) = (serde_json::from_str(&rules).unwrap(), 1000);
            define(pools, Origin::File, Some(vec![pool]));
        };
        let record = |pools: &mut Pools, groups: &[Arc<TargetGroup>]| {
            let mechanism = pools.followed["p"].mechanisms[0].draft.key;
            pools.record(Discovered { pool: "p".to_owned(), mechanism, result: Ok(groups.to_vec()) });
        };
        let outcome = |pools: &mut Pools| {
            let (list, findings) = pools.draft("w", pools.started_at).build(None);
            let dropped = findings.report(&crate::status::Filter { dropped: true, ..Default::default() }).dropped.remove("p").unwrap();
            (list["p"].entries().map(|entry| entry.target.url.clone()).collect::<Vec<_>>(), dropped.count, dropped.labels)
        };
        let (mut pools, mut groups, mut kept, mut active) = (Pools::new(Instant::now()), Vec::new(), 0, 0);
        start(&mut pools, kept);
        for step in 0..400 {
            let random = |salt: u64, below: u64| digest(&(step, salt)).0 % below;
            let target = |n| [("__address__".to_owned(), format!("h{step}:{}", random(n, 3)))].into();
            let group = Arc::new(TargetGroup { targets: (0..random(5, 4)).map(target).collect(), ..TargetGroup::default() });
            groups.insert(random(6, groups.len() as u64 + 1) as usize, group);
            groups.truncate(12);
            record(&mut pools, &groups);
            if random(7, 10) == 0 {
                kept = random(8, 3);
                start(&mut pools, kept);
            }
            if random(9, 3) > 0 {
                let mut new = Pools::new(Instant::now());
                start(&mut new, kept);
                record(&mut new, &groups);
                let found = outcome(&mut pools);
                assert_eq!(found, outcome(&mut new), "step {step}");
                assert_eq!(found.1, found.2.len() as u64);
                active += found.0.len();
            }
        }
        assert!(active > 400);
    }

    #[test]
    fn two_origins_that_define_one_name_are_a_problem_and_the_operator_wins() {
        let mut pools = Pools::new(Instant::now());
        define(&mut pools, Origin::Scrapers, Some(vec![pool("p", 1000, &[])]));
        define(&mut pools, Origin::File, Some(vec![pool("p", 2000, &[])]));
        let draft = pools.draft("w", pools.started_at);
        assert_eq!((draft.pools.len(), draft.pools[0].origin), (1, Origin::File));
        assert!(draft.problems[0].message.starts_with("the pool of a scraper is not scraped"), "{:?}", draft.problems);
        define(&mut pools, Origin::File, Some(Vec::new()));
        let draft = pools.draft("w", pools.started_at);
        assert_eq!((draft.pools[0].origin, draft.problems.len()), (Origin::Scrapers, 0));
    }

    #[test]
    fn an_origin_whose_pools_cannot_be_listed_is_a_fault() {
        let mut pools = Pools::new(Instant::now());
        let mut faults = |defined: Option<Vec<Pool>>| {
            let problems = vec![Problem { subject: "probes".to_owned(), message: "forbidden".to_owned() }];
            let never = |_: &Access, _: &Discovery| -> GroupStream { stream::pending().boxed() };
            pools.define(Origin::Monitors, Definitions { pools: defined, is_partial: false, problems }, Instant::now(), never);
            pools.draft("w", Instant::now()).build(None).1.faulty_pools
        };
        assert_eq!((faults(None), faults(Some(Vec::new()))), (1, 0));
    }

    #[test]
    fn a_new_leader_waits_for_all_origins_and_mechanisms_but_not_for_ever() {
        let start = |pools: &mut Pools| {
            let streams = define(pools, Origin::File, Some(vec![pool("p", 1000, &["a"])]));
            define(pools, Origin::Monitors, None);
            assert!(pools.draft("w", pools.started_at).is_starting);
            define(pools, Origin::Scrapers, Some(Vec::new()));
            assert!(pools.draft("w", pools.started_at).is_starting);
            streams
        };
        let (mut answered, mut silent) = (Pools::new(Instant::now()), Pools::new(Instant::now()));
        let failure = start(&mut answered)[0].next().now_or_never().flatten().unwrap();
        answered.record(failure);
        let draft = answered.draft("w", answered.started_at);
        assert!(!draft.is_starting && !draft.known.contains(&Origin::Monitors));
        let (list, findings) = draft.build(None);
        assert_eq!((list.len(), findings.faulty_pools), (1, 1));

        start(&mut silent);
        let draft = silent.draft("w", silent.started_at + WAIT_MAX);
        assert!(!draft.is_starting && !draft.is_waiting);
    }
}
