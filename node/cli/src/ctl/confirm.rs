//! Shows a person at a terminal what a command would destroy, and asks before it runs. Scripts are never asked.

use super::alertmanager::{AlertmanagerArgs, AlertmanagerCommand};
use super::rules::{RulesArgs, RulesCommand};
use super::versioned::Tag;
use super::versions::{VersionsArgs, VersionsCommand};
use super::{Caller, CtlError, RecoverData, apply, backup, cold, cost, forward, ingest_rules, recover, retention, rules, undo};
use crate::args::{CtlArgs, CtlCommand};
use api_types::cluster::{Node, NodeState};
use api_types::status::Status;
use base::client::escape;
use rustix::process::{getpgrp, getpid};
use std::io::{self, BufRead, IsTerminal, Read, Write};

const ANSWER_BYTES_MAX: u64 = 256;

/// Returns once the command may run. If it replaces a list of rules, the result is the tag that the list had before the question.
pub(super) fn confirm(args: &CtlArgs, recover_data: RecoverData) -> Result<Tag, CtlError> {
    if args.yes || args.json || !is_typed_at_a_terminal() {
        return Ok(None);
    }
    let tag = replaced_tag(args);
    let loss = match loss(args, recover_data) {
        Ok(None) => return Ok(tag),
        Ok(Some(loss)) => loss,
        // These commands would fail for the same cause.
        Err(error) if matches!(args.command, CtlCommand::Recover(_) | CtlCommand::Cost(_)) || is_backfill(&args.command) => {
            return Err(error);
        }
        Err(error) => format!("Cannot tell what this command would destroy: {error}"),
    };
    write!(io::stderr().lock(), "{loss}\nContinue? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
    if matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes") { Ok(tag) } else { Err(CtlError::Declined) }
}

fn is_backfill(command: &CtlCommand) -> bool {
    matches!(command, CtlCommand::Rules(RulesArgs { command: RulesCommand::Backfill(_), .. }))
}

/// A caller who may replace rules but not read them gets no tag.
fn replaced_tag(args: &CtlArgs) -> Tag {
    let (workspace, list) = match &args.command {
        CtlCommand::Retention(command) if !command.keep.is_empty() && !command.dry_run => (&command.workspace, "retention-rules"),
        CtlCommand::IngestRules(command) if command.set.is_some() => (&command.workspace, "ingest-rules"),
        _ => return None,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let path = format!("workspaces/{}/{list}", escape(workspace));
    runtime.block_on(async { Caller::new(args)?.get_tagged(&path).await }).ok()?.1
}

/// A script that was started from a terminal passes the terminal on. An interactive shell gives each command a process group of its own,
/// and a script does not.
pub(super) fn is_typed_at_a_terminal() -> bool {
    let is_in_script = getpgrp() != getpid() && std::fs::File::open("/dev/tty").is_ok();
    io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal() && !is_in_script
}

/// Describes what the command would destroy, if anything. Changes nothing.
fn loss(args: &CtlArgs, recover_data: RecoverData) -> Result<Option<String>, CtlError> {
    if let CtlCommand::Recover(command) = &args.command {
        return recover::loss(args, command, recover_data);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let nodes = async || Caller::new(args)?.get::<Vec<Node>>("cluster/nodes").await;
        match &args.command {
            CtlCommand::Retention(command) => retention::loss(&Caller::new(args)?, command).await,
            CtlCommand::IngestRules(command) => ingest_rules::loss(&Caller::new(args)?, command).await,
            CtlCommand::Undo(command) => undo::loss(&Caller::new(args)?, command).await,
            CtlCommand::Versions(VersionsArgs { workspace, command: VersionsCommand::Purge { id } }) => {
                Ok(Some(format!("Version {id} of workspace {workspace} will be removed, and can no longer be reverted to.")))
            }
            CtlCommand::Cost(command) => cost::loss(args, command).await,
            CtlCommand::Apply(command) => apply::loss(args, command).await,
            CtlCommand::Backup(command) => backup::loss(&Caller::new(args)?, command).await,
            CtlCommand::Cold(command) => cold::loss(&Caller::new(args)?, command).await,
            CtlCommand::Forward(command) => Ok(forward::loss(command)),
            CtlCommand::ConfirmTime => Ok(jump_loss(&Caller::new(args)?.get("cluster/status").await?)),
            CtlCommand::ConfirmOriginal => Ok(Some(super::clone::CONFIRMATION_LOSS.to_owned())),
            CtlCommand::Clone { command } => Ok(command.loss()),
            CtlCommand::Drain { node, cancel: false } => Ok(drain_loss(&nodes().await?, node)),
            CtlCommand::Remove { node } => Ok(removal_loss(&nodes().await?, node)),
            CtlCommand::Rules(RulesArgs { workspace, command: RulesCommand::Delete { namespace, group } }) => {
                rules::loss(&Caller::new(args)?, workspace, namespace, group.as_deref()).await
            }
            CtlCommand::Rules(RulesArgs { workspace, command: RulesCommand::Backfill(command) }) if command.replace => {
                rules::backfill::loss(&Caller::new(args)?, workspace, command).await
            }
            CtlCommand::Alertmanager(AlertmanagerArgs { workspace, command: AlertmanagerCommand::Delete }) => {
                Ok(Some(format!("The receivers and routes of workspace {workspace} will be deleted. Its alerts will notify nobody.")))
            }
            _ => Ok(None),
        }
    })
}

fn jump_loss(status: &Status) -> Option<String> {
    let warning = status.warnings.iter().find(|warning| warning.contains("confirm-time"))?;
    Some(format!("WARNING: {warning}\nIf you confirm the new time, all samples and backups that have expired by it will be deleted."))
}

fn is_named(node: &Node, name: &str) -> bool {
    node.name == name || name.parse::<u64>().is_ok_and(|id| node.id == id)
}

fn drain_loss(nodes: &[Node], name: &str) -> Option<String> {
    let node = nodes.iter().find(|node| is_named(node, name))?;
    let left = nodes.iter().filter(|other| other.state == NodeState::Up && !is_named(other, name)).count();
    (left < 3 && node.replicas != 0).then(|| {
        format!(
            "Without {}, the cluster has {left} running node(s). It will then have fewer than three copies of its data, and will not survive \
             the failure of a node. To avoid this, add a node first.",
            node.name
        )
    })
}

/// The cluster itself refuses to remove a node that holds replicas.
fn removal_loss(nodes: &[Node], name: &str) -> Option<String> {
    let node = nodes.iter().find(|node| is_named(node, name) && node.replicas == 0)?;
    Some(format!("Node {} ({}) will be removed. Its data directory can never rejoin the cluster.", node.id, node.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::answer::tests::node;

    #[test]
    fn a_drain_is_questioned_only_if_fewer_than_three_running_nodes_are_left() {
        let nodes = |states: &[&str]| -> Vec<Node> { (1..).zip(states).map(|(id, state)| node(id, &format!("n{id}"), state, 4)).collect() };
        assert_eq!(drain_loss(&nodes(&["up"; 4]), "n1"), None);
        assert_eq!(drain_loss(&nodes(&["silent", "up", "up", "up"]), "1"), None);
        assert_eq!(drain_loss(&nodes(&["up"; 3]), "typo"), None);
        for states in [&["up"; 3][..], &["up", "up", "up", "silent"], &["up", "up", "up", "draining"]] {
            assert!(drain_loss(&nodes(states), "1").unwrap().starts_with("Without n1, the cluster has 2 running"));
        }
    }
}
