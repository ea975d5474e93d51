use exchange::json_lines::{Line, parse_line, write_line};
use exchange::lines::{LineSplitter, LineTooLong};
use model::sample::{NORMAL_NAN_BITS, stale_nan};
use model::{Labels, Sample};
use proptest::collection::vec;
use proptest::prelude::*;

#[test]
fn values_are_read_as_victoriametrics_and_vmctl_write_them() {
    let text = r#" {"timestamps": [1,2,3,4,5,6,7.0,8e0], "x": [{"y": "]"}], "metric": {"b": "\u00fc\"", "a": ""},
        "values": [1.5e3, +Inf, "-Infinity", NaN, "NaN", null, -0, "2"]} "#;
    let line = parse_line(text.as_bytes()).unwrap().unwrap();
    let nan = f64::from_bits(NORMAL_NAN_BITS);
    let values = [1500.0, f64::INFINITY, f64::NEG_INFINITY, nan, nan, stale_nan(), -0.0, 2.0];
    let samples = values.into_iter().zip(1..).map(|(value, timestamp_ms)| Sample { timestamp_ms, value }).collect();
    assert_eq!(line, Line { labels: Labels::from_pairs([("b", "ü\"")]), samples });
    assert_eq!(parse_line(b" \t"), Ok(None));
}

#[test]
fn errors_name_the_cause_and_the_column() {
    for (text, message) in [
        ("[1]", "expected '{' at column 1"),
        (r#"{"metric":{"a":1}}"#, "expected a string at column 16"),
        (r#"{"metric":{"a":"1","a":"2"}}"#, "the label \"a\" occurs twice"),
        (r#"{"metric":{},"values":[1]}"#, "the field \"timestamps\" is missing"),
        (r#"{"metric":{},"values":[1],"timestamps":[]}"#, "there are 1 values and 0 timestamps"),
        (r#"{"values":[1e999]}"#, "expected a number at column 12"),
        (r#"{"timestamps":[1.5]}"#, "expected a timestamp in whole milliseconds at column 16"),
        (r#"{"values":[1"#, "expected ',' or ']' at column 13"),
        ("{}{}", "expected the end of the line at column 3"),
    ] {
        assert_eq!(parse_line(text.as_bytes()).unwrap_err().to_string(), message);
    }
}

#[test]
fn long_line_is_refused_before_it_ends() {
    let mut splitter = LineSplitter::new(4);
    splitter.push(b"1234\n12345");
    assert_eq!(splitter.next_line(), Ok(Some((1, &b"1234"[..]))));
    assert_eq!(splitter.next_line(), Err(LineTooLong { line: 2, limit: 4 }));
}

pub(crate) fn any_value() -> impl Strategy<Value = f64> {
    prop_oneof![6 => any::<f64>(), 1 => Just(f64::INFINITY), 1 => Just(f64::NEG_INFINITY), 1 => Just(f64::from_bits(NORMAL_NAN_BITS))]
}

fn any_line() -> impl Strategy<Value = Line> {
    let value = prop_oneof![9 => any_value(), 1 => Just(stale_nan())];
    (vec(("(?s).{1,4}", "(?s).{1,8}"), 0..4), vec((any::<i64>(), value), 0..8)).prop_map(|(pairs, samples)| Line {
        labels: Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value))),
        samples: samples.into_iter().map(|(timestamp_ms, value)| Sample { timestamp_ms, value }).collect(),
    })
}

proptest! {
    #![proptest_config(crate::seeded(128))]

    #[test]
    fn lines_survive_byte_order_marks_crlf_and_any_division(lines in vec(any_line(), 1..4), piece in 1usize..100) {
        let mut text = b"\xef\xbb\xbf".to_vec();
        for line in &lines {
            let start = text.len();
            write_line(&mut text, &line.labels, &line.samples);
            serde_json::from_slice::<serde_json::Value>(&text[start..]).unwrap();
            text.insert(text.len() - 1, b'\r');
        }
        let (mut splitter, mut found) = (LineSplitter::new(1 << 20), Vec::new());
        for piece in text[..text.len() - 2].chunks(piece).map(Some).chain([None]) {
            match piece {
                Some(piece) => splitter.push(piece),
                None => splitter.close(),
            }
            while let Some((_, line)) = splitter.next_line().unwrap() {
                found.extend(parse_line(line).unwrap());
            }
        }
        prop_assert_eq!(found, lines);
    }

    #[test]
    fn truncated_lines_are_errors_and_changed_bytes_do_not_panic(line in any_line(), place: prop::sample::Index, byte: u8) {
        let mut text = Vec::new();
        write_line(&mut text, &line.labels, &line.samples);
        let place = 1 + place.index(text.len() - 2);
        prop_assert!(parse_line(&text[..place]).is_err());
        text[place] = byte;
        let _ = parse_line(&text);
    }
}
