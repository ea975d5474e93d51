//! The stored form of Grafana dashboards, and the built-in ones.
//!
//! A dashboard is one [document](Kind::Dashboard). Its text is a [`Dashboard`], which is all that lists and the cost report read. Its
//! attachment is the JSON model, compressed with zlib, in base64.

mod selectors;
mod support;
mod v2;

pub use selectors::{Dashboard, NotADashboard};
pub use support::UnsupportedPanel;

use crate::{Change, Document, Kind};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use meta::precondition::{Precondition, Version};
use model::WorkspaceId;
use selectors::model;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::sync::LazyLock;

/// The size of the largest file.
pub const FILE_BYTES_MAX: usize = model::limits::HTTP_FORM_BYTES_MAX;
/// A model can be longer than its file, because numbers such as `1e15` are written out.
const MODEL_BYTES_MAX: u64 = 5 * FILE_BYTES_MAX as u64;
/// Lists shorten longer titles, UIDs and tags, and leave out further tags.
const TEXT_CHARS_MAX: usize = 200;
const TAGS_MAX: usize = 20;

macro_rules! built_in_files {
    ($($name:literal),*) => {
        [$((concat!("flotilla-", $name), include_str!(concat!("../../../../deploy/helm/flotilla/files/dashboards/", $name, ".json")))),*]
    };
}

const BUILT_IN_FILES: [(&str, &str); 6] = built_in_files!("alerting", "overview", "queries", "raft", "workspaces", "writes");

/// These are not stored, so they always match the metrics of this binary.
static BUILT_IN: LazyLock<BTreeMap<&str, Document>> = LazyLock::new(|| {
    let document = |(name, file): (&'static str, &str)| {
        let Parsed { dashboard, attachment, .. } =
            Parsed::new(file.as_bytes(), Origin { kind: OriginKind::BuiltIn, location: String::new() }).ok()?;
        Some((name, Document { text: json!(dashboard).to_string(), attachment, modified_ms: 0 }))
    };
    BUILT_IN_FILES.into_iter().filter_map(document).collect()
});

/// What maintains a dashboard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OriginKind {
    /// Users of the API.
    #[default]
    Upload,
    /// The operator's directory.
    File,
    /// Kubernetes.
    ConfigMap,
    /// The binary.
    BuiltIn,
}

/// Where a dashboard comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// What maintains it.
    pub kind: OriginKind,
    /// The path of a file within the directory, `NAMESPACE/NAME/KEY` of a ConfigMap, or empty.
    pub location: String,
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            OriginKind::Upload => formatter.write_str("upload"),
            OriginKind::File => write!(formatter, "file {}", self.location),
            OriginKind::ConfigMap => write!(formatter, "ConfigMap {}", self.location),
            OriginKind::BuiltIn => formatter.write_str("built-in"),
        }
    }
}

/// Describes a dashboard whose model is stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Details {
    /// Its title, or empty.
    pub title: String,
    /// The ID by which other dashboards link to it, or empty.
    pub uid: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Where it comes from.
    pub origin: Origin,
    /// The [`Version`] of its file.
    pub digest: u64,
}

/// Why a file is not accepted as a dashboard.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It exceeds [`FILE_BYTES_MAX`].
    #[error("the file is larger than the limit of {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// It is not text.
    #[error(transparent)]
    Encoding(#[from] yaml::Error),
    /// It is not JSON.
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// It is other JSON.
    #[error(transparent)]
    NotADashboard(#[from] NotADashboard),
    /// It could not be read or compressed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A dashboard that is ready to be stored.
#[derive(Debug)]
pub struct Parsed {
    /// Its selectors and details.
    pub dashboard: Dashboard,
    /// The panels that the viewer of this binary cannot show. The list is not stored.
    pub unsupported_panels: Vec<UnsupportedPanel>,
    attachment: Option<String>,
}

impl Parsed {
    /// Parses, analyzes and compresses a file. Too slow for the reactor.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn new(file: &[u8], origin: Origin) -> Result<Self, FileError> {
        if file.len() > FILE_BYTES_MAX {
            return Err(FileError::TooLarge);
        }
        let json: Value = serde_json::from_str(&yaml::decode(file)?)?;
        let root = model(&json)?;
        let mut dashboard = Dashboard::analyze(root)?;
        dashboard.details = Some(Details {
            title: short(&root["title"]).unwrap_or_default(),
            uid: short(&root["uid"]).or_else(|| short(&json["metadata"]["name"])).unwrap_or_default(),
            tags: items(&root["tags"]).filter_map(short).take(TAGS_MAX).collect(),
            origin,
            digest: Version::of(file).0,
        });
        let mut compressed = Vec::new();
        ZlibEncoder::new(root.to_string().as_bytes(), Compression::default()).read_to_end(&mut compressed)?;
        Ok(Self { dashboard, unsupported_panels: support::unsupported_panels(root), attachment: Some(STANDARD.encode(compressed)) })
    }

    /// Keeps only the selectors.
    pub fn remove_model(&mut self) {
        self.dashboard.details = None;
        self.attachment = None;
    }

    /// Returns the change that stores it.
    #[must_use]
    pub fn change(&self, name: &str, precondition: Precondition) -> Change {
        let text = Some(json!(self.dashboard).to_string());
        Change { attachment: self.attachment.clone(), ..Change::new(Kind::Dashboard, name, text, precondition) }
    }
}

fn short(value: &Value) -> Option<String> {
    value.as_str().map(|text| text.chars().take(TEXT_CHARS_MAX).collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the details in a document, unless it has only selectors.
#[must_use]
pub fn details(document: &Document) -> Option<Details> {
    #[derive(Deserialize)]
    struct Text {
        details: Details,
    }
    serde_json::from_str::<Text>(&document.text).ok().map(|text| text.details)
}

/// Returns the JSON model in an attachment. Too slow for the reactor.
///
/// # Errors
/// The attachment is damaged.
pub fn decompress(attachment: &str) -> io::Result<Box<RawValue>> {
    let compressed = STANDARD.decode(attachment).map_err(io::Error::other)?;
    Ok(RawValue::from_string(io::read_to_string(ZlibDecoder::new(compressed.as_slice()).take(MODEL_BYTES_MAX))?)?)
}

/// Returns the built-in dashboard of this name. The first one that is found takes some milliseconds.
#[must_use]
pub fn built_in(workspace: &str, name: &str) -> Option<Document> {
    if workspace == WorkspaceId::SYSTEM { BUILT_IN.get(name).cloned() } else { None }
}

/// Adds the built-in dashboards of a workspace to its stored ones, which take precedence.
pub fn add_built_in(workspace: &str, stored: &mut BTreeMap<String, Document>) {
    for (name, _) in BUILT_IN_FILES {
        if let Some(document) = built_in(workspace, name) {
            stored.entry(name.to_owned()).or_insert(document);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_dashboard_of_the_chart_is_built_in() {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../deploy/helm/flotilla/files/dashboards")).unwrap();
        assert_eq!(BUILT_IN.len(), files.count());
    }

    #[test]
    fn the_stored_form_is_stable() {
        let text = r#"{"selectors":[],"unparsed":[],"details":{"title":"t","uid":"u","tags":["a"],"origin":{"kind":"configMap","location":"l"},"digest":1}}"#;
        for text in [text, r#"{"selectors":[],"unparsed":[]}"#] {
            assert_eq!(serde_json::to_string(&serde_json::from_str::<Dashboard>(text).unwrap()).unwrap(), text);
        }
        assert_eq!(decompress("eJyrVipIzEvNKVayio6tBQAhBASy").unwrap().get(), r#"{"panels":[]}"#);
        assert!(decompress("eJyrVipI").is_err());
    }
}
