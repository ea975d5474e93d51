use super::*;

fn translated(line: &str) -> Result<Translation, FlagError> {
    translate(&PrometheusArgs { flags: line.split_whitespace().map(str::to_owned).collect() }, |name| name == "FLOTILLA_NODE__NAME")
}

fn settings(line: &str) -> String {
    let mut arguments = translated(line).unwrap().serve.flags.to_arguments();
    // It depends on the volume that the tests run on.
    arguments.retain(|argument| !argument.starts_with("--storage.min-free"));
    arguments.sort();
    arguments.join(" ")
}

#[test]
fn without_flags_one_node_has_the_port_the_files_and_the_retention_of_prometheus() {
    let expected = "--auth=off --bootstrap=true --data=data/flotilla --enable-feature= \
                    --scrape.config-file=prometheus.yml --storage.retention=15d --web.cors.origin=read-only --web.listen-address=:9090";
    assert_eq!(settings(""), expected);
    let Translation { replacement, warnings, .. } = translated("").unwrap();
    assert_eq!((replacement.retention_ms, replacement.changes, warnings.len()), (None, Some(Changes::default()), 0));
}

#[test]
fn flags_keep_their_meaning_and_those_without_effect_are_named_once() {
    let line = "--config.file /etc/p.yml --storage.tsdb.path=/p --storage.tsdb.retention.time=200h --web.console.templates /c \
                --web.console.templates=/d --web.enable-lifecycle --no-web.enable-admin-api --storage.tsdb.no-lockfile --query.timeout 9s \
                --enable-feature=remote-write-receiver,native-histograms --enable-feature exemplar-storage,old-ui \
                --web.external-url=https://h/prom/ --rules.alert.for-outage-tolerance=2h";
    for setting in
        ["config-file=/etc/p.yml", "data=/p/flotilla", "retention=9d", "timeout=9s", "feature=native-histograms ", "url=https://h/"]
    {
        assert!(settings(line).contains(setting), "{setting} in {}", settings(line));
    }
    let Translation { replacement, warnings, .. } = translated(line).unwrap();
    let changes = Some(Changes { remote_write: true, otlp: false, reload: true });
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().to_owned();
    let alert_restore = AlertRestore { outage_tolerance_ms: 7_200_000, grace_period_ms: 600_000 };
    assert_eq!(
        replacement,
        Replacement {
            tsdb_path: "/p".into(),
            retention_ms: Some(9 * DAY_MS),
            out_of_order_window_ms: None,
            route_prefix: "/prom".to_owned(),
            external_path: "/prom".to_owned(),
            listen_addresses: Vec::new(),
            changes,
            host_name,
            alert_restore,
            size_limit: None,
            web_file: None,
            may_quit: false,
            labels_alertmanagers: false,
            default_rpc_address: Some(Address::new("127.0.0.1", 9481)),
            trial: None,
        }
    );
    assert_eq!(warnings, ["these flags have no effect: --web.console.templates, --storage.tsdb.no-lockfile, --enable-feature=old-ui"]);
    assert_eq!(translated("--web.external-url=/prom/ --web.route-prefix=/").unwrap().replacement.route_prefix, "");
}

#[test]
fn a_size_limit_is_read_as_by_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let limit = |flag: &str, retention: &str| {
        std::fs::write(dir.path().join("p.yml"), format!("storage: {{tsdb: {{retention: {{{retention}}}}}}}")).unwrap();
        let line = format!("--config.file={0}/p.yml --data={0} --storage.tsdb.retention.size={flag}", dir.path().display());
        translated(&line).map(|found| found.replacement.size_limit.map(|limit| limit.bytes)).map_err(|error| error.to_string())
    };
    assert_eq!(limit("1GB", ""), Ok(Some(1 << 30)));
    assert_eq!(limit("0B", ""), Ok(None));
    assert_eq!(limit("1GB", "size: 2MiB"), Ok(Some(2 << 20)));
    assert_eq!(limit("1GB", "size: 2MiB, percentage: 50"), Ok(volume_bytes(dir.path()).map(|bytes| bytes / 2)));
    assert!(limit("10", "").unwrap_err().contains("512MB") && limit("", "percentage: 101").unwrap_err().contains("0 to 100"));
    std::fs::write(dir.path().join("identity.json"), "").unwrap();
    assert_eq!(limit("10", ""), Ok(None));
    assert!(settings("--storage.tsdb.retention.size=0B").contains("--storage.retention=15d"));
    for (time, is_only_limit) in [("", true), ("--storage.tsdb.retention.time=1y", false), ("--storage.retention=1y", false)] {
        let Translation { replacement, warnings, .. } = translated(&format!("--storage.tsdb.retention.size=1GB {time}")).unwrap();
        assert_eq!((replacement.size_limit.unwrap().is_only_limit, warnings.len()), (is_only_limit, 0));
    }
}

#[test]
fn the_settings_of_serve_can_join_a_cluster_and_decide_on_access() {
    assert!(!settings("--initial-nodes=a:1").contains("bootstrap"));
    for line in ["--auth=off", "--root-access-key-file=/key"] {
        assert_eq!(translated(line).unwrap().replacement.changes, None);
    }
}

#[test]
fn what_would_lose_samples_or_protection_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let with_file = |flag: &str, text: &str| {
        std::fs::write(dir.path().join(flag), text).unwrap();
        format!("--{flag}={}", dir.path().join(flag).display())
    };
    let error = |line: &str| translated(line).unwrap_err().to_string();
    assert!(error("--agent").contains("agent mode") && error("--enable-feature=agent").contains("agent mode"));
    assert!(error("--storage.tsdb.path").contains("expected a value") && error("--web.enable-lifecycl").contains("--web.enable-lifecycl"));
    assert!(error(&with_file("web.config.file", "tls_server_config: {basic_auth_users: {a: b}}")).contains("basic_auth_users"));
    assert!(settings(&with_file("web.config.file", "tls_server_config: {cert_file: c, key_file: /k}")).contains("--web.tls=required"));
    let line = with_file("config.file", "storage: {tsdb: {retention: {time: 1y}}}") + " --storage.tsdb.retention.time=1d";
    assert_eq!(translated(&line).unwrap().replacement.retention_ms, Some(365 * DAY_MS));
    let with_window = |text: &str| with_file("config.file", &format!("storage: {{tsdb: {{out_of_order_time_window: {text}}}}}"));
    for (text, window_ms, warnings) in [("0", 0, 0), ("2h", 7_200_000, 0), ("1w", DAY_MS, 1)] {
        let translation = translated(&with_window(text)).unwrap();
        assert_eq!((translation.replacement.out_of_order_window_ms, translation.warnings.len()), (Some(window_ms), warnings));
    }
    assert!(error(&with_window("soon")).contains("out_of_order_time_window"));
}

#[test]
fn a_trial_has_its_own_port_directory_and_bounds_and_no_setting_that_sends() {
    let line = "--web.listen-address=localhost:9090 --web.listen-address 192.0.2.1:9091 --web.external-url=http://h/p --trial";
    let Translation { serve, replacement, .. } = translated(line).unwrap();
    assert_eq!(replacement.listen_addresses, [Address::new("192.0.2.1", 9480), Address::new("localhost", 9480)]);
    assert_eq!([serve.flags.get(&s::NODE_DATA), serve.flags.get(&s::WEB_EXTERNAL_URL)], [Some("flotilla-trial"), None]);
    let number = |setting| serve.flags.get(setting).unwrap().parse::<u64>().unwrap();
    assert_eq!(replacement.size_limit.unwrap().bytes, number(&s::STORAGE_MIN_FREE) / 2);
    assert!(number(&s::STORAGE_MEMORY) <= (Machine::read().memory_bytes / 16).max(64 << 20));
    let error = |line: &str| translated(line).unwrap_err().to_string();
    for line in ["--trial=9090", "--trial=yes", "--trial --web.listen-address=:9480"] {
        assert!(error(line).contains("a port that Prometheus does not use"), "{line}");
    }
    for flag in ["--initial-nodes", "--backup.url", "--cold.url", "--emergency.webhook-url", "--tracing.endpoint"] {
        assert!(error(&format!("--trial {flag}=x")).ends_with(flag), "{flag}");
    }
}

#[test]
fn the_help_lists_the_flags_that_have_an_effect() {
    let help = crate::help::command().try_get_matches_from(["flotilla", "prometheus", "--help"]).unwrap_err().to_string();
    let switches = SWITCHES.split_whitespace().filter(|name| name.starts_with("web.") || name.starts_with("confirm"));
    for flag in TRANSLATED.split_whitespace().chain(switches).chain([listen::FLAG, trial::FLAG]) {
        assert!(help.contains(&format!("--{flag}")), "{flag}");
    }
}
