//! Rules and their alerts, from the evaluation to the receiver.

#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

mod deliveries;
mod edits;
mod evaluation;
mod fallback;
mod memory;
mod pauses;
mod scrapes;
mod takeover;

use alerting::alertmanager::definition::wrap;
use alerting::alertmanager::view::AlertView;
use alerting::receivers::Content;
use alerting::rules::AlertState;
use parking_lot::Mutex;
use rule_definitions::definition;
use rules::alertmanager::{Query, Response, client};
use rules::evaluator::status::RuleStatus;
use rules::evaluator::{GroupId, Request};
use rules::group::call_evaluator;
use serde_json::Value;
use service_tests::{TestNode, WORKSPACE, eventually};
use std::sync::Arc;

const ALERTMANAGER: &str = "route: {receiver: team, group_by: [alertname], group_wait: 0s, group_interval: 1s}
receivers: [{name: team, webhook_configs: [url: 'http://127.0.0.1:1/']}]";

/// A node, and the bodies that it has sent to its webhook.
struct Ruler {
    node: TestNode,
    notifications: Arc<Mutex<Vec<Value>>>,
}

impl Ruler {
    async fn start() -> Self {
        Self::on(TestNode::start(&["--rules.evaluation-interval=500ms"]).await).await
    }

    async fn on(node: TestNode) -> Self {
        let ruler = Self { node, notifications: Arc::default() };
        let notifications = Arc::clone(&ruler.notifications);
        ruler.node.services.rules.notifier().intercept(move |_, message| {
            let Content::Http(http) = &message.content else { panic!("not a webhook") };
            notifications.lock().push(serde_json::from_str(http.requests[0].body.expose()).unwrap());
            Box::pin(async { Ok(Default::default()) })
        });
        ruler.node.define(None, &wrap(ALERTMANAGER, &[])).await;
        ruler
    }

    async fn put(&self, namespace: &str, rules: &str) {
        self.node.define(Some(namespace), rules).await;
    }

    async fn delete(&self, namespace: &str) {
        self.node.change(meta::service::ServiceCommand::DeleteDefinition { namespace: Some(namespace.to_owned()) }).await;
    }

    /// Returns the status of all rules with this name in a namespace.
    async fn rules(&self, namespace: &str, name: &str) -> Vec<RuleStatus> {
        let services = &self.node.services;
        let stored = &self.node.workspace().record.service.rules[namespace];
        let mut found = Vec::new();
        for (group_name, group) in
            &definition::load(&services.rule_definitions, WORKSPACE, namespace, stored).await.unwrap().unwrap().groups
        {
            let groups = Some(vec![GroupId { namespace: namespace.to_owned(), name: group_name.clone() }]);
            let mut status = call_evaluator(&services.rules, WORKSPACE, Request { groups, has_alerts: true, page: None })
                .await
                .unwrap()
                .groups
                .remove(0);
            let named = group.rules().filter(|(rule, _)| rule.name == name);
            found.extend(named.map(|(_, compiled)| status.rules.remove(&compiled.key).unwrap_or_default()));
        }
        found
    }

    /// Waits until the first rule with this name has been evaluated, and satisfies `is_reached`.
    async fn rule(&self, namespace: &str, name: &str, is_reached: impl Fn(&RuleStatus) -> bool) -> RuleStatus {
        eventually(name, async || Some(self.rules(namespace, name).await.remove(0)).filter(|rule| rule.stats.is_some() && is_reached(rule)))
            .await
    }

    async fn firing(&self, namespace: &str, name: &str) -> RuleStatus {
        self.rule(namespace, name, |rule| rule.state == Some(AlertState::Firing)).await
    }

    /// Returns the error of a rule of the namespace `main`, which is empty after a success.
    async fn error(&self, name: &str) -> String {
        self.rule("main", name, |_| true).await.stats.unwrap().error.unwrap_or_default()
    }

    /// Returns the alerts that the workspace's Alertmanager has.
    async fn routed(&self) -> Vec<AlertView> {
        match client::read(&self.node.services.rules, WORKSPACE, Query::Alerts { filter: Vec::new(), after: None }).await.unwrap() {
            Response::Alerts(page) => page.items,
            other => panic!("{other:?}"),
        }
    }
}
