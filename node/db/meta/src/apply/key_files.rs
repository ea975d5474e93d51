//! Applies the commands that rotate the key file.

use crate::key_files::{FORMER_KEYS_MAX, KeyReport, Resealed};
use crate::{MetaResponse, MetaState};
use auth::directory::SealedSecret;
use std::collections::{BTreeMap, BTreeSet};

impl MetaState {
    /// Stores a report, and switches to the next key if there is one.
    pub(super) fn report_keys(&mut self, store_id: u64, report: KeyReport) -> MetaResponse {
        if !self.stores.contains_key(&store_id) {
            return MetaResponse::NotFound { id: store_id.to_string() };
        }
        let before = self.key_files.clone();
        let stores = &self.stores;
        self.key_files.stores.retain(|store, _| stores.contains_key(store));
        self.key_files.stores.insert(store_id, report);
        if let Some(next) = self.next_key().cloned() {
            self.switch_key(next);
        }
        if self.key_files != before {
            self.revision += 1;
        }
        MetaResponse::Done
    }

    fn switch_key(&mut self, next: String) {
        let replaced: BTreeSet<String> = match self.key_files.current.take() {
            Some(current) => BTreeSet::from([current]),
            None => self.key_reports().flat_map(|report| &report.needs).filter(|id| **id != next).cloned().collect(),
        };
        let former = &mut self.key_files.former;
        former.extend(replaced);
        // The first stays, because backups that name no key need it.
        while former.len() > FORMER_KEYS_MAX {
            former.remove(1);
        }
        self.key_files.current = Some(next);
    }

    /// A restore may have added something that any key wraps. Each store corrects its report when it has examined the state.
    pub(super) fn assume_all_keys_needed(&mut self) {
        for report in self.key_files.stores.values_mut() {
            report.needs.extend(report.keys.iter().cloned());
        }
    }

    /// Replaces the secrets that are still as they were read.
    pub(super) fn reseal_secrets(&mut self, secrets: &[Resealed]) -> MetaResponse {
        let replacements: BTreeMap<&[u8], &SealedSecret> = secrets.iter().map(|secret| (secret.old.as_bytes(), &secret.new)).collect();
        let directory = &mut *self.directory;
        let of_access_keys = directory.keys.values_mut().map(|key| &mut key.sealed);
        let restored = self.backup.restored_sessions.iter_mut().flat_map(|restored| restored.keys.values_mut());
        for sealed in of_access_keys.chain(directory.session_keys.values_mut()).chain(restored) {
            if let Some(new) = replacements.get(sealed.as_bytes()) {
                *sealed = (*new).clone();
            }
        }
        self.revision += 1;
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::backup::StoredBackup;
    use crate::command::{decode, encode};
    use crate::keys::KeyCommand;
    use crate::testing;

    fn ids(letters: &str) -> impl Iterator<Item = String> {
        letters.chars().map(String::from)
    }

    fn report(state: &mut MetaState, store_id: u64, keys: &str, needs: &str) {
        let report = KeyReport { keys: ids(keys).collect(), needs: ids(needs).collect() };
        let command = MetaCommand::Keys { command: KeyCommand::Report { store_id, report } };
        assert_eq!(state.apply(decode(&encode(&command)).unwrap()), MetaResponse::Done);
    }

    /// Two stores report each sequence of four key files.
    #[test]
    fn c11_the_cluster_switches_exactly_to_a_new_key_that_every_store_has_last() {
        let files = ["a", "ab", "ba", "abc"];
        for case in 0..8usize.pow(4) {
            let mut state = testing::founded(&["", ""]);
            report(&mut state, 1, "a", "a");
            report(&mut state, 2, "a", "a");
            let mut last_keys = ['a'; 2];
            let mut used = vec!['a'];
            for choice in (0..4).map(|step| (case >> (3 * step)) & 7) {
                let file = files[choice / 2];
                report(&mut state, choice as u64 % 2 + 1, file, "a");
                last_keys[choice % 2] = file.chars().next_back().unwrap();
                if last_keys[0] == last_keys[1] && !used.contains(&last_keys[0]) {
                    used.push(last_keys[0]);
                }
                let known: String = state.key_files.former.iter().chain(&state.key_files.current).cloned().collect();
                assert_eq!(known, String::from_iter(&used), "{case}");
            }
        }
    }

    #[test]
    fn c11_a_key_is_required_until_no_store_needs_it_and_backups_without_ids_need_the_first() {
        let mut state = testing::founded(&["", ""]);
        report(&mut state, 1, "ab", "a");
        assert_eq!(state.key_files.current, None, "a store has not reported");
        report(&mut state, 2, "ab", "a");
        report(&mut state, 1, "ab", "b");
        assert_eq!(state.required_keys(), ids("ab").collect());
        report(&mut state, 2, "ab", "b");
        assert_eq!(state.required_keys(), ids("b").collect());
        for letters in ["", "ab", "b"] {
            state
                .backup
                .catalog
                .backups
                .insert(letters.to_owned(), StoredBackup { key_ids: ids(letters).collect(), ..StoredBackup::default() });
        }
        assert_eq!(["a", "b", "c"].map(|id| state.backups_needing(id)), [2, 2, 0]);
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    }

    #[test]
    fn c11_a_secret_that_has_changed_meanwhile_is_not_replaced() {
        let secret = |byte: u8| SealedSecret::new(vec![byte]);
        let mut state = testing::founded(&[""]);
        state.directory.session_keys = BTreeMap::from([(1, secret(1)), (2, secret(2))]);
        let secrets = vec![Resealed { old: secret(1), new: secret(5) }, Resealed { old: secret(3), new: secret(6) }];
        state.apply(decode(&encode(&MetaCommand::Keys { command: KeyCommand::Reseal { secrets } })).unwrap());
        assert_eq!(state.directory.session_keys, BTreeMap::from([(1, secret(5)), (2, secret(2))]));
    }
}
