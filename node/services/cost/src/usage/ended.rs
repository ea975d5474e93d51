//! The record of the entries of cost plans that readers have ended.

use super::Source;
use crate::CostHandle;
use documents::{Change, Document, Kind};
use meta::precondition::Precondition;
use meta::retention::DAY_MS;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The name of the record among the [documents](Kind::Cost) of cost control.
pub(super) const DOCUMENT: &str = "ended";
/// How long an entry is listed.
const LISTED_MS: i64 = 30 * DAY_MS;
/// The size of the document. The oldest entries are left out.
const BYTES_MAX: usize = 128 << 10;

/// A metric that a plan no longer drops or shortens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ended {
    /// Its name.
    pub metric: String,
    /// The days that the plan kept, or `None` if it dropped the metric.
    pub days: Option<u32>,
    /// The cluster time at which the entry ended.
    pub ended_ms: Timestamp,
    /// The kind of a reader that needs the samples.
    pub source: Source,
    /// The [name](super::Reader::name) of that reader.
    pub reader: String,
}

/// Returns the entries that are still listed at `now_ms`, the newest first.
pub(super) fn of(stored: Option<&Document>, now_ms: Timestamp) -> Vec<Ended> {
    let mut entries: Vec<Ended> = stored.and_then(|document| serde_json::from_str(&document.text).ok()).unwrap_or_default();
    entries.retain(|entry| now_ms.saturating_sub(entry.ended_ms) < LISTED_MS);
    entries
}

/// Stores `new` in front of the `known` entries.
pub(crate) async fn store(node: &CostHandle, workspace: &str, known: &[Ended], new: &[Ended]) -> Result<(), documents::Error> {
    let change = Change::new(Kind::Cost, DOCUMENT, Some(text(known, new)), Precondition::None);
    documents::change(&node.documents, workspace, change).await
}

fn text(known: &[Ended], new: &[Ended]) -> String {
    let (mut seen, mut bytes) = (BTreeSet::new(), 1);
    let entries = new.iter().chain(known).filter(|entry| seen.insert((entry.metric.clone(), entry.days.is_some())));
    let fitting = entries.filter_map(|entry| serde_json::to_string(entry).ok()).take_while(|json| {
        bytes += json.len() + 1;
        bytes <= BYTES_MAX
    });
    format!("[{}]", fitting.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(metric: &str, ended_ms: Timestamp) -> Ended {
        Ended { metric: metric.to_owned(), days: None, ended_ms, source: Source::Rule, reader: "n/g/r".to_owned() }
    }

    #[test]
    fn the_record_has_golden_bytes_and_is_bounded_in_size_and_age() {
        let golden = r#"[{"metric":"m","days":null,"endedMs":2,"source":"rule","reader":"n/g/r"}]"#;
        assert_eq!(text(&[entry("m", 1)], &[entry("m", 2)]), golden);
        let known: Vec<_> = (0..5000).map(|number| entry(&format!("m{number}"), 0)).collect();
        let document = Document { text: text(&known, &[entry("new", 1)]), attachment: None, modified_ms: 1 };
        assert!(document.text.len() <= BYTES_MAX && of(Some(&document), 1).len() > 1000);
        assert_eq!(of(Some(&document), LISTED_MS), [entry("new", 1)]);
    }
}
