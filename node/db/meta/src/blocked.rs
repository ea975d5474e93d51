//! Queries that an operator has blocked in a workspace. They are no part of its quotas, which the workspace's owner can change.

use super::MetaResponse;
use super::state::MetaState;
use model::regex::{Regex, RegexError};
use serde::{Deserialize, Serialize};

/// Blocked queries of one workspace.
const RULES_MAX: usize = 100;
/// Bytes of the patterns and reasons of one workspace together.
const TEXT_BYTES_MAX: usize = 32 << 10;
/// Bytes of one compiled expression.
const PROGRAM_BYTES_MAX: usize = 512 << 10;

/// One entry, with the fields of Mimir's `blocked_queries`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockedQuery {
    /// A query, or a regular expression for the whole text of a query.
    pub pattern: String,
    /// Whether the pattern is a regular expression.
    #[serde(default)]
    pub regex: bool,
    /// What the error message tells the client. May be empty.
    #[serde(default)]
    pub reason: String,
}

/// Why a list of blocked queries is invalid.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BlockedQueryError {
    /// The list is too long.
    #[error("a workspace can have at most {RULES_MAX} blocked queries, with {TEXT_BYTES_MAX} bytes of patterns and reasons")]
    TooLarge,
    /// A pattern is empty.
    #[error("blocked_queries[{index}]: the pattern is empty")]
    Empty {
        /// Its position.
        index: usize,
    },
    /// A regular expression does not compile.
    #[error("blocked_queries[{index}]: {error}")]
    Regex {
        /// Its position.
        index: usize,
        /// The cause.
        error: RegexError,
    },
}

impl BlockedQuery {
    /// Compiles the pattern as a regular expression.
    ///
    /// # Errors
    /// It is invalid or too large.
    pub fn compile(&self) -> Result<Regex, RegexError> {
        Regex::anchored_within(&self.pattern, PROGRAM_BYTES_MAX)
    }
}

/// Checks a list before it is proposed.
///
/// # Errors
/// The first problem.
pub fn validate(rules: &[BlockedQuery]) -> Result<(), BlockedQueryError> {
    if rules.len() > RULES_MAX || rules.iter().map(|rule| rule.pattern.len() + rule.reason.len()).sum::<usize>() > TEXT_BYTES_MAX {
        return Err(BlockedQueryError::TooLarge);
    }
    for (index, rule) in rules.iter().enumerate() {
        if rule.pattern.trim().is_empty() {
            return Err(BlockedQueryError::Empty { index });
        }
        if rule.regex {
            rule.compile().map_err(|error| BlockedQueryError::Regex { index, error })?;
        }
    }
    Ok(())
}

impl MetaState {
    pub(super) fn set_blocked_queries(&mut self, id: String, queries: Vec<BlockedQuery>) -> MetaResponse {
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        if workspace.blocked_queries != queries {
            workspace.blocked_queries = queries;
            self.revision += 1;
        }
        MetaResponse::Workspace { workspace: Box::new(workspace.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{decode, encode};
    use crate::{MetaCommand, testing};

    fn rule(pattern: &str, regex: bool) -> BlockedQuery {
        BlockedQuery { pattern: pattern.to_owned(), regex, reason: String::new() }
    }

    #[test]
    fn the_command_has_golden_bytes_and_an_empty_list_is_not_stored() {
        let mut state = testing::founded(&[""]);
        testing::workspace(&mut state, "w", 1);
        let block = MetaCommand::SetBlockedQueries { id: "w".into(), queries: vec![rule("up", false)] };
        let golden =
            b"\x02{\"kind\":\"set_blocked_queries\",\"id\":\"w\",\"queries\":[{\"pattern\":\"up\",\"regex\":false,\"reason\":\"\"}]}";
        assert_eq!(encode(&block).as_ref(), golden);
        state.apply(decode(golden).unwrap());
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap().workspaces["w"].blocked_queries, [rule("up", false)]);
        state.apply(MetaCommand::SetBlockedQueries { id: "w".into(), queries: Vec::new() });
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("blocked_queries"));
    }

    #[test]
    fn an_invalid_list_is_rejected_with_the_position_of_the_problem() {
        let problem = |rules: &[BlockedQuery]| validate(rules).unwrap_err().to_string();
        assert!(validate(&[rule("(", false), rule(".*", true)]).is_ok());
        assert!(problem(&[rule("up", false), rule("(", true)]).starts_with("blocked_queries[1]: "));
        assert_eq!(problem(&[rule(" ", false)]), "blocked_queries[0]: the pattern is empty");
        assert!(problem(&vec![rule("up", false); RULES_MAX + 1]).contains("at most 100"));
        assert!(problem(&[rule(&"a".repeat(TEXT_BYTES_MAX + 1), false)]).contains("32768 bytes"));
    }
}
