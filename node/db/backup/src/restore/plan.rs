//! The objects that a restore reads, in their order.

use super::{Restoration, retention};
use crate::archive::workspace_keys;
use crate::error::Result;
use crate::format::documents::{Listing, Settings};
use meta::backup::Cursor;
use meta::gap::{Gap, GapCause};
use model::Timestamp;
use objects::format::day::hull;
use objects::format::envelope::Keys;

/// The rank of exemplars and metadata. They come after all days, because an exemplar needs its series.
const EXTRAS_RANK: u32 = 1 << 17;

/// A first and a last timestamp.
pub(super) type Range = (Timestamp, Timestamp);

/// A workspace to restore.
pub(super) struct Target {
    /// Its ID in this cluster.
    pub(super) id: String,
    /// Its settings, with the retention and the gaps that it gets.
    pub(super) settings: Settings,
    /// The keys of its objects.
    pub(super) keys: Keys,
    /// The time range of all its samples.
    pub(super) range: Option<Range>,
    /// The gap that a skipped listing leaves.
    pub(super) damage: Option<Gap>,
}

/// A day object, or an object with exemplars and metadata.
pub(super) struct Item {
    /// The same for all objects of a day.
    pub(super) rank: u32,
    pub(super) object: String,
    pub(super) bytes: u64,
    /// An index into the targets.
    pub(super) target: usize,
    /// The time range of a day object.
    pub(super) range: Option<Range>,
    /// What the workspace lacks once this item and all before it are restored.
    pub(super) missing_after: Option<Range>,
}

impl Item {
    /// The position after `segments` of its segments.
    pub(super) fn cursor(&self, segments: u32) -> Cursor {
        Cursor { rank: self.rank, object: self.object.clone(), segments }
    }
}

impl Restoration<'_> {
    pub(super) async fn plan(&mut self, now_ms: Timestamp) -> Result<(Vec<Target>, Vec<Item>)> {
        let (archive, parameters) = (self.archive, self.parameters);
        let (mut targets, mut items) = (Vec::new(), Vec::new());
        for entry in &archive.manifest.workspaces {
            if parameters.workspace.as_ref().is_some_and(|only| *only != entry.id) {
                continue;
            }
            let Some(mut settings) = self.tolerate(archive.settings(entry).await)? else {
                self.without_settings.push(entry.id.clone());
                self.mark_built_in(&entry.id).await?;
                continue;
            };
            let keys = workspace_keys(self.attempt.node.storage(), &settings.record).await;
            let Some(keys) = self.unless_locked(&entry.id, keys).await? else { continue };
            let (record, mut damage) = (&mut settings.record, None);
            for name in &entry.listings {
                match self.tolerate(archive.store.document::<Listing>(&Keys::default(), name).await)? {
                    Some(listing) => items.extend(items_of(listing, targets.len(), parameters.range)),
                    None => damage = Some(Gap::new(self.whole_range(record), GapCause::DamagedBackup)),
                }
            }
            self.drop_ended_grants(record);
            retention::lengthen(record, parameters.retention_ms.unwrap_or(0));
            // The user may have cancelled such a rule after the backup, or may be restoring what it has deleted.
            record.service.retention_rules.iter_mut().for_each(|one| one.restart_delay(archive.manifest.started_ms, now_ms));
            let retained_ms = self.attempt.node.cluster().meta().safe_ms(now_ms).saturating_sub(record.limits.retention_ms);
            let gaps = crate::gaps::of(record).into_iter().filter_map(|gap| gap.within(parameters.range));
            record.service.gaps = gaps.filter(|gap| gap.last_ms >= retained_ms).collect();
            let id = parameters.rename.as_ref().map_or(&entry.id, |(id, _)| id).clone();
            targets.push(Target { id, keys, settings, range: None, damage });
        }
        items.sort_by(|a, b| (a.rank, &a.object).cmp(&(b.rank, &b.object)));
        for item in items.iter_mut().rev() {
            let later = &mut targets[item.target].range;
            item.missing_after = *later;
            *later = later.iter().chain(&item.range).copied().reduce(hull);
        }
        Ok((targets, items))
    }
}

fn items_of(listing: Listing, target: usize, wanted: Range) -> Vec<Item> {
    let item = |rank, object, bytes, range| Item { rank, object, bytes, target, range, missing_after: None };
    let days = listing.days.into_iter().filter_map(|day| {
        let range = day.range.map(|(first, last)| (first.max(wanted.0), last.min(wanted.1))).filter(|(first, last)| first <= last)?;
        Some(item(u32::from(u16::MAX - day.day), day.stem, day.bytes, Some(range)))
    });
    days.chain(listing.extras.into_iter().map(|(name, bytes)| item(EXTRAS_RANK, name, bytes, None))).collect()
}
