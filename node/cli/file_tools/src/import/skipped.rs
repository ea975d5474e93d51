//! Finds the time ranges that only skipped blocks hold.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use exchange::block::{Meta, is_ulid};
use model::Labels;

use super::Survey;
use super::data_directory::has_head;
use super::summary::Cause;
use crate::transfer::TimeRange;

/// A block that is not imported.
#[derive(Debug)]
pub(super) struct Skipped {
    pub(super) path: PathBuf,
    pub(super) meta: Meta,
    pub(super) cause: Cause,
}

/// Returns all external labels of a block.
pub(super) fn external_labels(meta: &Meta) -> Labels {
    Labels::from_pairs(meta.thanos.iter().flat_map(|thanos| &thanos.labels).flatten().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn range(meta: &Meta) -> TimeRange {
    meta.min_time..=meta.max_time.saturating_sub(1)
}

/// The blocks of the first level whose samples a block holds. Compaction and downsampling pass them on.
fn sources(meta: &Meta) -> &[String] {
    meta.compaction.sources.as_deref().filter(|sources| !sources.is_empty()).unwrap_or(std::slice::from_ref(&meta.ulid))
}

/// Reports what the `skipped` blocks hold and the `imported` ones do not.
///
/// A block is covered by the blocks that were made from the same sources, or for their time by those with the same external labels.
/// Replica labels count here, because the replicas of Thanos Receive hold different series.
pub(super) fn report_blocks(skipped: &[Skipped], imported: &[Meta], survey: &mut Survey<'_>) {
    let known: BTreeSet<&String> = imported.iter().flat_map(sources).collect();
    let mut covered = BTreeMap::<Labels, Vec<TimeRange>>::new();
    imported.iter().for_each(|meta| covered.entry(external_labels(meta)).or_default().push(range(meta)));
    let mut missing = BTreeMap::<(&Path, Labels, Cause), Vec<TimeRange>>::new();
    for Skipped { path, meta, cause } in skipped {
        let labels = external_labels(meta);
        // Another directory may belong to another tenant, whatever its labels are.
        let same_stream = covered.get(&labels).filter(|_| *cause != Cause::Subdirectory).map_or(&[][..], Vec::as_slice);
        let has_same_sources = sources(meta).iter().all(|source| known.contains(source));
        if !has_same_sources && survey.selection.may_match_with(&labels) {
            let ranges = subtract(range(meta), same_stream);
            // Naming a data directory does not import a renamed block in it.
            let is_renamed = !path.file_name().and_then(|name| name.to_str()).is_some_and(is_ulid);
            let directory = path.parent().filter(|parent| !(is_renamed && has_head(parent))).unwrap_or(path);
            missing.entry((directory, labels, *cause)).or_default().extend(ranges);
        }
    }
    for ((directory, labels, cause), ranges) in missing {
        let source = if labels.is_empty() { directory.display().to_string() } else { format!("{} {labels}", directory.display()) };
        union(ranges).into_iter().for_each(|range| survey.leave_behind(source.clone(), cause, &range));
    }
}

/// Returns the same times as sorted ranges with gaps between them.
fn union(mut ranges: Vec<TimeRange>) -> Vec<TimeRange> {
    ranges.sort_by_key(|range| *range.start());
    ranges.dedup_by(|next, kept| {
        let touches = *next.start() <= kept.end().saturating_add(1);
        if touches {
            *kept = *kept.start()..=*kept.end().max(next.end());
        }
        touches
    });
    ranges
}

fn subtract(range: TimeRange, holes: &[TimeRange]) -> Vec<TimeRange> {
    let (mut start_ms, end_ms) = range.into_inner();
    let mut rest = Vec::new();
    for hole in union(holes.to_vec()) {
        rest.push(start_ms..=end_ms.min(hole.start().saturating_sub(1)));
        start_ms = start_ms.max(hole.end().saturating_add(1));
    }
    rest.push(start_ms..=end_ms);
    rest.retain(|range| !range.is_empty());
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_joined_and_subtracted() {
        assert_eq!(union(vec![5..=9, 0..=4, 6..=7, 11..=12]), [0..=9, 11..=12]);
        assert_eq!(subtract(0..=20, &[15..=17, -5..=2, 5..=9, 30..=40, -20..=-10]), [3..=4, 10..=14, 18..=20]);
        assert!(subtract(0..=20, &[0..=9, 10..=20]).is_empty());
    }
}
