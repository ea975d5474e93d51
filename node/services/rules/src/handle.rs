//! The handle that the functions of this crate take.

use crate::alertmanager::test_notification;
use crate::builtin::fallback::Reported;
use crate::detours::ReceiverRoutes;
use crate::evaluator::Cache;
use crate::evaluator::outage::monitor::WriteMonitor;
use crate::evaluator::outage::refusals::RefusedWrites;
use crate::fair_share::{FairShare, Slot};
use crate::group::Leader;
use crate::pool::AlertPool;
use base::config::Address;
use db_client::authors::Grants;
use db_client::leadership::Leaders;
use db_client::query::Querier;
use db_client::recent::RecentSamples;
use db_client::scrape::ScrapeQueues;
use db_client::usage::UsageNotes;
use db_client::write::SampleWriter;
use db_client::{LocalNode, Messenger, Metadata, Peers};
use model::Timestamp;
use notify::Notifier;
use parking_lot::Mutex;
use rule_definitions::RuleDefinitions;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::watch;

/// The interfaces that this service uses, and its state on this node.
#[derive(Debug)]
pub struct RulesHandle {
    pub(crate) local: Arc<dyn LocalNode>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) messenger: Arc<dyn Messenger>,
    pub(crate) writer: Arc<dyn SampleWriter>,
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) usage_notes: Arc<dyn UsageNotes>,
    pub(crate) definitions: Arc<RuleDefinitions>,
    /// Decides whether rules may still read other workspaces.
    pub grants: Grants,
    leaders: Arc<Leaders<Leader>>,
    /// The workspaces for which this node acts without their control group.
    pub(crate) copies: Leaders<Leader>,
    notifier: Notifier,
    alert_pool: AlertPool,
    pub(crate) receiver_routes: ReceiverRoutes,
    pub(crate) rule_cache: Cache,
    pub(crate) write_monitor: WriteMonitor,
    pub(crate) refused_writes: RefusedWrites,
    /// The results of the groups that have fallen back, and the turns of their reads.
    pub(crate) unwritten_results: Arc<RecentSamples>,
    pub(crate) fallback_reads: FairShare,
    pub(crate) rule_templates: FairShare,
    /// Separate from `rule_templates`, so that the rules of a workspace do not delay its notifications.
    notification_templates: FairShare,
    pub(crate) test_notifications: test_notification::Limiter,
    pub(crate) fallback_alerts: Reported,
    /// The URLs that label the counters of notifications.
    pub(crate) counted_alertmanagers: Mutex<BTreeSet<String>>,
    pub(crate) imported_history: watch::Sender<ImportedHistory>,
    /// When this process took over from a Prometheus that has run since the last one.
    pub(crate) takeover_ms: OnceLock<Timestamp>,
    pub(crate) scrape_queues: OnceLock<Weak<dyn ScrapeQueues>>,
}

/// Which samples of a replaced Prometheus are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportedHistory {
    /// Its recent samples are missing, so all its rules wait.
    Nothing,
    /// Those from this time on. Rules that read older ones are skipped.
    Since(Timestamp),
    /// All that will be.
    Complete,
}

impl RulesHandle {
    /// Creates the service. Starts no task.
    #[must_use]
    pub fn new<D>(db: &Arc<D>, definitions: Arc<RuleDefinitions>) -> Self
    where
        D: LocalNode + Metadata + Peers + Messenger + SampleWriter + Querier + UsageNotes + 'static,
    {
        let history = if db.config().replacement.is_some() { ImportedHistory::Nothing } else { ImportedHistory::Complete };
        let alert_pool = AlertPool::new(db.memory());
        let db = || Arc::clone(db);
        Self {
            local: db(),
            metadata: db(),
            peers: db(),
            messenger: db(),
            writer: db(),
            querier: db(),
            usage_notes: db(),
            definitions,
            grants: Grants::default(),
            leaders: Arc::default(),
            copies: Leaders::default(),
            notifier: notifier(db(), db()),
            alert_pool,
            receiver_routes: ReceiverRoutes::default(),
            rule_cache: Cache::default(),
            write_monitor: WriteMonitor::default(),
            refused_writes: RefusedWrites::default(),
            unwritten_results: Arc::new(RecentSamples::new(db().memory(), db().config().storage.memory_bytes / 16)),
            fallback_reads: FairShare::for_cores(),
            rule_templates: FairShare::for_cores(),
            notification_templates: FairShare::for_cores(),
            test_notifications: test_notification::Limiter::default(),
            fallback_alerts: Reported::default(),
            counted_alertmanagers: Mutex::default(),
            imported_history: watch::Sender::new(history),
            takeover_ms: OnceLock::new(),
            scrape_queues: OnceLock::new(),
        }
    }

    /// Sets the queues that are flushed before an evaluation. The scraper holds this handle, so the reference is weak. Only the first call
    /// has an effect.
    pub fn set_scrape_queues(&self, queues: Weak<dyn ScrapeQueues>) {
        self.scrape_queues.get_or_init(|| queues);
    }

    /// Notes that Prometheus has evaluated the rules until `time_ms`, so that the stored alerts are outdated and the downtime was no outage.
    /// Must precede [`Self::set_imported_history`].
    pub fn set_takeover(&self, time_ms: Timestamp) {
        self.takeover_ms.get_or_init(|| time_ms);
    }

    /// Lets the rules of `prometheus.yml` run whose samples are stored. Under `flotilla prometheus`, they wait for this call.
    pub fn set_imported_history(&self, history: ImportedHistory) {
        self.imported_history.send_replace(history);
    }

    /// Waits for the turn of a workspace to render a notification.
    pub async fn notification_slot(&self, workspace: &str) -> Option<Slot> {
        self.notification_templates.acquire(workspace).await
    }

    /// The connector for all addresses that workspaces choose.
    #[must_use]
    pub fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// The memory for alerts on this node.
    #[must_use]
    pub fn alert_pool(&self) -> &AlertPool {
        &self.alert_pool
    }

    /// The workspaces that this node leads.
    #[must_use]
    pub fn leaders(&self) -> &Arc<Leaders<Leader>> {
        &self.leaders
    }
}

fn notifier(local: Arc<dyn LocalNode>, peers: Arc<dyn Peers>) -> Notifier {
    let (policy, clock) = (egress::Policy::new(&local.config().egress), Arc::clone(local.clock()));
    let proxy = local.config().egress.proxy.clone();
    let sns = local.config().aws.sns.clone();
    let rpc_addresses = move || {
        let config = local.config();
        let configured = config.cluster.initial_nodes.iter().chain([&config.rpc.listen_address, &config.rpc.advertise_address]).cloned();
        configured.chain(peers.addresses().iter().filter_map(|address| Address::parse(address).ok())).collect()
    };
    Notifier::new(notify::Parts { policy, proxy, clock, rpc_addresses: Arc::new(rpc_addresses), sns })
}
