//! Control groups: a small pool of Raft groups that hold the state of all workspaces' services (`invariants.md` C17).
//!
//! The meta group assigns each workspace to one control group. The node that leads that group has the [`Leadership`] of the workspace.
//! Other nodes forward requests to it. The user of this crate defines the replicated [`State`], the [`Leader`] and the messages.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `state` | The encoding of log entries and checkpoints |
//! | `machine`, `checkpoints` | The replicas on this node |
//! | `leader`, `supervisor` | The leadership of a workspace for one term, and when it begins and ends |
//! | `client` | Requests to the leader of a workspace |
//! | `placement` | The node to which a leader gives a task |

mod checkpoints;
mod client;
mod leader;
mod machine;
mod placement;
mod state;
mod supervisor;

pub use checkpoints::{checkpoint_all, digest, run_checkpoints};
pub use client::{CallError, Service, call, ensure_control_group, send};
pub use leader::{Leader, Leaders, Leadership};
pub use machine::Machines;
pub use placement::Placement;
pub use state::{DecodeError, Entry, GroupState, State, decode, encode};
pub use supervisor::{Parts, run_leaders};
