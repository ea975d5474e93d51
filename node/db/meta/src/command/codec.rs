//! The encoding of the meta group's records: JSON behind a version byte.

use super::{MetaCommand, MetaResponse};
use crate::audit::AuditLog;
use crate::state::{Delta, MetaState};
use crate::usage::UsageLog;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};

const VERSION: u8 = 2;

/// Why bytes are not a command, a response or a state.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// Written by a binary that knows another form.
    #[error(
        "the format of a record of the meta group is {}, which this binary does not know: use another version of flotilla",
        .0.map_or_else(|| "missing".to_owned(), |found| found.to_string())
    )]
    Version(Option<u8>),
    /// Not the JSON it should be, or with something that only a newer binary knows.
    #[error("a record of the meta group is not known to this binary, whose feature level is {level}: {0}", level = crate::LEVEL)]
    Json(#[from] serde_json::Error),
    /// The cluster is past what this binary can.
    #[error("the cluster's feature level is {cluster}, this binary's is {level}: use a newer version of flotilla", level = crate::LEVEL)]
    Level {
        /// The cluster's.
        cluster: u32,
    },
}

/// Encodes a record. The records of the meta group have methods that are compiled once, such as [`MetaCommand::encode`].
///
/// # Panics
/// Never: the types hold nothing that JSON cannot.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Bytes {
    let mut out = vec![VERSION];
    serde_json::to_writer(&mut out, value).expect("meta records have only text keys");
    Bytes::from(out)
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// See [`DecodeError`].
pub fn decode<T: for<'d> Deserialize<'d>>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, json)) => Ok(serde_json::from_slice(json)?),
        other => Err(DecodeError::Version(other.map(|(v, _)| *v))),
    }
}

/// Adds `encode` and `decode` as methods. Each crate that calls the generic functions compiles the type's serde code again, and that
/// code is large for these types.
macro_rules! compile_once {
    ($($record:ty),*) => {$(
        impl $record {
            /// Encodes the record.
            #[must_use]
            pub fn encode(&self) -> Bytes {
                encode(self)
            }

            /// Decodes what [`Self::encode`] wrote.
            ///
            /// # Errors
            /// See [`DecodeError`].
            pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
                decode(bytes)
            }
        }
    )*};
}

compile_once!(MetaCommand, MetaResponse, MetaState, Delta);

/// The contents of a checkpoint of the meta group.
#[derive(Debug, Deserialize)]
pub struct Checkpoint(pub MetaState, pub AuditLog, #[serde(default)] pub UsageLog);

impl Checkpoint {
    /// Writes it. Empty usage is left out, so that binaries whose feature level has no usage can read it.
    ///
    /// # Errors
    /// Those of `out`.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self(state, audit, usage) = self;
        let mut out = io::BufWriter::new(out);
        out.write_all(&[VERSION])?;
        if usage.is_empty() {
            serde_json::to_writer(&mut out, &(state, audit))?;
        } else {
            serde_json::to_writer(&mut out, &(state, audit, usage))?;
        }
        out.flush()
    }

    /// Reads what [`Self::write`] wrote.
    ///
    /// # Errors
    /// See [`DecodeError`].
    pub fn read(input: &mut dyn io::Read) -> Result<Self, DecodeError> {
        let mut version = [0];
        match input.read_exact(&mut version).ok().map(|()| version[0]) {
            Some(VERSION) => Ok(serde_json::from_reader(io::BufReader::new(input))?),
            other => Err(DecodeError::Version(other)),
        }
    }
}
