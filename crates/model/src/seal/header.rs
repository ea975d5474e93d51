//! What stands in front of a sealed value's ciphertext.
//!
//! ```text
//! version u8 (1)              | store varint | boot u64le | counter varint    by a boot's key, or a workspace's first data key
//! version u8 (2) | key varint | store varint | boot u64le | counter varint    by a later data key of the workspace
//! ```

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
            put_varint(out, self.key);
        }
        put_varint(out, self.store);
        out.extend_from_slice(&self.boot.to_le_bytes());
        put_varint(out, self.counter);
    }

    /// Reads it off a value of one of the two encrypted versions, with the number of bytes it takes.
    pub(super) fn read(sealed: &[u8]) -> Option<(Self, usize)> {
        let (&version, rest) = sealed.split_first()?;
        let (key, rest) = if version == LATER_KEY { take_varint(rest)? } else { (0, rest) };
        let (store, rest) = take_varint(rest)?;
        let (boot, rest) = rest.split_first_chunk::<8>()?;
        let (counter, rest) = take_varint(rest)?;
        Some((Self { key, store, boot: u64::from_le_bytes(*boot), counter }, sealed.len() - rest.len()))
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push((value & 0x7f) as u8);
}

fn take_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0_u64;
    for (at, byte) in bytes.iter().take(10).enumerate() {
        let part = u64::from(byte & 0x7f);
        let shifted = part << (7 * at);
        if shifted >> (7 * at) != part {
            return None;
        }
        value |= shifted;
        if byte & 0x80 == 0 {
            return Some((value, bytes.get(at + 1..)?));
        }
    }
    None
}
