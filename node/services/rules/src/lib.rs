//! The rule evaluator and Alertmanager, which run on the leaders of control groups.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`group`] | The replicated state of a workspace, its leader, and the requests to it |
//! | [`evaluator`] | Schedules and evaluates rule groups |
//! | [`alertmanager`] | Takes alerts and silences, and dispatches notifications |
//! | [`minority`] | Runs both on a copy of the state while a control group cannot commit |
//! | [`pool`] | The memory for the alerts of all workspaces |
//! | [`builtin`] | Installs the alert rules about the cluster itself, and evaluates them locally during an outage |
//! | [`health`] | Which workspaces fail to evaluate rules or to notify |
//! | `log` | The log that a workspace's logging configuration names |
//! | [`emergency`] | Calls the operator's webhook when a group has no leader |

pub mod alertmanager;
pub mod builtin;
mod detours;
pub mod emergency;
pub mod evaluator;
mod fair_share;
pub mod group;
mod handle;
pub mod health;
mod log;
pub mod metrics;
pub mod minority;
pub mod pool;

pub use handle::{ImportedHistory, RulesHandle};
