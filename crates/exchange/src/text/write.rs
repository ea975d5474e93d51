//! Writes lines of both text formats. Names that are not plain identifiers are quoted, as Prometheus 3 does.

use model::labels::{METRIC_NAME, is_plain_label_name, is_plain_metric_name};
use model::number::{DisplayGeneral, write_float};
use model::{Labels, Sample};

use super::Format;

/// The last line of OpenMetrics.
pub const EOF_LINE: &[u8] = b"# EOF\n";

/// Appends the line `# TYPE name kind`.
pub fn write_type(out: &mut Vec<u8>, name: &str, kind: &str) {
    out.extend_from_slice(b"# TYPE ");
    write_name(out, name, is_plain_metric_name(name));
    out.push(b' ');
    out.extend_from_slice(kind.as_bytes());
    out.push(b'\n');
}

/// Appends the line of one sample.
pub fn write_sample(out: &mut Vec<u8>, format: Format, labels: &Labels, sample: Sample) {
    write_series(out, labels.metric_name(), labels);
    write_value(out, format, sample);
}

/// Appends the start of a sample's line, `name{label="value"}`. A label `__name__` among `labels` is skipped.
pub fn write_series<'a>(out: &mut Vec<u8>, name: &str, labels: impl IntoIterator<Item = (&'a str, &'a str)>) {
    let mut is_open = !is_plain_metric_name(name);
    if is_open {
        out.push(b'{');
    }
    write_name(out, name, !is_open);
    for (name, value) in labels.into_iter().filter(|(name, _)| *name != METRIC_NAME) {
        out.push(if is_open { b',' } else { b'{' });
        is_open = true;
        write_name(out, name, is_plain_label_name(name));
        out.push(b'=');
        write_quoted(out, value);
    }
    if is_open {
        out.push(b'}');
    }
}

/// Appends the rest of a sample's line: the value, the timestamp and the line feed. A stale marker becomes an ordinary `NaN`.
pub fn write_value(out: &mut Vec<u8>, format: Format, sample: Sample) {
    out.push(b' ');
    write_float(out, sample.value);
    out.extend_from_slice(if sample.timestamp_ms < 0 { b" -" } else { b" " });
    let magnitude = sample.timestamp_ms.unsigned_abs();
    let (whole, fraction) = match format {
        Format::Prometheus => (magnitude, 0),
        Format::OpenMetrics => (magnitude / 1000, magnitude % 1000),
    };
    out.extend_from_slice(itoa::Buffer::new().format(whole).as_bytes());
    if fraction > 0 {
        out.push(b'.');
        out.extend([100, 10, 1].map(|unit| b'0' + (fraction / unit % 10) as u8));
    }
    out.push(b'\n');
}

/// Formats the value of `le` or `quantile` as Prometheus 3 stores it: `1` becomes `1.0`.
#[must_use]
pub fn float_label(number: f64) -> String {
    // Adding zero removes the sign of a negative zero.
    let text = DisplayGeneral(number + 0.0).to_string();
    if number.is_finite() && !text.contains(['.', 'e']) { text + ".0" } else { text }
}

fn write_name(out: &mut Vec<u8>, name: &str, is_plain: bool) {
    if is_plain { out.extend_from_slice(name.as_bytes()) } else { write_quoted(out, name) }
}

fn write_quoted(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'\\' | b'"' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}
