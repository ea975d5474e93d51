//! The response type `SAMPLES`: one `ReadResponse`, which is built in memory.

use super::RemoteReadError;
use crate::engine::QueryError;
use crate::scan::{Scan, Selection, Session, with_external};
use model::Labels;
use promql::source::RawSeries;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use proto::histogram::to_wire;
use proto::remote_read::{Label, Sample, TimeSeries};
use storage::read::memory::Claim;

/// The number of the only field of `ReadResponse` and of `QueryResult`.
const LIST_FIELD: u32 = 1;

/// Returns the compressed response.
pub(super) async fn respond(
    session: &Session,
    claim: &Claim,
    selections: &[Selection],
    external: &Labels,
) -> Result<Vec<u8>, RemoteReadError> {
    let (deadline, limit) = (session.deadline(), session.samples_max());
    let (mut writer, mut samples, mut held) = (Writer { external: external.clone(), ..Writer::default() }, 0, Vec::new());
    let mut read_bytes = 0;
    for selection in selections {
        let mut scan = Scan::open(session, selection, deadline).await?;
        loop {
            let batch = scan.next_batch(deadline).await?;
            let is_end = batch.is_empty();
            samples += batch.iter().map(|series| series.len() as u64).sum::<u64>();
            if samples > limit {
                return Err(RemoteReadError::SampleLimit { limit });
            }
            let bytes: u64 = batch.iter().map(|series| series.heap_bytes() as u64).sum();
            held.push(session.budget().reserve(0, bytes).map_err(QueryError::Eval)?);
            read_bytes += bytes;
            // The encoded response exists twice while it is joined and while it is compressed.
            claim.anticipate(read_bytes).map_err(QueryError::Read)?;
            let write = move || {
                batch.iter().for_each(|series| writer.push(series));
                if is_end {
                    writer.end_result();
                }
                writer
            };
            writer = session.compute(write).await?;
            if is_end {
                break;
            }
        }
    }
    let compressed = session.compute(move || snap::raw::Encoder::new().compress_vec(&writer.response)).await?;
    // Snappy takes up to 4 GiB, which is more than the memory budget allows.
    Ok(compressed.map_err(|_| QueryError::Aborted)?)
}

/// Encodes a `ReadResponse` one part of a series at a time. Protobuf merges concatenated messages, which joins the parts.
#[derive(Debug, Default)]
struct Writer {
    response: Vec<u8>,
    result: Vec<u8>,
    series: Vec<u8>,
    labels: Labels,
    external: Labels,
}

impl Writer {
    fn push(&mut self, part: &RawSeries) {
        let mut labels = Vec::new();
        if self.series.is_empty() || self.labels != part.labels {
            self.end_series();
            self.labels = part.labels.clone();
            labels.extend(
                with_external(&part.labels, &self.external)
                    .iter()
                    .map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() }),
            );
        }
        let samples = part.timestamps.iter().zip(&part.values).map(|(t, v)| Sample { value: Some(*v), timestamp: *t }).collect();
        let message = TimeSeries {
            labels,
            samples,
            histograms: part.histograms.iter().map(|one| to_wire(one.timestamp_ms, &one.histogram)).collect(),
        };
        self.series.extend(message.encode_to_vec());
    }

    fn end_series(&mut self) {
        if !self.series.is_empty() {
            move_into_list(&mut self.result, &mut self.series);
        }
    }

    fn end_result(&mut self) {
        self.end_series();
        move_into_list(&mut self.response, &mut self.result);
    }
}

fn move_into_list(list: &mut Vec<u8>, message: &mut Vec<u8>) {
    encode_key(LIST_FIELD, WireType::LengthDelimited, list);
    encode_varint(message.len() as u64, list);
    list.extend(std::mem::take(message));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::remote_read::ReadResponse;

    #[test]
    fn parts_of_a_series_are_joined_within_a_query_and_negative_zero_keeps_its_sign() {
        let part = |name, t| RawSeries::floats(Labels::from_pairs([("__name__", name)]), vec![t], vec![-0.0]);
        let mut writer = Writer::default();
        for parts in [vec![part("a", 1), part("a", 2), part("b", 1)], Vec::new(), vec![part("b", 3)]] {
            parts.iter().for_each(|part| writer.push(part));
            writer.end_result();
        }
        let results = ReadResponse::decode(&writer.response[..]).unwrap().results;
        let shape = |series: &TimeSeries| (series.labels.len(), series.samples.iter().map(|sample| sample.timestamp).collect::<Vec<_>>());
        let shapes: Vec<Vec<_>> = results.iter().map(|result| result.timeseries.iter().map(shape).collect()).collect();
        assert_eq!(shapes, [vec![(1, vec![1, 2]), (1, vec![1])], Vec::new(), vec![(1, vec![3])]]);
        assert_eq!(results[0].timeseries[0].samples[0].value.map(f64::to_bits), Some((-0.0_f64).to_bits()));
    }
}
