//! The protobuf encoding of remote write 1.0.
//!
//! The generator shares its CPUs with the server under test. It therefore encodes each label set once and copies the bytes into
//! every request, which generated message types cannot do.

/// Wire types.
const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const BYTES: u8 = 2;

/// Encodes labels as the `labels` field of a `TimeSeries`.
pub(crate) fn encode_labels(labels: &[(String, String)]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (name, value) in labels {
        let mut label = Vec::new();
        put_bytes(&mut label, 1, name.as_bytes());
        put_bytes(&mut label, 2, value.as_bytes());
        put_bytes(&mut encoded, 1, &label);
    }
    encoded
}

/// An uncompressed `WriteRequest`, with reusable buffers for its nested messages.
#[derive(Default)]
pub(crate) struct Request {
    body: Vec<u8>,
    series: Vec<u8>,
    sample: Vec<u8>,
    samples: u64,
}

impl Request {
    pub(crate) fn clear(&mut self) {
        self.body.clear();
        self.samples = 0;
    }

    /// Appends a series with one sample. `labels` is a result of [`encode_labels`].
    pub(crate) fn push(&mut self, labels: &[u8], timestamp_ms: i64, value: f64) {
        self.sample.clear();
        self.sample.push(tag(1, FIXED64));
        self.sample.extend_from_slice(&value.to_le_bytes());
        self.sample.push(tag(2, VARINT));
        put_varint(&mut self.sample, timestamp_ms.cast_unsigned());

        self.series.clear();
        self.series.extend_from_slice(labels);
        put_bytes(&mut self.series, 2, &self.sample);
        put_bytes(&mut self.body, 1, &self.series);
        self.samples += 1;
    }

    pub(crate) fn body(&self) -> &[u8] {
        &self.body
    }

    pub(crate) fn samples(&self) -> u64 {
        self.samples
    }
}

fn tag(field: u8, wire_type: u8) -> u8 {
    field << 3 | wire_type
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn put_bytes(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    out.push(tag(field, BYTES));
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use proto::prometheus::WriteRequest;

    #[test]
    fn a_request_decodes_as_remote_write() {
        let long = "x".repeat(300);
        let labels = encode_labels(&[("__name__".into(), "up".into()), ("path".into(), long.clone())]);
        let mut request = Request::default();
        request.push(&labels, 1, 1.0);
        request.clear();
        request.push(&labels, 1_700_000_000_000, 0.1);
        request.push(&labels, -5, f64::INFINITY);

        let decoded = WriteRequest::decode(request.body()).unwrap().timeseries;
        let samples: Vec<_> = decoded.iter().flat_map(|series| &series.samples).map(|sample| (sample.timestamp, sample.value)).collect();
        assert_eq!(samples, [(1_700_000_000_000, 0.1), (-5, f64::INFINITY)]);
        assert_eq!(request.samples(), 2);
        let labels: Vec<_> = decoded[1].labels.iter().map(|label| (label.name.as_str(), label.value.as_str())).collect();
        assert_eq!(labels, [("__name__", "up"), ("path", long.as_str())]);
    }
}
