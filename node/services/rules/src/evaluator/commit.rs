//! Commits the result of a slot, in several entries if it is large.

use super::state::{Command, Commit, Edit, Outcome};
use crate::group::Leader;
use crate::metrics;
use base::task;
use db_client::CallError;
use std::time::Duration;

/// The encoded size at which a part is closed. With its last edit it stays below the 4 MiB of an entry.
const PART_BYTES_TARGET: usize = 512 << 10;
/// Up to this many edits are measured on the calling thread.
const INLINE_EDITS_MAX: usize = 100;
const PAUSE: Duration = Duration::from_millis(100);

/// Stages the edits that do not fit, and then commits all of them at once. Waits for as long as the control group is unavailable.
/// Returns false if the commit was ignored, which includes the repetition of one that was applied.
///
/// # Errors
/// An entry is too large or malformed; nothing has changed then.
pub(super) async fn commit(leader: &Leader, mut commit: Commit) -> Result<bool, CallError> {
    let edits = std::mem::take(&mut commit.edits);
    let mut parts = if edits.len() <= INLINE_EDITS_MAX {
        split(edits)
    } else {
        task::blocking(move || split(edits)).await.map_err(CallError::malformed)?
    };
    commit.edits = parts.pop().unwrap_or_default();
    commit.staged = parts.len();
    for (index, edits) in parts.into_iter().enumerate() {
        propose(leader, Command::Stage { group: commit.group.clone(), index, edits }).await?;
    }
    Ok(outcome_of(leader, Command::Commit(commit)).await? != Outcome::Ignored)
}

/// Proposes a command until it has been applied.
pub(super) async fn propose(leader: &Leader, command: Command) -> Result<(), CallError> {
    outcome_of(leader, command).await.map(drop)
}

async fn outcome_of(leader: &Leader, command: Command) -> Result<Outcome, CallError> {
    loop {
        match leader.propose_evaluator(command.clone()).await {
            Ok(Outcome::Applied { dropped }) if dropped > 0 => {
                tracing::warn!(workspace = leader.workspace(), dropped, "alerts of rules exceed the limit of the workspace");
                metrics::count_dropped_alerts(leader.workspace(), dropped as u64);
                return Ok(Outcome::Applied { dropped });
            }
            Ok(outcome) => return Ok(outcome),
            Err(CallError::Unavailable { .. }) => tokio::time::sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}

fn split(edits: Vec<Edit>) -> Vec<Vec<Edit>> {
    let (mut parts, mut part, mut encoded) = (Vec::new(), Vec::new(), Vec::new());
    for edit in edits {
        if encoded.len() >= PART_BYTES_TARGET {
            parts.push(std::mem::take(&mut part));
            encoded.clear();
        }
        // An edit that cannot be encoded fails its proposal.
        let _ = serde_json::to_writer(&mut encoded, &edit);
        part.push(edit);
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_measured_as_they_are_encoded() {
        let edit = |rule| Edit::Link { rule, generator_url: "\u{1}".repeat(10_000) };
        let parts = split((0..100).map(edit).collect());
        assert_eq!(parts.iter().map(Vec::len).sum::<usize>(), 100);
        assert!(parts.len() > 10 && parts.iter().all(|part| serde_json::to_vec(part).unwrap().len() < 2 * PART_BYTES_TARGET));
        assert_eq!(split(Vec::new()).len(), 1);
    }
}
