//! Builds a list from the results of discovery. Relabeling is repeated only for the mechanisms and pools that have changed, and not for
//! the unchanged groups that a job has dropped. Each of many monitors drops nearly all groups.

use crate::definitions::{Pool, Problem};
use crate::list::merge::{self, Progress};
use crate::list::{Entry, List, ListedPool, Origin, Shared, Spec};
use crate::status::{Dropped, Filter, Report};
use model::time::format_duration;
use parking_lot::Mutex;
use scrape_config::LabelSet;
use scrape_config::discovery::{Discovery, TargetGroup};
use scrape_config::job::Job;
use scrape_config::target::Targets;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, OnceLock};

/// The most dropped targets in one report, of all pools together.
const DROPPED_MAX: usize = 10_000;

/// A pool, once it has been built.
pub(super) type Built = Arc<OnceLock<ListedPool>>;

/// The state of one mechanism.
#[derive(Clone, Debug, Default)]
pub(super) struct MechanismDraft {
    /// The digest of its settings.
    pub(super) key: u64,
    /// Its latest complete result.
    pub(super) groups: Option<Arc<[Arc<TargetGroup>]>>,
    /// The files or names that `groups` lacks, each as a discovered label and its value.
    pub(super) unread: Vec<(String, String)>,
    /// Its error since then.
    pub(super) error: Option<String>,
    /// The active targets of `groups`, and what else relabeling has found.
    pub(super) relabeled: Arc<OnceLock<(Vec<Shared<Entry>>, Targets)>>,
    /// An earlier result under the same rules. Relabeling takes it.
    pub(super) earlier: Arc<Mutex<Option<EarlierGroups>>>,
}

/// Groups that have been relabeled. They are held so that their addresses identify them.
#[derive(Debug)]
pub(super) struct EarlierGroups {
    groups: Arc<[Arc<TargetGroup>]>,
    /// See [`Targets::used_groups`].
    used: Vec<usize>,
}

impl EarlierGroups {
    fn dropped(&self) -> HashSet<*const TargetGroup> {
        let dropped = self.groups.iter().enumerate().filter(|(at, _)| self.used.binary_search(at).is_err());
        dropped.map(|(_, group)| Arc::as_ptr(group)).collect()
    }
}

#[derive(Debug)]
pub(super) struct PoolDraft {
    pub(super) origin: Origin,
    pub(super) pool: Pool,
    pub(super) spec: Shared<Spec>,
    pub(super) mechanisms: Vec<MechanismDraft>,
    /// Whether the previous version stays in force until discovery is complete.
    pub(super) is_awaited: bool,
    pub(super) built: Built,
}

/// All that a leader knows at one moment.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) workspace: String,
    pub(super) pools: Vec<PoolDraft>,
    /// The origins whose pools are known.
    pub(super) known: BTreeSet<Origin>,
    pub(super) problems: Vec<Problem>,
    /// The origins whose pools are unknown because of a problem.
    pub(super) failed_origins: usize,
    /// Whether it is too early for the first list.
    pub(super) is_starting: bool,
    /// Whether a pool is awaited.
    pub(super) is_waiting: bool,
}

/// What a leader knows beyond its list.
#[derive(Debug)]
pub(crate) struct Findings {
    problems: Vec<Problem>,
    pools: Vec<PoolDraft>,
    /// How many pools of the operator's file have problems, and how many monitors cannot discover their targets. An origin whose pools
    /// cannot all be listed counts as one.
    pub(crate) faulty_pools: usize,
    /// Whether every origin and every mechanism has answered in full.
    pub(crate) is_complete: bool,
}

impl MechanismDraft {
    pub(super) fn is_waiting(&self) -> bool {
        self.groups.is_none() && self.error.is_none()
    }

    /// Returns the state after a complete result.
    pub(super) fn with_groups(&self, groups: Vec<Arc<TargetGroup>>) -> Self {
        let unread = groups.iter().filter_map(|group| crate::discovery::unread_origin(group));
        let unread = unread.map(|(label, value)| (label.clone(), value.clone())).collect();
        let earlier = match (&self.groups, self.relabeled.get()) {
            (Some(groups), Some((_, targets))) => {
                Arc::new(Mutex::new(Some(EarlierGroups { groups: Arc::clone(groups), used: targets.used_groups.clone() })))
            }
            _ => Arc::clone(&self.earlier),
        };
        Self { key: self.key, groups: Some(groups.into()), unread, earlier, ..Self::default() }
    }

    fn dropped_labels<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = LabelSet> + 'a {
        self.groups.iter().zip(self.relabeled.get()).flat_map(|(groups, (_, targets))| targets.dropped_labels(job, groups))
    }

    fn progress(&self, workspace: &str, job: &Job) -> Progress<'_> {
        let Some(groups) = &self.groups else { return if self.is_waiting() { Progress::Waiting } else { Progress::Failed } };
        let (entries, _) = self.relabeled.get_or_init(|| {
            let earlier = self.earlier.lock().take();
            let dropped = earlier.as_ref().map(EarlierGroups::dropped).unwrap_or_default();
            let is_dropped = |group: &TargetGroup| dropped.contains(&std::ptr::from_ref(group));
            let mut targets = scrape_config::target::targets_except(job, groups.iter().map(|group| &**group), is_dropped);
            let active = std::mem::take(&mut targets.active).into_iter();
            (active.map(|target| Shared::from(Entry::new(workspace, self.key, target))).collect(), targets)
        });
        if self.unread.is_empty() { Progress::Found(entries) } else { Progress::Partial(entries, &self.unread) }
    }
}

impl PoolDraft {
    fn build(&self, workspace: &str, previous: Option<&ListedPool>) -> &ListedPool {
        self.built.get_or_init(|| {
            let progress: Vec<_> =
                self.mechanisms.iter().map(|mechanism| (mechanism.key, mechanism.progress(workspace, &self.pool.job))).collect();
            ListedPool::new(self.origin, self.spec.clone(), merge::targets(&progress, previous))
        })
    }

    fn relabeled(&self) -> impl Iterator<Item = &Targets> {
        self.mechanisms.iter().filter_map(|mechanism| mechanism.relabeled.get()).map(|(_, targets)| targets)
    }

    fn is_kubernetes_monitor(&self) -> bool {
        self.origin == Origin::Monitors && self.pool.job.discovery.iter().all(|discovery| matches!(discovery, Discovery::Kubernetes(_)))
    }

    /// Whether it is a monitor whose Kubernetes discovery has never had a list, which only the operator can correct.
    fn lacks_kubernetes(&self) -> bool {
        self.is_kubernetes_monitor() && self.mechanisms.iter().any(|one| one.groups.is_none() && one.error.is_some())
    }

    fn problems(&self) -> Vec<String> {
        let mut messages: Vec<String> = self.mechanisms.iter().filter_map(|mechanism| mechanism.error.clone()).collect();
        if !self.is_awaited && self.mechanisms.iter().any(MechanismDraft::is_waiting) {
            messages.push("service discovery has not answered yet".to_owned());
        }
        messages.extend(self.relabeled().flat_map(|targets| &targets.errors).cloned());
        let raised: u64 = self.relabeled().map(|targets| targets.raised_count).sum();
        if raised > 0 {
            let floor = format_duration(self.pool.job.interval_ms_min);
            messages.push(format!("the interval of {raised} target(s) is raised to {floor}, which is the shortest that is allowed"));
        }
        messages.extend(self.built.get().and_then(ListedPool::limit_error));
        messages
    }
}

impl Draft {
    /// Returns the pools of the next list.
    pub(super) fn build(self, previous: Option<&List>) -> (BTreeMap<String, ListedPool>, Findings) {
        let none = BTreeMap::new();
        let previous = previous.map_or(&none, |list| &list.pools);
        let (mut defined, mut problems, mut faulty_pools) = (BTreeMap::new(), self.problems, self.failed_origins);
        for draft in &self.pools {
            let name = &draft.pool.name;
            defined.insert(name.clone(), (!draft.is_awaited).then(|| draft.build(&self.workspace, previous.get(name)).clone()));
            let messages = draft.problems();
            faulty_pools += usize::from(draft.origin == Origin::File && !messages.is_empty() || draft.lacks_kubernetes());
            problems.extend(messages.into_iter().map(|message| Problem { subject: name.clone(), message }));
        }
        // As in Prometheus, each update counts the errors of all pools again. The first count precedes the first scrape of the counter.
        let errors = self.pools.iter().flat_map(PoolDraft::relabeled).map(|targets| targets.errors.len()).sum();
        crate::metrics::scrapes::count_invalid_targets(&self.workspace, errors);
        let has_answered = |one: &MechanismDraft| one.groups.is_some() && one.unread.is_empty();
        let are_pools_known = self.failed_origins == 0 && self.known.len() == Origin::ALL.len();
        let is_complete = are_pools_known && self.pools.iter().all(|draft| !draft.is_awaited && draft.mechanisms.iter().all(has_answered));
        (merge::pools(defined, &self.known, previous), Findings { problems, pools: self.pools, faulty_pools, is_complete })
    }
}

/// The numbers of a pool's targets.
pub(crate) struct PoolSize<'a> {
    pub(crate) name: &'a str,
    pub(crate) active: u64,
    pub(crate) dropped: u64,
}

impl Findings {
    /// Omits the pools that wait for their first discovery.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = PoolSize<'_>> {
        self.pools.iter().filter_map(|draft| {
            let active = draft.built.get()?.entries().count() as u64;
            Some(PoolSize { name: &draft.pool.name, active, dropped: draft.relabeled().map(|targets| targets.dropped_count).sum() })
        })
    }

    /// Returns a pool of the operator whose discovery has never had a result. The mistakes of tenants do not count.
    pub(crate) fn unanswered_pool(&self) -> Option<&str> {
        let is_unanswered = |draft: &&PoolDraft| {
            (draft.origin == Origin::File || draft.is_kubernetes_monitor()) && draft.mechanisms.iter().any(|one| one.groups.is_none())
        };
        self.pools.iter().find(is_unanswered).map(|draft| draft.pool.name.as_str())
    }

    pub(crate) fn report(&self, filter: &Filter) -> Report {
        let pools: Vec<&PoolDraft> = self.pools.iter().filter(|draft| filter.has_pool(&draft.pool.name)).collect();
        let share = if filter.dropped { (DROPPED_MAX / pools.len().max(1)).max(1) } else { 0 };
        let dropped = pools.into_iter().map(|draft| {
            let keep = usize::try_from(draft.pool.job.dropped_targets_max).ok().filter(|keep| *keep > 0).unwrap_or(usize::MAX);
            let labels = draft.mechanisms.iter().flat_map(|one| one.dropped_labels(&draft.pool.job)).take(keep.min(share)).collect();
            (draft.pool.name.clone(), Dropped { labels, count: draft.relabeled().map(|targets| targets.dropped_count).sum() })
        });
        Report { problems: self.problems.clone(), dropped: dropped.collect(), ..Report::default() }
    }
}
