//! Keys that a node takes after a start, before its meta state is confirmed.
//!
//! A node does not wait for the meta group, so it may open keys with a wrapping that was replaced while it was down, or just before it
//! was killed. It must not keep them, because the external key that replaced the wrapping may be disabled.

use meta::MetaState;
use model::WorkspaceId;
use std::collections::BTreeMap;

/// The external key of each workspace in the last unconfirmed state, or `None` for the key file.
#[derive(Debug, Default)]
pub(crate) struct EarlyKeys(BTreeMap<String, Option<String>>);

impl EarlyKeys {
    /// Takes the next state, and returns the workspaces that have moved to another external key.
    pub(crate) fn outdated(&mut self, meta: &MetaState) -> Vec<WorkspaceId> {
        let current = meta.workspaces.values().map(|record| (record.id.clone(), record.service.kms_key_arn.clone())).collect();
        let before = std::mem::replace(&mut self.0, current);
        let moved = self.0.iter().filter(|(id, arn)| arn.is_some() && before.get(*id).is_some_and(|known| known != *arn));
        moved.map(|(id, _)| WorkspaceId::new(id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c11_only_a_move_to_another_external_key_outdates_a_key() {
        let (mut meta, mut keys) = (meta::testing::founded(&[""]), EarlyKeys::default());
        meta::testing::workspace(&mut meta, "w", 1);
        for (arn, outdated) in [(Some("a"), 0), (Some("a"), 0), (Some("b"), 1), (None, 0), (Some("a"), 1)] {
            meta.workspaces.get_mut("w").unwrap().service.kms_key_arn = arn.map(str::to_owned);
            assert_eq!(keys.outdated(&meta).len(), outdated, "{arn:?}");
        }
    }
}
