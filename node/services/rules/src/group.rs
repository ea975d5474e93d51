//! What the control group of a workspace replicates, and the requests to its leader.
//!
//! The node that leads a workspace's control group has a [`Leader`] for the workspace, and runs its rule evaluator and its Alertmanager.
//! Other nodes forward requests to it. The same state holds the [documents](::documents) of a workspace and the
//! [record of its queries](db_client::usage).

mod documents;
mod leader;
mod requests;
mod state;
mod usage;

pub use documents::read_documents;
pub(crate) use leader::spawn;
pub use leader::{Leader, start};
pub use requests::{call_alertmanager, call_evaluator, execute_on, serve_remote};
pub(crate) use requests::{
    hand_over, has_copy_on, notify_through, outages_seen_by, pool_report_of, post_alerts_through, probe_through, report_refusals,
    test_webhook_of,
};
pub use state::{Command, WorkspaceState};
