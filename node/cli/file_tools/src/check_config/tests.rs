use super::*;
use clap::Parser;
use std::fs;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: CheckConfigArgs,
}

fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    directory
}

/// Checks `main.yml`, and returns the exit code and the output without the directory.
fn check(flags: &[&str], files: &[(&str, &str)]) -> (u8, String) {
    let directory = directory(files);
    let root = format!("{}/", directory.path().display());
    let line = Line::parse_from([&["check-config", &format!("{root}main.yml")], flags].concat());
    let (mut out, mut errors) = (Vec::new(), Vec::new());
    let code = run(&line.args, &mut out, &mut errors).unwrap();
    (code, String::from_utf8([out, errors].concat()).unwrap().replace(&root, ""))
}

const FILES: [(&str, &str); 5] = [
    ("main.yml", "rule_files: [rules.yml, none/*.yml]\nscrape_config_files: [jobs/*.yml]\nremote_write: [{url: a.test}]\n"),
    ("rules.yml", "groups: [{name: a, rules: [{record: a, expr: up}]}]"),
    (
        "jobs/a.yml",
        "scrape_configs:\n- job_name: a\n  bearer_token_file: token\n  file_sd_configs: [{files: ['*.json']}]\n  gce_sd_configs: [{}]",
    ),
    ("jobs/token", "t"),
    ("jobs/targets.json", r#"[{"targets": ["a.test:80"]}]"#),
];

#[test]
fn the_files_that_a_configuration_names_are_followed() {
    let (code, output) = check(&[], &FILES);
    assert_eq!(code, 0, "{output}");
    for expected in [
        "SUCCESS: 1 jobs and 1 rules found",
        "WARNING: line 3: this entry of remote_write is invalid",
        "WARNING: jobs/a.yml: line 5: gce_sd_configs is not supported",
        "WARNING: rule_files: no file matches none/*.yml",
    ] {
        assert!(output.contains(expected), "{expected} in {output}");
    }
    assert_eq!(check(&["--strict"], &FILES).0, 1);
}

#[test]
fn the_summary_counts_the_jobs_that_will_not_run() {
    let running = "scrape_configs:\n- {job_name: a, consul_sd_configs: [{}]}\n- {job_name: b}\n";
    let run = |text: &str| check(&["--syntax-only"], &[("main.yml", text)]);
    assert_eq!(run(running), (0, "Checking main.yml\n  SUCCESS: 2 jobs found\n\n".to_owned()));
    let (code, output) = run(&format!(
        "{running}- {{job_name: c, gce_sd_configs: [{{}}]}}\n- {{job_name: d, proxy_url: 'socks5://a.test'}}\n\
         - {{job_name: e, gce_sd_configs: [{{}}], ec2_sd_configs: [{{}}]}}"
    ));
    assert!(code == 0 && output.contains("SUCCESS: 5 jobs found; 2 jobs will not run; 1 jobs will run only in part\n"), "{output}");
    assert!(output.contains("job \"e\": without region, ec2_sd_configs needs --aws.credentials=instance-role"), "{output}");
}

#[test]
fn a_missing_or_invalid_file_fails_unless_only_the_syntax_is_checked() {
    for (name, text, expected) in [
        ("rules.yml", None, "FAILED: rules.yml: No such file"),
        ("rules.yml", Some("groups: [{name: a, rules: [{record: a, expr: 'up{'}]}]"), "FAILED: rules.yml: "),
        ("jobs/token", None, "FAILED: job \"a\": jobs/token: No such file"),
        ("jobs/b.yml", Some("scrape_configs:\n- job_name: a"), "FAILED: jobs/b.yml: line 2: found multiple scrape configs"),
        ("jobs/targets.json", Some("[{\"target\": []}]"), "FAILED: jobs/targets.json: unknown field `target`"),
        ("jobs/targets.json", Some("[{\"targets\": [\"http://a\"]}]"), "\"http://a\" is not a valid hostname"),
    ] {
        let files: Vec<_> = FILES.into_iter().filter(|file| file.0 != name).chain(text.map(|text| (name, text))).collect();
        let (code, output) = check(&[], &files);
        assert!(code == 1 && output.contains(expected) && !output.contains("SUCCESS"), "{expected} in {output}");
        assert_eq!(check(&["--syntax-only"], &files).0, 0);
    }
    assert_eq!(check(&[], &[]).0, 1);
}

#[test]
fn alertmanagers_are_checked_like_jobs() {
    let main = "alerting:
  alertmanagers:
  - {sigv4: {}, nomad_sd_configs: [{}]}
  - {proxy_url: 'socks5://a.test'}
  - {bearer_token_file: token, file_sd_configs: [files: [found.yml]]}";
    let (code, output) = check(&[], &[("main.yml", main), ("token", "t"), ("found.yml", "- targets: [a.test]")]);
    assert_eq!((code, output.matches("WARNING").count()), (0, 3), "{output}");
    for expected in [
        "line 3: only `flotilla prometheus` applies sigv4; other nodes send alerts without a signature",
        "line 3: nomad_sd_configs is not supported, so its Alertmanagers get no alerts",
        "line 4: this proxy_url is not supported, so the Alertmanagers of this entry get no alerts",
    ] {
        assert!(output.contains(expected), "{expected} in {output}");
    }
    let (code, output) = check(&[], &[("main.yml", main), ("found.yml", "- targets: ['http://a.test']")]);
    assert!(code == 1 && output.contains("alertmanagers[2]: token: No such file") && output.contains("not a valid hostname"), "{output}");
    let (code, output) = check(&[], &[("main.yml", "alerting:\n  alertmanagers: [scheme: ftp]")]);
    assert!(code == 1 && output.contains("line 2") && output.contains("http or https"), "{output}");
}

#[test]
fn a_rule_file_that_the_server_refuses_fails() {
    let run = |text: &str| check(&[], &[("main.yml", "rule_files: [rules.yml]"), ("rules.yml", text)]);
    let padded = |bytes: usize| format!("groups: []\n{}", "#".repeat(bytes - "groups: []\n".len()));
    assert_eq!(run(&padded(FILE_BYTES_MAX)).0, 0);
    assert!(run(&padded(FILE_BYTES_MAX + 1)).1.contains("FAILED: rules.yml: a rule file has at most 1048576 bytes"));
    assert!(
        run("groups: [{name: a, source_tenants: [b], rules: [{record: a, expr: up}]}]").1.contains("FAILED: rules.yml: source_tenants")
    );
}

#[test]
fn a_tenant_is_held_to_its_restrictions() {
    let file = [("main.yml", "scrape_configs:\n- job_name: a\n  dns_sd_configs: [{names: [a], refresh_interval: 1s}]")];
    assert_eq!(check(&[], &file).0, 0);
    let (code, output) = check(&["--tenant"], &file);
    assert!(code == 1 && output.contains("main.yml: line 3: refresh_interval must be at least 5s"), "{output}");
}

#[test]
fn a_copy_of_the_discovery_token_is_no_scrape_token() {
    let main =
        ("main.yml", "sources: [{name: a, networks: [10.0.0.0/8], kubernetes: {kubeconfig_file: config, scrape_token_file: token}}]");
    let config = ("config", "users:\n- user:\n    token: first\n");
    let (code, output) = check(&["--sources"], &[main, config, ("token", "second\n")]);
    assert!(code == 0 && output.contains("SUCCESS: 1 sources found"), "{output}");
    let (code, output) = check(&["--sources"], &[main, config, ("token", "first\n")]);
    assert!(code == 1 && output.contains("holds the token of a discovery account"), "{output}");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn verdicts_are_those_of_promtool() {
    let promtool = Path::new(&std::env::var_os("FLOTILLA_CLIENTS").expect("FLOTILLA_CLIENTS is not set")).with_file_name("promtool");
    // The escaping scheme is explicit beside `legacy`, because Prometheus 3.5 does not derive it from the job's validation scheme.
    let settings = r#"
        scrape_interval: 15 | scrape_interval: 0 | scrape_interval: '' | scrape_interval:  | scrape_interval: 1.5s | scrape_timeout: 2m
        sample_limit: 1e3 | sample_limit: '5' | sample_limit: -1 | sample_limit: 1_000 | sample_limit: 1.5 | honor_labels: yes
        honor_labels: 1 | body_size_limit: 1.5MiB | body_size_limit: 1mb | body_size_limit: 1kB | body_size_limit: 1MB1KB
        body_size_limit: 0 | body_size_limit: 10 MB | body_size_limit: -1KB | params: {a: b} | params: {a: [1, no]} | params: {a: }
        scrape_protocols: [] | scrape_protocols:  | fallback_scrape_protocol: '' | scheme: ftp | metrics_path:  | basic_auth: {}
        metric_name_validation_scheme: legacy, metric_name_escaping_scheme: allow-utf-8
        metric_name_validation_scheme: UTF8 | metric_name_escaping_scheme: none | no_proxy: a | proxy_url: 'socks5://a:1'
        static_configs: [{targets: a}] | static_configs: [{targets: ['']}] | static_configs: [{labels: {'': a}}] | static_configs: [{}]
        static_configs: [{targets: [a], labels: {a.b: 1}}] | static_configs: [{targets: [a], labels: {__scrape_interval__: 1s}}]
        static_configs: [{targets: [a/b]}], relabel_configs: [{action: drop}] | static_configs: {targets: [a]} | unknown_sd_configs: []
        relabel_configs: [{}] | relabel_configs: [{action: KEEP}] | relabel_configs: [{action: keep, source_labels: ['']}]
        relabel_configs: [{action: keep, source_labels: a}] | relabel_configs: [{target_label: a.b, regex: }]
        metric_name_validation_scheme: legacy, metric_name_escaping_scheme: dots, relabel_configs: [{target_label: 'a_${1}'}]
        dns_sd_configs: [{names: [a], type: a, port: 1}] | dns_sd_configs: [{names: [a], type: A}] | dns_sd_configs: [{names: [a], type: TXT}]
        file_sd_configs: [{files: [a.txt]}] | file_sd_configs: [{files: ['*/a.yml']}] | file_sd_configs: [{files: [a.YML]}] | file_sd_configs: [{}]
        tls_config: {cert: a} | tls_config: {min_version: TLS14} | http_headers: {host: {values: [a]}} | http_headers: {a: b}
        authorization: {type: basic} | oauth2: {client_id: a} | kubernetes_sd_configs: [{role: Pod}] | bearer_token_file: missing
        kubernetes_sd_configs: [{role: pod, selectors: [{role: pod, label: 'a in (b,c),!d'}]}]
        kubernetes_sd_configs: [{role: pod, selectors: [{role: pod, label: 'a b'}]}]"#;
    let differs = |setting: &&str| {
        let text = format!("scrape_configs: [{{job_name: a, {setting} }}]\n");
        let files = [("main.yml", text.as_str())];
        let directory = directory(&files);
        let theirs =
            std::process::Command::new(&promtool).args(["check", "config"]).arg(directory.path().join("main.yml")).output().unwrap();
        theirs.status.success() != (check(&[], &files).0 == 0)
    };
    let differences: Vec<_> = settings.trim().split(['|', '\n']).map(str::trim).filter(differs).collect();
    assert!(differences.is_empty(), "{differences:#?}");
}
