//! Encodes the exemplars and the metadata of a shard.

use crate::format::documents::{Extras, StoredExemplar, StoredFamily};
use crate::format::names;
use model::Labels;
use objects::format::document;
use objects::format::envelope::Keys;
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::rows::labels_of;
use tsdb::{ReadError, Shard, TimeRange};

/// Bytes of text at which an object ends. A restore writes each object as one request.
const OBJECT_BYTES: usize = 512 << 10;
/// Bytes of a row besides its text.
const ROW_BYTES: usize = 80;

struct Objects<'a> {
    keys: &'a Keys,
    backup: &'a str,
    open: Extras,
    bytes: usize,
    finished: Vec<(String, Vec<u8>)>,
}

impl Objects<'_> {
    fn count(&mut self, bytes: usize) {
        self.bytes += ROW_BYTES + bytes;
        if self.bytes >= OBJECT_BYTES {
            self.end();
        }
    }

    fn end(&mut self) {
        if std::mem::take(&mut self.bytes) > 0 {
            // A restore reads objects in the order of their names, and the exemplars of a series must stay in order.
            let name = names::of_backup(self.backup, &format!("extras-{:06}", self.finished.len()));
            let sealed = document::encode(self.keys, &name, &std::mem::take(&mut self.open));
            self.finished.push((name, sealed));
        }
    }
}

/// Returns names and bytes of objects. Blocks.
pub(super) fn encode(shard: &Arc<Shard>, keys: &Keys, backup: &str) -> Result<Vec<(String, Vec<u8>)>, ReadError> {
    let mut objects = Objects { keys, backup, open: Extras::default(), bytes: 0, finished: Vec::new() };
    shard.read_view().exemplars(&[Vec::new()], TimeRange::ALL, |series, exemplars| {
        let series_bytes: usize = series.iter().map(|(name, value)| name.len() + value.len()).sum();
        for exemplar in exemplars {
            let labels = map_of(&labels_of(exemplar.labels).unwrap_or_default());
            let (timestamp_ms, value_bits) = (exemplar.timestamp_ms, exemplar.value.to_bits());
            objects.open.exemplars.push(StoredExemplar { series: map_of(series), labels, timestamp_ms, value_bits });
            objects.count(series_bytes + exemplar.labels.len());
        }
    })?;
    shard.families(None, |family, known| {
        let (help, unit) = (known.help.to_string(), known.unit.to_string());
        objects.open.metadata.push(StoredFamily {
            family: family.to_owned(),
            kind: known.kind as u8,
            help,
            unit,
            since_ms: known.since_ms,
        });
        objects.count(family.len() + known.help.len() + known.unit.len());
    });
    objects.end();
    Ok(objects.finished)
}

fn map_of(labels: &Labels) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
