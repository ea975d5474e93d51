//! The envelope around every document and block: a version, optional encryption, and a checksum.
//!
//! ```text
//! plain:     "FLBK" | version u8 = 1 | 0 | payload | checksum
//! encrypted: "FLBK" | version u8 = 1 | 1 | key number u32le | salt 32 B | AES-256-GCM(payload) | tag 16 B | checksum
//! checksum:  SHA-256(name | 0 | all bytes before it)            (the same in every version)
//! ```
//!
//! The key is HKDF-SHA-256 of the data key and the salt. It encrypts one payload, so the nonce is zero. The tag also covers the header
//! and the name.

use crate::error::{Fault, ObjectError, Result};
use model::seal::DataKey;
use rand::RngExt;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::{digest, hkdf};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MAGIC: &[u8; 4] = b"FLBK";
const VERSION: u8 = 1;
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const KEY_INFO: &[u8] = b"flotilla backup";
const ENCRYPTED_HEADER_BYTES: usize = 6 + 4 + 32;

/// Data keys by number. The last one encrypts. Without keys, envelopes are plain.
#[derive(Clone, Debug, Default)]
pub struct Keys(Arc<Vec<DataKey>>, Kind);

#[derive(Clone, Copy, Debug, Default)]
enum Kind {
    #[default]
    Data,
    /// The one key of a single envelope.
    Derived,
}

/// What the key of one envelope is derived from, besides the data keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    /// The number of the data key.
    pub key: u32,
    /// The salt.
    pub salt: [u8; 32],
}

impl KeyRequest {
    /// Reads the header of an envelope. `None` if it is not an encrypted one.
    #[must_use]
    pub fn of(sealed: &[u8]) -> Option<Self> {
        let (number, rest) = sealed.strip_prefix(MAGIC)?.strip_prefix(&[VERSION, ENCRYPTED])?.split_first_chunk::<4>()?;
        Some(Self { key: u32::from_le_bytes(*number), salt: *rest.first_chunk::<32>()? })
    }
}

impl Keys {
    /// Takes the keys in the order of their numbers.
    #[must_use]
    pub fn new(keys: Vec<DataKey>) -> Self {
        Self(Arc::new(keys), Kind::Data)
    }

    /// Takes a key from [`Keys::derive`]. It opens only the envelope that it was derived for.
    #[must_use]
    pub fn of_envelope(key: DataKey) -> Self {
        Self(Arc::new(vec![key]), Kind::Derived)
    }

    /// Returns the key of one envelope, which reveals nothing of the data key. `None` without that data key.
    #[must_use]
    pub fn derive(&self, request: &KeyRequest) -> Option<DataKey> {
        self.0.get(request.key as usize).map(|key| derive(key, &request.salt))
    }

    /// The number of the key that encrypts, or 0 without keys.
    #[must_use]
    pub fn newest(&self) -> u32 {
        self.0.len().saturating_sub(1) as u32
    }

    pub(crate) fn seal(&self, name: &str, payload: Vec<u8>) -> Vec<u8> {
        self.seal_with(name, payload, rand::rng().random())
    }

    pub(super) fn seal_with(&self, name: &str, mut payload: Vec<u8>, salt: [u8; 32]) -> Vec<u8> {
        let mut out = [&MAGIC[..], &[VERSION, if self.0.is_empty() { PLAIN } else { ENCRYPTED }]].concat();
        if let Some(key) = self.0.last() {
            out.extend_from_slice(&(self.0.len() as u32 - 1).to_le_bytes());
            out.extend_from_slice(&salt);
            let sealed = cipher(&derive(key, &salt)).seal_in_place_append_tag(
                nonce(),
                Aad::from([&out[..], name.as_bytes()].concat()),
                &mut payload,
            );
            sealed.expect("a payload is far below the limit of AES-GCM");
        }
        out.extend_from_slice(&payload);
        let checksum = checksum(name, &out);
        out.extend_from_slice(checksum.as_ref());
        out
    }

    /// Returns the payload. With keys, a plain envelope is refused.
    pub(crate) fn open(&self, name: &str, sealed: &[u8]) -> Result<Vec<u8>> {
        let is_intact = |(body, stored): &(&[u8], &[u8; 32])| checksum(name, body).as_ref() == &stored[..];
        let (body, _) = sealed.split_last_chunk::<32>().filter(is_intact).ok_or_else(|| ObjectError::damaged(name, Fault::Checksum))?;
        let refused = || ObjectError::damaged(name, Fault::Authentication);
        match body.strip_prefix(MAGIC) {
            Some([VERSION, PLAIN, payload @ ..]) if self.0.is_empty() => Ok(payload.to_vec()),
            Some([VERSION, ENCRYPTED, ..]) => self.decrypt(name, body).ok_or_else(refused),
            Some([VERSION, ..]) => Err(refused()),
            Some([found, ..]) => Err(ObjectError::UnknownFormat { object: name.to_owned(), found: *found }),
            _ => Err(ObjectError::malformed(name, "not a backup object")),
        }
    }

    fn decrypt(&self, name: &str, body: &[u8]) -> Option<Vec<u8>> {
        let (header, encrypted) = body.split_at_checked(ENCRYPTED_HEADER_BYTES)?;
        let cipher = match self.1 {
            Kind::Data => cipher(&self.derive(&KeyRequest::of(header)?)?),
            Kind::Derived => cipher(self.0.first()?),
        };
        let mut payload = encrypted.to_vec();
        let length = cipher.open_in_place(nonce(), Aad::from([header, name.as_bytes()].concat()), &mut payload).ok()?.len();
        payload.truncate(length);
        Some(payload)
    }
}

fn derive(key: &DataKey, salt: &[u8]) -> DataKey {
    let (secret, mut derived) = (hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(key.expose()), [0; 32]);
    secret.expand(&[KEY_INFO], &AES_256_GCM).and_then(|material| material.fill(&mut derived)).expect("HKDF can produce 32 bytes");
    DataKey::new(derived)
}

fn cipher(key: &DataKey) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.expose()).expect("AES-256 takes 32 bytes"))
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn checksum(name: &str, body: &[u8]) -> digest::Digest {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in [name.as_bytes(), &[0], body] {
        context.update(part);
    }
    context.finish()
}

/// Appends `length varint | LZ4 block`.
pub(super) fn compress(bytes: &[u8], out: &mut Vec<u8>) {
    tsdb::wire::put_varint(out, bytes.len() as u64);
    out.extend_from_slice(&lz4_flex::block::compress(bytes));
}

/// Reads what [`compress`] wrote.
pub(super) fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    const BYTES_MAX: u32 = 256 << 20;
    let mut reader = tsdb::wire::Reader::new(bytes);
    let length = reader.varint_u32().ok().filter(|length| *length <= BYTES_MAX)? as usize;
    lz4_flex::block::decompress(reader.rest(), length).ok().filter(|plain| plain.len() == length)
}
