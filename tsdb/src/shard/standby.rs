//! Measures the scrape interval of an HA cluster on its standby replica, for the case that the elected one fails after its first scrape.

use super::Shard;
use crate::entry::{EntryPart, SeriesRef, Twin};
use crate::error::Corruption;
use crate::record::Item;
use crate::state::{Probe, Replicated};
use xxhash_rust::xxh3::xxh3_64;

impl Shard {
    /// Shows the samples of a standby replica's part to the cluster's interval estimate. Does nothing once there is an estimate.
    pub(super) fn observe_standby(&self, state: &mut Replicated, twin: Twin<'_>, part: &EntryPart<'_>) -> Result<(), Corruption> {
        let now_ms = state.time_ms;
        if !state.elections.needs_standby_samples(twin) {
            return Ok(());
        }
        let replica_hash = xxh3_64(twin.replica.as_bytes());
        let head = self.head.read();
        let mut rows = part.rows.clone();
        while let Some(row) = rows.next_row()? {
            // Every series of `created` that the shard ever had is back in the head, so all replicas find the same id.
            let series = match row.series {
                SeriesRef::Known(sid) => u64::from(sid),
                SeriesRef::Created(at) => {
                    let fp128 = part.created[at as usize].fp128;
                    head.slot_of_fp(fp128).and_then(|slot| head.series(slot)).map_or(fp128 as u64, |series| u64::from(series.sid))
                }
            };
            let key = series ^ replica_hash;
            let mut observe = |timestamp_ms| state.elections.observe_standby(now_ms, twin.cluster, Probe { key, timestamp_ms });
            for _ in 0..row.samples {
                observe(rows.next_sample()?.timestamp_ms);
            }
            for _ in 0..row.records {
                if let Item::Sample(record) = rows.next_record()? {
                    observe(record.timestamp_ms);
                }
            }
        }
        Ok(())
    }
}
