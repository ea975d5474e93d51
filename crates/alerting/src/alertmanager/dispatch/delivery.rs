//! A notification on its way to one integration.

use crate::alertmanager::Shared;
use crate::alertmanager::alert::{Fingerprint, notification_order};
use crate::alertmanager::config::Config;
use crate::alertmanager::history::GroupName;
use crate::alertmanager::log::Notification;
use crate::alertmanager::state::{Attempt, AttemptResult, State, StoredAlert};
use crate::receivers::Integration;
use crate::template::notification::{Alert, Data, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What templates need for an alert in addition to its text.
const RENDERING_BYTES_PER_ALERT: usize = 1024;
/// The texts are in the data of templates, and in a body that grows by doubling.
const RENDERED_COPIES: usize = 4;

/// Everything that is needed to send a notification. Its indexes refer to the configuration of its dispatcher.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The group.
    pub group: GroupName,
    /// The index of the route.
    pub route: usize,
    /// The index of the integration in the receiver.
    pub integration: usize,
    /// The name of the integration, such as `webhook[0]`.
    pub integration_name: String,
    /// The content.
    pub notification: Notification,
    /// The alerts of the notification.
    pub alerts: Vec<(Fingerprint, Shared<StoredAlert>)>,
    /// What the receiver returned for the previous notification.
    pub receiver_data: BTreeMap<String, String>,
    /// The attempts of earlier leaders.
    pub attempts: u32,
}

/// Returns the name of an integration in logs and events.
#[must_use]
pub fn name(integration: &Integration) -> String {
    format!("{}[{}]", integration.kind(), integration.index())
}

impl Delivery {
    /// The integration.
    #[must_use]
    pub fn integration<'a>(&self, config: &'a Config) -> &'a Integration {
        &config.receiver(&config.routes[self.route]).integrations[self.integration]
    }

    /// Returns the data for templates. Each alert has the status that it had at the flush.
    #[must_use]
    pub fn data(&self, config: &Config, external_url: &str) -> Data {
        let convert = |(fingerprint, stored): &(Fingerprint, Shared<StoredAlert>)| {
            let (alert, is_firing) = (&stored.alert, self.notification.firing.contains(fingerprint));
            Alert {
                status: if is_firing { Status::Firing } else { Status::Resolved },
                labels: alert.labels.clone(),
                annotations: alert.annotations.clone(),
                starts_at_ms: alert.starts_at_ms,
                ends_at_ms: (!is_firing).then(|| alert.ends_at_ms.min(self.notification.mark.time_ms)),
                generator_url: String::clone(&alert.generator_url),
                fingerprint: fingerprint.to_string(),
            }
        };
        let mut alerts: Vec<Alert> = self.alerts.iter().map(convert).collect();
        alerts.sort_by(|a, b| notification_order(&a.labels, &b.labels));
        let data = Data::new(&self.group.receiver, self.group.labels.to_map(), alerts, external_url, self.notification.reason.as_str());
        Data { route_labels: config.routes.get(self.route).map(|route| route.settings.labels.to_map()).unwrap_or_default(), ..data }
    }

    /// Estimates the memory that rendering it takes.
    #[must_use]
    pub fn rendering_bytes(&self) -> usize {
        self.alerts.iter().map(|(_, stored)| RENDERING_BYTES_PER_ALERT + RENDERED_COPIES * stored.alert.bytes()).sum()
    }

    /// Whether its intent is still in the log.
    #[must_use]
    pub fn is_pending(&self, state: &State) -> bool {
        let log = state.groups().get(&self.group.id).and_then(|record| record.logs.get(&self.integration_name));
        log.and_then(|log| log.intent.as_ref()).is_some_and(|intent| intent.notification.id == self.notification.id)
    }

    /// Returns the record of an attempt.
    #[must_use]
    pub fn attempt(&self, number: u32, result: AttemptResult) -> Attempt {
        let (id, mark) = (self.notification.id.clone(), self.notification.mark);
        Attempt { group: self.group.clone(), integration: self.integration_name.clone(), id, mark, number, result }
    }
}
