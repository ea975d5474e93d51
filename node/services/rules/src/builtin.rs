//! Keeps the built-in alert rules in the namespace `flotilla` of the workspace `system`.
//!
//! A tag of the workspace holds the digest of the file that was installed last. A namespace with another digest has been edited, and a
//! tag without a namespace means that a user has deleted it. Both are left alone. The namespace changes before the tag, and each step
//! follows from the current state, so a new leader completes what its predecessor began.

pub mod fallback;

use crate::RulesHandle;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use db_client::MetaError;
use futures::future::BoxFuture;
use meta::backup::Task;
use meta::built_in_alerts::{TAG, digest, is_unchanged};
use meta::content::BUILT_IN_NAMESPACE as NAMESPACE;
use meta::service::{DefinitionVersion, ServiceCommand};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::WorkspaceId;
use std::sync::Arc;
use std::time::Duration;

const RULE_FILE: &str = include_str!("../../../../deploy/helm/flotilla/files/alerts.yml");
/// How often a node checks whether it leads, while a step is due.
const RETRY: Duration = Duration::from_secs(1);
const RETRY_AFTER_REFUSAL: Duration = Duration::from_secs(60);

/// Installs, updates or removes the rules while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let config = &node.local.config().self_metrics;
        let wanted = (config.has_alerts && config.interval.is_some()).then(|| STANDARD.encode(RULE_FILE));
        let mut changes = node.metadata.view().watch();
        loop {
            if next_step(&changes.newest(), wanted.as_deref()).is_none() {
                if !changes.changed().await {
                    return;
                }
            } else if !node.metadata.is_leader() {
                tokio::time::sleep(RETRY).await;
            } else {
                let pause = take_step(&node, wanted.as_deref()).await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "cannot update the built-in alert rules");
                    RETRY
                });
                tokio::time::sleep(pause).await;
            }
        }
    })
}

/// Returns how long to wait before the next step.
async fn take_step(node: &RulesHandle, wanted: Option<&str>) -> Result<Duration, MetaError> {
    // An outdated view could take a deleted namespace for one that was never installed.
    let meta = node.metadata.newest().await?;
    let (Some(command), Ok(now_ms)) = (next_step(&meta, wanted), node.metadata.time().now()) else { return Ok(RETRY) };
    let command = MetaCommand::Serve { id: WorkspaceId::SYSTEM.to_owned(), command, token: None, now_ms };
    if let MetaResponse::Full { reason, .. } = node.metadata.propose(command).await? {
        tracing::warn!(reason, "cannot store the built-in alert rules");
        return Ok(RETRY_AFTER_REFUSAL);
    }
    Ok(Duration::ZERO)
}

/// Returns the next change towards `wanted`, which is the rule file in base64, or none if the rules are turned off.
fn next_step(meta: &MetaState, wanted: Option<&str>) -> Option<ServiceCommand> {
    // A restore replaces the tags and the namespaces in separate steps.
    let is_restoring = meta.backup.running().is_some_and(|job| matches!(job.task, Task::Restore(_)));
    let system = meta.workspaces.get(WorkspaceId::SYSTEM).filter(|_| !is_restoring)?;
    let (stored, recorded) = (system.service.rules.get(NAMESPACE), system.tags.get(TAG));
    let swap = || ServiceCommand::SwapNamespace {
        name: NAMESPACE.to_owned(),
        expected: stored.map(DefinitionVersion::from),
        data: wanted.map(str::to_owned),
    };
    let record = |file: &str| ServiceCommand::Tag { namespace: None, tags: [(TAG.to_owned(), digest(file))].into() };
    match (wanted, stored) {
        (Some(_), None) => recorded.is_none().then(swap),
        (Some(file), Some(stored)) if stored.data.inline() == Some(file) => (recorded != Some(&digest(file))).then(|| record(file)),
        _ if is_unchanged(system) => Some(swap()),
        // The tag keeps a user's own namespace of this name from being replaced once it is deleted.
        (Some(file), Some(_)) => recorded.is_none().then(|| record(file)),
        (None, _) => recorded.map(|_| ServiceCommand::Untag { namespace: None, keys: vec![TAG.to_owned()] }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::built_in_alerts::has_user_rules;
    use meta::testing;

    fn cluster() -> MetaState {
        let mut meta = testing::founded(&["", "", ""]);
        meta.level = meta::LEVEL;
        testing::workspace(&mut meta, WorkspaceId::SYSTEM, 1);
        meta
    }

    fn serve(meta: &mut MetaState, command: ServiceCommand) {
        let response = meta.apply(MetaCommand::Serve { id: WorkspaceId::SYSTEM.into(), command, token: None, now_ms: 1 });
        assert!(matches!(response, MetaResponse::Workspace { .. }), "{response:?}");
    }

    fn edit(meta: &mut MetaState, data: Option<&str>) {
        let expected = meta.workspaces[WorkspaceId::SYSTEM].service.rules.get(NAMESPACE).map(DefinitionVersion::from);
        serve(meta, ServiceCommand::SwapNamespace { name: NAMESPACE.into(), expected, data: data.map(str::to_owned) });
    }

    /// Takes all steps that are due, and returns the content of the namespace.
    fn settle<'a>(meta: &'a mut MetaState, wanted: Option<&str>) -> Option<&'a str> {
        for _ in 0..2 {
            next_step(meta, wanted).into_iter().for_each(|command| serve(meta, command));
        }
        assert_eq!(next_step(meta, wanted), None);
        meta.workspaces[WorkspaceId::SYSTEM].service.rules.get(NAMESPACE).and_then(|stored| stored.data.inline())
    }

    #[test]
    fn unchanged_rules_follow_the_binary_and_the_setting() {
        let mut meta = cluster();
        for wanted in [Some("v1"), Some("v2"), Some("v1"), None, Some("v2")] {
            assert_eq!(settle(&mut meta, wanted), wanted);
            assert!(!has_user_rules(&meta.workspaces[WorkspaceId::SYSTEM]));
        }
    }

    #[test]
    fn edited_rules_are_never_replaced_or_removed() {
        for is_installed_first in [true, false] {
            let mut meta = cluster();
            settle(&mut meta, Some("v1").filter(|_| is_installed_first));
            edit(&mut meta, Some("mine"));
            for wanted in [Some("v1"), Some("v2"), None, Some("v2")] {
                assert_eq!(settle(&mut meta, wanted), Some("mine"));
                assert!(has_user_rules(&meta.workspaces[WorkspaceId::SYSTEM]));
            }
            edit(&mut meta, None);
            assert_eq!(settle(&mut meta, Some("v3")), None);
        }
    }

    #[test]
    fn deleted_rules_return_only_when_the_tag_is_removed() {
        let mut meta = cluster();
        settle(&mut meta, Some("v1"));
        edit(&mut meta, None);
        assert_eq!(settle(&mut meta, Some("v2")), None);
        serve(&mut meta, ServiceCommand::Untag { namespace: None, keys: vec![TAG.into()] });
        assert_eq!(settle(&mut meta, Some("v2")), Some("v2"));
    }

    #[test]
    fn a_copy_that_a_user_loads_stays_while_the_setting_is_off() {
        let mut meta = cluster();
        edit(&mut meta, Some("v1"));
        assert_eq!(settle(&mut meta, None), Some("v1"));
    }
}
