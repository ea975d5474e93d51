//! The remote write destinations of a workspace, from feature level 10 on. Shards keep their cursors.

use crate::grants::Author;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The ID under which the configuration is sealed.
pub const DOCUMENT_ID: &str = "remote_write";

/// All destinations of a workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Forwarding {
    /// Increases with each change. It is at least the time of the change, so it also increases after a recovery from an older state.
    pub version: u64,
    /// The destinations by name.
    pub destinations: BTreeMap<String, Destination>,
    /// The sealed configuration of those that were set through the API.
    pub configuration: Option<String>,
    /// Who set it.
    pub author: Option<Author>,
}

/// Where the settings of a destination are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// In [`Forwarding::configuration`].
    Api,
    /// In the `prometheus.yml` of each node.
    File,
}

/// One destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Destination {
    /// Never reused in the workspace.
    pub id: u64,
    /// Where its settings are.
    pub origin: Origin,
    /// The first timestamp to send: the time of its creation, or of the latest seek.
    pub from_ms: i64,
    /// Counts the seeks.
    pub seeks: u64,
    /// Whether nothing is sent. Samples wait meanwhile.
    pub is_paused: bool,
    /// Whether it has been paused since [`Command::AddDormant`]. Shards do not know it, so no samples wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dormant: bool,
}

/// A change of the destinations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Replaces the destinations of one origin. Those that keep their name keep their state.
    Put {
        /// The origin.
        origin: Origin,
        /// Their names.
        names: Vec<String>,
        /// For [`Origin::Api`], the new [`Forwarding::configuration`].
        configuration: Option<String>,
        /// For [`Origin::Api`], the new [`Forwarding::author`].
        author: Option<Author>,
        /// Where new destinations start. By default, at the time of the command.
        from_ms: Option<i64>,
        /// Whether new destinations are paused.
        is_paused: bool,
    },
    /// Adds the entries of `prometheus.yml` that had no effect before an upgrade. Each starts when it is resumed. From feature level 13 on.
    AddDormant {
        /// Their names.
        names: Vec<String>,
    },
    /// Sends all samples from a time on, and no earlier ones.
    Seek {
        /// The destination.
        name: String,
        /// The time.
        from_ms: i64,
    },
    /// Pauses or resumes a destination.
    SetPaused {
        /// The destination.
        name: String,
        /// Whether it is paused.
        is_paused: bool,
    },
}

/// Why a command changed nothing.
pub(crate) enum Refusal {
    NotFound,
    /// The other origin has a destination of that name.
    Taken,
}

impl Forwarding {
    /// Returns whether the workspace has never had a destination.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.version == 0
    }

    /// Returns the names of the destinations of one origin, in order.
    pub fn names(&self, origin: Origin) -> impl Iterator<Item = &String> {
        self.destinations.iter().filter(move |(_, destination)| destination.origin == origin).map(|(name, _)| name)
    }

    /// Returns the destinations for which shards keep a cursor.
    pub fn started(&self) -> impl Iterator<Item = (&String, &Destination)> {
        self.destinations.iter().filter(|(_, destination)| !destination.is_dormant)
    }

    /// The caller discards the state after an error.
    pub(crate) fn apply(&mut self, command: Command, now_ms: i64) -> Result<(), Refusal> {
        self.version = (self.version + 1).max(now_ms.unsigned_abs());
        match command {
            Command::Put { origin, names, configuration, author, from_ms, is_paused } => {
                if origin == Origin::Api {
                    (self.configuration, self.author) = (configuration, author);
                }
                let removed: Vec<_> = self.destinations.extract_if(.., |name, one| one.origin == origin && !names.contains(name)).collect();
                let added: Vec<_> = names.iter().filter(|name| !self.destinations.contains_key(*name)).collect();
                // Correcting the URL of an entry without a name renames it, and the author of a file gets no response with a warning.
                if let (Origin::File, [(_, old)], [name]) = (origin, &removed[..], &added[..]) {
                    self.destinations.insert((*name).clone(), old.clone());
                }
                for name in names {
                    self.add(
                        name,
                        &Destination { id: 0, origin, from_ms: from_ms.unwrap_or(now_ms), seeks: 0, is_paused, is_dormant: false },
                    )?;
                }
            }
            Command::AddDormant { names } => {
                for name in names {
                    self.add(
                        name,
                        &Destination { id: 0, origin: Origin::File, from_ms: now_ms, seeks: 0, is_paused: true, is_dormant: true },
                    )?;
                }
            }
            Command::Seek { name, from_ms } => {
                let destination = self.destinations.get_mut(&name).ok_or(Refusal::NotFound)?;
                (destination.from_ms, destination.seeks) = (from_ms, destination.seeks + 1);
                destination.is_dormant = false;
            }
            Command::SetPaused { name, is_paused } => {
                let destination = self.destinations.get_mut(&name).ok_or(Refusal::NotFound)?;
                destination.is_paused = is_paused;
                if destination.is_dormant && !is_paused {
                    (destination.from_ms, destination.is_dormant) = (now_ms, false);
                }
            }
        }
        Ok(())
    }

    /// Adds a destination with the next ID, unless its name exists.
    fn add(&mut self, name: String, new: &Destination) -> Result<(), Refusal> {
        self.version += 1;
        let origin = self.destinations.entry(name).or_insert(Destination { id: self.version, ..*new }).origin;
        if origin == new.origin { Ok(()) } else { Err(Refusal::Taken) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_replaced_entry_of_the_file_passes_its_backlog_on() {
        let mut state = Forwarding::default();
        let mut starts = |origin, names: &str, now_ms| {
            let names = names.split(' ').map(str::to_owned).collect();
            let put = Command::Put { origin, names, configuration: None, author: None, from_ms: None, is_paused: false };
            state.apply(put, now_ms).ok().map(|()| state.destinations.values().map(|one| one.from_ms).collect::<Vec<_>>())
        };
        assert_eq!(starts(Origin::File, "a b", 10), Some(vec![10, 10]));
        assert_eq!(starts(Origin::File, "a c", 20), Some(vec![10, 10]));
        assert_eq!(starts(Origin::File, "a d e", 30), Some(vec![10, 30, 30]));
        assert_eq!(starts(Origin::Api, "a", 40), None);
    }
}
