//! Discovery from files, whose metadata is polled.

use super::poll::{self, Groups, Mechanism, Round};
use super::{DiscoveryError, GroupStream};
use fetch::files::{Stamp, read_bounded};
use fetch::{Caller, FetchError};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

const PATH_LABEL: &str = "__meta_filepath";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const FILES_MAX: usize = 10_000;

struct Files {
    caller: Caller,
    patterns: Vec<PathBuf>,
    /// All files are read at this interval, in case the file system does not show a change in their metadata.
    refresh: Duration,
    refreshed: Instant,
    known: Known,
}

/// By the path as the job names it.
type Known = BTreeMap<PathBuf, KnownFile>;

#[derive(Clone, Default)]
struct KnownFile {
    /// The version that was parsed last.
    stamp: Option<Stamp>,
    /// The groups of the last valid version.
    groups: Option<Groups>,
    error: Option<DiscoveryError>,
}

pub(super) fn discover(caller: Caller, patterns: &[PathBuf], refresh: Duration) -> GroupStream {
    let files = Files { caller, patterns: patterns.to_vec(), refresh, refreshed: Instant::now(), known: Known::new() };
    poll::changes(files, refresh.min(POLL_INTERVAL))
}

impl Mechanism for Files {
    async fn refresh(&mut self) -> Round {
        self.scan().await.unwrap_or_else(Round::from)
    }
}

impl Files {
    async fn scan(&mut self) -> Result<Round, DiscoveryError> {
        let root = self.caller.with_source(|source| source.map(|source| source.file_directory.clone()))?;
        let root = root.map(|root| root.ok_or(FetchError::NotInSource { setting: "file_directory" })).transpose()?;
        if self.refreshed.elapsed() >= self.refresh {
            self.refreshed = Instant::now();
            self.known.values_mut().for_each(|file| file.stamp = None);
        }
        let (patterns, known, bytes_max) = (self.patterns.clone(), self.known.clone(), super::bytes_max(&self.caller));
        let scan = move || Reader::new(root.as_deref(), bytes_max)?.scan(&patterns, known);
        self.known = base::task::blocking(scan).await.map_err(|_| FetchError::Busy)??;
        let parts = self
            .known
            .iter()
            .map(|(path, file)| file.groups.clone().unwrap_or_else(|| poll::unread(PATH_LABEL, &path.to_string_lossy())))
            .collect();
        Ok(Round { parts: Some(parts), error: self.known.values().find_map(|file| file.error.clone()) })
    }
}

/// Does the blocking work of one scan.
struct Reader {
    /// The directory of a tenant's source, without symbolic links.
    root: Option<PathBuf>,
    bytes_max: u64,
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> DiscoveryError {
    move |error| DiscoveryError::Unreadable { path: path.to_owned(), kind: error.kind() }
}

impl Reader {
    fn new(root: Option<&Path>, bytes_max: u64) -> Result<Self, DiscoveryError> {
        let root = root.map(fs::canonicalize).transpose().map_err(unreadable(Path::new("the file_directory of the source")))?;
        Ok(Self { root, bytes_max })
    }

    fn scan(&self, patterns: &[PathBuf], mut known: Known) -> Result<Known, DiscoveryError> {
        let too_much = || DiscoveryError::TooMuch { files_max: FILES_MAX, bytes_max: self.bytes_max };
        let mut paths = BTreeSet::new();
        for pattern in patterns {
            paths.extend(self.list(pattern)?);
            if paths.len() > FILES_MAX {
                return Err(too_much());
            }
        }
        let (mut current, mut bytes) = (Known::new(), 0_u64);
        for path in paths {
            let mut file = known.remove(&path).unwrap_or_default();
            let located = self.locate(&path).and_then(|real| Ok((fs::metadata(&real).map_err(unreadable(&path))?, real)));
            let result = located.and_then(|(metadata, real)| {
                bytes = bytes.saturating_add(metadata.len());
                if !metadata.is_file() {
                    return Err(DiscoveryError::InvalidFile { path: path.clone(), cause: "it is not a regular file".to_owned() });
                }
                if bytes <= self.bytes_max && file.stamp != Some(Stamp::of(&metadata)) {
                    let parsed = self.parse(&path, &self.read(&path, &real)?);
                    file.stamp = Some(Stamp::of(&metadata));
                    file.error = parsed.map(|groups| file.groups = Some(groups)).err();
                }
                Ok(())
            });
            if bytes > self.bytes_max {
                return Err(too_much());
            }
            if let Err(error) = result {
                (file.stamp, file.error) = (None, Some(error));
            }
            current.insert(path, file);
        }
        Ok(current)
    }

    /// Returns the paths that match, and stops soon after [`FILES_MAX`]. A directory that does not exist has none.
    fn list(&self, pattern: &Path) -> Result<Vec<PathBuf>, DiscoveryError> {
        if self.root.is_some() && !pattern.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(DiscoveryError::Outside { path: pattern.to_owned() });
        }
        let invalid = || DiscoveryError::InvalidFile { path: pattern.to_owned(), cause: "it is not a valid pattern".to_owned() };
        let name = pattern.file_name().and_then(|name| glob::Pattern::new(name.to_str()?).ok()).ok_or_else(invalid)?;
        let directory = pattern.parent().ok_or_else(invalid)?;
        let entries = match self.locate(directory).and_then(|real| fs::read_dir(real).map_err(unreadable(directory))) {
            Err(DiscoveryError::Unreadable { kind: ErrorKind::NotFound, .. }) => return Ok(Vec::new()),
            entries => entries?,
        };
        let names = entries.map(|entry| entry.map(|entry| entry.file_name()));
        let matching = names.filter(|entry| entry.as_ref().map_or(true, |entry| name.matches(&entry.to_string_lossy())));
        matching.take(FILES_MAX + 1).map(|entry| entry.map(|name| directory.join(name)).map_err(unreadable(directory))).collect()
    }

    /// Returns the path to open. That of a tenant has its symbolic links resolved, and is inside the root.
    fn locate(&self, path: &Path) -> Result<PathBuf, DiscoveryError> {
        let Some(root) = &self.root else { return Ok(path.to_owned()) };
        let real = fs::canonicalize(root.join(path)).map_err(unreadable(path))?;
        if real.starts_with(root) { Ok(real) } else { Err(DiscoveryError::Outside { path: path.to_owned() }) }
    }

    fn read(&self, path: &Path, real: &Path) -> Result<Vec<u8>, DiscoveryError> {
        let file = File::open(real).map_err(unreadable(path))?;
        // A symbolic link may have been put into the path since it was resolved.
        if let Some(root) = &self.root
            && !fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).map_err(unreadable(path))?.starts_with(root)
        {
            return Err(DiscoveryError::Outside { path: path.to_owned() });
        }
        read_bounded(file, self.bytes_max).map_err(unreadable(path))
    }

    fn parse(&self, path: &Path, bytes: &[u8]) -> Result<Groups, DiscoveryError> {
        let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        let parsed = super::parse(bytes, is_json, self.root.is_some(), PATH_LABEL, &path.to_string_lossy());
        parsed.map_err(|cause| DiscoveryError::InvalidFile { path: path.to_owned(), cause })
    }
}
