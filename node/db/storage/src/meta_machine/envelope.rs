//! Compresses and encrypts the document of the meta group's checkpoint: the state, the audit log and the usage.
//!
//! | First byte | Written | The rest |
//! |---|---|---|
//! | 2 | Below feature level 13, without encryption | JSON |
//! | 3 | Below feature level 13, with encryption | The length of form 2 as a little-endian u32 and its LZ4 block, sealed |
//! | 4 | Without encryption | An LZ4 frame of form 2 |
//! | 5 | With encryption | The same, sealed |
//!
//! The rest of forms 3 to 5 is in base64, because a page that begins with a zero byte starts a content. The cluster key seals it. A frame is
//! written and read as a stream, so the JSON of a full audit log is never in memory.

use crate::keys::NO_WORKSPACE;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lz4_flex::frame::{FrameDecoder, FrameEncoder};
use meta::command::Checkpoint;
use meta::{LEVEL_COMPRESSED_STATE, LEVEL_ENCRYPTED_STATE};
use model::seal::{Seal, SealClass, SealContext};
use model::{ShardId, WorkspaceId};
use std::io::{self, Cursor, Read};

/// These follow the version of a plain document, so that an older binary reports an unknown format.
const SEALED_BLOCK: u8 = 3;
const FRAME: u8 = 4;
const SEALED_FRAME: u8 = 5;

/// An encrypted document does not open. The checksums of its pages have passed, so the node has another key file than its writer.
#[derive(Debug, thiserror::Error)]
#[error("the cluster's metadata is encrypted, and this node's key file does not open it: give all nodes the same key file")]
pub(super) struct WrongKey;

fn context(owner: &WorkspaceId) -> SealContext<'_> {
    SealContext { column_family: "state", shard: ShardId::META, key: &[], class: SealClass::Workspace(owner) }
}

/// Returns the document of a checkpoint, in the newest form that its feature level allows.
pub(super) fn encode(seal: &Seal, checkpoint: &Checkpoint) -> io::Result<Vec<u8>> {
    let level = checkpoint.0.level;
    let is_encrypted = seal.encrypts() && level >= LEVEL_ENCRYPTED_STATE;
    let (version, mut body) = if level >= LEVEL_COMPRESSED_STATE {
        let mut frame = FrameEncoder::new(Vec::new());
        checkpoint.write(&mut frame)?;
        (if is_encrypted { SEALED_FRAME } else { FRAME }, frame.finish()?)
    } else {
        let mut plain = Vec::new();
        checkpoint.write(&mut plain)?;
        if !is_encrypted {
            return Ok(plain);
        }
        (SEALED_BLOCK, lz4_flex::block::compress_prepend_size(&plain))
    };
    if is_encrypted {
        let compressed = std::mem::take(&mut body);
        seal.seal(context(&WorkspaceId::new(NO_WORKSPACE)), &compressed, &mut body).map_err(io::Error::other)?;
    }
    let mut document = String::from(char::from(version));
    STANDARD.encode_string(body, &mut document);
    Ok(document.into_bytes())
}

/// Returns a reader of the plain form of a document.
pub(super) fn open(seal: &Seal, stored: Vec<u8>) -> Result<Box<dyn Read>, WrongKey> {
    let Some((&version @ SEALED_BLOCK..=SEALED_FRAME, text)) = stored.split_first() else { return Ok(Box::new(Cursor::new(stored))) };
    let mut body = STANDARD.decode(text).map_err(|_| WrongKey)?;
    if version != FRAME {
        body = seal.open(context(&WorkspaceId::new(NO_WORKSPACE)), &body).map_err(|_| WrongKey)?.into_owned();
    }
    if version == SEALED_BLOCK {
        return Ok(Box::new(Cursor::new(lz4_flex::block::decompress_size_prepended(&body).map_err(|_| WrongKey)?)));
    }
    Ok(Box::new(FrameDecoder::new(Cursor::new(body))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::NodeKeys;
    use meta::audit::AuditLog;
    use meta::usage::UsageLog;
    use model::StoreId;

    fn seal_of(key: &str, store: u64) -> Seal {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        std::fs::write(&file, key.repeat(32)).unwrap();
        NodeKeys::open(dir.path(), Some(&file), StoreId(store)).unwrap().seal
    }

    #[test]
    fn c11_a_document_opens_on_every_node_with_the_key_file_and_on_no_other() {
        let (writer, reader, plain) = (seal_of("5a", 1), seal_of("5a", 2), Seal::identity());
        for (level, seal, version) in [(12, &plain, 2), (12, &writer, 3), (13, &plain, 4), (13, &writer, 5)] {
            let state = meta::MetaState { level, ..meta::testing::founded(&[""]) };
            let stored = encode(seal, &Checkpoint(state.clone(), AuditLog::default(), UsageLog::default())).unwrap();
            assert!(stored[0] == version && !stored.contains(&0));
            assert_eq!(Checkpoint::read(&mut open(&reader, stored.clone()).unwrap()).unwrap().0, state);
            for other in [&seal_of("a5", 1), &plain] {
                assert_eq!(open(other, stored.clone()).is_err(), seal.encrypts());
            }
        }
    }
}
