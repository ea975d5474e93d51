//! The replicated state of a control group, and its log entries. Both are stored as JSON behind a version byte.

use bytes::Bytes;
use model::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;

const VERSION: u8 = 1;

/// What a control group replicates for one workspace. The default is the state of a workspace without entries.
pub trait State: Clone + Debug + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The change in a log entry.
    type Command: Serialize + DeserializeOwned + Send + Sync;

    /// Removes a deleted workspace from the group. Its outcome is `()`.
    const REMOVE: Self::Command;
    /// Moves the workspace's time back to that of the entry. Its outcome is `()`.
    const STEP_BACK: Self::Command;

    /// Whether `command` is [`Self::REMOVE`].
    fn is_removal(command: &Self::Command) -> bool;

    /// The cluster time of the newest entry.
    fn time_ms(&self) -> Timestamp;

    /// Applies an entry and returns its outcome, as [`encode`] writes it. The result must depend only on the arguments.
    ///
    /// # Errors
    /// The outcome cannot be encoded.
    fn apply(group: &mut GroupState<Self>, entry: Entry<Self::Command>) -> serde_json::Result<Bytes>;

    /// Changes the copy that a checkpoint stores, if a bug of [`model::planted`] is active.
    fn plant_bugs(&mut self);
}

/// The state of all workspaces of one control group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupState<S> {
    /// The state of each workspace, by ID.
    pub workspaces: BTreeMap<String, S>,
}

/// One log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry<C> {
    /// The ID of the workspace.
    pub workspace: String,
    /// The cluster time at which the leader proposed the entry.
    pub time_ms: Timestamp,
    /// The safe time, if it is earlier. Written from feature level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safe_ms: Option<Timestamp>,
    /// The change.
    pub command: C,
}

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The version is unknown.
    #[error("a record of a control group has format version {}, but this binary reads version {VERSION}", found.unwrap_or_default())]
    Version {
        /// The first byte, if there is one.
        found: Option<u8>,
    },
    /// The JSON does not fit the type.
    #[error("a record of a control group is not understood by this binary: {0}")]
    Json(#[from] serde_json::Error),
}

/// Encodes an entry, an outcome, a checkpoint or a message.
///
/// # Errors
/// The value has no form in JSON.
pub fn encode<T: Serialize>(value: &T) -> serde_json::Result<Bytes> {
    let mut bytes = Vec::new();
    encode_into(&mut bytes, value)?;
    Ok(bytes.into())
}

/// As [`encode`], without holding the result in memory.
///
/// # Errors
/// The value has no form in JSON, or `writer` fails.
pub fn encode_into<T: Serialize>(mut writer: impl io::Write, value: &T) -> serde_json::Result<()> {
    writer.write_all(&[VERSION]).map_err(serde_json::Error::io)?;
    serde_json::to_writer(writer, value)
}

/// As [`decode`], without holding the input in memory.
///
/// # Errors
/// See [`DecodeError`]. A failure of `reader` counts as invalid JSON.
pub fn decode_from<T: DeserializeOwned>(mut reader: impl io::Read) -> Result<T, DecodeError> {
    let mut version = [0];
    match reader.read_exact(&mut version).ok().map(|()| version[0]) {
        Some(VERSION) => Ok(serde_json::from_reader(io::BufReader::new(reader))?),
        found => Err(DecodeError::Version { found }),
    }
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// See [`DecodeError`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, json)) => Ok(serde_json::from_slice(json)?),
        other => Err(DecodeError::Version { found: other.map(|(version, _)| *version) }),
    }
}
