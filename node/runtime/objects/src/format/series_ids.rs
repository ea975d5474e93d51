//! The series IDs of a block in a directory: Base64 of the differences between consecutive IDs, as varints modulo 2^32.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};
use tsdb::wire::{Reader, put_varint};

pub(super) fn serialize<S: Serializer>(ids: &[u32], serializer: S) -> Result<S::Ok, S::Error> {
    let (mut bytes, mut previous) = (Vec::new(), 0);
    for id in ids {
        put_varint(&mut bytes, u64::from(id.wrapping_sub(previous)));
        previous = *id;
    }
    serializer.serialize_str(&BASE64_STANDARD_NO_PAD.encode(bytes))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u32>, D::Error> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
    let (mut reader, mut ids, mut id) = (Reader::new(&bytes), Vec::new(), 0u32);
    while !reader.rest().is_empty() {
        id = id.wrapping_add(reader.varint_u32().map_err(D::Error::custom)?);
        ids.push(id);
    }
    Ok(ids)
}
