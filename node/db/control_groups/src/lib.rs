//! Control groups: a small pool of Raft groups that hold the state of all workspaces' services (`invariants.md` C17).
//!
//! The meta group assigns each workspace to one control group. The node that leads that group has the
//! [leadership](db_client::leadership) of the workspace. Other nodes forward requests to it. The user of this crate defines the replicated
//! [state](db_client::state), the leader and the messages.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `machine`, `checkpoints`, `local` | The replicas on this node |
//! | `term`, `supervisor` | The leadership of a group for one term, and when that of a workspace begins and ends |
//! | `client` | Requests to the leader of a workspace |

mod checkpoints;
mod client;
mod local;
mod machine;
mod supervisor;
mod term;

pub use checkpoints::ControlReplicas;
pub use client::{call, ensure_control_group, send};
pub use local::OpenReplicas;
pub use machine::Machines;
pub use supervisor::{Parts, run_leaders};
