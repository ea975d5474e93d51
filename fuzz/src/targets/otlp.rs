//! OTLP in protobuf and JSON. The input is a byte of options, which selects the encoding and the settings, and the uncompressed body.

use super::split;
use crate::{Target, accepted, with_options};
use ingest::otlp::{OtlpError, Translation, json, translate};
use meta::otlp::{Delta, OtlpSettings, TranslationStrategy};

pub(super) const TARGET: Target = Target { name: "otlp", check, seeds, words, heap_bytes_max: 32 << 20 };

const JSON: u8 = 1;
const BUDGET_BYTES: usize = 256 << 10;

fn check(input: &[u8]) -> Option<()> {
    let (&options, body) = input.split_first()?;
    let is_json = options & JSON != 0;
    let message = if is_json { accepted(json::to_protobuf(body, BUDGET_BYTES))? } else { body.to_vec() };
    let settings = settings(options);
    let how = Translation {
        settings: &settings,
        marks_deltas: true,
        accepted_ms: 600_000..=3_600_000,
        backlog_from_ms: 1,
        target_info_step_ms: 150_000,
        budget: BUDGET_BYTES,
    };
    let request = split::check(options, |splitter, rules| {
        let result = translate(splitter, &message, &how, rules);
        assert!(!(is_json && matches!(result, Err(OtlpError::Protobuf { .. }))), "JSON became malformed protobuf: {result:?}");
        result
    })?;
    (request.samples > 0).then_some(())
}

fn settings(options: u8) -> OtlpSettings {
    use TranslationStrategy::{
        NoTranslation, NoUtf8EscapingWithSuffixes, UnderscoreEscapingWithSuffixes, UnderscoreEscapingWithoutSuffixes,
    };
    let strategies = [UnderscoreEscapingWithSuffixes, UnderscoreEscapingWithoutSuffixes, NoUtf8EscapingWithSuffixes, NoTranslation];
    let has = |bit: u8| options >> bit & 1 == 1;
    OtlpSettings {
        translation_strategy: strategies[usize::from(options >> 2 & 3)],
        promote_all_resource_attributes: has(4),
        promote_scope_metadata: has(4),
        keep_identifying_resource_attributes: has(5),
        convert_histograms_to_nhcb: has(5),
        label_name_underscore_sanitization: has(6),
        label_name_preserve_multiple_underscores: has(6),
        delta: match (has(7), has(6)) {
            (false, _) => Delta::Auto,
            (true, false) => Delta::Store,
            (true, true) => Delta::Counter,
        },
        ..OtlpSettings::default()
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let exemplars = r#""exemplars":[{"timeUnixNano":"2000000000","asDouble":1,"spanId":"0102030405060708","filteredAttributes":[{"key":"k","value":{"intValue":"1"}}]}]"#;
    let nested = r#"{"key":"_a.b","value":{"arrayValue":{"values":[{"boolValue":true},{"doubleValue":0.5},{"kvlistValue":{"values":[{"key":"k","value":{"bytesValue":"YQ=="}}]}}]}}}"#;
    let metrics = [
        ("gauge", "", format!(r#""asDouble":1.5,"attributes":[{nested}]"#)),
        ("sum", r#""aggregationTemporality":2,"isMonotonic":true,"#, format!(r#""asInt":"3",{exemplars}"#)),
        ("histogram", r#""aggregationTemporality":2,"#, format!(r#""count":3,"sum":2,"bucketCounts":[1,2,0],"explicitBounds":[1,5],{exemplars}"#)),
        (
            "exponentialHistogram",
            r#""aggregationTemporality":2,"#,
            r#""count":6,"sum":2,"scale":9,"zeroCount":1,"positive":{"offset":-3,"bucketCounts":[1,0,0,0,2]},"negative":{"bucketCounts":[2]}"#.to_owned(),
        ),
        ("histogram", r#""aggregationTemporality":2,"#, r#""flags":1"#.to_owned()),
        ("summary", "", r#""count":3,"sum":2,"quantileValues":[{"quantile":0.5,"value":1}]"#.to_owned()),
    ];
    let resource = r#"{"attributes":[{"key":"service.name","value":{"stringValue":"x"}},{"key":"os","value":{"stringValue":"l\ud83d"}}]}"#;
    let mut seeds = Vec::new();
    for (kind, fields, point) in metrics {
        let point = format!(r#"{{"startTimeUnixNano":"1000000000","timeUnixNano":"2000000000",{point}}}"#);
        let metric = format!(r#"{{"name":"a.b","unit":"By/s","description":"d","{kind}":{{{fields}"dataPoints":[{point}]}}}}"#);
        let scope = format!(r#"{{"scope":{{"name":"s","version":"1"}},"metrics":[{metric}]}}"#);
        let request = format!(r#"{{"resourceMetrics":[{{"resource":{resource},"scopeMetrics":[{scope}]}}]}}"#);
        let message = json::to_protobuf(request.as_bytes(), BUDGET_BYTES).unwrap();
        for options in [0, 0xfa] {
            seeds.extend([with_options(options | JSON, request.as_bytes()), with_options(options, &message)]);
        }
    }
    seeds
}

fn words() -> String {
    r#"service.name service.namespace service.instance.id __name__ __replica__ cluster job instance le quantile target_info _total _ratio
    {unit} ms KiBy % "flags":1, "zeroThreshold":1, "schemaUrl":"u", "traceId": "NaN" "Infinity" "-Infinity" null 1e308 -2147483648 \u0000
    \ud800 data_points AGGREGATION_TEMPORALITY_DELTA"#
        .to_owned()
}
