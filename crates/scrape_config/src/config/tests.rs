mod recorded;
mod tenants;

use super::*;
use crate::discovery::{Discovery, parse_groups};
use crate::http::{Authentication, Value};
use crate::job::Protocol;

fn parse(text: impl AsRef<[u8]>) -> Result<Config, ConfigError> {
    Config::parse(text.as_ref(), Author::Operator { directory: Path::new("/etc/prometheus") })
}

/// A file with one job, whose `settings` start on line 3.
fn with_job(settings: &str) -> String {
    format!("scrape_configs:\n- job_name: j\n  {}\n", settings.replace('\n', "\n  "))
}

fn job(global: &str, settings: &str) -> Job {
    parse(format!("{}global: {{{global}}}", with_job(settings))).unwrap().jobs.remove(0)
}

#[test]
fn jobs_inherit_from_global() {
    assert_eq!(job("", ""), Job { name: "j".to_owned(), interval_ms_min: 0, ..Job::default() });
    let times = |global, settings| Some(job(global, settings)).map(|job| (job.interval_ms, job.timeout_ms)).unwrap();
    assert_eq!(times("scrape_interval: 5s", "scrape_interval: 1m"), (60_000, 5000));
    assert_eq!(times("scrape_timeout: 30s", "scrape_interval: 15s"), (15_000, 15_000));
    assert_eq!(times("scrape_interval: 2m", "scrape_interval: 0\nscrape_timeout: 90s"), (120_000, 90_000));
    let limited = job("sample_limit: 5, label_limit: 6, body_size_limit: 1.5KB", "sample_limit: 0\nlabel_limit: 1e3");
    assert_eq!((limited.samples.samples_max, limited.samples.labels_max, limited.body_bytes_max), (5, 1000, 1536));
    assert!(job("extra_scrape_metrics: true", "extra_scrape_metrics:").samples.extra_scrape_metrics);
    assert!(!job("extra_scrape_metrics: true", "extra_scrape_metrics: no").samples.extra_scrape_metrics);
}

#[test]
fn protocols_and_escaping_follow_other_settings() {
    assert_eq!(job("scrape_native_histograms: true", "").protocols[..2], [Protocol::Protobuf, Protocol::OpenMetrics1]);
    assert_eq!(job("scrape_native_histograms: true", "scrape_native_histograms: false").protocols, Job::default().protocols);
    assert_eq!(job("scrape_protocols: [PrometheusText0.0.4]", "scrape_native_histograms: true").protocols, [Protocol::Text0]);
    assert_eq!(job("metric_name_validation_scheme: legacy", "").escaping_scheme, "underscores");
    assert_eq!(job("metric_name_escaping_scheme: dots", "").escaping_scheme, "dots");
    assert_eq!(job("metric_name_escaping_scheme: dots", "metric_name_validation_scheme: utf8").escaping_scheme, "allow-utf-8");
}

#[test]
fn paths_are_relative_to_their_file() {
    let mut config = parse(format!("{}rule_files: [./r/*.yml, /r.yml]", with_job("bearer_token_file: ../token"))).unwrap();
    assert_eq!(config.rule_files, [Path::new("/etc/prometheus/r/*.yml"), Path::new("/r.yml")]);
    let credentials = Value::File("/etc/token".into());
    assert_eq!(config.jobs[0].http.authentication, Some(Authentication::Header { scheme: "Bearer".to_owned(), credentials }));
    let error = config.add_scrape_file(with_job("").as_bytes(), Path::new("/jobs")).unwrap_err();
    assert_eq!(error.to_string(), "line 2: found multiple scrape configs with job name \"j\"");
    assert!(config.add_scrape_file(b"global: {}", Path::new("/jobs")).is_err());
    config.add_scrape_file(b"scrape_configs: [{job_name: k, file_sd_configs: [{files: [a.json]}]}]", Path::new("/jobs")).unwrap();
    assert_eq!(config.jobs[1].discovery, [Discovery::File { patterns: vec!["/jobs/a.json".into()], refresh_ms: 300_000 }]);
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (settings, expected) in [
        ("scrape_intervall: 1s", "line 3: field scrape_intervall not found in scrape_configs"),
        ("scrape_interval: 15", "line 3: invalid scrape_interval \"15\": expected a duration with a unit"),
        ("scrape_interval: 5s\nscrape_timeout: 6s", "line 4: scrape timeout greater than scrape interval"),
        ("params:\n  module: http_2xx", "line 4: params.module must be a list"),
        ("static_configs:\n- targets:\n  - a\n  - http://b", "line 6: invalid target \"http://b\""),
        ("static_configs:\n- labels:\n    a: [b]", "line 5: the label \"a\" must be text"),
        ("relabel_configs:\n- action: drop\n- action: keep\n  regex: (", "line 5: relabel_configs: rule 2: error parsing regexp"),
        ("relabel_configs:\n- action: drop\n- action: rename", "line 5: unknown relabel action \"rename\""),
        ("metric_name_validation_scheme: legacy\nrelabel_configs:\n- target_label: a.$1", "line 5: invalid target_label \"a.$1\""),
        ("native_histogram_min_bucket_factor: .nan", "line 3: native_histogram_min_bucket_factor must be finite"),
        ("dns_sd_configs:\n- names: [a]\n  refresh_interval: 0s", "line 5: refresh_interval must be greater than 0"),
        ("basic_auth:\n  password: a\n  password_file: b", "line 5: at most one of password & password_file"),
    ] {
        let error = parse(with_job(settings)).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn what_has_no_effect_is_named() {
    let settings = "nomad_sd_configs: [{server: a}]\nstatic_configs: [{targets: [a]}]\nscrape_failure_log_file: f";
    let rest = "- job_name: k\n  basic_auth: {password_ref: a}\n  static_configs: [{targets: [a]}]\n- job_name: l\nstorage: {tsdb: {}}\ntracing:\n---\na: b";
    let config = parse(with_job(settings) + rest).unwrap();
    let starts: Vec<_> = config.warnings.iter().map(|warning| warning.split(' ').take(3).collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(
        starts,
        ["line 3: nomad_sd_configs", "line 5: scrape_failure_log_file", "line 7: password_ref", "line 10: storage", "line 13: only"]
    );
    assert!(matches!(&config.jobs[0].discovery[..], [Discovery::Static(_), Discovery::Unsupported { key }] if key == "nomad_sd_configs"));
    assert_eq!(config.jobs[1].discovery, [Discovery::Unsupported { key: "password_ref".to_owned() }]);
    assert_eq!(config.jobs[2].discovery, []);
}

#[test]
fn external_labels_expand_environment_variables() {
    let mut config = parse("global:\n  external_labels: {a: 'x${V}y$V-', b: '$${V}$$', c: $NONE, d: 'a$ b${}c${V$'}").unwrap();
    config.expand_environment(|name| (name == "V").then(|| "v".to_owned()));
    let labels: Vec<_> = config.external_labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(labels, ["a=xvyv-", "b=${V}$", "d=a$ bcV$"]);
    assert_eq!(config.warnings, ["line 2: the environment variable \"NONE\" in the external label \"c\" is empty"]);
}

#[test]
fn a_file_gives_the_same_jobs_however_it_is_saved() {
    let plain = with_job("honor_labels: true\nstatic_configs:\n- targets: ['a:1']\n  labels: {zip: '007', on: 'no'}");
    let utf16: Vec<u8> = format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("\u{feff}{plain}"),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "  # note\n\n"),
        format!("---\n{plain}...\n"),
        plain.replace('\'', "").replace("true", "Yes").trim_end().to_owned(),
        format!("global:\nrule_files:\n  # - a.yml\nalerting:\n{plain}  params:\n  tls_config:\n  basic_auth:\n  scrape_interval:\n  relabel_configs:\n"),
        plain.replace("honor_labels: true", "<<: &base {honor_labels: true}"),
        r#"{"scrape_configs": [{"job_name": "j", "honor_labels": true, "static_configs": [{"targets": ["a:1"], "labels": {"zip": "007", "on": "no"}}]}]}"#
            .to_owned(),
    ];
    for bytes in texts.into_iter().map(String::into_bytes).chain([utf16]) {
        let config = parse(&bytes).unwrap_or_else(|error| panic!("{error} in {}", bytes.escape_ascii()));
        assert_eq!((config.jobs, config.warnings), (parse(&plain).unwrap().jobs, Vec::new()), "{}", bytes.escape_ascii());
    }
    let aliased = parse("scrape_configs:\n- &a {job_name: a, scheme: https}\n- {<<: *a, job_name: b}").unwrap().jobs;
    assert_eq!((aliased[1].name.as_str(), aliased[1].scheme.as_str()), ("b", "https"));
    assert!(parse("").unwrap().jobs.is_empty() && parse("# nothing\n").unwrap().jobs.is_empty());
}

#[test]
fn redaction_hides_every_secret_and_nothing_else() {
    let settings = "oauth2: {client_id: shown1, client_secret: S3, token_url: 'http://u:S3@a.test/?k=S3', endpoint_params: {a: S3}}\n\
        tls_config: {cert: shown2, key: S3}\nproxy_url: u:S3@a.test\nproxy_connect_header: {a: [S3]}\n\
        http_headers: {labels: {secrets: [S3]}, api-key: {values: [shown3]}}\nstatic_configs: [{labels: {key: shown4}}]\n\
        params: {api_key: [S3], module: [shown6]}\nrelabel_configs: [{target_label: __param_target, replacement: 'http://u:S3@a.test'}]\n\
        kubernetes_sd_configs: [{role: pod, api_server: 'https://u:S3@a.test', bearer_token: S3}]\n\
        http_sd_configs: [{url: 'http://a.test/?t=S3', basic_auth: {username: shown5, password: S3}}] # S3\n\
        ovhcloud_sd_configs: [{application_secret: S3, consumer_key: S3}]";
    let text = redact(
        (with_job(settings) + "remote_write: [{url: 'http://a.test', headers: {a: S3}, authorization: {credentials: S3}}]").as_bytes(),
    );
    assert!(!text.contains("S3") && (1..=6).all(|n| text.contains(&format!("shown{n}"))), "{text}");
    parse(&text).unwrap();
    assert!(!redact(with_job("pasword: S3").as_bytes()).contains("S3"));
}

#[test]
fn target_groups_are_read_from_json_and_yaml() {
    let expected = parse_groups(b"- targets: [a]\n  labels: {b: 1, c: }\n- {}", false).unwrap();
    assert_eq!((expected[0].targets[0]["__address__"].as_str(), expected[0].labels["b"].as_str(), expected.len()), ("a", "1", 2));
    let json = "\u{feff}[{\"Targets\": [\"a\"], \"labels\": {\"b\": \"1\", \"c\": null}},\r\n{\"targets\": null, \"labels\": null}]";
    assert_eq!(parse_groups(json.as_bytes(), true).unwrap(), expected);
    assert!(parse_groups(b"null", true).unwrap().is_empty() && parse_groups(b"", false).unwrap().is_empty());
    assert!(parse_groups(b"", true).is_err() && parse_groups(br#"[{"labels": {"a": 1}}]"#, true).is_err());
    for text in
        ["private", "\"private\"", "[null]", r#"[{"private": 1}]"#, r#"[{"targets": "private"}]"#, r#"[{"labels": {"": "private"}}]"#]
    {
        for is_json in [false, true] {
            let message = parse_groups(text.as_bytes(), is_json).unwrap_err().without_body();
            assert!(!message.contains("private"), "{message}");
        }
    }
}

/// The model is relabeling itself: whatever reaches the parameter `password` must not be shown.
#[test]
fn a_value_that_relabeling_turns_into_a_password_is_hidden_wherever_it_starts() {
    let origins = [
        ("labels: {a_password: S3CRET}", "", "", "a_password"),
        ("", "params: {p: [S3CRET]}", "", "__param_p"),
        ("", "", "{target_label: __tmp, replacement: S3CRET},", "__tmp"),
        ("", "", "{source_labels: [x, y], separator: S3CRET, target_label: __tmp},", "__tmp"),
    ];
    let copies = [
        "{source_labels: [FROM], target_label: TO},",
        "{source_labels: [FROM], regex: '(S3CRET)', replacement: '${1}!', target_label: TO},",
        "{source_labels: [FROM], action: uppercase, target_label: TO},",
        "{regex: FROM, action: labelmap, replacement: TO},",
    ];
    let mut carried = 0;
    for (labels, settings, first, origin) in origins {
        for (one, two) in copies.into_iter().flat_map(|one| copies.map(|two| (one, two))) {
            let copy = |rule: &str, from: &str, to: &str| rule.replace("FROM", from).replace("TO", to);
            let rules = [first, &copy(one, origin, "__between"), &copy(two, "__between", "__param_password")].concat();
            let settings = format!(
                "static_configs: [{{targets: ['shown1:1'], {labels}}}]\n\
                 relabel_configs: [{rules} {{source_labels: [__address__], regex: shown2, target_label: z, replacement: shown3}}]\n{settings}"
            );
            let job = job("", &settings);
            let Discovery::Static(groups) = &job.discovery[0] else { panic!("{settings}") };
            let target = crate::target::targets(&job, groups.iter()).active.remove(0);
            if target.url.contains("password=S3CRET") {
                carried += 1;
                let text = redact(with_job(&settings).as_bytes());
                assert!(!text.contains("S3CRET") && (1..=3).all(|n| text.contains(&format!("shown{n}"))), "{text}");
                let discovered = crate::redact::SecretFlow::of(&job.relabel).discovered(&target.discovered);
                assert!(discovered.values().all(|value| !value.contains("S3CRET")), "{discovered:?}");
            }
        }
    }
    assert!(carried > 48, "{carried}");
}

#[test]
fn a_rule_that_sets_or_matches_a_password_hides_it() {
    for rules in [
        "{target_label: __param_password, replacement: S3}",
        "{source_labels: [name], target_label: '__param_$1', replacement: S3}",
        "{source_labels: [__param_token], regex: S3, action: keep}",
        "{source_labels: [__param_token], target_label: __tmp}, {source_labels: [__tmp], regex: S3, action: drop}",
    ] {
        let text = redact(with_job(&format!("relabel_configs: [{rules}]")).as_bytes());
        assert!(!text.contains("S3") && parse(&text).is_ok_and(|config| config.jobs.len() == 1), "{text}");
    }
}

#[test]
fn an_invalid_entry_of_consul_ec2_or_docker_is_skipped_only_by_the_lenient_reader() {
    for key in ["consul_sd_configs", "ec2_sd_configs", "docker_sd_configs"] {
        for entry in ["{tokn: S3}", "{refresh_interval: soon}", "null"] {
            let text = with_job(&format!("static_configs: [{{targets: ['a:1']}}]\n{key}: [{entry}]"));
            let read = |author, global| Config::parse_with(text.as_bytes(), author, global);
            let operator = Author::Operator { directory: Path::new("/") };
            assert!(read(operator, Global::with_features(false, false)).is_err() && read(Author::Tenant, Global::lenient()).is_err());
            let config = read(operator, Global::lenient()).unwrap();
            assert!(matches!(config.jobs[0].discovery[..], [Discovery::Static(_), Discovery::Unsupported { .. }]), "{text}");
            assert!(config.warnings[0].starts_with(&format!("line 4: this entry of {key} is invalid")), "{:?}", config.warnings);
            let shown = redact(text.as_bytes());
            assert!(shown.contains("a:1") && !shown.contains("S3"), "{shown}");
        }
    }
}

#[test]
fn an_invalid_entry_of_remote_write_stops_no_other_under_the_lenient_reader() {
    let valid = |name: &str| format!("{{name: {name}, url: 'http://a.test'}}");
    let invalid =
        ["{url: 'http://a.test', pasword: S3}", "{}", "null", "S3", "{url: 'http://a.test', azuread: {}, queue_config: 1}", &valid("a")];
    let read = |text: &str, global| Config::parse_with(text.as_bytes(), Author::Operator { directory: Path::new("/") }, global);
    let sections = invalid.map(|entry| (format!("[{}, {entry}, {}]", valid("a"), valid("b")), "a b"));
    let others = [(format!("[{}]", ["a", "b", "c", "d", "e"].map(valid).join(", ")), "a b c d"), ("{url: S3}".to_owned(), "")];
    for (section, expected) in sections.into_iter().chain(others) {
        let text = format!("remote_write: {section}");
        assert!(read(&text, Global::default()).is_err() && !redact(text.as_bytes()).contains("S3"), "{text}");
        let Config { remote_write, warnings, .. } = read(&text, Global::lenient()).unwrap();
        let usable = remote_write.destinations.iter().filter(|one| one.unsupported.is_none());
        assert_eq!((usable.map(|one| &*one.name).collect::<Vec<_>>().join(" ").as_str(), remote_write.is_partial), (expected, true));
        assert!(warnings.concat().contains("line 1: this entry of remote_write is invalid"), "{warnings:?}");
    }
}
