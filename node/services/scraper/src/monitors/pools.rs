//! The pools of the monitors of a workspace, or the routes of its AlertmanagerConfig objects. An object is translated again only when it or
//! one of its credentials has changed.

use super::credentials::{Credentials, KEYS_MAX, Location, ReadError};
use super::lists::{Object, ObjectId, Resource, Unread};
use super::problem;
use crate::definitions::{Pool, Problem};
use crate::list::Spec;
use alerting::alertmanager::config::{Addition, AdditionError};
use kube::api::DynamicObject;
use scrape_config::monitor::{Kind, Monitor, MonitorError, Options, Reference, Translation};
use scrape_config::source::Access;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The largest size of the jobs of all monitors of a workspace as text, and of its routes and receivers in memory.
const BYTES_MAX: usize = 32 << 20;

/// Why a version of a monitor is not in use.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(transparent)]
    Invalid(#[from] MonitorError),
    /// The line is left out, because the author never sees the generated text.
    #[error("{}", .0.to_string().trim_start_matches("line 1: "))]
    Routing(#[from] AdditionError),
    #[error("{reference} cannot be read: {cause}")]
    Unreadable { reference: Reference, cause: ReadError },
    #[error("the object needs {bytes} bytes, and those of a workspace may have {BYTES_MAX}")]
    NoSpace { bytes: usize },
}

#[derive(Clone, Debug)]
struct Version {
    content: Arc<DynamicObject>,
    options: Arc<Options>,
    references: BTreeSet<Reference>,
}

#[derive(Debug)]
struct Entry {
    id: ObjectId,
    kind: Kind,
    latest: Version,
    is_translated: bool,
    refusal: Option<Refusal>,
    /// The version that `pools` were made from.
    valid: Option<Version>,
    pools: Vec<Pool>,
    addition: Option<Addition>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Pools {
    /// Oldest first.
    entries: Vec<Entry>,
    /// Whether the credentials of all monitors have been looked up at least once.
    is_known: bool,
    /// The pools of an earlier leader whose monitors are invalid or cannot be listed.
    inherited: Vec<Pool>,
}

impl Pools {
    /// Replaces the monitors. Call [`Pools::translate`] next.
    pub(super) fn update(&mut self, objects: Vec<Object>) {
        let mut old: BTreeMap<ObjectId, Entry> = self.entries.drain(..).map(|entry| (entry.id.clone(), entry)).collect();
        for Object { id, content, options } in objects {
            let Resource::Monitor(kind) = id.resource else { continue };
            let version = |id: &ObjectId| Version {
                // The translation reports the error.
                references: monitor(id, kind, &content, &options).references().unwrap_or_default(),
                options: Arc::clone(&options),
                content: Arc::clone(&content),
            };
            self.entries.push(match old.remove(&id).filter(|entry| entry.latest.content.metadata.uid == content.metadata.uid) {
                Some(entry)
                    if entry.latest.options == options
                        && (Arc::ptr_eq(&entry.latest.content, &content) || entry.latest.content.data["spec"] == content.data["spec"]) =>
                {
                    entry
                }
                Some(entry) => Entry { latest: version(&id), is_translated: false, ..entry },
                None => Entry {
                    latest: version(&id),
                    id,
                    kind,
                    is_translated: false,
                    refusal: None,
                    valid: None,
                    pools: Vec::new(),
                    addition: None,
                    bytes: 0,
                },
            });
        }
    }

    /// Returns the first [`KEYS_MAX`] keys that the monitors need. Those that are in use come first.
    pub(super) fn references(&self) -> BTreeMap<Location, BTreeSet<String>> {
        let in_use = self.entries.iter().filter_map(|entry| Some((entry, entry.valid.as_ref()?)));
        let (mut keys, mut count) = (BTreeMap::<Location, BTreeSet<String>>::new(), 0);
        for (entry, version) in in_use.chain(self.entries.iter().map(|entry| (entry, &entry.latest))) {
            for reference in &version.references {
                if count < KEYS_MAX {
                    count += usize::from(keys.entry(entry.locate(reference)).or_default().insert(reference.key.clone()));
                }
            }
        }
        keys
    }

    /// Translates the monitors that have changed, or that refer to one of the `changed` objects.
    pub(super) fn translate(&mut self, credentials: &Credentials, changed: &BTreeSet<Location>) {
        let mut free = BYTES_MAX - self.entries.iter().map(|entry| entry.bytes).sum::<usize>();
        for entry in &mut self.entries {
            free += entry.bytes;
            let has_new_credentials = entry.valid.iter().chain([&entry.latest]).any(|version| entry.uses(version, changed));
            let fits_now = matches!(entry.refusal, Some(Refusal::NoSpace { bytes }) if bytes <= free);
            if !entry.is_translated || has_new_credentials || fits_now {
                entry.is_translated = true;
                entry.refusal = entry.adopt(entry.latest.clone(), credentials, free).err();
                // The previous version still follows its credentials. If they are gone too, its pools stay as they are.
                if let Some(valid) = entry.valid.clone().filter(|_| entry.refusal.is_some() && has_new_credentials) {
                    entry.adopt(valid, credentials, free).ok();
                }
            }
            free -= entry.bytes;
        }
        let is_pending = |entry: &Entry| matches!(entry.refusal, Some(Refusal::Unreadable { cause: ReadError::Unreachable { .. }, .. }));
        self.is_known |= !self.entries.iter().any(is_pending);
    }

    /// Keeps those of the `previous` pools whose monitor has had no valid version on this node, or is among the `unread` ones.
    pub(super) fn inherit<'a>(&mut self, previous: impl Iterator<Item = (&'a String, &'a Spec)>, unread: &[Unread]) {
        let monitors =
            self.entries.iter().map(|Entry { id, kind, valid, .. }| ([&id.source, kind.prefix(), &id.namespace, &id.name], valid));
        let is_valid: BTreeMap<[&str; 4], bool> = monitors.map(|(key, valid)| (key, valid.is_some())).collect();
        let is_kept = |(name, spec): &(&String, &Spec)| {
            let (Access::Source(source), Some([prefix, namespace, name])) = (&spec.access, owner(name)) else { return false };
            let is_unread = |list: &Unread| {
                let is_kind = matches!(list.resource, Resource::Monitor(kind) if kind.prefix() == prefix);
                is_kind && list.covers(source, namespace)
            };
            is_valid.get(&[source, prefix, namespace, name]).map_or_else(|| unread.iter().any(is_unread), |is_valid| !is_valid)
        };
        self.inherited = previous.filter(is_kept).map(|(name, spec)| spec.pool(name)).collect();
    }

    /// Returns all pools. A new leader returns none while it cannot read a credential, because the targets of that monitor would go stale.
    pub(super) fn pools(&self) -> Option<Vec<Pool>> {
        self.is_known.then(|| self.entries.iter().flat_map(|entry| &entry.pools).chain(&self.inherited).cloned().collect())
    }

    /// Returns the source, namespace and name of each AlertmanagerConfig object, and its routes and receivers if it has had a valid version.
    pub(super) fn additions(&self) -> Vec<([String; 3], Option<Addition>)> {
        self.entries
            .iter()
            .map(|Entry { id, addition, .. }| ([&id.source, &id.namespace, &id.name].map(String::clone), addition.clone()))
            .collect()
    }

    /// Returns the latest versions of the objects that are in one of the `unread` lists.
    pub(super) fn objects_among(&self, unread: &[Unread]) -> Vec<Object> {
        let is_unread = |id: &ObjectId| unread.iter().any(|list| list.resource == id.resource && list.covers(&id.source, &id.namespace));
        let object = |Entry { id, latest, .. }: &Entry| Object {
            id: id.clone(),
            content: Arc::clone(&latest.content),
            options: Arc::clone(&latest.options),
        };
        self.entries.iter().filter(|entry| is_unread(&entry.id)).map(object).collect()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.entries.iter().filter_map(|entry| {
            let refusal = entry.refusal.as_ref()?;
            let own = [entry.kind.prefix(), &entry.id.namespace, &entry.id.name];
            let is_scraped = entry.valid.is_some() || self.inherited.iter().any(|pool| owner(&pool.name) == Some(own));
            let outcome = match entry.kind {
                _ if is_scraped => "the previous version stays in use",
                Kind::AlertmanagerConfig => "it has no effect",
                _ => "it is not scraped",
            };
            Some(problem(&entry.id, format!("{refusal}; {outcome}")))
        })
    }
}

/// Returns the prefix of the kind, the namespace and the name of the monitor that a pool was made from.
fn owner(pool: &str) -> Option<[&str; 3]> {
    let mut parts = pool.split(['/', '@']);
    Some([parts.next()?, parts.next()?, parts.next()?])
}

impl Entry {
    /// A monitor can only refer to its own namespace.
    fn locate(&self, reference: &Reference) -> Location {
        Location {
            source: self.id.source.clone(),
            namespace: self.id.namespace.clone(),
            store: reference.store,
            name: reference.name.clone(),
        }
    }

    fn uses(&self, version: &Version, objects: &BTreeSet<Location>) -> bool {
        version.references.iter().any(|reference| objects.contains(&self.locate(reference)))
    }

    /// Replaces the pools with those of `version`, if it is valid and its jobs have at most `free` bytes.
    fn adopt(&mut self, version: Version, credentials: &Credentials, free: usize) -> Result<(), Refusal> {
        // Pools are qualified below. The names of receivers must differ between sources too.
        let name = if self.kind == Kind::AlertmanagerConfig { self.id.qualify(&self.id.name) } else { self.id.name.clone() };
        let monitor = Monitor { name: &name, ..monitor(&self.id, self.kind, &version.content, &version.options) };
        let mut values = BTreeMap::new();
        for reference in monitor.references()? {
            match credentials.get(&self.locate(&reference), &reference.key) {
                Ok(value) => values.insert(reference, value),
                Err(cause) => return Err(Refusal::Unreadable { reference, cause }),
            };
        }
        let Translation { jobs, routing, bytes } = monitor.translate(&mut |reference| values.get(reference).cloned())?;
        let addition = routing.map(Addition::new).transpose()?;
        let bytes = addition.as_ref().map_or(bytes, Addition::bytes);
        if bytes > free {
            return Err(Refusal::NoSpace { bytes });
        }
        let access = Access::Source(self.id.source.clone());
        self.pools =
            jobs.into_iter().map(|job| Pool { name: self.id.qualify(&job.name), job: Arc::new(job), access: access.clone() }).collect();
        (self.addition, self.bytes, self.valid) = (addition, bytes, Some(version));
        Ok(())
    }
}

fn monitor<'a>(id: &'a ObjectId, kind: Kind, content: &'a DynamicObject, options: &'a Options) -> Monitor<'a> {
    Monitor { kind, namespace: &id.namespace, name: &id.name, spec: &content.data["spec"], options }
}
