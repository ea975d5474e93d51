//! Builds the services, and connects them to the database and to each other.

use alerting::alertmanager::silence::{Silence, SilenceError};
use backup::restore::OpenBackup;
use backup::{BackupHandle, SilencePage, Silences};
use cluster::ClusterHandle;
use cluster::duty::{self, Duty, Probe, Work};
use control_groups::Machines;
use cost::CostHandle;
use database::Database;
use db_client::CallError;
use fetch::Fetcher;
use forward::ForwardHandle;
use futures::future::BoxFuture;
use model::ShardId;
use rule_definitions::RuleDefinitions;
use rules::RulesHandle;
use rules::alertmanager::{Query, Response, client};
use rules::group::WorkspaceState;
use scraper::ScraperHandle;
use std::sync::Arc;

/// The database of this node and its clients.
#[derive(Debug)]
pub struct Services {
    /// The database.
    pub db: Arc<Database>,
    /// The parsed rule files and rule settings.
    pub rule_definitions: Arc<RuleDefinitions>,
    /// Rules and Alertmanager.
    pub rules: Arc<RulesHandle>,
    /// Scraping.
    pub scraper: Arc<ScraperHandle>,
    /// Forwarding.
    pub forward: Arc<ForwardHandle>,
    /// Cost control.
    pub cost: Arc<CostHandle>,
    /// Backups and restores.
    pub backups: Arc<BackupHandle>,
}

impl Services {
    /// Starts no task. `rules` defines the state of control groups, so it also gives the others their leaderships, documents and usage.
    pub fn new(db: Arc<Database>) -> Self {
        let rule_definitions = Arc::new(RuleDefinitions::new(Arc::<Database>::clone(&db), Arc::<Database>::clone(&db)));
        let definitions = || Arc::clone(&rule_definitions);
        let rules = Arc::new(RulesHandle::new(&db, definitions()));
        let groups = || Arc::clone(&rules);
        let fetcher = fetcher(&db);
        let leaderships = Arc::clone(rules.leaders());
        let scraper = Arc::new(ScraperHandle::new(&db, leaderships, groups(), definitions(), fetcher.clone()));
        let files = Arc::clone(&scraper);
        let forward = Arc::new(ForwardHandle::new(&db, fetcher, Box::new(move |workspace| scraper::file::destinations(&files, workspace))));
        let cost = Arc::new(CostHandle::new(&db, definitions(), groups(), groups()));
        let (ingest, silences) = (Arc::clone(&db.ingest), Arc::new(Alertmanagers(groups())));
        let backups = Arc::new(BackupHandle { ingest, documents: groups(), silences, open_backup: OpenBackup::default() });
        Self { db, rule_definitions, rules, scraper, forward, cost, backups }
    }

    /// Starts the background tasks. `machines` are those with which the database was opened.
    pub fn spawn_tasks(&self, machines: Machines<WorkspaceState>) {
        let config = self.db.cluster.config();
        let tasks = self.db.cluster.tasks();
        let rules = || Arc::clone(&self.rules);
        tasks.spawn("duties", duty::run(Arc::clone(&self.db.cluster), self.probes()));
        tasks.spawn("backups", backup::jobs::run(Arc::clone(&self.backups)));
        let cluster = Arc::clone(&self.db.cluster);
        let counted = machines.clone();
        self.rules.alert_pool().count_replicas(Box::new(move |visit| counted.visit(&cluster, visit)));
        tasks.spawn("alert pool", rules::pool::run(rules()));
        self.rules.set_scrape_queues(Arc::<ScraperHandle>::downgrade(&self.scraper));
        let replicas = control_groups::OpenReplicas { cluster: Arc::clone(&self.db.cluster), machines: machines.clone() };
        tasks.spawn("alerts of a minority", rules::minority::run(rules(), Arc::new(replicas)));
        let owner = rules();
        let leaders = control_groups::Parts {
            cluster: Arc::clone(&self.db.cluster),
            machines,
            leaders: Arc::clone(self.rules.leaders()),
            start: Box::new(move |leader| rules::group::start(&owner, leader)),
        };
        tasks.spawn("control group leaders", Box::pin(control_groups::run_leaders(leaders)));
        tasks.spawn("rule caches", rules::evaluator::run_cleanup(rules()));
        tasks.spawn("outage monitor", rules::evaluator::run_monitor(rules()));
        tasks.spawn("cost plans", cost::guard::run(Arc::clone(&self.cost)));
        tasks.spawn("usage of metrics", self.usage_sender().run());
        tasks.spawn("emergency notifications", rules::emergency::run(rules()));
        tasks.spawn("built-in alert rules", rules::builtin::run(rules()));
        scraper::start(&self.scraper);
        tasks.spawn("forwarding", forward::run(Arc::clone(&self.forward)));
        if config.scrape.has_files() {
            tasks.spawn("scrape files", scraper::file::run(Arc::clone(&self.scraper), placement::operator::default_limits(config)));
        }
        if config.self_metrics.interval.is_some() {
            tasks.spawn("fallback alerts", rules::builtin::fallback::run(rules()));
        }
    }

    fn probes(&self) -> Vec<Probe> {
        let cluster = &self.db.cluster;
        let own = [
            Probe::quick(cluster, backup::health::unfinished),
            Probe::quick(&self.scraper, scraper::unfinished),
            Probe::new(Probe::OFTEN, &self.forward, forward::unfinished),
            Probe::quick(&Arc::new((Arc::clone(cluster), Arc::clone(&self.rules))), |(cluster, rules)| unled_workspaces(cluster, rules)),
            duty::losses(cluster, [&rules::metrics::LOSSES[..], &scraper::metrics::LOSSES].concat()),
        ];
        own.into_iter().chain(self.db.probes()).chain(rules::health::probes(&self.rules)).collect()
    }

    /// Returns a sender that commits the queries of this node in the control groups.
    pub fn usage_sender(&self) -> query::usage::Sender {
        query::usage::Sender::new(Arc::clone(&self.db.query), Arc::<RulesHandle>::clone(&self.rules))
    }
}

/// Returns the workspaces with rules or receivers whose control group this node leads without running them.
fn unled_workspaces(cluster: &ClusterHandle, rules: &RulesHandle) -> Vec<Work> {
    let meta = cluster.meta().get();
    let is_led = |group: u64| cluster.groups().group(ShardId(group)).is_some_and(|group| group.is_leader());
    let defining = meta.workspaces.values().filter(|workspace| workspace.service.definitions().next().is_some());
    let unled = defining.filter(|workspace| workspace.control_group.is_some_and(is_led) && rules.leaders().get(&workspace.id).is_none());
    unled.map(|workspace| Work::waiting(Duty::Rules, "the start of the rules of a workspace", duty::MINUTE).of(&workspace.id)).collect()
}

fn fetcher(db: &Database) -> Fetcher {
    let known = Arc::clone(&db.cluster);
    let registered = Arc::clone(&db.cluster);
    Fetcher::new(
        db.cluster.config(),
        db.cluster.memory().clone(),
        db.cluster.tasks().clone(),
        move || known.addresses(),
        move || registered.registered_addresses(),
    )
}

/// Gives backups the silences of the rules service.
#[derive(Debug)]
struct Alertmanagers(Arc<RulesHandle>);

impl Silences for Alertmanagers {
    fn page<'a>(&'a self, workspace: &'a str, after: Option<String>) -> BoxFuture<'a, Result<Option<SilencePage>, CallError>> {
        Box::pin(async move {
            let response = client::read(&self.0, workspace, Query::Silences { filter: Vec::new(), after }).await?;
            let Response::Silences(page, now_ms) = response else { return Ok(None) };
            Ok(Some(SilencePage { items: page.items, has_more: page.has_more, now_ms }))
        })
    }

    fn create<'a>(
        &'a self,
        workspace: &'a str,
        id: String,
        silence: Silence,
    ) -> BoxFuture<'a, Result<Result<String, SilenceError>, CallError>> {
        Box::pin(client::put_silence(&self.0, workspace, None, id, silence, None, None))
    }
}
