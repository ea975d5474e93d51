//! The HA replica that sent a part of a write.

use tsdb::entry::Origin;

/// One of several senders of the same series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Twin {
    /// What they have in common.
    pub cluster: Box<str>,
    /// What tells this one from the others.
    pub replica: Box<str>,
}

impl Twin {
    /// The same, as storage knows it.
    #[must_use]
    pub fn origin(&self) -> Origin<'_> {
        Origin::Twin(self.borrowed())
    }

    /// Returns the same sender as a shard takes it.
    #[must_use]
    pub fn borrowed(&self) -> tsdb::entry::Twin<'_> {
        tsdb::entry::Twin { cluster: &self.cluster, replica: &self.replica }
    }
}
