//! Changes the identity in the data directory of a stopped node.

use super::{Restriction, Stored};
use crate::duplicates::MARK;
use crate::identity::{Identity, IdentityError, is_in_use};
use model::Labels;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

/// Why a data directory was not made a clone.
#[derive(Debug, thiserror::Error)]
pub enum CloneError {
    /// The directory never belonged to a cluster.
    #[error("{0} holds no node of a cluster")]
    NoCluster(PathBuf),
    /// A node is running on it.
    #[error("the node in {0} must be stopped")]
    InUse(PathBuf),
    /// One of its files.
    #[error(transparent)]
    File(#[from] IdentityError),
}

/// A data directory of a clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cloned {
    /// The ID of the clone.
    pub cluster_id: String,
    /// The ID of the node, which stays the same.
    pub node: u64,
}

impl fmt::Display for Cloned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} now belongs to the clone {}; it starts with scrapes and notifications paused", self.node, self.cluster_id)
    }
}

/// Makes the copy of a data directory a member of the clone `name`. All copies of one cluster get the same new cluster ID from the same
/// name. Repeating it changes nothing. Blocks; durable when it returns.
///
/// # Errors
/// See [`CloneError`].
pub fn create_clone(data: &Path, name: &str) -> Result<Cloned, CloneError> {
    let no_cluster = || CloneError::NoCluster(data.to_owned());
    if !data.join("identity.json").is_file() {
        return Err(no_cluster());
    }
    if is_in_use(data) {
        return Err(CloneError::InUse(data.to_owned()));
    }
    let mut identity = Identity::open(data)?;
    let membership = identity.membership.as_mut().ok_or_else(no_cluster)?;
    let current = membership.cluster_id.clone().ok_or_else(no_cluster)?;
    let hash = |original: &str| model::hash::fp128(&Labels::from_pairs([("clone", name), ("of", original)]), 0);
    // The ID ends with a hash of the name alone, by which a repeated command recognizes it.
    let suffix = format!("{:08x}", hash("") >> 96);
    let is_done = current.ends_with(&suffix) && Stored::read(data)?.is_some_and(|stored| stored.clone_name.as_deref() == Some(name));
    let cluster_id = if is_done { current } else { format!("{:024x}{suffix}", hash(&current) >> 32) };
    let cloned = Cloned { cluster_id: cluster_id.clone(), node: membership.store_id };
    if !is_done {
        membership.cluster_id = Some(cluster_id);
        let restrictions = BTreeSet::from([Restriction::SharedColdFolder, Restriction::Paused]);
        // The restrictions first, so that no start finds the new ID without them.
        Stored { place: None, restrictions, clone_name: Some(name.to_owned()) }.write(data)?;
        identity.store(data)?;
    }
    remove_duplicate_mark(data)?;
    Ok(cloned)
}

/// Lets a data directory that has found its own copy running start again, after it has got another cluster ID. Blocks.
///
/// # Errors
/// The file cannot be removed.
pub fn remove_duplicate_mark(data: &Path) -> Result<(), IdentityError> {
    match fs::remove_file(data.join(MARK)) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(IdentityError::Io { path: data.join(MARK), source }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Membership;
    use std::collections::BTreeMap;

    fn clone_of(cluster_id: &str, names: &[&str]) -> String {
        let data = tempfile::tempdir().unwrap();
        let mut identity = Identity::open(data.path()).unwrap();
        assert!(matches!(create_clone(data.path(), "x"), Err(CloneError::NoCluster(_))));
        let cluster_id = Some(cluster_id.to_owned());
        identity.membership = Some(Membership { store_id: 2, cluster_id, founders: BTreeMap::new(), peers: BTreeSet::new() });
        identity.store(data.path()).unwrap();
        names.iter().for_each(|name| drop(create_clone(data.path(), name).unwrap()));
        Identity::open(data.path()).unwrap().membership.unwrap().cluster_id.unwrap()
    }

    #[test]
    fn the_id_of_a_clone_depends_only_on_its_original_and_its_name() {
        let id = clone_of("a", &["test"]);
        assert_eq!((id.len(), &id), (32, &clone_of("a", &["test", "test"])));
        assert!([clone_of("b", &["test"]), clone_of("a", &["other"]), clone_of("a", &["test", "other"])].iter().all(|other| *other != id));
    }
}
