//! The rules of one workspace.
//!
//! The leader of the workspace's control group schedules each rule group at fixed times, its slots. Any node evaluates a slot and writes
//! its samples. The leader then commits one entry that advances the group's cursor and changes its alerts.
//!
//! | Module | Runs on | Responsibility |
//! |---|---|---|
//! | `state` | all replicas | Cursors, alerts, and the commands that change them |
//! | `scheduler`, `driver`, `slots`, `commit` | the leader | Which groups exist, when and where they run, and committing their results |
//! | `room` | the leader | How far the alerts of a rule may grow |
//! | `orphans` | the leader | The alerts of rules that have moved or were removed |
//! | `outage` | the leader | Which alerts and recording rules wait for their samples after an outage |
//! | `adoption` | the leader | Taking over the alerts of a node that has acted without the control group |
//! | `executor`, `queries`, `writer`, `stale` | any node | The evaluation of one slot |
//! | `restore` | any node | The alerts of a Prometheus that was replaced |
//! | [`backfill`] | any node | The evaluation of past slots |
//! | [`status`], `unfinished`, `external` | the leader | The health and alerts of rules; what is overdue; sending to external Alertmanagers |

pub(crate) mod adoption;
pub mod backfill;
mod cache;
mod commit;
mod driver;
mod executor;
pub(crate) mod external;
pub mod gauges;
mod orphans;
pub(crate) mod outage;
mod queries;
mod restore;
mod room;
mod scheduler;
mod slots;
mod sources;
mod stale;
mod stalled;
mod state;
pub mod status;
mod unfinished;
mod writer;

pub(crate) use cache::Cache;
pub use cache::run_cleanup;
pub(crate) use executor::execute;
pub use executor::{RuleResult, Task, TaskResult};
pub use outage::monitor::run_monitor;
pub(crate) use outage::monitor::{FALLBACK_AFTER_MS, Failures};
pub use outage::{BacklogTimes, Outage, SampleGap};
pub(crate) use queries::samples_of;
pub use scheduler::Volatile;
pub(crate) use scheduler::run;
pub(crate) use stalled::StalledAlerts;
pub(crate) use state::apply;
pub use state::{Command, Commit, Cursor, Edit, GroupId, Outcome, SharedAlerts, State};
pub(crate) use status::serve;
pub use status::{Request, Response};
pub(crate) use unfinished::unfinished;
