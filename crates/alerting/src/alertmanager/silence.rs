//! Silences, and the index that finds those of an alert.

use super::Shared;
use super::alert::{LabelSet, labels_bytes};
use super::limits::{
    LARGE_SILENCE_BYTES, LARGE_SILENCE_MEMORY_BYTES, POOL_NAME, SILENCE_BYTES_MAX, SILENCE_REGEX_BYTES_MAX, SILENCE_REGEX_BYTES_PER_BYTE,
    SILENCES_MAX, SILENCES_MEMORY_BYTES_MAX,
};
use super::matchers::{self, MatcherSpec, all_match};
use model::{MatchOp, Matcher, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The records of a silence in the state and in the indexes, and those of each of its matchers and annotations.
const SILENCE_OVERHEAD_BYTES: usize = 1024;
const PAIR_OVERHEAD_BYTES: usize = 256;
/// The dispatcher and the readers each compile the regular expressions.
const COMPILED_COPIES: usize = 2;

/// The silences of a workspace by ID.
pub type Silences = BTreeMap<String, Shared<Silence>>;

/// A silence. Its matchers never change: an edit of them creates a silence with a new ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Silence {
    /// Selects the alerts that are muted.
    pub matchers: Vec<MatcherSpec>,
    /// When it starts.
    pub starts_at_ms: Timestamp,
    /// When it ends.
    pub ends_at_ms: Timestamp,
    /// When it was last changed.
    pub updated_at_ms: Timestamp,
    /// Its author.
    pub created_by: String,
    /// Its reason.
    pub comment: String,
    /// Further notes.
    pub annotations: BTreeMap<String, String>,
}

/// Where a time lies in relation to a silence. The order is that of API v2's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SilenceState {
    /// It mutes alerts.
    Active,
    /// It has not started.
    Pending,
    /// It has ended.
    Expired,
}

/// Why a silence is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SilenceError {
    /// No silence has the ID.
    #[error("silence not found")]
    NotFound,
    /// It does not have the version that the edit expects. Only edits of feature level 9 expect one.
    #[error("the silence was changed or expired since it was read")]
    Changed,
    /// It does not start before it ends.
    #[error("Failed to create silence: start time must be before end time")]
    EndsBeforeStart,
    /// It has ended.
    #[error("Failed to create silence: end time can't be in the past")]
    EndsInThePast,
    /// It would mute alerts that lack all of its labels.
    #[error("invalid silence: at least one matcher must not match the empty string")]
    MatchesEverything,
    /// A matcher has no name or an invalid regular expression.
    #[error("invalid silence: invalid label matcher {index}: {reason}")]
    Matcher {
        /// Its position, from 0.
        index: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// It exceeds the size limit.
    #[error("silence exceeded maximum size: {bytes} bytes (limit: {SILENCE_BYTES_MAX} bytes)")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// Its regular expressions take too much memory.
    #[error("the regular expressions of the silence need more than {SILENCE_REGEX_BYTES_MAX} bytes of memory")]
    RegexTooLarge,
    /// The workspace has too many silences that have not expired.
    #[error("exceeded maximum number of silences (limit: {SILENCES_MAX})")]
    TooMany,
    /// It is large, and the silences of the workspace take too much memory.
    #[error("the silences of the workspace would exceed {SILENCES_MEMORY_BYTES_MAX} bytes of memory; expire some, or write a shorter one")]
    NoMemory,
    /// The silences of the workspace have used their part of the memory for alerts. Returned from feature level 12 on.
    #[error("the silences of the workspace have used their share of {POOL_NAME}; expire some")]
    PoolFull,
}

impl Silence {
    /// Its state at a time.
    #[must_use]
    pub fn state(&self, now_ms: Timestamp) -> SilenceState {
        if now_ms >= self.ends_at_ms {
            SilenceState::Expired
        } else if now_ms < self.starts_at_ms {
            SilenceState::Pending
        } else {
            SilenceState::Active
        }
    }

    /// Identifies its content and the time of its last change.
    #[must_use]
    pub fn version(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&serde_json::to_vec(self).unwrap_or_default())
    }

    /// What it counts for in a size limit.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let matchers: usize = self.matchers.iter().map(|matcher| matcher.name.len() + matcher.value.len() + 16).sum();
        matchers + self.created_by.len() + self.comment.len() + labels_bytes(&self.annotations) + 128
    }

    /// Checks everything that depends neither on the time nor on other silences.
    ///
    /// # Errors
    /// See [`SilenceError`].
    pub fn validate(&self) -> Result<(), SilenceError> {
        if self.starts_at_ms >= self.ends_at_ms {
            return Err(SilenceError::EndsBeforeStart);
        }
        if self.bytes() > SILENCE_BYTES_MAX {
            return Err(SilenceError::TooLarge { bytes: self.bytes() });
        }
        let (mut is_selective, mut regex_bytes) = (false, 0);
        let text_bytes: usize = self.matchers.iter().filter(|spec| spec.is_regex).map(|spec| spec.value.len()).sum();
        for (index, spec) in self.matchers.iter().enumerate() {
            if spec.name.is_empty() {
                return Err(SilenceError::Matcher { index, reason: "invalid label name \"\"".to_owned() });
            }
            let matcher = spec.compile().map_err(|error| SilenceError::Matcher { index, reason: error.to_string() })?;
            // As in Alertmanager, a negative matcher always counts as selective.
            is_selective |= !spec.is_equal || !matcher.matches_empty();
            regex_bytes += regex_cost(&matcher);
            if regex_bytes > SILENCE_REGEX_BYTES_MAX + SILENCE_REGEX_BYTES_PER_BYTE * text_bytes {
                return Err(SilenceError::RegexTooLarge);
            }
        }
        if is_selective { Ok(()) } else { Err(SilenceError::MatchesEverything) }
    }

    /// The memory that it takes while it is stored, without its compiled regular expressions.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes() + SILENCE_OVERHEAD_BYTES + (self.matchers.len() + self.annotations.len()) * PAIR_OVERHEAD_BYTES
    }

    /// The memory that its regular expressions take on the leader. Compiles them.
    #[must_use]
    pub fn compiled_bytes(&self) -> usize {
        COMPILED_COPIES * matchers::compile(&self.matchers).unwrap_or_default().iter().map(regex_cost).sum::<usize>()
    }

    /// Returns the memory that a valid silence takes, if it is a large one. Compiles its regular expressions.
    #[must_use]
    pub fn memory_if_large(&self) -> Option<usize> {
        let memory = self.bytes() + self.compiled_bytes() / COMPILED_COPIES;
        (self.bytes() > LARGE_SILENCE_BYTES || memory > LARGE_SILENCE_MEMORY_BYTES).then_some(memory)
    }

    /// Whether `new` can replace it without changing which alerts were muted in the past.
    #[must_use]
    pub fn can_become(&self, new: &Self, now_ms: Timestamp) -> bool {
        self.matchers == new.matchers
            && match self.state(now_ms) {
                SilenceState::Active => self.starts_at_ms.div_euclid(1000) == new.starts_at_ms.div_euclid(1000) && new.ends_at_ms >= now_ms,
                SilenceState::Pending => new.starts_at_ms >= now_ms,
                SilenceState::Expired => false,
            }
    }
}

fn regex_cost(matcher: &Matcher) -> usize {
    matcher.regex().map_or(0, model::regex::Regex::cost)
}

#[derive(Debug)]
struct Compiled {
    id: String,
    silence: Shared<Silence>,
    matchers: Arc<[Matcher]>,
}

/// The silences that have not expired, indexed by one of their equality matchers.
#[derive(Debug, Default)]
pub struct Silencer {
    /// Sorted by ID.
    compiled: Vec<Compiled>,
    by_label: BTreeMap<String, BTreeMap<String, Vec<usize>>>,
    without_equality: Vec<usize>,
}

impl Silencer {
    /// Indexes the silences. Matchers that `previous` has compiled are reused.
    #[must_use]
    pub fn new(silences: &Silences, now_ms: Timestamp, previous: &Self) -> Self {
        let mut index = Self::default();
        for (id, silence) in silences.iter().filter(|(_, silence)| silence.state(now_ms) != SilenceState::Expired) {
            let matchers = match previous.compiled.binary_search_by(|known| known.id.cmp(id)) {
                Ok(at) => Arc::clone(&previous.compiled[at].matchers),
                Err(_) => match matchers::compile(&silence.matchers) {
                    Ok(matchers) => matchers.into(),
                    // Muting too little is safer than muting too much.
                    Err(_) => continue,
                },
            };
            // Many silences share an alert name, so another label selects better.
            let equalities = matchers.iter().filter(|matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty());
            let list = match equalities.min_by_key(|matcher| matcher.name == "alertname") {
                Some(key) => index.by_label.entry(key.name.clone()).or_default().entry(key.value.clone()).or_default(),
                None => &mut index.without_equality,
            };
            list.push(index.compiled.len());
            index.compiled.push(Compiled { id: id.clone(), silence: silence.clone(), matchers });
        }
        index
    }

    /// The sum of [`Silence::compiled_bytes`] of the indexed silences that have not expired.
    #[must_use]
    pub fn compiled_bytes(&self, now_ms: Timestamp) -> usize {
        let current = self.compiled.iter().filter(|known| known.silence.state(now_ms) != SilenceState::Expired);
        COMPILED_COPIES * current.flat_map(|known| known.matchers.iter()).map(regex_cost).sum::<usize>()
    }

    /// Checks that a large silence that takes `memory` bytes fits beside the indexed `silences`, apart from the one that it replaces.
    ///
    /// # Errors
    /// [`SilenceError::NoMemory`].
    pub fn check_room(&self, silences: &Silences, replaced: Option<&str>, memory: usize, now_ms: Timestamp) -> Result<(), SilenceError> {
        let stays = |known: &&Compiled| known.silence.state(now_ms) != SilenceState::Expired && Some(known.id.as_str()) != replaced;
        let compiled: usize = self.compiled.iter().filter(stays).flat_map(|known| known.matchers.iter()).map(regex_cost).sum();
        let stored: usize = silences.values().map(|silence| silence.bytes()).sum();
        if compiled + stored + memory > SILENCES_MEMORY_BYTES_MAX { Err(SilenceError::NoMemory) } else { Ok(()) }
    }

    /// Returns the IDs of the active silences that match the labels.
    pub fn silences_of<'a>(&'a self, labels: &'a LabelSet, now_ms: Timestamp) -> impl Iterator<Item = &'a str> {
        let indexed = labels.iter().filter_map(|(name, value)| self.by_label.get(name)?.get(value)).flatten();
        let candidates = indexed.chain(&self.without_equality).map(|at| &self.compiled[*at]);
        candidates
            .filter(move |known| known.silence.state(now_ms) == SilenceState::Active && all_match(&known.matchers, labels))
            .map(|known| known.id.as_str())
    }
}
