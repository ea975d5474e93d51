//! Recognizes a protocol by its first bytes, to name the right route for a request that was sent to another.
//!
//! The result is a guess. It is meant for refusals, and must not decide how input is read.

use crate::lines::{lines_of, without_byte_order_mark};
use crate::text::{Entry, Parser};
use model::varint;

/// Bytes that [`sniff`] looks at.
pub const HEAD_BYTES: usize = 1024;

/// A format that people send to the wrong route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Anything compressed with gzip.
    Gzip,
    /// The Prometheus text format or OpenMetrics.
    Text,
    /// The JSON lines of VictoriaMetrics.
    JsonLines,
    /// A response of the Prometheus query API.
    QueryResponse,
    /// An OTLP export request in protobuf.
    OtlpProtobuf,
    /// An OTLP export request in JSON.
    OtlpJson,
    /// A remote write 1.0 request, compressed or not.
    RemoteWrite1,
    /// A remote write 2.0 request, compressed or not.
    RemoteWrite2,
    /// The frames of streamed remote read.
    Frames,
}

/// Returns the format that `input` most likely has. It may be only the start of a request.
#[must_use]
pub fn sniff(input: &[u8]) -> Option<Content> {
    let head = &input[..input.len().min(HEAD_BYTES)];
    if head.starts_with(b"\x1f\x8b") {
        return Some(Content::Gzip);
    }
    text(head).or_else(|| protobuf(head)).or_else(|| snappy(head)).or_else(|| frames(head))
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

fn text(head: &[u8]) -> Option<Content> {
    if head.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()) {
        return None;
    }
    let line = lines_of(without_byte_order_mark(head)).map(<[u8]>::trim_ascii).find(|line| !matches!(line, [] | [b'#', ..]))?;
    let has = |text: &[u8], keys: &[&str]| keys.iter().any(|key| memchr::memmem::find(text, format!("\"{key}\"").as_bytes()).is_some());
    if !is_json(line) {
        matches!(Parser::lenient(None).parse_line(line), Ok(Some(Entry::Sample(_)))).then_some(Content::Text)
    } else if has(head, &["resourceMetrics", "resource_metrics"]) {
        Some(Content::OtlpJson)
    } else if has(head, &["resultType"]) {
        Some(Content::QueryResponse)
    } else {
        (line.starts_with(b"{") && has(line, &["metric", "timestamps", "values"])).then_some(Content::JsonLines)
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
        return Some(Content::RemoteWrite2);
    }
    let fields: Vec<&[u8]> = std::iter::successors(first_field(head), |rest| first_field(rest)).take(4).collect();
    match (fields.len(), fields.last()?.first()?) {
        (3, b'_' | b'a'..=b'z' | b'A'..=b'Z') => Some(Content::RemoteWrite1),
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
    protobuf(literal).or_else(|| text(literal))
}

/// A frame has a length, a checksum, and a message that starts as one of remote write 1.0 does.
fn frames(mut head: &[u8]) -> Option<Content> {
    varint::take(&mut head)?;
    (protobuf(head.get(4..)?) == Some(Content::RemoteWrite1)).then_some(Content::Frames)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_protocols_with_a_route_are_recognized() {
        let table: &[(&[u8], Option<Content>)] = &[
            (b"", None),
            (b"\x1f\x8b\x08", Some(Content::Gzip)),
            (b"\n# a comment, really\nup{a=\"b,c\"} 1\n", Some(Content::Text)),
            (b"{\"a.b\",c=\"d\"} 1 5", Some(Content::Text)),
            (b"up{a=b,c=d} 1 5", None),
            (b"metric,value,time\nup,1,5", None),
            (b"\xef\xbb\xbfup 1\r\n", Some(Content::Text)),
            (b"{\"metric\":{\"__name__\":\"up\"},\"val", Some(Content::JsonLines)),
            (b"{\n  \"metric\": {}\n}", None),
            (b"[{\"metric\":{}}]", None),
            (b"{\"status\":\"success\",\"data\":{\"resultType\":\"matrix\",\"result\":[{\"metric\"", Some(Content::QueryResponse)),
            (b"{\n \"resourceMetrics\": []}", Some(Content::OtlpJson)),
            (b"\x0a\x20\x0a\x0e\x0a\x08__name__\x12\x02up", Some(Content::RemoteWrite1)),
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
