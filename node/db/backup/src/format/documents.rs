//! The documents of a backup: JSON, compressed with LZ4, in an envelope. Readers ignore fields that they do not know.

use alerting::alertmanager::silence::Silence;
use auth::audit::{Details, Record};
use documents::Kind;
use meta::MetaState;
use meta::audit::Entry;
use meta::backup::LeftOut;
use meta::ceilings::Ceilings;
use meta::gap::Gap;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use objects::format::day::DayEntry;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The root of a backup. It is written last, and is not encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup's ID.
    pub id: String,
    /// The ID of the cluster that made it.
    pub cluster: String,
    /// Everything acknowledged before this time is in it.
    pub started_ms: Timestamp,
    /// When it was complete.
    pub finished_ms: Timestamp,
    /// Whether the schedule started it.
    pub is_scheduled: bool,
    /// The size of the objects that it refers to.
    pub bytes: u64,
    /// The number of samples in them.
    pub samples: u64,
    /// The key of its settings and identities, wrapped by the key file, in hexadecimal. `None` if the cluster does not encrypt.
    pub wrapped_key: Option<String>,
    /// The keys of the key file that it needs. Empty without encryption, and before feature level 11.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub key_ids: BTreeSet<String>,
    /// The object with the identities and the audit log. Only a backup of the whole cluster has one.
    pub identities: Option<String>,
    /// Its workspaces.
    pub workspaces: Vec<WorkspaceEntry>,
    /// The workspaces that it should have, but that could not be backed up. None of them is in `workspaces`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
    /// Those of `workspaces` whose silences and documents could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_silences: Vec<LeftOut>,
}

/// A workspace in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkspaceEntry {
    /// Its ID.
    pub id: String,
    /// Its alias.
    pub alias: Option<String>,
    /// The number of its samples. Older manifests do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub samples: Option<u64>,
    /// The object with its settings and wrapped keys.
    pub settings: String,
    /// One listing for each shard.
    pub listings: Vec<String>,
    /// The time ranges in which it lacked samples. A restore takes them from the settings, which older backups have too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}

/// Encrypted with the backup's key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Identities {
    directory: auth::Directory,
    /// The records without their details, as binaries before feature level 9 read them.
    audit: Vec<Entry>,
    /// `audit_details[i]` belongs to `audit[i]`. Older backups have none.
    #[serde(default)]
    audit_details: Vec<Details>,
    /// As in [`MetaState::ceilings`]. Older backups have none.
    #[serde(default)]
    pub(crate) ceilings: BTreeMap<String, Ceilings>,
}

impl Identities {
    pub(crate) fn new(meta: &MetaState, mut audit: Vec<Entry>) -> Self {
        let audit_details = audit.iter_mut().map(|entry| std::mem::take(&mut entry.record.details)).collect();
        Self { directory: (*meta.directory).clone(), audit, audit_details, ceilings: meta.ceilings.clone() }
    }

    /// The directory, and the audit records with their details.
    pub(crate) fn into_parts(self) -> (auth::Directory, Vec<Record>) {
        let mut details = self.audit_details.into_iter();
        let records = self.audit.into_iter().map(|entry| Record { details: details.next().unwrap_or_default(), ..entry.record });
        (self.directory, records.collect())
    }
}

/// Encrypted with the backup's key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) record: WorkspaceRecord,
    pub(crate) silences: BTreeMap<String, Silence>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) documents: Texts,
    /// The attachments of those documents that have one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) attachments: Texts,
}

/// The texts of a workspace's documents, by kind and name.
pub(crate) type Texts = BTreeMap<Kind, BTreeMap<String, String>>;

/// The objects of one shard. It is not encrypted, so removing unused objects needs no key.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) days: Vec<DayEntry>,
    /// Names and sizes of [`Extras`] objects.
    pub(crate) extras: Vec<(String, u64)>,
}

/// Exemplars and metadata of a shard. Encrypted with the workspace's key.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub(crate) exemplars: Vec<StoredExemplar>,
    pub(crate) metadata: Vec<StoredFamily>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredExemplar {
    pub(crate) series: BTreeMap<String, String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) value_bits: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredFamily {
    pub(crate) family: String,
    /// The type, by its number in remote write.
    pub(crate) kind: u8,
    pub(crate) help: String,
    pub(crate) unit: String,
    /// When it last changed.
    pub(crate) since_ms: Timestamp,
}

impl Listing {
    pub(crate) fn bytes(&self) -> u64 {
        self.days.iter().map(|day| day.bytes).chain(self.extras.iter().map(|(_, bytes)| *bytes)).sum()
    }
}
