//! Client tokens: a request that is repeated changes nothing more and is answered as the first time.

use crate::state::TokenRecord;
use crate::{MetaResponse, MetaState};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

/// How long a client token is remembered.
pub(super) const TOKEN_MS: i64 = 24 * 3_600_000;
/// Client tokens that are remembered; the oldest go first.
pub(super) const TOKENS_MAX: usize = 4096;

/// Hash of what a request asks for.
pub(super) fn digest(request: &impl Serialize) -> u64 {
    serde_json::to_vec(request).map_or(0, |bytes| xxh3_64(&bytes))
}

impl MetaState {
    /// The answer to a request whose token was used before, if it was: what the workspace is now, or a conflict.
    pub(super) fn answered(&mut self, token: Option<&str>, digest: u64, now_ms: i64) -> Option<MetaResponse> {
        self.forget_old_tokens(now_ms);
        let known = self.tokens.get(token?)?;
        Some(match self.workspaces.get(&known.workspace) {
            Some(workspace) if known.digest == digest => MetaResponse::Workspace { workspace: Box::new(workspace.clone()) },
            None if known.digest == digest => {
                let reason = "the workspace that this client token created has been deleted; use a new token".to_owned();
                MetaResponse::Conflict { id: known.workspace.clone(), reason }
            }
            _ => reused(known),
        })
    }

    /// The same of a deletion, of which nothing is left to show.
    pub(super) fn deleted_by(&mut self, token: &str, digest: u64, now_ms: i64) -> Option<MetaResponse> {
        self.forget_old_tokens(now_ms);
        let known = self.tokens.get(token)?;
        Some(if known.digest == digest { MetaResponse::Done } else { reused(known) })
    }

    pub(super) fn forget_old_tokens(&mut self, now_ms: i64) {
        let now_ms = self.clock.map_or(now_ms, |clock| clock.safe_at(now_ms));
        let before = self.tokens.len();
        self.tokens.retain(|_, known| known.created_ms > now_ms.saturating_sub(TOKEN_MS));
        // Also if the command is then refused: deltas rely on states of one version being equal.
        self.revision += u64::from(self.tokens.len() < before && self.level >= crate::LEVEL_SMALL_STATE);
    }

    pub(super) fn remember(&mut self, token: String, answered: TokenRecord) {
        if self.tokens.len() >= TOKENS_MAX {
            let oldest = self.tokens.iter().min_by_key(|(token, answered)| (answered.created_ms, *token));
            if let Some(oldest) = oldest.map(|(token, _)| token.clone()) {
                self.tokens.remove(&oldest);
            }
        }
        self.tokens.insert(token, answered);
    }
}

pub(super) fn reused(known: &TokenRecord) -> MetaResponse {
    MetaResponse::Conflict { id: known.workspace.clone(), reason: "the client token was used for another request".to_owned() }
}
