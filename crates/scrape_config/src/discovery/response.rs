//! What the translations of Consul, EC2 and Docker responses share.

use crate::LabelSet;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// A JSON object of texts. Servers written in Go send `null` for an empty one.
pub(super) type TextMap = Option<BTreeMap<String, String>>;

/// Why a response yields no targets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    /// It is not the expected JSON. The parser's message is left out, because it can quote a value.
    #[error("the response is not the expected JSON, at line {line} and column {column}")]
    Json {
        /// The line of the fault, from 1.
        line: usize,
        /// Its column.
        column: usize,
    },
    /// It is not the expected XML.
    #[error("the response is not the expected XML")]
    Xml,
    /// Its targets need too much memory.
    #[error("the targets of the response take more than {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
}

pub(super) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ResponseError> {
    serde_json::from_slice(body).map_err(|error| ResponseError::Json { line: error.line(), column: error.column() })
}

/// Collects the discovered labels of one mechanism. A label with an empty value is left out.
pub(super) struct Meta {
    prefix: &'static str,
    pub(super) labels: LabelSet,
}

impl Meta {
    pub(super) fn new(prefix: &'static str) -> Self {
        Self { prefix, labels: LabelSet::new() }
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.labels.insert([self.prefix, name].concat(), value.to_owned());
        }
    }

    /// Sets a label whose name ends in a key that users choose.
    pub(super) fn set_key(&mut self, family: &str, key: &str, value: &str) {
        self.set(&format!("{family}_{}", key.replace(|c: char| !c.is_ascii_alphanumeric(), "_")), value);
    }

    pub(super) fn set_keys(&mut self, family: &str, map: &TextMap) {
        map.iter().flatten().for_each(|(key, value)| self.set_key(family, key, value));
    }

    /// Returns the labels with the address of their target.
    pub(super) fn at(mut self, address: String) -> LabelSet {
        self.labels.insert("__address__".to_owned(), address);
        self.labels
    }
}

pub(super) fn host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Joins items, with the separator also at both ends.
pub(super) fn enclosed(items: &[impl std::borrow::Borrow<str>], separator: &str) -> String {
    [separator, &items.join(separator), separator].concat()
}
