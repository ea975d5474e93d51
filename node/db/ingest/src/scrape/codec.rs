//! The form of a batch on disk: a version byte, and an LZ4 block behind its decompressed size. Numbers are varints.
//!
//! ```text
//! block     hash key, discarded floats, histograms and exemplars, dropped exemplars, n x family, n x report row, n x row
//! family    name, type, help, unit
//! row       labels, flags, exemplars, record
//! ```
//!
//! Exemplars and records are those of [`tsdb::record`]. The hashes of a series do not compress, so they are computed again.

use super::EXPANDED_BYTES_MAX;
use super::batch::{Batch, Row};
use super::catalog::{Fate, Stored};
use super::label_store::{LabelReader, LabelWriter};
use super::metadata::Metadata;
use crate::split::Contents;
use crate::split::sink::PointExemplar;
use db_client::scrape::SampleSelection;
use model::hash::Identifier;
use model::sample::is_stale;
use scrape_config::result::FamilyMetadata;
use tsdb::error::{Corruption, Unreadable};
use tsdb::record::{Exemplar, Item, Record, Value};
use tsdb::rows::labels_of;
use tsdb::wire::{Reader, put_bytes, put_varint};

const VERSION: u8 = 1;
const IS_NEW: u8 = 1;
const IS_REFUSED: u8 = 2;
/// Room for the series of one body and the stale markers of the previous one.
const BLOCK_BYTES_MAX: usize = 3 * EXPANDED_BYTES_MAX;

impl Batch {
    /// Returns the form that [`Batch::decode`] reads.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut block = Vec::new();
        put_varint(&mut block, self.hash_key);
        for count in [self.discarded.samples, self.discarded.histograms, self.discarded.exemplars, self.exemplars_dropped] {
            put_varint(&mut block, count.into());
        }
        put_varint(&mut block, self.metadata.known.families.len() as u64);
        for FamilyMetadata { metric, metric_type, help, unit } in self.metadata.known.families.iter() {
            [metric, metric_type, help, unit].into_iter().for_each(|text| put_bytes(&mut block, text.as_bytes()));
        }
        let mut labels = LabelReader::new(&self.labels);
        for rows in [&self.reports, &self.rows] {
            put_varint(&mut block, rows.len() as u64);
            for row in rows {
                put_bytes(&mut block, labels.get(row.series.labels));
                block.push(u8::from(row.is_new) * IS_NEW + u8::from(row.fate == Fate::Refused) * IS_REFUSED);
                for exemplar in &self.exemplars[row.exemplars.start as usize..row.exemplars.end as usize] {
                    let labels = &self.exemplar_labels[exemplar.labels.clone()];
                    Exemplar { timestamp_ms: exemplar.timestamp_ms, value: exemplar.value, labels }.write(&mut block);
                }
                Record { timestamp_ms: row.timestamp_ms, start_ms: 0, value: row.value.clone() }.write(&mut block);
            }
        }
        [vec![VERSION], lz4_flex::compress_prepend_size(&block)].concat()
    }

    /// Reads what [`Batch::encode`] returned.
    ///
    /// # Errors
    /// The bytes are damaged, or of an unknown version.
    pub fn decode(bytes: &[u8], selection: SampleSelection) -> Result<Self, Unreadable> {
        let mut reader = Reader::new(bytes);
        reader.format("the format of a queued scrape", VERSION)?;
        let size = (reader.u32_le()? as usize).min(BLOCK_BYTES_MAX);
        let block = lz4_flex::decompress(reader.rest(), size).map_err(|_| Corruption::new("the block of a queued scrape"))?;
        let mut reader = Reader::new(&block);
        let mut batch = Self {
            hash_key: reader.varint()?,
            discarded: Contents { samples: reader.varint_u32()?, histograms: reader.varint_u32()?, exemplars: reader.varint_u32()? },
            exemplars_dropped: reader.varint_u32()?,
            metadata: read_metadata(&mut reader)?,
            is_spooled: true,
            ..Self::default()
        };
        let mut labels = LabelWriter::default();
        batch.reports = batch.read_rows(&mut reader, &mut labels)?;
        batch.rows = batch.read_rows(&mut reader, &mut labels)?;
        batch.labels = labels.finish();
        reader.end()?;
        if selection == SampleSelection::StaleMarkers {
            batch.rows.retain(|row| matches!(row.value, Value::Float(value) if is_stale(value)));
            batch = Self { reports: Vec::new(), discarded: Contents::default(), exemplars_dropped: 0, ..batch };
        }
        Ok(batch)
    }

    /// Reads a list of rows, and adds their exemplars and sizes to this batch.
    fn read_rows(&mut self, reader: &mut Reader<'_>, store: &mut LabelWriter) -> Result<Vec<Row>, Corruption> {
        let mut identifier = Identifier::new(self.hash_key);
        let mut rows = Vec::new();
        for _ in 0..reader.count(1)? {
            let region = reader.bytes()?;
            let labels = labels_of(region).map_err(|_| Corruption::new("the labels of a queued sample"))?;
            let flags = reader.u8()?;
            let first_exemplar = self.exemplars.len() as u32;
            let record = loop {
                match Item::read(reader)? {
                    Item::Sample(record) => break record,
                    Item::Exemplar(Exemplar { timestamp_ms, value, labels }) => {
                        let start = self.exemplar_labels.len();
                        self.exemplar_labels.extend_from_slice(labels);
                        self.exemplars.push(PointExemplar { timestamp_ms, value, labels: start..start + labels.len() });
                    }
                }
            };
            if let Value::Histogram(histogram) = &record.value {
                self.histogram_bytes += histogram.size();
            }
            self.row_label_bytes += region.len();
            self.needed_label_bytes += if flags == 0 { 0 } else { region.len() };
            rows.push(Row {
                series: Stored::new(identifier.identify(labels.iter()), store.push(region)),
                fate: if flags & IS_REFUSED == 0 { Fate::Stored } else { Fate::Refused },
                is_new: flags & IS_NEW != 0,
                timestamp_ms: record.timestamp_ms,
                value: record.value,
                exemplars: first_exemplar..self.exemplars.len() as u32,
            });
        }
        Ok(rows)
    }
}

fn read_metadata(reader: &mut Reader<'_>) -> Result<Metadata, Corruption> {
    let count = reader.count(4)?;
    let before = reader.rest().len();
    let mut families = Vec::new();
    for _ in 0..count {
        let mut text = || reader.text().map(str::to_owned);
        families.push(FamilyMetadata { metric: text()?, metric_type: text()?, help: text()?, unit: text()? });
    }
    Ok(Metadata::of_families(families, before - reader.rest().len()))
}
