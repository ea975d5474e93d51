//! The test files of Prometheus, and public configurations.

use super::*;
use std::fs;

fn read(path: &str) -> Vec<u8> {
    let folder = std::env::var_os("FLOTILLA_CONFORMANCE").expect("FLOTILLA_CONFORMANCE names the folder of conformance data");
    fs::read(Path::new(&folder).join(path)).unwrap()
}

/// Our words for the errors that Prometheus words differently.
const WORDINGS: [(&str, &str); 15] = [
    ("empty or null", "empty or null section in"),
    ("not found in type", "not found in"),
    ("duplicated selector role", "found multiple selectors"),
    ("invalid selector", "invalid field"),
    ("!!binary", "!!binary"),
    ("\"\\xff\"", "!!binary"),
    ("unrecognized ValidationScheme", "invalid metric_name_validation_scheme"),
    ("units: unknown unit", "invalid body_size_limit"),
    ("invalid fallback_scrape_protocol", "invalid fallback_scrape_protocol"),
    ("unmarshal errors", "fallback_scrape_protocol must be text"),
    ("invalid scrape config file path", "invalid scrape config file path"),
    ("unknown scrape protocol", "invalid scrape protocol"),
    ("duplicated protocol", "found multiple scrape_protocols"),
    ("already set", "is already defined"),
    ("not a valid hostname", "invalid target"),
];

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_test_files_of_prometheus_get_its_verdicts() {
    let records = String::from_utf8(read("prometheus-testdata/config/expected.jsonl")).unwrap();
    assert_eq!(records.lines().count(), 151);
    let mut differences = Vec::new();
    for record in records.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()) {
        let (file, theirs) = (record["file"].as_str().unwrap(), record["error_contains"].as_str().unwrap_or_default());
        let expected = WORDINGS.iter().find(|(part, _)| theirs.contains(part)).map_or(theirs, |(_, ours)| ours);
        let bytes = read(&format!("prometheus-testdata/config/{file}"));
        // The fault of these files is in a section that is not read.
        let is_in_ignored = ["remote_read", "empty_rr_", "tracing_", "tsdb_"].iter().any(|prefix| file.starts_with(prefix));
        let result = parse(&bytes);
        // The checks of remote_write differ: a URL needs a scheme, and the settings of the queue in memory are not read.
        let is_about_forwarding = ["remote_write_", "empty_rw_"].iter().any(|prefix| file.starts_with(prefix));
        let agrees = match &result {
            _ if is_about_forwarding => Config::parse_with(&bytes, Author::Operator { directory: Path::new("/") }, Global::lenient())
                .is_ok_and(|config| config.remote_write.is_partial == result.is_err()),
            Ok(config) if is_in_ignored => config.warnings.iter().any(|warning| warning.contains("has no effect")),
            Ok(config) => record["ok"] == true && parse(redact(&bytes)).is_ok_and(|redacted| redacted.jobs.len() == config.jobs.len()),
            Err(error) => record["ok"] == false && error.line > 0 && error.to_string().contains(expected),
        };
        if !agrees {
            differences.push(format!("{file}: {:?}, expected {expected:?}", result.map(|config| config.warnings)));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_full_example_of_prometheus_is_redacted_and_survives_json() {
    let bytes = read("prometheus-testdata/config/conf.good.yml");
    let jobs = parse(&bytes).unwrap().jobs;
    assert_eq!(serde_json::from_slice::<Vec<Job>>(&serde_json::to_vec(&jobs).unwrap()).unwrap(), jobs);
    let redacted = redact(&bytes);
    assert!(bytes.escape_ascii().to_string().contains("mysecret") && !redacted.contains("mysecret"), "{redacted}");
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn public_configurations_for_kubernetes_are_open_to_tenants() {
    for file in ["amp-sample.yml", "helm-chart-prometheus.yml", "prometheus-example-kubernetes.yml"] {
        let bytes = read(&format!("scrape-configs/{file}"));
        assert_eq!(parse(&bytes).unwrap().warnings, [""; 0], "{file}");
        let jobs = Config::parse(&bytes, Author::Tenant).unwrap_or_else(|error| panic!("{file}: {error}")).jobs;
        assert_eq!(jobs.len(), String::from_utf8(bytes).unwrap().matches("job_name:").count(), "{file}");
        jobs.iter().for_each(|job| job.check_for_tenant().unwrap());
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_target_files_of_prometheus_are_read() {
    let groups = |file: &str| parse_groups(&read(&format!("prometheus-testdata/file-sd/{file}")), file.ends_with("json")).unwrap();
    let expected = groups("valid.json");
    assert_eq!((expected[0].targets.len(), expected[0].labels["foo"].as_str()), (2, "bar"));
    assert_eq!([groups("valid.yml"), groups("valid3.yml")], [expected.clone(), expected]);
    assert_eq!(groups("valid2.yml").len(), 3);
}
