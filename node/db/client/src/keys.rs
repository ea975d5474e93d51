//! Seals the configurations of scrapers with the data keys of their workspace, so that they are erased with those keys.
//!
//! A sealed text is `KEY_NUMBER.HEX`. A workspace keeps its older keys, so a rotation leaves it readable. Without encryption at rest, the
//! text is base64, as that of other definitions.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use model::seal::{DataKey, KeyProvider, Seal};
use rand::RngExt;
use std::error::Error;
use std::fmt::Debug;

/// The data keys of one workspace, by their numbers. There are none if the cluster does not encrypt.
#[derive(Clone, Debug)]
pub struct DocumentKeys(pub Vec<DataKey>);

/// The encryption keys of workspaces.
pub trait WorkspaceKeys: Debug + Send + Sync {
    /// Returns the keys for the documents of a workspace. An external key provider is asked if the workspace has one.
    fn document_keys<'a>(&'a self, workspace: &'a WorkspaceRecord) -> BoxFuture<'a, Result<DocumentKeys, Box<dyn Error + Send + Sync>>>;
    /// Returns what encrypts the local files of a workspace, unless its key is unavailable. Only a node without the key asks a provider.
    fn seal<'a>(&'a self, workspace: &'a WorkspaceRecord) -> BoxFuture<'a, Option<Seal>>;
    /// Makes the wrapped data key of a new workspace, if the cluster encrypts.
    fn new_workspace_key(&self, workspace: &str) -> Option<String>;
}

impl DocumentKeys {
    /// Seals the configuration of the scraper `id` with the newest key.
    #[must_use]
    pub fn seal_scraper(&self, id: &str, bytes: &[u8]) -> String {
        match self.0.last() {
            Some(key) => format!("{}.{}", self.0.len() - 1, KeyProvider::new(key).wrap_bytes(&purpose(id), bytes, rand::rng().random())),
            None => STANDARD.encode(bytes),
        }
    }

    /// Opens it. Returns `None` if it is damaged, or was sealed for another scraper or workspace.
    #[must_use]
    pub fn open_scraper(&self, id: &str, text: &str) -> Option<Vec<u8>> {
        if self.0.is_empty() {
            return STANDARD.decode(text).ok();
        }
        let (number, wrapped) = text.split_once('.')?;
        let key = self.0.get(number.parse::<usize>().ok()?)?;
        Some(KeyProvider::new(key).unwrap_bytes(&purpose(id), wrapped).ok()?.to_vec())
    }
}

fn purpose(id: &str) -> String {
    format!("scraper {id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(bytes: &[u8]) -> DocumentKeys {
        DocumentKeys(bytes.iter().map(|byte| DataKey::new([*byte; 32])).collect())
    }

    #[test]
    fn c11_a_configuration_opens_only_for_its_scraper_and_workspace_also_after_a_rotation() {
        let text = b"\xef\xbb\xbfpassword: secret\r\n\xff";
        let sealed = keys(&[1, 2]).seal_scraper("s", text);
        assert!(sealed.starts_with("1.") && !sealed.contains("736563726574"), "{sealed}");
        assert_eq!(keys(&[1, 2, 3]).open_scraper("s", &sealed).unwrap(), text);
        assert_eq!(keys(&[1, 2]).open_scraper("t", &sealed), None);
        for other in [keys(&[]), keys(&[1]), keys(&[3, 4])] {
            assert_eq!(other.open_scraper("s", &sealed), None);
        }
        assert_eq!(keys(&[]).seal_scraper("s", b"abc"), "YWJj");
        assert_eq!([keys(&[]), keys(&[1])].map(|keys| keys.open_scraper("s", "YWJj")), [Some(b"abc".to_vec()), None]);
    }
}
