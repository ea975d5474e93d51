//! The Alertmanager of one workspace. Its logic is in [`alerting::alertmanager`]; this module adds time, consensus and the network.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`client`] | The operations that any node calls |
//! | `serve` | Their execution on the leader |
//! | `admit` | Which posted alerts and silences fit into memory |
//! | `definition` | The parsed definition |
//! | `dispatcher` | The leader's loop: plan, commit, start deliveries |
//! | `sender`, `recorder` | Delivery attempts, and the commit of their results |
//! | `relay` | One attempt, which another node makes if this one gets no response |
//! | `throttle` | Pauses the deliveries to a server that limits their rate |
//! | [`test_notification`] | A notification that a user asks for, to check a receiver |
//! | `rule_alerts` | The alerts of the workspace's own rules |
//! | `failures`, `unsent` | Records for the workspace's log; the alert that has waited longest |

mod admit;
pub mod client;
mod definition;
mod dispatcher;
mod failures;
pub mod metrics;
mod recorder;
pub(crate) mod relay;
mod rule_alerts;
mod sender;
mod serve;
pub mod test_notification;
mod throttle;
mod unsent;

pub use alerting::alertmanager::state::{Command, Outcome, State};
pub use definition::Loaded;
pub(crate) use dispatcher::run;
pub(crate) use failures::log_failures;
pub use rule_alerts::{RuleAlert, RuleTransition, put_rule_alerts, record_rule_transition};
pub(crate) use serve::serve;
pub(crate) use unsent::first_unsent;

use crate::group::WorkspaceState;
use alerting::alertmanager::alert::{AlertError, Fingerprint, LabelSet, PostedAlert};
use alerting::alertmanager::coalesce::Coalescer;
use alerting::alertmanager::matchers::MatcherSpec;
use alerting::alertmanager::silence::{Silence, SilenceError};
use alerting::alertmanager::state::Attempt;
use alerting::alertmanager::view::{AlertView, EventFilter, Page};
use db_client::duty::{self, Duty, Work};
use model::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// What only the current leader knows.
#[derive(Debug, Default)]
pub struct Volatile {
    loaded: tokio::sync::Mutex<Option<Arc<Loaded>>>,
    coalescer: Mutex<Coalescer>,
    /// Held from the check that a large silence fits until it is committed.
    large_silence: tokio::sync::Mutex<()>,
    is_failing: AtomicBool,
    has_failing_template: AtomicBool,
    compiled_bytes: AtomicUsize,
}

impl Volatile {
    /// The memory of the compiled regular expressions of silences.
    pub(crate) fn compiled_bytes(&self) -> usize {
        self.compiled_bytes.load(Ordering::Relaxed)
    }

    /// Returns the work that fails, if the definition was invalid or a notification was failing at the last tick of the dispatcher.
    pub(crate) fn failure(&self) -> Option<Work> {
        self.is_failing.load(Ordering::Relaxed).then(|| Work::in_state(Duty::Alerts, duty::State::Failing, "a notification that fails"))
    }

    /// Whether a template was failing at that tick.
    pub(crate) fn has_failing_template(&self) -> bool {
        self.has_failing_template.load(Ordering::Relaxed)
    }
}

/// A request to the leader. It may be delivered more than once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Stores alerts. They must fit into one log entry.
    PostAlerts(Vec<PostedAlert>),
    /// Creates or edits a silence.
    PutSilence {
        /// The ID if a silence is created. The receiving node chooses it, so that a repeated request has no effect.
        new_id: String,
        /// The silence to edit.
        id: Option<String>,
        /// The content, which has passed [`Silence::validate`].
        silence: Silence,
        /// The silence to edit must have one of these versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        expected: Option<Vec<u64>>,
        /// See [`Command::PutSilence`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        editor: Option<String>,
    },
    /// Ends the silence with this ID.
    ExpireSilence(String),
    /// Records delivery attempts, which may be those of an earlier leader.
    Record(Vec<Attempt>),
    /// A linearizable read.
    Read(Query),
}

/// A read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    /// A page of the firing alerts.
    Alerts {
        /// Selects alerts by their labels.
        filter: Vec<MatcherSpec>,
        /// The last alert of the previous page.
        after: Option<Fingerprint>,
    },
    /// A page of the silences.
    Silences {
        /// Selects the silences that have these matchers.
        filter: Vec<MatcherSpec>,
        /// The last silence of the previous page.
        after: Option<String>,
    },
    /// The silence with this ID.
    Silence(String),
    /// A page of the history.
    History(EventFilter),
    /// The explanation of the alerts with these labels.
    Explain(LabelSet),
    /// The same for the alerts that match, unless one has exactly the labels. Sent from feature level 13 on.
    ExplainMatching(LabelSet, Vec<MatcherSpec>),
}

/// The alerts of a post that were not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejected {
    /// The faults of the first invalid alerts.
    pub invalid: Vec<AlertError>,
    /// The number of valid alerts that exceed a limit of the workspace.
    pub over_limit: usize,
    /// Whether some of those exceed its share of the memory for alerts.
    #[serde(default)]
    pub lacks_memory: bool,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// Attempts were recorded.
    Done,
    /// The other alerts of the post were stored.
    Posted(Rejected),
    /// The ID of the silence that was stored or ended.
    SilenceId(Result<String, SilenceError>),
    /// Alerts.
    Alerts(Page<AlertView>),
    /// Silences with their IDs, and the leader's time.
    Silences(Page<(String, Silence)>, Timestamp),
    /// The body for the client.
    Json(serde_json::Value),
    /// A regular expression of the query is invalid, for this reason.
    InvalidFilter(String),
}

pub(crate) fn apply(state: &mut WorkspaceState, now_ms: Timestamp, command: Command) -> Outcome {
    state.alertmanager.apply(now_ms, command)
}
