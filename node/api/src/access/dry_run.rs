//! Counts the requests that access control would deny while it is off, so that the operator can find their senders first.

use crate::http::asker::PeerAddress;
use crate::metrics;
use auth::Action;
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use parking_lot::Mutex;
use std::collections::HashSet;

/// Series that name their client. Further clients are counted as [`OTHER`].
const SERIES_MAX: usize = 256;
const AGENT_CHARS_MAX: usize = 32;
const OTHER: &str = "other";

/// Why a request would be denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    NoCredentials,
    BadCredentials,
    NotAllowed,
}

impl Outcome {
    const fn name(self) -> &'static str {
        match self {
            Self::NoCredentials => "no_credentials",
            Self::BadCredentials => "bad_credentials",
            Self::NotAllowed => "not_allowed",
        }
    }
}

/// The labels of one series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct DeniedSeries {
    client: String,
    agent: String,
    action: &'static str,
    outcome: Outcome,
}

/// The series that have been counted since the start.
#[derive(Debug, Default)]
pub(super) struct DryRun(Mutex<HashSet<DeniedSeries>>);

impl DryRun {
    pub(super) fn count(&self, head: &Parts, action: Action, outcome: Outcome) {
        let series = self.series_of(head, action, outcome);
        metrics::count_would_deny(series.client, series.agent, series.action, outcome.name());
    }

    fn series_of(&self, head: &Parts, action: Action, outcome: Outcome) -> DeniedSeries {
        let client = head.extensions.get::<PeerAddress>().map(|peer| peer.0.ip().to_canonical().to_string()).unwrap_or_default();
        let agent = head.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        let product = agent.chars().take_while(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c)).take(AGENT_CHARS_MAX);
        let series = DeniedSeries { client, agent: product.collect(), action: action.as_str(), outcome };
        let mut known = self.0.lock();
        if !known.contains(&series) {
            if known.len() >= SERIES_MAX {
                return DeniedSeries { client: OTHER.to_owned(), agent: OTHER.to_owned(), ..series };
            }
            known.insert(series.clone());
        }
        series
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::Request;

    #[test]
    fn clients_beyond_the_limit_share_a_series_and_known_ones_keep_theirs() {
        let dry_run = DryRun::default();
        let agent_of = |number: usize| {
            let request = Request::builder().header(USER_AGENT, format!("agent-{number}/1.0 (linux)")).body(()).unwrap();
            dry_run.series_of(&request.into_parts().0, Action::RemoteWrite, Outcome::NoCredentials).agent
        };
        assert!((0..SERIES_MAX).all(|number| agent_of(number) == format!("agent-{number}")));
        assert_eq!([agent_of(SERIES_MAX), agent_of(0)], [OTHER, "agent-0"]);
    }
}
