//! The rule evaluator and the Alertmanager of one workspace for one Raft term.

use super::WorkspaceState;
use super::state::Command;
use crate::minority::StateCopy;
use crate::minority::handover::Settlement;
use crate::{RulesHandle, alertmanager, evaluator};
use db_client::CallError;
use db_client::leadership::Leadership;
use meta::state::WorkspaceRecord;
use std::ops::Deref;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The leadership of one workspace, and what the rule evaluator and Alertmanager keep in memory while it lasts.
#[derive(Debug)]
pub struct Leader {
    leadership: Leadership<WorkspaceState>,
    evaluator: evaluator::Volatile,
    alertmanager: alertmanager::Volatile,
    /// Set if it acts without the control group.
    copy: Option<Arc<StateCopy>>,
    pub(crate) settlement: Settlement,
}

impl Leader {
    /// Leads a copy of the state of a workspace.
    pub(crate) fn of_copy(workspace: &WorkspaceRecord, copy: Arc<StateCopy>) -> Self {
        let leadership = Leadership::new(workspace, Arc::<StateCopy>::clone(&copy), CancellationToken::new());
        Self { copy: Some(copy), ..leadership.into() }
    }

    /// The copy that takes its commands, if the control group does not.
    pub(crate) fn copy(&self) -> Option<&StateCopy> {
        self.copy.as_deref()
    }

    /// False for a copy whose group has a leader again.
    pub(crate) fn may_notify(&self) -> bool {
        !self.copy().is_some_and(StateCopy::is_silent)
    }

    /// Sets a gauge of the workspace. A copy leaves those to the leader of the group, which can be on the same node.
    pub(crate) fn set_gauge<T>(&self, set: fn(&str, T), value: T) {
        if self.copy.is_none() {
            set(self.workspace(), value);
        }
    }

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
        let (evaluator, alertmanager, settlement) = Default::default();
        Self { leadership, evaluator, alertmanager, copy: None, settlement }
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

/// Runs `work` until the leadership ends.
pub(crate) fn spawn(node: &RulesHandle, name: &'static str, leader: &Leader, work: impl Future<Output = ()> + Send + 'static) {
    // Without a box, the task would have room for `work` three times.
    let (ended, work) = (leader.ended().clone(), Box::pin(work));
    leader.spawn(node.local.tasks(), name, async move {
        ended.run_until_cancelled(work).await;
    });
}
