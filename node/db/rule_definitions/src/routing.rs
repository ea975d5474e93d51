//! Where the alerts of a workspace go.
//!
//! While `system` has no routes, its alerts go where the operator has those of `default` sent. They describe all workspaces, so a document
//! that a tenant has stored there does not get them.

use crate::RuleDefinitions;
use crate::destination::Alertmanager;
use crate::settings::{self, Settings};
use base::compute::ComputeError;
use base::reach::Reach;
use db_client::Workspace;
use db_client::authors::{is_of_operator, reach};
use meta::egress::Outbound;
use meta::service::Definition;
use meta::state::WorkspaceRecord;
use model::WorkspaceId;
use std::sync::Arc;

/// Whose Alertmanager definition routes the alerts of a workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefinitionOwner {
    /// The workspace that stores it.
    pub workspace: String,
    /// What its receivers may reach.
    pub reach: Reach,
}

/// The external Alertmanagers of a workspace.
#[derive(Debug, Default)]
pub struct External {
    /// Those of `settings`, and those of the operator's file on this node.
    pub alertmanagers: Vec<Arc<Alertmanager>>,
    /// The rule settings that apply to its alerts.
    pub settings: Arc<Settings>,
    /// What the Alertmanagers of `settings` may reach.
    pub reach: Reach,
}

impl RuleDefinitions {
    /// Returns the definition that routes the alerts of a workspace.
    ///
    /// # Errors
    /// The query threads are overloaded.
    pub async fn alertmanager_definition(&self, own: &WorkspaceRecord) -> Result<(Option<Definition>, DefinitionOwner), ComputeError> {
        let inherited = if self.inherits(own).await? { self.default_of_operator(Outbound::Alertmanager) } else { None };
        let WorkspaceRecord { id, service, .. } = inherited.as_ref().map_or(own, |default| &default.record);
        let owner = DefinitionOwner { workspace: id.clone(), reach: reach(self.local.config(), service, Outbound::Alertmanager) };
        Ok((service.alert_manager.clone(), owner))
    }

    /// Returns the external Alertmanagers that get the alerts of a workspace.
    ///
    /// # Errors
    /// The query threads are overloaded.
    pub async fn external_alertmanagers(&self, own: &WorkspaceRecord) -> Result<External, ComputeError> {
        let (config, inherits) = (self.local.config(), self.inherits(own).await?);
        let inherited = if inherits { self.default_of_operator(Outbound::RuleSettings) } else { None };
        let record = inherited.as_ref().map_or(own, |default| &default.record);
        let settings = settings::of_record(self, record).await?;
        let mut alertmanagers = settings.alertmanagers.clone();
        if inherits || own.id == config.scrape.workspace {
            alertmanagers.extend_from_slice(&self.operator_alertmanagers.borrow());
        }
        Ok(External { alertmanagers, settings, reach: reach(config, &record.service, Outbound::RuleSettings) })
    }

    /// Whether a workspace is `system`, and has no routes.
    async fn inherits(&self, own: &WorkspaceRecord) -> Result<bool, ComputeError> {
        Ok(own.id == WorkspaceId::SYSTEM
            && own.service.alert_manager.is_none()
            && (own.service.rule_settings.is_none() || settings::of_record(self, own).await?.alertmanagers.is_empty()))
    }

    fn default_of_operator(&self, document: Outbound) -> Option<Arc<Workspace>> {
        self.metadata
            .view()
            .workspace(WorkspaceId::DEFAULT)
            .filter(|one| is_of_operator(self.local.config(), &one.record.service, document))
    }
}
