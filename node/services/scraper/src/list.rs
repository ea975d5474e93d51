//! The pools and targets of a workspace, as its leader publishes them and all nodes hold them.
//!
//! A list consists of pieces that are named by their digests: one [`Spec`] and some [`Page`]s for each pool. A node fetches only the pieces
//! that it lacks, so the cost of a change does not grow with the number of targets.

pub(crate) mod merge;
pub(crate) mod transfer;

pub(crate) use alerting::alertmanager::Shared;

use crate::definitions::Pool;
use db_client::TargetScope;
use db_client::scrape::CompiledJob;
use scrape_config::discovery::Discovery;
use scrape_config::job::Job;
use scrape_config::source::Access;
use scrape_config::target::{Histograms, Target, loopback_port};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

/// The average size of a page is at most this, in targets and in bytes.
const PAGE_TARGETS: usize = 256;
const PAGE_BYTES: usize = 256 << 10;

/// Orders the lists of a workspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    /// When the workspace was created. A later workspace with the same ID does not inherit the list.
    pub(crate) created_ms: i64,
    /// The Raft term of the leader.
    pub(crate) term: u64,
    pub(crate) sequence: u64,
}

/// Where a pool is defined. If two origins define one name, the earlier one applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Origin {
    File,
    Monitors,
    Scrapers,
}

impl Origin {
    pub(crate) const ALL: [Self; 3] = [Self::File, Self::Monitors, Self::Scrapers];

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::File => "the configuration file",
            Self::Monitors => "an object of the Prometheus Operator",
            Self::Scrapers => "a scraper",
        }
    }
}

/// All pools of a workspace, by name.
#[derive(Debug, Default)]
pub(crate) struct List {
    pub(crate) version: Version,
    pub(crate) pools: BTreeMap<String, ListedPool>,
}

/// One pool with its active targets.
#[derive(Clone, Debug)]
pub(crate) struct ListedPool {
    pub(crate) origin: Origin,
    pub(crate) spec: Shared<Spec>,
    pub(crate) pages: Vec<Shared<Page>>,
}

/// How the targets of a pool are scraped.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Spec {
    pub(crate) digest: u64,
    bytes: usize,
    /// The job without its discovery settings, which only the leader needs.
    job: Shared<Job>,
    /// The discovery settings of a monitor, with which a new leader continues its last valid version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    discovery: Vec<Discovery>,
    pub(crate) access: Access,
    /// Compiled by the first scrape on each node: the rules of the job, and those for each combination of a target's histogram settings.
    #[serde(skip)]
    rules: [CompiledRules; 9],
}

type CompiledRules = OnceCell<Result<Arc<dyn CompiledJob>, String>>;

/// Some targets of a pool.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    digest: u64,
    entries: Vec<Shared<Entry>>,
}

/// One active target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The hash of the final labels. It decides the slots and the owner.
    pub(crate) hash: u64,
    /// The hash of the final labels and the URL.
    pub(crate) id: u64,
    /// The [`digest`] of the settings of the discovery mechanism that found the target.
    pub(crate) mechanism: u64,
    /// The target without its discovered labels.
    pub(crate) target: Target,
    /// The discovered labels as JSON, which takes a fraction of the memory of a map. Only the status needs them.
    discovered: String,
    digest: u64,
    bytes: usize,
    #[serde(skip)]
    loopback_port: OnceLock<Option<u16>>,
}

/// Returns the digest and the size of the JSON of a value.
pub(crate) fn digest(value: &impl Serialize) -> (u64, usize) {
    // The callers' types have only strings as map keys. A path that is not UTF-8 cannot come from YAML.
    let json = serde_json::to_vec(value).unwrap_or_default();
    (xxh3_64(&json), json.len())
}

impl List {
    /// Estimates its memory. The first target of a page stands for all, and takes twice its size as JSON.
    pub(crate) fn bytes(&self) -> u64 {
        let pages = self.pools.values().flat_map(|pool| &pool.pages);
        pages.filter_map(|page| Some(2 * page.entries.first()?.bytes * page.entries.len())).sum::<usize>() as u64
    }
}

impl Spec {
    pub(crate) fn new(origin: Origin, pool: &Pool) -> Self {
        let mut job = Job::clone(&pool.job);
        let discovery = Some(std::mem::take(&mut job.discovery)).filter(|_| origin == Origin::Monitors).unwrap_or_default();
        let (digest, bytes) = digest(&(&job, &discovery, &pool.access));
        Self { digest, bytes, job: Shared::from(job), discovery, access: pool.access.clone(), rules: Default::default() }
    }

    /// Returns the pool of a monitor as it was defined.
    pub(crate) fn pool(&self, name: &str) -> Pool {
        let job = Job { discovery: self.discovery.clone(), ..Job::clone(&self.job) };
        Pool { name: name.to_owned(), job: Arc::new(job), access: self.access.clone() }
    }

    pub(crate) fn rules_of(&self, target: &Target) -> &CompiledRules {
        let combination = |h: Histograms| usize::from(h.native) + 2 * usize::from(h.always_classic) + 4 * usize::from(h.convert_classic);
        &self.rules[target.histograms.map_or(8, combination)]
    }

    pub(crate) fn job(&self) -> &Arc<Job> {
        self.job.as_arc()
    }
}

impl Entry {
    pub(crate) fn new(workspace: &str, mechanism: u64, mut target: Target) -> Self {
        let discovered = serde_json::to_string(&std::mem::take(&mut target.discovered)).unwrap_or_default();
        let hash = digest(&(workspace, &target.labels)).0;
        let (digest, bytes) = digest(&(mechanism, &target, &discovered));
        Self {
            hash,
            id: xxh3_64_with_seed(target.url.as_bytes(), hash),
            mechanism,
            target,
            discovered,
            digest,
            bytes,
            loopback_port: OnceLock::new(),
        }
    }

    /// The port of the target, if it has a loopback address.
    pub(crate) fn loopback_port(&self) -> Option<u16> {
        *self.loopback_port.get_or_init(|| loopback_port(&self.target.url))
    }

    /// The key under which alerts wait for its samples.
    pub(crate) fn scope_key(&self) -> u64 {
        TargetScope::by_label(|name| self.target.labels.get(name).map(String::as_str)).key()
    }

    /// Identifies the target among those of all pools.
    pub(crate) fn id_in(&self, pool: &str) -> u64 {
        xxh3_64_with_seed(pool.as_bytes(), self.id)
    }

    /// Returns the target with its discovered labels.
    pub(crate) fn complete_target(&self) -> Target {
        Target { discovered: serde_json::from_str(&self.discovered).unwrap_or_default(), ..self.target.clone() }
    }
}

impl ListedPool {
    /// Distributes `entries` over pages by their IDs, so that a change of one target changes one page. The first entry with an ID stays.
    pub(crate) fn new(origin: Origin, spec: Shared<Spec>, mut entries: Vec<Shared<Entry>>) -> Self {
        entries.sort_by_key(|entry| entry.id);
        entries.dedup_by_key(|entry| entry.id);
        let bytes: usize = entries.iter().map(|entry| entry.bytes).sum();
        let bits = entries.len().div_ceil(PAGE_TARGETS).max(bytes.div_ceil(PAGE_BYTES)).next_power_of_two().ilog2();
        let number = |entry: &Entry| entry.id.checked_shr(u64::BITS - bits);
        let pages = entries.chunk_by(|a, b| number(a) == number(b)).map(|entries| {
            let mut hasher = Xxh3::new();
            entries.iter().for_each(|entry| hasher.update(&entry.digest.to_le_bytes()));
            Shared::from(Page { digest: hasher.digest(), entries: entries.to_vec() })
        });
        Self { origin, spec, pages: pages.collect() }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Shared<Entry>> {
        self.pages.iter().flat_map(|page| &page.entries)
    }

    /// Finds a target by its [`Entry::id`].
    pub(crate) fn find(&self, id: u64) -> Option<&Shared<Entry>> {
        self.pages.iter().find_map(|page| page.entries.get(page.entries.binary_search_by_key(&id, |entry| entry.id).ok()?))
    }

    /// The error of every scrape while the pool has more targets than its `target_limit`, in the words of Prometheus.
    pub(crate) fn limit_error(&self) -> Option<String> {
        let (targets, limit) = (self.entries().count() as u64, self.spec.job.targets_max);
        (limit > 0 && targets > limit).then(|| format!("target_limit exceeded (number of targets: {targets}, limit: {limit})"))
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    pub(crate) fn target(instance: &str, url: &str) -> Target {
        let labels = |name: &str| [(name.to_owned(), instance.to_owned())].into();
        Target {
            discovered: labels("__address__"),
            labels: labels("instance"),
            url: url.to_owned(),
            histograms: None,
            host: None,
            interval_ms: 15_000,
            timeout_ms: 10_000,
        }
    }

    pub(crate) fn entries(mechanism: u64, numbers: impl IntoIterator<Item = u32>) -> Vec<Shared<Entry>> {
        numbers.into_iter().map(|n| Shared::from(Entry::new("w", mechanism, target(&n.to_string(), &format!("http://{n}/"))))).collect()
    }

    pub(crate) fn spec(job: Job) -> Shared<Spec> {
        Shared::from(Spec::new(Origin::File, &Pool { name: job.name.clone(), job: Arc::new(job), access: Access::Operator }))
    }

    pub(crate) fn pool(origin: Origin, entries: Vec<Shared<Entry>>) -> ListedPool {
        ListedPool::new(origin, spec(Job::default()), entries)
    }
}

#[cfg(test)]
mod tests {
    use super::testing::*;
    use super::*;

    #[test]
    fn the_hash_depends_on_the_final_labels_and_not_on_the_url() {
        let entry = |instance, url| Entry::new("w", 0, target(instance, url));
        let (first, moved, other) = (entry("a", "http://1/"), entry("a", "http://2/"), entry("b", "http://1/"));
        assert!(first.hash == moved.hash && first.id != moved.id && first.hash != other.hash);
        assert_ne!(first.id_in("p"), first.id_in("q"));
        assert_eq!(first.complete_target(), target("a", "http://1/"));
    }

    #[test]
    fn the_target_limit_fails_a_pool_only_above_it() {
        let with = |targets| ListedPool::new(Origin::File, spec(Job { targets_max: 2, ..Job::default() }), entries(0, 0..targets));
        assert_eq!(with(2).limit_error(), None);
        assert_eq!(with(3).limit_error().unwrap(), "target_limit exceeded (number of targets: 3, limit: 2)");
        assert_eq!(pool(Origin::File, entries(0, 0..3)).limit_error(), None);
    }
}
