//! Tests of the pure Alertmanager, on a virtual clock.

mod alerts;
mod config;
mod dispatch;
mod matchers;
mod silences;

use super::alert::{Alert, LabelSet, PostedAlert};
use super::config::{Config, ConfigError};
use super::matchers::parse_list;
use super::silence::Silence;
use crate::receivers::Findings;
use std::collections::BTreeMap;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
/// Monday, 2024-01-01T00:00:00Z.
const START: i64 = 1_704_067_200_000;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text.as_bytes(), &mut Findings::default())
}

/// Reads `a=1,b=2`.
fn labels(text: &str) -> LabelSet {
    parse_list(text).unwrap().into_iter().map(|spec| (spec.name, spec.value)).collect::<BTreeMap<_, _>>().into()
}

fn alert(text: &str, now_ms: i64, ends_at_ms: Option<i64>) -> Alert {
    let posted = PostedAlert { labels: labels(text), starts_at_ms: Some(now_ms), ends_at_ms, ..PostedAlert::default() };
    posted.complete(now_ms, 5 * MINUTE).unwrap()
}

fn silence(matchers: &str, starts_at_ms: i64, ends_at_ms: i64) -> Silence {
    Silence { matchers: parse_list(matchers).unwrap(), starts_at_ms, ends_at_ms, ..Silence::default() }
}
