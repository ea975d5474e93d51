//! Recognizes a format by its first bytes, to explain why the reader of another format has failed.
//!
//! The result is a guess. It is meant for error messages, and must not decide how input is read.

use std::fmt;

use crate::text::{Entry, Parser};
use model::varint;

/// Bytes that [`sniff`] looks at.
pub const HEAD_BYTES: usize = 1024;

/// A format that people send or import by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Anything compressed with gzip.
    Gzip,
    /// Another compression or an archive, with its name.
    Packed(&'static str),
    /// `meta.json`, the index or the chunks of a TSDB block.
    BlockFile,
    /// Text in UTF-16.
    Utf16,
    /// The Prometheus text format or OpenMetrics.
    Text,
    /// The JSON lines of VictoriaMetrics.
    JsonLines,
    /// The native export format of VictoriaMetrics.
    VictoriaNative,
    /// A response of the Prometheus query API.
    QueryResponse,
    /// Any other JSON.
    Json,
    /// Rows with commas, semicolons or tabs between their fields.
    Csv,
    /// A format of samples that nothing here reads, with its name.
    Foreign(&'static str),
    /// HTML or XML.
    Markup,
    /// An OTLP export request in protobuf.
    OtlpProtobuf,
    /// An OTLP export request in JSON.
    OtlpJson,
    /// A remote write 1.0 request.
    RemoteWrite1,
    /// A remote write 2.0 request.
    RemoteWrite2,
    /// A remote write request that is not compressed.
    PlainRemoteWrite,
    /// The frames of streamed remote read.
    Frames,
}

/// Formats with fixed bytes at a fixed position.
const SIGNATURES: [(usize, &[u8], Content); 14] = [
    (0, b"\x1f\x8b", Content::Gzip),
    (0, b"\x28\xb5\x2f\xfd", Content::Packed("zstd")),
    (0, b"\xfd7zXZ\0", Content::Packed("xz")),
    (4, b"1AY&SY", Content::Packed("bzip2")),
    (0, b"\x04\x22\x4d\x18", Content::Packed("lz4")),
    (0, b"\xff\x06\0\0sNaPpY", Content::Packed("framed snappy")),
    (0, b"PK\x03\x04", Content::Packed("zip")),
    (257, b"ustar\0", Content::Packed("tar")),
    (257, b"ustar  \0", Content::Packed("tar")),
    (0, b"PAR1\x15", Content::Foreign("Parquet")),
    (0, b"\xba\xaa\xd7\x00", Content::BlockFile),
    (0, b"\x85\xbd\x40\xdd", Content::BlockFile),
    (0, b"\xff\xfe", Content::Utf16),
    (0, b"\xfe\xff", Content::Utf16),
];

/// Returns the format that `input` most likely has. It may be only the start of a file or request, or a single line.
#[must_use]
pub fn sniff(input: &[u8]) -> Option<Content> {
    let head = &input[..input.len().min(HEAD_BYTES)];
    let signature = SIGNATURES.iter().find(|(at, bytes, _)| head.get(*at..).is_some_and(|rest| rest.starts_with(bytes)));
    signature
        .map(|(_, _, content)| *content)
        .or_else(|| victoria_native(head))
        .or_else(|| text(head))
        .or_else(|| protobuf(head))
        .or_else(|| snappy(head))
        .or_else(|| frames(head))
}

/// Whether a line starts a JSON object or array. Text exposition can also start with `{"name"`, but no colon follows there.
#[must_use]
pub fn is_json(line: &[u8]) -> bool {
    match line.trim_ascii() {
        [b'{'] | [b'[', ..] => true,
        [b'{', rest @ ..] if rest.trim_ascii_start().starts_with(b"\"") => {
            rest.split(|byte| *byte == b'"').nth(2).is_some_and(|after_key| after_key.trim_ascii_start().starts_with(b":"))
        }
        _ => false,
    }
}

/// The export starts with two times of 8 bytes, and a metric name after its length of 4 bytes. All are big-endian.
fn victoria_native(head: &[u8]) -> Option<Content> {
    let is_native = matches!(head, [0, 0, _, _, _, _, _, _, 0, 0, _, _, _, _, _, _, 0, 0, _, _, b'_' | b'a'..=b'z' | b'A'..=b'Z', ..]);
    is_native.then_some(Content::VictoriaNative)
}

fn text(head: &[u8]) -> Option<Content> {
    if head.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()) {
        return None;
    }
    let head = String::from_utf8_lossy(head);
    head.trim_start_matches('\u{feff}').split(['\n', '\r']).find_map(|line| text_line(line.trim(), &head))
}

fn text_line(line: &str, head: &str) -> Option<Content> {
    let is_number = |word: &str| word.parse::<f64>().is_ok();
    match Parser::lenient(None).parse_line(line.as_bytes()) {
        Ok(Some(Entry::Sample(_) | Entry::Type(..) | Entry::Help(..))) => return Some(Content::Text),
        _ if line.is_empty() || line.starts_with('#') => return None,
        _ if line.starts_with('<') => return Some(Content::Markup),
        _ if is_json(line.as_bytes()) => return Some(json(line, head)),
        _ => {}
    }
    let (first, _) = line.split_once([',', ';', '\t']).unwrap_or((line, ""));
    if first.contains('{') && !first.starts_with('"') {
        // A damaged line of text exposition, unless its series is a field of a row.
        return line.rsplit_once('}').is_some_and(|(_, rest)| rest.starts_with([',', ';'])).then_some(Content::Csv);
    }
    match line.split(' ').collect::<Vec<_>>()[..] {
        [_, fields] | [_, fields, _] if fields.contains('=') && !line.contains('{') => Some(Content::Foreign("the InfluxDB line protocol")),
        [path, value, time] if path.contains('.') && is_number(value) && is_number(time) => Some(Content::Foreign("Graphite text")),
        // `up 1,5` has a decimal comma.
        _ if first.len() < line.len() && !first.split(' ').nth(1).is_some_and(is_number) => Some(Content::Csv),
        _ => None,
    }
}

fn json(line: &str, head: &str) -> Content {
    let has = |key: &str| head.contains(&format!("\"{key}\""));
    if has("resourceMetrics") || has("resource_metrics") {
        Content::OtlpJson
    } else if has("resultType") {
        Content::QueryResponse
    } else if has("ulid") && has("minTime") {
        Content::BlockFile
    } else if line.starts_with('{') && ["\"metric\"", "\"timestamps\"", "\"values\""].iter().any(|key| line.contains(key)) {
        Content::JsonLines
    } else {
        Content::Json
    }
}

/// Returns what follows the key and the length of a leading field 1 with a length.
fn first_field(message: &[u8]) -> Option<&[u8]> {
    let mut rest = message.strip_prefix(b"\x0a")?;
    varint::take(&mut rest).map(|_| rest)
}

/// The first text of remote write 1.0 is nested in series and label, and that of OTLP in resource metrics, resource and attribute.
fn protobuf(head: &[u8]) -> Option<Content> {
    // Version 2 starts with its symbols, the first of which is empty.
    if head.starts_with(b"\x22\x00\x22") {
        return Some(Content::PlainRemoteWrite);
    }
    let fields: Vec<&[u8]> = std::iter::successors(first_field(head), |rest| first_field(rest)).take(4).collect();
    match (fields.len(), fields.last()?.first()?) {
        (3, b'_' | b'a'..=b'z' | b'A'..=b'Z') => Some(Content::PlainRemoteWrite),
        // Without attributes, the scope metrics come next.
        (4, b'_' | b'a'..=b'z' | b'A'..=b'Z') | (1 | 2, 0x12) => Some(Content::OtlpProtobuf),
        _ => None,
    }
}

/// A snappy block starts with its decoded length and a literal, which is the start of the content.
fn snappy(mut head: &[u8]) -> Option<Content> {
    varint::take(&mut head)?;
    let (tag, rest) = head.split_first().filter(|(tag, _)| **tag & 3 == 0)?;
    let length = usize::from(tag >> 2) + 1;
    let literal = if length <= 60 { rest.get(..length)? } else { rest.get(length - 60..)? };
    match protobuf(literal) {
        Some(Content::PlainRemoteWrite) if literal.starts_with(b"\x0a") => Some(Content::RemoteWrite1),
        Some(Content::PlainRemoteWrite) => Some(Content::RemoteWrite2),
        found => {
            found.or_else(|| text(literal).filter(|content| matches!(content, Content::Text | Content::JsonLines | Content::OtlpJson)))
        }
    }
}

/// A frame has a length, a checksum, and a message that starts as one of remote write 1.0 does.
fn frames(mut head: &[u8]) -> Option<Content> {
    varint::take(&mut head)?;
    (protobuf(head.get(4..)?) == Some(Content::PlainRemoteWrite)).then_some(Content::Frames)
}

impl Content {
    /// Says where this format belongs, for a reader that does not take it.
    #[must_use]
    pub fn advice(self) -> &'static str {
        match self {
            Self::Gzip | Self::Packed(_) => "unpack it first",
            Self::BlockFile => "give the directory of the block to `flotilla tool import`",
            Self::Utf16 => "convert it to UTF-8",
            Self::Text => "import it with `flotilla tool import`, or let an agent scrape it",
            Self::JsonLines => "post it to api/v1/import, or import it with `flotilla tool import`",
            Self::VictoriaNative => "export JSON lines from api/v1/export instead of api/v1/export/native",
            Self::QueryResponse => "it holds evaluated steps, so import the server's blocks or its URL with `flotilla tool import` instead",
            Self::Json => {
                r#"convert it to one object on each line, as in {"metric":{"__name__":"up"},"values":[1],"timestamps":[1798200000500]}"#
            }
            Self::Csv | Self::Foreign(_) => r#"convert it to lines such as up{job="node"} 1 1798200000500 for `flotilla tool import`"#,
            Self::Markup => "it may be the error or login page of a download",
            Self::OtlpProtobuf => "post it to api/v1/otlp/v1/metrics with Content-Type: application/x-protobuf",
            Self::OtlpJson => "post it to api/v1/otlp/v1/metrics with Content-Type: application/json",
            Self::RemoteWrite1 => "post it to api/v1/write with Content-Type: application/x-protobuf",
            Self::RemoteWrite2 => "post it to api/v1/write with Content-Type: application/x-protobuf;proto=io.prometheus.write.v2.Request",
            Self::PlainRemoteWrite => "compress it in snappy's block format and post it to api/v1/write",
            Self::Frames => "post it to api/v1/import/chunks",
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gzip => "gzip data",
            Self::Packed(name) => return write!(f, "{name} data"),
            Self::BlockFile => "one file of a TSDB block",
            Self::Utf16 => "UTF-16 text",
            Self::Text => "Prometheus or OpenMetrics text",
            Self::JsonLines => "VictoriaMetrics JSON lines",
            Self::VictoriaNative => "the native export format of VictoriaMetrics",
            Self::QueryResponse => "a response of the query API",
            Self::Json => "a JSON document",
            Self::Csv => "CSV",
            Self::Foreign(name) => name,
            Self::Markup => "HTML or XML",
            Self::OtlpProtobuf => "OTLP in protobuf",
            Self::OtlpJson => "OTLP in JSON",
            Self::RemoteWrite1 => "a remote write 1.0 request",
            Self::RemoteWrite2 => "a remote write 2.0 request",
            Self::PlainRemoteWrite => "an uncompressed remote write request",
            Self::Frames => "frames of streamed remote read",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn formats_are_recognized_and_damaged_text_is_no_other_format() {
        let table: &[(&[u8], Option<Content>)] = &[
            (b"", None),
            (b"\x1f\x8b\x08", Some(Content::Gzip)),
            (b"BZh91AY&SY", Some(Content::Packed("bzip2"))),
            (b"\n# a comment, really\nup{a=\"b,c\"} 1\n", Some(Content::Text)),
            (b"{\"a.b\",c=\"d\"} 1 5", Some(Content::Text)),
            (b"up{a=b,c=d} 1 5", None),
            (b"up{a=\"b\",c=\"d\"} 1,5 5", None),
            (b"up 1,5 5", None),
            (b"metric,value,time\nup,1,5", Some(Content::Csv)),
            (b"Export of January\r\n\r\nTime;up\r\n", Some(Content::Csv)),
            (b"\xef\xbb\xbf\"Time\",\"up{job=\"\"a b\"\"}\"", Some(Content::Csv)),
            (b"up{a=\"b\",c=\"d\"},1,5", Some(Content::Csv)),
            (b"2026-01-01 00:00:00,1", Some(Content::Csv)),
            (b"cpu,host=a usage=1 5", Some(Content::Foreign("the InfluxDB line protocol"))),
            (b"a.b.c 1 5", Some(Content::Foreign("Graphite text"))),
            (b"<!DOCTYPE html>", Some(Content::Markup)),
            (b"{\"metric\":{\"__name__\":\"up\"},\"val", Some(Content::JsonLines)),
            (b"{\n  \"metric\": {}\n}", Some(Content::Json)),
            (b"[{\"metric\":{}}]", Some(Content::Json)),
            (b"{\"status\":\"success\",\"data\":{\"resultType\":\"matrix\",\"result\":[{\"metric\"", Some(Content::QueryResponse)),
            (b"{\n \"resourceMetrics\": []}", Some(Content::OtlpJson)),
            (b"{\n\t\"ulid\": \"x\",\n\t\"minTime\": 1", Some(Content::BlockFile)),
            (b"\x0a\x20\x0a\x0e\x0a\x08__name__\x12\x02up", Some(Content::PlainRemoteWrite)),
            (b"\x22\x44\x0a\x20\x0a\x0e\x0a\x08__name__\x12\x02up", Some(Content::RemoteWrite1)),
            (b"\x40\x2c\x22\x00\x22\x08__name__", Some(Content::RemoteWrite2)),
            (b"\x0a\x80\x01\x0a\x20\x0a\x1e\x0a\x0cservice.name\x12", Some(Content::OtlpProtobuf)),
            (b"\x0a\x30\x0a\x00\x12\x2c", Some(Content::OtlpProtobuf)),
            (b"\x30\x01\x02\x03\x04\x0a\x20\x0a\x0e\x0a\x08__name__\x12\x02up", Some(Content::Frames)),
        ];
        for (input, content) in table {
            assert_eq!(sniff(input), *content, "{}", input.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn only_the_head_counts(head in prop::collection::vec(prop::sample::select(b"\n\x12\0\"{},a1 \xf0\xfc".to_vec()), 0..40), tail: Vec<u8>) {
            let _ = sniff(&head);
            let padded = [&head[..], &vec![b' '; HEAD_BYTES - head.len()]].concat();
            prop_assert_eq!(sniff(&[&padded[..], &tail].concat()), sniff(&padded));
        }
    }
}
