//! The rule evaluator and the Alertmanager of one workspace for one Raft term.

use super::WorkspaceState;
use super::state::Command;
use crate::{RulesHandle, alertmanager, evaluator};
use db_client::CallError;
use db_client::leadership::Leadership;
use std::ops::Deref;
use std::sync::Arc;

/// The leadership of one workspace, and what the rule evaluator and Alertmanager keep in memory while it lasts.
#[derive(Debug)]
pub struct Leader {
    leadership: Leadership<WorkspaceState>,
    evaluator: evaluator::Volatile,
    alertmanager: alertmanager::Volatile,
}

impl Leader {
    /// What the rule evaluator keeps in memory during this term.
    #[must_use]
    pub fn evaluator(&self) -> &evaluator::Volatile {
        &self.evaluator
    }

    /// What Alertmanager keeps in memory during this term.
    #[must_use]
    pub fn alertmanager(&self) -> &alertmanager::Volatile {
        &self.alertmanager
    }

    /// Commits a command of the rule evaluator.
    ///
    /// # Errors
    /// After [`CallError::Unavailable`] the command may still take effect.
    pub async fn propose_evaluator(&self, command: evaluator::Command) -> Result<evaluator::Outcome, CallError> {
        self.propose(Command::Evaluator(command)).await
    }

    /// Commits a command of Alertmanager.
    ///
    /// # Errors
    /// After [`CallError::Unavailable`] the command may still take effect.
    pub async fn propose_alertmanager(&self, command: alertmanager::Command) -> Result<alertmanager::Outcome, CallError> {
        self.propose(Command::Alertmanager(command)).await
    }
}

impl db_client::leadership::Leader for Leader {
    type State = WorkspaceState;
}

impl From<Leadership<WorkspaceState>> for Leader {
    fn from(leadership: Leadership<WorkspaceState>) -> Self {
        Self { leadership, evaluator: evaluator::Volatile::default(), alertmanager: alertmanager::Volatile::default() }
    }
}

impl Deref for Leader {
    type Target = Leadership<WorkspaceState>;

    fn deref(&self) -> &Self::Target {
        &self.leadership
    }
}

/// Starts the rule evaluator and the Alertmanager of a workspace. They stop when the leadership ends.
pub fn start(node: &Arc<RulesHandle>, leader: &Arc<Leader>) {
    spawn(node, "rule evaluator", leader, evaluator::run(Arc::clone(node), Arc::clone(leader)));
    spawn(node, "alertmanager log", leader, alertmanager::log_failures(Arc::clone(node), Arc::clone(leader)));
    spawn(node, "alertmanager", leader, alertmanager::run(Arc::clone(node), Arc::clone(leader)));
}

fn spawn(node: &RulesHandle, name: &'static str, leader: &Leader, work: impl Future<Output = ()> + Send + 'static) {
    let ended = leader.ended().clone();
    leader.spawn(node.local.tasks(), name, async move {
        ended.run_until_cancelled(work).await;
    });
}
