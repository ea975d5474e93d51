//! What stands in front of a sealed value's ciphertext.
//!
//! ```text
//! version u8 (1)              | store varint | boot u64le | counter varint    by a boot's key, or a workspace's first data key
//! version u8 (2) | key varint | store varint | boot u64le | counter varint    by a later data key of the workspace
//! ```

use crate::varint;

/// The value follows as it is.
pub(super) const IDENTITY: u8 = 0;
/// AES-256-GCM under the first key.
pub(super) const FIRST_KEY: u8 = 1;
/// AES-256-GCM under a later key, whose number follows.
pub(super) const LATER_KEY: u8 = 2;

/// Tells with what a value was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Number of the data key, from 0.
    pub(super) key: u64,
    pub(super) store: u64,
    pub(super) boot: u64,
    pub(super) counter: u64,
}

impl Header {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        if self.key == 0 {
            out.push(FIRST_KEY);
        } else {
            out.push(LATER_KEY);
            varint::put(out, self.key);
        }
        varint::put(out, self.store);
        out.extend_from_slice(&self.boot.to_le_bytes());
        varint::put(out, self.counter);
    }

    /// Reads it off a value of one of the two encrypted versions, with the number of bytes it takes.
    pub(super) fn read(sealed: &[u8]) -> Option<(Self, usize)> {
        let (&version, mut rest) = sealed.split_first()?;
        let key = if version == LATER_KEY { varint::take_checked(&mut rest).ok()? } else { 0 };
        let store = varint::take_checked(&mut rest).ok()?;
        let (boot, mut rest) = rest.split_first_chunk::<8>()?;
        let counter = varint::take_checked(&mut rest).ok()?;
        Some((Self { key, store, boot: u64::from_le_bytes(*boot), counter }, sealed.len() - rest.len()))
    }
}
