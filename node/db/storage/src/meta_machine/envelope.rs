//! Encrypts the document of the meta group's checkpoint: the state, the audit log and the usage.
//!
//! An encrypted document is the version byte 3 and then base64, because a page that begins with a zero byte starts a content. The base64
//! holds the document, compressed with LZ4 behind its length as a little-endian u32, and sealed with the cluster key.

use crate::keys::NO_WORKSPACE;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use model::seal::{Seal, SealClass, SealContext, SealError};
use model::{ShardId, WorkspaceId};

/// It follows the version of an unencrypted document, so that an older binary reports an unknown format.
const VERSION: u8 = 3;

/// An encrypted document does not open. The checksums of its pages have passed, so the node has another key file than its writer.
#[derive(Debug, thiserror::Error)]
#[error("the cluster's metadata is encrypted, and this node's key file does not open it: give all nodes the same key file")]
pub(super) struct WrongKey;

fn context(owner: &WorkspaceId) -> SealContext<'_> {
    SealContext { column_family: "state", shard: ShardId::META, key: &[], class: SealClass::Workspace(owner) }
}

/// Encrypts a document.
pub(super) fn seal(seal: &Seal, document: &[u8]) -> Result<Bytes, SealError> {
    let mut sealed = Vec::new();
    seal.seal(context(&WorkspaceId::new(NO_WORKSPACE)), &lz4_flex::block::compress_prepend_size(document), &mut sealed)?;
    Ok([&[VERSION][..], STANDARD.encode(sealed).as_bytes()].concat().into())
}

/// Decrypts a document. One that is not encrypted is returned as it is.
pub(super) fn open(seal: &Seal, stored: Vec<u8>) -> Result<Vec<u8>, WrongKey> {
    let Some((&VERSION, text)) = stored.split_first() else { return Ok(stored) };
    let (sealed, owner) = (STANDARD.decode(text).map_err(|_| WrongKey)?, WorkspaceId::new(NO_WORKSPACE));
    let compressed = seal.open(context(&owner), &sealed).map_err(|_| WrongKey)?;
    lz4_flex::block::decompress_size_prepended(&compressed).map_err(|_| WrongKey)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::NodeKeys;
    use model::StoreId;

    fn seal_of(key: &str, store: u64) -> Seal {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        std::fs::write(&file, key.repeat(32)).unwrap();
        NodeKeys::open(dir.path(), Some(&file), StoreId(store)).unwrap().seal
    }

    #[test]
    fn c11_a_document_opens_on_every_node_with_the_key_file_and_on_no_other() {
        let document = b"\x02{\"password\":\"hunter2\"}".to_vec();
        let sealed = seal(&seal_of("5a", 1), &document).unwrap().to_vec();
        assert!(sealed[0] == 3 && !sealed.contains(&0));
        for stored in [&sealed, &document] {
            assert_eq!(open(&seal_of("5a", 2), stored.clone()).unwrap(), document);
        }
        for other in [seal_of("a5", 1), Seal::identity()] {
            assert!(open(&other, sealed.clone()).is_err());
        }
    }
}
