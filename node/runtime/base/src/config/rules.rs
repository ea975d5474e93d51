//! The settings of rule evaluation.

use super::resolve::Reader;
use super::{settings, value};
use std::time::Duration;

/// The settings of rule evaluation. Those of the node that leads a workspace's control group apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RulesConfig {
    /// The interval of rule groups that set none; more than 0.
    pub evaluation_interval: Duration,
    /// How often an unchanged alert is sent to external Alertmanagers again; more than 0.
    pub resend_delay: Duration,
}

pub(super) fn read(reader: &mut Reader<'_>) -> RulesConfig {
    RulesConfig {
        evaluation_interval: reader.read(&settings::RULES_EVALUATION_INTERVAL, value::positive_duration),
        resend_delay: reader.read(&settings::RULES_RESEND_DELAY, value::positive_duration),
    }
}
