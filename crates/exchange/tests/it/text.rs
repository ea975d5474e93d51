use exchange::text::{Entry, Format, Parser, TextError, TextSample, write_sample};
use model::number::DisplayGeneral;
use model::{Labels, Sample};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

/// The entries of `input` in the form of the conformance data.
fn entries(mut parser: Parser, input: &str) -> Result<Vec<Value>, TextError> {
    let mut entries = Vec::new();
    for line in input.split_terminator('\n') {
        entries.extend(parser.parse_line(line.as_bytes())?.map(|entry| match entry {
            Entry::Type(family, kind) => json!({"family": family, "type": format!("{kind:?}").to_lowercase()}),
            Entry::Help(family, help) => json!({"family": family, "help": help}),
            Entry::Unit(family, unit) => json!({"family": family, "unit": unit}),
            Entry::Sample(sample) => {
                let labels: serde_json::Map<_, _> = sample.labels.iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
                let value = DisplayGeneral(sample.value).to_string();
                json!({"labels": labels, "v": value, "t": sample.timestamp_ms, "exemplar": sample.has_exemplar})
            }
        }));
    }
    parser.finish().map(|()| entries)
}

fn recorded(entry: &Value) -> Value {
    let Some(mut labels) = entry["labels"].as_object().cloned() else { return entry.clone() };
    labels.retain(|_, value| value != "");
    // A timestamp beyond the range of an integer wraps in Go and saturates here.
    let time = entry["t"].as_i64().map(|time| if time == i64::MIN { i64::MAX } else { time });
    json!({"labels": labels, "v": entry["v"], "t": time, "exemplar": entry.get("exemplars").is_some()})
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn parsers_agree_with_prometheus() {
    let mut cases =
        [crate::conformance_cases("exposition/text.jsonl"), crate::conformance_cases("exposition/openmetrics-suite.jsonl")].concat();
    // These record the conversion of classic histograms in a scrape, which is no part of parsing.
    cases.retain(|case| case["convert_classic_to_nhcb"] != true);
    assert_eq!(cases.len(), 300);
    for case in cases {
        let format = if case["content_type"] == "text/plain" { Format::Prometheus } else { Format::OpenMetrics };
        let input = case["input"].as_str().unwrap();
        let found = entries(Parser::strict(format), input);
        let want = case["entries"].as_array().filter(|want| want.iter().all(|entry| entry.get("duplicate_label").is_none()));
        let Some(want) = want.filter(|_| case.get("error").is_none()) else {
            assert!(found.is_err(), "{input:?}");
            continue;
        };
        let found = found.unwrap_or_else(|error| panic!("{error}: {input:?}"));
        assert_eq!(found.len(), want.len(), "{input:?}");
        found.iter().zip(want).for_each(|(found, want)| assert_eq!(*found, recorded(want)));
        let samples = |entries: Vec<Value>| entries.into_iter().filter(|entry| entry.get("labels").is_some()).collect::<Vec<_>>();
        assert_eq!(samples(entries(Parser::lenient(Some(format)), input).unwrap()), samples(found));
    }
}

#[test]
fn lenient_parser_infers_the_unit_and_skips_what_people_add() {
    let input = "# exported today\n\n a{b = \"c\"}\t1  1760000000.5 \n# EOF\n# TYPE a untyped \na 2 1760000000500\na 3 1.7600000005e12";
    let found = entries(Parser::lenient(None), input).unwrap();
    assert_eq!(found.iter().filter_map(|entry| entry["t"].as_i64()).collect::<Vec<_>>(), [1_760_000_000_500; 3]);
}

#[test]
fn errors_name_the_cause_and_the_column() {
    for (line, message) in [
        (&b"a{b=c} 1"[..], "expected a value in double quotes at column 5, found \"c} 1\""),
        (b"a 1,5 2", "expected a value at column 3, found \"1,5 2\""),
        (b"a 1 2025-01-01", "expected a timestamp at column 5, found \"2025-01-01\""),
        (b"a{b=\"1\",b=\"2\"} 1", "the label \"b\" occurs twice"),
        (b"a{b=\"\xfc\"} 1", "invalid UTF-8 at column 6"),
        (format!("a{{{}}} 1", "b=\"\",".repeat(5000)).as_bytes(), "the series has more than 4096 labels"),
    ] {
        assert_eq!(Parser::lenient(None).parse_line(line).unwrap_err().to_string(), message);
    }
}

proptest! {
    #![proptest_config(crate::seeded(256))]

    #[test]
    fn samples_survive_both_formats(
        name in "[a-b:]{1,2}|(?s).{1,4}",
        pairs in vec(("[a-b]{1,2}|(?s).{1,3}", "[\\\\\"n\n]{1,4}|.{1,5}"), 0..3),
        value in crate::json_lines::any_value(),
        timestamp_ms in 0i64..1 << 45,
        format in prop::sample::select(vec![Format::Prometheus, Format::OpenMetrics]),
    ) {
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value)).chain([("__name__", &*name)]));
        let mut line = Vec::new();
        write_sample(&mut line, format, &labels, Sample { timestamp_ms, value });
        prop_assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1));
        let mut parser = Parser::strict(format);
        for _ in 0..2 {
            let Some(Entry::Sample(TextSample { labels: found, value: read, timestamp_ms: time, .. })) = parser.parse_line(&line[..line.len() - 1])? else {
                panic!("not a sample");
            };
            prop_assert_eq!((&found, read.to_bits(), time), (&labels, value.to_bits(), Some(timestamp_ms)));
        }
    }

    #[test]
    fn lenient_parser_accepts_what_a_strict_one_accepts(line in "(a|ü|1|\\{|\\}|=|\"|\\\\|,| |\t|#|# TYPE |# HELP |a\\{a=\"|a 1){0,8}") {
        let lenient = Parser::lenient(None).parse_line(line.as_bytes());
        for format in [Format::Prometheus, Format::OpenMetrics] {
            prop_assert!(Parser::strict(format).parse_line(line.as_bytes()).is_err() || lenient.is_ok());
        }
    }
}
