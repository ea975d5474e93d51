//! The handle that the functions of this crate take.

use crate::alertmanager::test_notification;
use crate::builtin::fallback::Reported;
use crate::evaluator::Cache;
use crate::evaluator::destination::Alertmanager;
use crate::evaluator::settings::Settings;
use crate::fair_share::FairShare;
use crate::group::{Leader, Leaders, Machines};
use alerting::alertmanager::config::Addition;
use base::config::Address;
use cluster::ClusterHandle;
use ingest::IngestHandle;
use limits::LimitsHandle;
use notify::Notifier;
use parking_lot::Mutex;
use query::QueryHandle;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::watch;

/// The state of this layer, and the layers below it. Dereferences to [`LimitsHandle`].
#[derive(Debug)]
pub struct RulesHandle {
    ingest: Arc<IngestHandle>,
    query: Arc<QueryHandle>,
    machines: Machines,
    leaders: Leaders,
    rule_cache: Cache,
    notifier: Notifier,
    /// The external Alertmanagers of the operator's file on this node.
    operator_alertmanagers: watch::Sender<Vec<Arc<Alertmanager>>>,
    /// What the AlertmanagerConfig objects that this node has read add to the definition of each workspace.
    alertmanager_additions: Mutex<BTreeMap<String, Arc<[Addition]>>>,
    rule_templates: FairShare,
    notification_templates: FairShare,
    test_notifications: test_notification::Limiter,
    fallback_alerts: Reported,
}

impl RulesHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(ingest: Arc<IngestHandle>, query: Arc<QueryHandle>, machines: Machines) -> Self {
        let notifier = notifier(Arc::clone(ingest.cluster()));
        Self {
            ingest,
            query,
            machines,
            leaders: Leaders::default(),
            rule_cache: Cache::default(),
            notifier,
            operator_alertmanagers: watch::Sender::default(),
            alertmanager_additions: Mutex::default(),
            rule_templates: FairShare::for_cores(),
            notification_templates: FairShare::for_cores(),
            test_notifications: test_notification::Limiter::default(),
            fallback_alerts: Reported::default(),
        }
    }

    /// The connector for all addresses that workspaces choose.
    #[must_use]
    pub fn notifier(&self) -> &Notifier {
        &self.notifier
    }

    /// Replaces the Alertmanagers that the operator's file gives to its workspace. All alerts are then sent again.
    pub fn set_operator_alertmanagers(&self, alertmanagers: Vec<Arc<Alertmanager>>) {
        self.operator_alertmanagers.send_replace(alertmanagers);
    }

    /// Follows the Alertmanagers of the operator's file, if it is that of `workspace`.
    pub(crate) fn watch_operator_alertmanagers(&self, workspace: &str) -> Option<watch::Receiver<Vec<Arc<Alertmanager>>>> {
        (workspace == self.config().scrape.workspace).then(|| self.operator_alertmanagers.subscribe())
    }

    /// Returns all external Alertmanagers of a workspace: those of its `settings`, and those of the operator's file on this node.
    #[must_use]
    pub fn external_alertmanagers(&self, workspace: &str, settings: &Settings) -> Vec<Arc<Alertmanager>> {
        let mut all = settings.alertmanagers.clone();
        if let Some(of_operator) = self.watch_operator_alertmanagers(workspace) {
            all.extend_from_slice(&of_operator.borrow());
        }
        all
    }

    /// Replaces the additions to the Alertmanager definition of a workspace. Its leader applies them within seconds.
    pub fn set_alertmanager_additions(&self, workspace: &str, additions: Vec<Addition>) {
        let mut all = self.alertmanager_additions.lock();
        let known = all.entry(workspace.to_owned()).or_default();
        // Equal additions keep their allocation, which makes their comparison cheap.
        if **known != *additions {
            *known = additions.into();
        }
    }

    /// Returns the additions to the Alertmanager definition of a workspace.
    #[must_use]
    pub fn alertmanager_additions(&self, workspace: &str) -> Arc<[Addition]> {
        self.alertmanager_additions.lock().get(workspace).cloned().unwrap_or_default()
    }

    /// The ingest layer.
    #[must_use]
    pub fn ingest(&self) -> &Arc<IngestHandle> {
        &self.ingest
    }

    /// The query layer.
    #[must_use]
    pub fn query(&self) -> &Arc<QueryHandle> {
        &self.query
    }

    /// The leader of a workspace, if it is on this node.
    #[must_use]
    pub fn leader(&self, workspace: &str) -> Option<Arc<Leader>> {
        self.leaders.get(workspace)
    }

    pub(crate) fn fallback_alerts(&self) -> &Reported {
        &self.fallback_alerts
    }

    pub(crate) fn rule_templates(&self) -> &FairShare {
        &self.rule_templates
    }

    /// Separate from [`Self::rule_templates`], so that the rules of a workspace do not delay its notifications.
    pub(crate) fn notification_templates(&self) -> &FairShare {
        &self.notification_templates
    }

    pub(crate) fn test_notifications(&self) -> &test_notification::Limiter {
        &self.test_notifications
    }

    pub(crate) fn machines(&self) -> &Machines {
        &self.machines
    }

    pub(crate) fn rule_cache(&self) -> &Cache {
        &self.rule_cache
    }

    pub(crate) fn workspace_leaders(&self) -> &Leaders {
        &self.leaders
    }
}

fn notifier(node: Arc<ClusterHandle>) -> Notifier {
    let (policy, clock) = (egress::Policy::new(&node.config().egress), Arc::clone(node.clock()));
    let proxy = node.config().egress.proxy.clone();
    let sns = node.config().aws.sns.clone();
    let rpc_addresses = move || {
        let config = node.config();
        let configured = config.cluster.initial_nodes.iter().chain([&config.rpc.listen_address, &config.rpc.advertise_address]).cloned();
        configured.chain(node.addresses().iter().filter_map(|address| Address::parse(address).ok())).collect()
    };
    Notifier::new(notify::Parts { policy, proxy, clock, rpc_addresses: Box::new(rpc_addresses), sns })
}

impl Deref for RulesHandle {
    type Target = LimitsHandle;

    fn deref(&self) -> &LimitsHandle {
        self.ingest.limits()
    }
}
