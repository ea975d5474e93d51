//! The restrictions for tenants, and the sources file.

use super::*;
use crate::discovery::KubernetesApi;
use crate::source::{CA_PATH, Sources, TOKEN_PATH};

fn of_tenant(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text.as_bytes(), Author::Tenant)
}

#[test]
fn a_tenant_gets_default_limits_and_the_files_of_the_source() {
    let settings = format!("bearer_token_file: {TOKEN_PATH}\ntls_config: {{ca_file: {CA_PATH}}}\nfile_sd_configs: [{{files: [a/*.yml]}}]");
    let job = of_tenant(&with_job(&settings)).unwrap().jobs.remove(0);
    assert_eq!((job.body_bytes_max, job.targets_max, job.interval_ms_min), (50 << 20, 30_000, 100));
    assert_eq!(job.http.tls.ca, Some(Value::File(CA_PATH.into())));
    assert_eq!(job.discovery, [Discovery::File { patterns: vec!["a/*.yml".into()], refresh_ms: 300_000 }]);
    job.check_for_tenant().unwrap();
}

#[test]
fn what_only_the_operator_may_use_is_refused_by_name() {
    let oauth2 = "oauth2: {client_id: a, token_url: 'http://a.test/',";
    for (settings, key) in [
        ("proxy_url: http://a.test", "proxy_url"),
        ("proxy_from_environment: true", "proxy_from_environment"),
        ("bearer_token_file: /token", "bearer_token_file"),
        (&format!("bearer_token_file: {TOKEN_PATH}/../other"), "bearer_token_file"),
        (&format!("authorization: {{credentials_file: {CA_PATH}}}"), "credentials_file"),
        (&format!("basic_auth: {{password_file: {TOKEN_PATH}}}"), "password_file"),
        (&format!("http_headers: {{a: {{files: [{TOKEN_PATH}]}}}}"), "files"),
        (&format!("tls_config: {{ca_file: {TOKEN_PATH}}}"), "ca_file"),
        ("basic_auth: {username_file: a}", "username_file"),
        ("basic_auth: {password_ref: a}", "password_ref"),
        ("tls_config: {cert: a, key_file: b}", "key_file"),
        (&format!("{oauth2} client_secret_file: {TOKEN_PATH}}}"), "client_secret_file"),
        (&format!("{oauth2} proxy_url: 'http://a.test'}}"), "proxy_url"),
        (&format!("{oauth2} tls_config: {{ca_file: a}}}}"), "ca_file"),
        ("http_sd_configs: [{url: 'http://a.test', proxy_url: 'http://a.test'}]", "proxy_url"),
        ("http_sd_configs: [{url: 'http://a.test', refresh_interval: 1s}]", "refresh_interval"),
        ("dns_sd_configs: [{names: [a], refresh_interval: 4999ms}]", "refresh_interval"),
        ("file_sd_configs: [{files: [/a.yml]}]", "files"),
        ("file_sd_configs: [{files: [a/../../b.yml]}]", "files"),
        ("kubernetes_sd_configs: [{role: pod, api_server: 'https://a.test'}]", "api_server"),
        ("kubernetes_sd_configs: [{role: pod, kubeconfig_file: a}]", "kubeconfig_file"),
        ("kubernetes_sd_configs: [{role: pod, namespaces: {names: [a/secrets]}}]", "invalid namespace"),
        ("ec2_sd_configs: [{region: a}]", "ec2_sd_configs"),
    ] {
        let error = of_tenant(&with_job(settings)).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 3: {key} ")), "{settings}: {error}");
        let job = Job { interval_ms_min: 5000, ..job("", settings) };
        assert!(job.check_for_tenant().is_err(), "{settings}");
    }
    for section in [
        "rule_files: [a]",
        "scrape_config_files: [a]",
        "alerting: {alertmanagers: []}",
        "remote_write: [{}]",
        "global: {query_log_file: a}",
    ] {
        assert!(matches!(of_tenant(section).unwrap_err(), ConfigError { line: 1, cause: Cause::Refused { .. } }), "{section}");
    }
}

#[test]
fn the_size_of_a_tenants_configuration_is_bounded() {
    let jobs = |count: usize, settings: &str| {
        (1..count)
            .fold(format!("scrape_configs:\n- &a {{job_name: a, {settings}}}\n"), |text, n| format!("{text}- {{<<: *a, job_name: j{n}}}\n"))
    };
    assert_eq!(of_tenant(&jobs(100, "")).unwrap().jobs.len(), 100);
    for (text, expected) in [
        (jobs(101, ""), "line 102: the configuration has more than 100 jobs"),
        (jobs(11, &format!("relabel_configs: [{}]", "{action: keep},".repeat(100))), "more than 1000 relabel rules"),
        (jobs(30, &format!("metrics_path: {}", "a".repeat(100_000))), "bytes with its aliases expanded"),
        (jobs(1, &format!("dns_sd_configs: [{{names: [{}]}}]", "a,".repeat(101))), "more than 100 file patterns, URLs, DNS names"),
    ] {
        let error = of_tenant(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn sources(text: &str) -> Result<Sources, ConfigError> {
    Sources::parse(text.as_bytes(), Path::new("/etc"))
}

#[test]
fn the_sources_file_of_the_manual_is_read() {
    let page = include_str!("../../../../../docs/reference/scrape-configuration.md");
    let example = page.split("```").find_map(|block| block.strip_prefix("yaml\n").filter(|text| text.starts_with("sources:"))).unwrap();
    let all = sources(example).unwrap();
    let lab = all.get("lab").unwrap();
    assert_eq!(lab.networks, ["10.20.0.0/16".parse::<ipnet::IpNet>().unwrap(), "192.0.2.7/32".parse().unwrap()]);
    assert_eq!((&lab.ports[..], lab.file_directory.as_deref()), (&[443..=443, 9100..=9199][..], Some(Path::new("/etc/targets"))));
    let cluster = all.get("production").unwrap().kubernetes.as_ref().unwrap();
    assert_eq!(cluster.api, KubernetesApi::InCluster);
    assert_eq!(cluster.token_recipients, [("10.0.1.0/24".parse().unwrap(), 10250..=10250)]);
    assert_eq!(cluster.token_node_ports, [10257..=10257, 10259..=10259]);
    assert_eq!((cluster.monitors[0].workspace.as_str(), cluster.monitors[0].namespace_selector.as_str()), ("default", "team=web"));
    assert_eq!(sources("").unwrap(), Sources::default());
}

#[test]
fn an_invalid_sources_file_is_refused() {
    const OWN: &str = "scrape_token_file holds the credentials of a discovery account";
    for (source, expected) in [
        ("name: a, network: [10.0.0.0/8]", "field network not found"),
        ("networks: [10.0.0.0/8]", "a source needs a name"),
        ("name: a}, {name: a", "found multiple sources"),
        ("name: a, networks: [a.test]", "invalid network \"a.test\""),
        ("name: a, ports: [90-80]", "invalid port \"90-80\""),
        ("name: a, ports: [65536]", "invalid port"),
        ("name: a, kubernetes: ~", "write {}"),
        ("name: a, kubernetes: {bearer_token: a}", "provide the 'api_server'"),
        ("name: a, kubernetes: {token_recipients: [{ports: [1]}]}", "needs networks"),
        ("name: a, kubernetes: {monitors: [{}]}", "needs a workspace"),
        ("name: a, kubernetes: {monitors: [{workspace: a, selector: 'a b'}]}", "invalid selector"),
        (&format!("name: a, kubernetes: {{scrape_token_file: {TOKEN_PATH}}}"), OWN),
        ("name: a, kubernetes: {scrape_token_file: ../run/secrets/kubernetes.io/serviceaccount/..data/token}", OWN),
        ("name: a, kubernetes: {api_server: 'https://a.test', bearer_token_file: t, scrape_token_file: /etc/./t}", OWN),
        (&format!("name: a, kubernetes: {{}}}}, {{name: b, kubernetes: {{kubeconfig_file: k, scrape_token_file: {TOKEN_PATH}}}"), OWN),
    ] {
        let error = sources(&format!("sources: [{{{source}}}]")).unwrap_err().to_string();
        assert!(error.starts_with("line 1: ") && error.contains(expected), "{source}: {error}");
    }
    sources(&format!("sources: [{{name: a, kubernetes: {{kubeconfig_file: k, scrape_token_file: {TOKEN_PATH}}}}}]")).unwrap();
}

#[test]
fn a_selection_names_its_kinds_and_the_options_of_its_monitors() {
    let parse = |fields: &str| {
        let all = sources(&format!("sources: [{{name: a, kubernetes: {{monitors: [{{workspace: w, {fields}}}]}}}}]"));
        all.map(|all| all.selections().next().unwrap().clone()).map_err(|error| error.to_string())
    };
    let selected = |fields: &str| crate::source::KINDS.map(|kind| parse(fields).unwrap().has_kind(kind));
    assert_eq!(selected(""), [true, true, true, true, false, false, false]);
    assert_eq!(selected("kinds: [Probe, AlertmanagerConfig]"), [false, false, true, false, false, true, false]);
    let options = parse("external_labels: {cluster: eu}, discover_kubelets: true").unwrap().options;
    assert_eq!((options.external_labels["cluster"].as_str(), options.discovers_kubelets), ("eu", true));
    assert!(parse("kinds: [Prometheus]").unwrap_err().contains("Prometheus\""));
    assert!(parse("external_labels: {__name__: a}").unwrap_err().contains("does not start with __"));
}
