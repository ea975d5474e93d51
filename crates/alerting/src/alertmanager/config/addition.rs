//! Routes, receivers, inhibition rules and time intervals that others add to the stored configuration of a workspace.
//!
//! An addition cannot take a notification from the stored configuration. Its route is a separate tree, and its inhibition rules do not
//! apply to the stored routes. Its receivers do not inherit `global`, because that has credentials.

use super::fields::{Budget, Fields};
use super::{Config, ConfigError, inhibit_rule, intervals, parse_receivers, routes};
use crate::alertmanager::inhibit::InhibitRule;
use crate::alertmanager::route::Route;
use crate::receivers::{Fault, Findings, Global, Refused};
use http_config::Secret;

/// The memory that one byte of the text, a route and an integration are assumed to take.
const TEXT_FACTOR: usize = 8;
const ROUTE_BYTES: usize = 256;
const INTEGRATION_BYTES: usize = 4 << 10;

/// Why an addition cannot be used. No message quotes a secret.
#[derive(Debug, thiserror::Error)]
pub enum AdditionError {
    /// Alertmanager would reject it.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Flotilla does not support a part of it.
    #[error(transparent)]
    Unsupported(Refused),
    /// An integration cannot deliver anything.
    #[error(transparent)]
    Fault(Fault),
    /// An SNS integration would use the credentials of the node.
    #[error("the receiver {receiver:?} needs sigv4.accessKey, because it cannot use the AWS credentials of the server")]
    NodeCredentials {
        /// The name of the receiver.
        receiver: String,
    },
}

/// A valid addition: the sections `route`, `receivers`, `inhibit_rules` and `time_intervals`. Its top route may have matchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addition {
    text: Secret,
    bytes: usize,
}

impl Addition {
    /// Validates the text.
    ///
    /// # Errors
    /// See [`AdditionError`].
    pub fn new(text: Secret) -> Result<Self, AdditionError> {
        let bytes = Config::fallback().append(&text)?;
        Ok(Self { text, bytes })
    }

    /// The text from which it was made.
    #[must_use]
    pub fn text(&self) -> &Secret {
        &self.text
    }

    /// An estimate of the memory that it takes in a configuration.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Config {
    /// Appends an addition. Its route inherits the grouping and the intervals of the root.
    pub fn add(&mut self, addition: &Addition) {
        // The validity of an addition does not depend on the configuration.
        let _ = self.append(&addition.text);
    }

    /// Returns whether the route with this index belongs to an addition.
    #[must_use]
    pub fn is_added(&self, route: usize) -> bool {
        route >= self.stored_routes
    }

    /// Returns the inhibition rules that apply to the route with this index. They are a prefix of all rules.
    #[must_use]
    pub fn inhibit_rules_of(&self, route: usize) -> &[InhibitRule] {
        if self.is_added(route) { &self.inhibit_rules } else { &self.inhibit_rules[..self.stored_inhibit_rules] }
    }

    /// Returns the memory that the addition takes. After an error, nothing is changed.
    fn append(&mut self, text: &Secret) -> Result<usize, AdditionError> {
        let document = yaml::parse(text.expose().as_bytes(), yaml::Dialect::Configuration).map_err(ConfigError::from)?;
        let top = Fields::new(&document.root, "the configuration", &["route", "receivers", "inhibit_rules", "time_intervals"])?;
        let (mut findings, mut budget) = (Findings::default(), Budget::default());
        let global = Global::parse(None, &mut findings).map_err(ConfigError::from)?;
        let (receivers, indexes) = parse_receivers(&top, &global, &mut findings)?;
        let time_intervals = intervals::parse(&top)?;
        let inhibit_rules: Vec<_> =
            top.list("inhibit_rules")?.iter().map(|node| inhibit_rule(node, &mut budget)).collect::<Result<_, _>>()?;
        let parse = |root| routes::parse(root, self.routes.first(), &indexes, &time_intervals, &mut budget, &mut findings.warnings);
        let routes = top.get("route").map(parse).transpose()?.unwrap_or_default();
        if let Some(refusal) = findings.refusals.into_iter().chain(findings.refusals_if_new).next() {
            return Err(AdditionError::Unsupported(refusal.setting));
        }
        if let Some(receiver) = receivers.iter().find(|receiver| receiver.integrations.iter().any(|each| each.node_topic().is_some())) {
            return Err(AdditionError::NodeCredentials { receiver: receiver.name.clone() });
        }
        if let Some(fault) = findings.faults.into_iter().next() {
            return Err(AdditionError::Fault(fault));
        }
        let integrations: usize = receivers.iter().map(|receiver| receiver.integrations.len()).sum();
        let bytes = TEXT_FACTOR * text.expose().len() + budget.bytes() + ROUTE_BYTES * routes.len() + INTEGRATION_BYTES * integrations;
        self.append_tree(routes);
        self.receivers.extend(receivers);
        self.inhibit_rules.extend(inhibit_rules);
        for (name, intervals) in time_intervals {
            self.time_intervals.entry(name).or_insert(intervals);
        }
        Ok(bytes)
    }

    /// Appends routes whose receivers are appended next.
    fn append_tree(&mut self, routes: Vec<Route>) {
        let (first, first_receiver) = (self.routes.len(), self.receivers.len());
        self.routes[0].added.extend((!routes.is_empty()).then_some(first));
        for mut route in routes {
            route.children.iter_mut().for_each(|child| *child += first);
            route.settings.receiver += first_receiver;
            // A stored route can have the same matchers and the same name of a receiver, and must keep its own groups.
            route.identity = !route.identity;
            self.routes.push(route);
        }
    }
}
