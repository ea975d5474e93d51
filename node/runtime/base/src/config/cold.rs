//! Settings of the cold tier.

use super::layers::Layers;
use super::resolve::{Reader, resolve_part};
use super::settings as s;
use super::store::Section;
use super::value::{self, ValueError};
use super::{AwsConfig, BackupLocation, Config, ConfigError, Fact, Flags, Setting, StoreConfig};
use clap::{ArgMatches, Args, Command, FromArgMatches};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const SECTION: Section = Section { name: "cold", session_name: "flotilla-cold" };

/// Where old days go, when, and how they are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColdConfig {
    /// The store. Without one, all days stay on the disks.
    pub store: StoreConfig,
    /// The age at which a day cools in a workspace without its own setting. With `None`, such a workspace keeps all days local.
    pub after: Option<Duration>,
    /// How long an object stays in the store after its last use.
    pub delete_after: Duration,
    /// How long a day must be unchanged before it cools.
    pub settle: Duration,
    /// Bytes per second that this node transfers in the background. 0 is unlimited.
    pub rate: u64,
    /// Whether this node never writes to the store and never deletes from it.
    pub read_only: bool,
    /// The size of the disk cache.
    pub cache_bytes: u64,
    /// Bytes that one query may read from the store.
    pub query_bytes_max: u64,
    /// Requests that one query may send to the store.
    pub query_requests_max: u64,
    /// Queries that may read from the store at once on this node; at least 1.
    pub query_concurrency: usize,
}

pub(super) fn read(reader: &mut Reader<'_>, aws: &AwsConfig) -> ColdConfig {
    let store = SECTION.read(reader, aws);
    ColdConfig {
        store,
        after: reader.read(&s::COLD_AFTER, after),
        delete_after: reader.read(&s::COLD_DELETE_AFTER, value::duration),
        settle: reader.read(&s::COLD_SETTLE, value::duration),
        rate: reader.read(&s::COLD_RATE, value::bytes),
        read_only: reader.read(&s::COLD_READ_ONLY, value::boolean),
        cache_bytes: reader.read(&s::COLD_CACHE, positive_bytes),
        query_bytes_max: reader.read(&s::COLD_QUERY_MAX_BYTES, positive_bytes),
        query_requests_max: reader.read(&s::COLD_QUERY_MAX_REQUESTS, value::count) as u64,
        query_concurrency: reader.read(&s::COLD_QUERY_CONCURRENCY, value::count),
    }
}

/// The flags with which a program outside the cluster reaches a cold store. They have the names that they have on a node.
#[derive(Debug, Clone, Default)]
pub struct ColdStoreFlags(Flags);

impl ColdStoreFlags {
    /// The settings that every store has, without the location and those of writes.
    fn settings() -> impl Iterator<Item = &'static Setting> {
        let is_of_access = |name: &str| !matches!(name, "url" | "rate" | "sse_kms_key") && s::by_key(&format!("backup.{name}")).is_some();
        s::SETTINGS.iter().copied().filter(move |setting| setting.key.strip_prefix("cold.").is_some_and(is_of_access))
    }

    /// Returns the settings of the store at `url`, from these flags, their environment variables, and those of `aws.*`.
    ///
    /// # Errors
    /// The URL or a setting is invalid, or a bucket lacks credentials.
    pub fn store(&self, url: &str) -> Result<StoreConfig, ConfigError> {
        let of_aws = s::SETTINGS.iter().copied().filter(|setting| setting.section() == "aws");
        let variables: Vec<String> =
            Self::settings().chain(of_aws).chain([&s::EGRESS_SERVICE_PROXY, &s::EGRESS_NO_PROXY]).map(Setting::env_name).collect();
        let (mut layers, mut flags) = (Layers::default(), self.0.clone());
        flags.set(&s::COLD_URL, url);
        layers.add_env(std::env::vars_os().filter(|(name, _)| variables.iter().any(|known| name.to_str() == Some(known.as_str()))));
        layers.add_flags(&flags);
        resolve_part(layers, |reader| {
            super::egress::read(reader);
            let aws = super::aws::read(reader);
            SECTION.read(reader, &aws)
        })
    }
}

impl FromArgMatches for ColdStoreFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for setting in Self::settings() {
            if let Some(text) = matches.get_one::<String>(setting.key) {
                self.0.set(setting, text.as_str());
            }
        }
        Ok(())
    }
}

impl Args for ColdStoreFlags {
    fn augment_args(command: Command) -> Command {
        Self::settings().fold(command, |command, setting| command.arg(s::argument(setting)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn after(text: &str) -> Result<Option<Duration>, ValueError> {
    if yaml::boolean(text) == Some(false) { Ok(None) } else { value::interval(text) }
}

fn positive_bytes(text: &str) -> Result<u64, ValueError> {
    match value::bytes(text)? {
        0 => Err(ValueError::TooSmall { text: text.to_owned(), min: "1 byte" }),
        size => Ok(size),
    }
}

/// Refuses a store whose objects would be deleted together with a backup or with the data of a node.
pub(super) fn check_location(reader: &mut Reader<'_>, config: &Config) {
    let Some(cold) = &config.cold.store.location else { return };
    let data = BackupLocation::Folder(config.node.data.clone());
    for (setting, other) in [(&s::BACKUP_URL, config.backup.store.location.as_ref()), (&s::NODE_DATA, Some(&data))] {
        if other.is_some_and(|other| cold.overlaps(other)) {
            reader.problem(reader.origin(&s::COLD_URL).max(reader.origin(setting)), Fact::ColdOverlap { key: setting.key });
        }
    }
}

impl BackupLocation {
    /// Whether one location contains the other. Buckets with the same name count as one bucket, because a server can have several URLs.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let are_nested = |a: &Path, b: &Path| a.starts_with(b) || b.starts_with(a);
        match (self, other) {
            (Self::Folder(a), Self::Folder(b)) => are_nested(&resolved(a), &resolved(b)),
            (Self::Bucket { name, prefix, .. }, Self::Bucket { name: other_name, prefix: other_prefix, .. }) => {
                name == other_name && are_nested(Path::new(prefix), Path::new(other_prefix))
            }
            _ => false,
        }
    }
}

/// Returns the absolute path without `..` and symbolic links. The path need not exist.
fn resolved(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.components().fold(PathBuf::new(), |mut known, component| {
        if component == Component::ParentDir {
            known.pop();
        } else {
            known.push(component);
        }
        known.canonicalize().unwrap_or(known)
    })
}
