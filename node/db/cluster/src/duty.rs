//! The recurring duties of a node, and which of them are overdue.
//!
//! A [`Probe`] finds the oldest unfinished work of a duty in stored state. It asks no worker, so it also finds work that a worker has
//! overlooked, or skips for a reason that nobody has foreseen. The status, one metric and the built-in alerts follow from the result.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `ledger` | For how long each piece of work has stood still, and whether it is overdue. Reads no clock and does no I/O |
//! | `watch` | Runs the probes, stores the ledger, and publishes the result |
//! | `losses` | Finds dropped work in the counters that count it |
//! | `uptime` | Finds a node that dies in a loop |

mod ledger;
mod losses;
mod uptime;
mod watch;

pub use ledger::Overdue;
pub use losses::{Loss, losses};
pub use watch::{Duties, Probe, note_stop, run};

use model::Timestamp;
use std::time::Duration;

/// One minute, for allowed times.
pub const MINUTE: Duration = Duration::from_secs(60);
/// One hour, for allowed times.
pub const HOUR: Duration = Duration::from_secs(3600);

macro_rules! duties {
    ($($duty:ident = $name:literal, $doc:literal;)+) => {
        /// Something that a cluster has to do again and again.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Duty {
            $(#[doc = $doc] $duty),+
        }

        impl Duty {
            /// All duties.
            pub const ALL: &[Self] = &[$(Self::$duty),+];

            /// Its name in the status and in metrics.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$duty => $name),+
                }
            }
        }
    };
}

duties! {
    Rules = "rules", "Evaluating the slots of rule groups.";
    Alerts = "alerts", "Handing alerts to receivers and external Alertmanagers.";
    Scrapes = "scrapes", "Scraping targets, and storing their samples.";
    Discovery = "discovery", "Finding targets, and telling all nodes of them.";
    Forwarding = "forwarding", "Sending samples to remote write destinations.";
    Checkpoints = "checkpoints", "Writing checkpoints.";
    Compaction = "compaction", "Merging parts.";
    Expiry = "expiry", "Applying retentions, and ending undo windows.";
    Cooling = "cooling", "Moving days to the cold store and back.";
    Erasure = "erasure", "Removing deleted samples and keys from disks and objects.";
    KeyRewrites = "key_rewrites", "Replacing keys, and writing data again with the newest.";
    Scrubbing = "scrubbing", "Reading all stored data to find damage.";
    Repairs = "repairs", "Replacing damaged days.";
    Moves = "moves", "Moving replicas.";
    Backups = "backups", "Making backups, and running other jobs on them.";
    Uptime = "uptime", "Running until it is told to stop.";
}

/// In which way work is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It waits.
    Late,
    /// It was given up.
    Dropped,
    /// Its attempts end with errors.
    Failing,
}

impl State {
    /// Its name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Late => "late",
            Self::Dropped => "dropped",
            Self::Failing => "failing",
        }
    }
}

/// Work that is due and unfinished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    /// Whose it is.
    pub duty: Duty,
    /// In which way it is unfinished.
    pub state: State,
    /// `None` for work of a node or of the whole cluster.
    pub workspace: Option<String>,
    /// A noun phrase for operators. It is stored, so it contains nothing that a workspace has configured.
    pub what: String,
    /// The rule group, receiver, job or destination, if there is one.
    pub name: Option<String>,
    due_ms: Option<Timestamp>,
    mark: u64,
    /// How long after `due_ms` it is overdue.
    allowed: Duration,
    /// How long this node must have seen it with the same `mark` before it is overdue.
    patience: Duration,
}

impl Work {
    /// Work that is overdue once this node has run for `patience` while it was unfinished. The time survives restarts.
    #[must_use]
    pub fn waiting(duty: Duty, what: impl Into<String>, patience: Duration) -> Self {
        let (workspace, name, due_ms) = Default::default();
        Self { duty, state: State::Late, workspace, what: what.into(), name, due_ms, mark: 0, allowed: Duration::ZERO, patience }
    }

    /// Work that is overdue when `allowed` has passed since `due_ms`.
    #[must_use]
    pub fn due(duty: Duty, what: impl Into<String>, due_ms: Timestamp, allowed: Duration) -> Self {
        Self { due_ms: Some(due_ms), allowed, ..Self::waiting(duty, what, Duration::ZERO) }
    }

    /// Work that is overdue at once, because of `state`.
    #[must_use]
    pub fn in_state(duty: Duty, state: State, what: impl Into<String>) -> Self {
        Self { state, ..Self::waiting(duty, what, Duration::ZERO) }
    }

    /// Sets its workspace.
    #[must_use]
    pub fn of(self, workspace: &str) -> Self {
        Self { workspace: Some(workspace.to_owned()), ..self }
    }

    /// Sets its name.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Sets a number that changes with each step of progress. The patience then begins again.
    #[must_use]
    pub fn at(self, mark: u64) -> Self {
        Self { mark, ..self }
    }

    /// Each destination has its own work and its own series. Other names would let users add series.
    fn destination(&self) -> Option<&str> {
        self.name.as_deref().filter(|_| self.duty == Duty::Forwarding)
    }

    /// Sets the patience.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }
}
