//! What rules would do to series that are there.

use crate::admit::{AdmitLimits, Refusal, admit_labels};
use crate::decode::LabelBytes;
use crate::split::bytes_of;
use crate::twins;
use model::Labels;
use model::hash::fp128;
use model::labels::METRIC_NAME;
use relabel::{Relabel, Relabelled};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};

/// Examples of each kind.
const EXAMPLES_MAX: usize = 5;

/// Counts of series, each in one of `unchanged`, `changed`, `dropped` and `refused`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// All that were looked at.
    pub examined: usize,
    /// Stored under the labels that they have.
    pub unchanged: usize,
    /// Stored under others.
    pub changed: usize,
    /// Not stored.
    pub dropped: usize,
    /// Left with labels that no series may have: senders would get errors.
    pub refused: usize,
    /// Of those stored, the ones that would have the labels of another: their samples would mix.
    pub merged: usize,
    /// A few of each kind.
    pub examples: Examples,
    /// The metrics with a series that is not `unchanged`.
    #[serde(skip)]
    pub affected_metrics: BTreeSet<String>,
}

/// Series, printed as Prometheus prints them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "as the counts of the same names")]
pub struct Examples {
    pub changed: Vec<Change>,
    pub dropped: Vec<String>,
    pub refused: Vec<Refused>,
    pub merged: Vec<Merged>,
}

/// A series with other labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Change {
    pub from: String,
    pub to: String,
}

/// A series that would be refused, and what its sender would be told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Refused {
    pub series: String,
    pub error: String,
}

/// Some of the series that would be one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Merged {
    pub from: Vec<String>,
    pub into: String,
}

/// What becomes of one series.
enum Fate {
    Dropped,
    Refused(String),
    Kept(Labels),
}

/// Applies rules to the labels of series as they are stored; `follows_twins` says whether the label that tells the sender of an HA pair
/// would be taken off, `admit` what labels the workspace takes.
#[must_use]
pub fn try_on(series: &[Labels], relabel: &Relabel, follows_twins: bool, admit: &AdmitLimits) -> DryRun {
    let mut found = DryRun { examined: series.len(), ..DryRun::default() };
    // By what they would be: how many, and the first of them.
    let mut kept: HashMap<u128, (usize, Labels)> = HashMap::new();
    let mut identities = Vec::with_capacity(series.len());
    for labels in series {
        let (mut identity, unchanged) = (None, found.unchanged);
        match fate(labels, relabel, follows_twins, admit) {
            Fate::Dropped => {
                found.dropped += 1;
                example(&mut found.examples.dropped, || labels.to_string());
            }
            Fate::Refused(error) => {
                found.refused += 1;
                example(&mut found.examples.refused, || Refused { series: labels.to_string(), error });
            }
            Fate::Kept(new) => {
                if new == *labels {
                    found.unchanged += 1;
                } else {
                    found.changed += 1;
                    example(&mut found.examples.changed, || Change { from: labels.to_string(), to: new.to_string() });
                }
                let hash = fp128(&new, 0);
                kept.entry(hash).or_insert((0, new)).0 += 1;
                identity = Some(hash);
            }
        }
        identities.push(identity);
        found.affected_metrics.extend(labels.get(METRIC_NAME).filter(|_| found.unchanged == unchanged).map(str::to_owned));
    }
    found.merged = kept.values().map(|(count, _)| *count).filter(|count| *count > 1).sum();
    for identity in identities.iter().flatten() {
        // Each once, where it comes first.
        if let Some((_, into)) = kept.remove(identity).filter(|(count, _)| *count > 1) {
            let same = identities.iter().zip(series).filter(|(other, _)| **other == Some(*identity));
            let from = same.map(|(_, labels)| labels.to_string()).take(EXAMPLES_MAX).collect();
            found.examples.merged.push(Merged { from, into: into.to_string() });
            if found.examples.merged.len() == EXAMPLES_MAX {
                break;
            }
        }
    }
    found
}

fn example<T>(examples: &mut Vec<T>, one: impl FnOnce() -> T) {
    if examples.len() < EXAMPLES_MAX {
        examples.push(one());
    }
}

fn fate(labels: &Labels, relabel: &Relabel, follows_twins: bool, admit: &AdmitLimits) -> Fate {
    let before: Vec<(&str, &str)> = labels.iter().collect();
    let Some(relabelled) = relabel.apply(&before) else { return Fate::Refused(Refusal::RelabelGrowth.text(&bytes_of(&before))) };
    let mut after: Vec<LabelBytes<'_>> = match &relabelled {
        Relabelled::Dropped => return Fate::Dropped,
        Relabelled::Unchanged => bytes_of(&before),
        Relabelled::Changed(edited) => bytes_of(&edited.labels()),
    };
    let count = after.len();
    if let Err(refusal) = admit_labels(&mut after, count, admit) {
        return Fate::Refused(refusal.text(&after));
    }
    if follows_twins {
        twins::take_from(&mut after);
    }
    let text = |(name, value): &LabelBytes<'_>| (String::from_utf8_lossy(name).into_owned(), String::from_utf8_lossy(value).into_owned());
    let texts: Vec<(String, String)> = after.iter().map(text).collect();
    Fate::Kept(Labels::from_sorted(texts.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
}
