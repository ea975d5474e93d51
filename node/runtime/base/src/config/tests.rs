//! Layers, values and problems.

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;

mod aws;
mod backup;
mod cold;
mod file;
mod given;
mod shared;

use given::GIVEN;

use super::layers::Layers;
use super::*;

const GIB: u64 = 1 << 30;

#[derive(Default)]
struct Given<'a> {
    yaml: &'a str,
    env: &'a [(&'a str, &'a str)],
    flags: &'a [&'a str],
}

impl Given<'_> {
    fn resolve(&self) -> Result<(Config, Effective), ConfigError> {
        let mut layers = Layers::default();
        layers.add_yaml("f.yml", self.yaml.as_bytes());
        layers.add_env(self.env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value))));
        let mut flags = serve_args(self.flags).flags;
        // Most tests are about something else than who may do what.
        if !self.flags.iter().any(|flag| ["--auth=", "--root-"].iter().any(|begin| flag.starts_with(begin)) || *flag == "--auth") {
            flags.set(&settings::AUTH_ENABLED, "off");
        }
        layers.add_flags(&flags);
        resolve::resolve(layers, &Machine { host_name: "host".to_owned(), memory_bytes: 8 * GIB })
    }

    fn config(&self) -> Config {
        self.resolve().unwrap().0
    }

    fn problems(&self) -> Vec<String> {
        self.resolve().unwrap_err().problems.iter().map(ToString::to_string).collect()
    }
}

#[derive(Parser)]
struct ServeArgs {
    #[command(flatten)]
    flags: Flags,
}

fn serve_args(flags: &[&str]) -> ServeArgs {
    ServeArgs::try_parse_from(["serve"].iter().chain(flags)).unwrap()
}

fn minutes(n: u64) -> Duration {
    Duration::from_secs(n * 60)
}

#[test]
fn defaults_are_a_whole_configuration() {
    let config = Given::default().config();
    assert_eq!(config.node, NodeConfig { data: "data".into(), name: "host".to_owned(), zone: String::new() });
    assert_eq!(config.web.listen_address, Address::new("::", 9480));
    assert!(!config.web.cors_origin.is_read_only() && !config.web.cors_origin.allows("https://a.example"));
    assert_eq!(
        config.rpc,
        RpcConfig {
            listen_address: Address::new("127.0.0.1", 9481),
            advertise_address: Address::new("127.0.0.1", 9481),
            tls: RpcTls { mode: TlsMode::Off, cert_file: None, key_file: None, ca_file: None },
            is_network_trusted: false,
        }
    );
    assert_eq!(
        config.cluster,
        ClusterConfig {
            name: "flotilla".to_owned(),
            initial_nodes: vec![],
            bootstrap: false,
            replace_after: Some(minutes(10)),
            transfer_rate: 32 << 20,
            heartbeat: Duration::from_millis(250),
            hibernate_after: Some(Duration::from_secs(5)),
            initial_shards: 1,
            create_on_write_max: 0,
            scale_samples: 200_000,
            scale_series: 1_000_000,
            scale_series_ids: 3_500_000_000,
            scale_lead: minutes(15)
        }
    );
    let scrub_period = Some(minutes(14 * 24 * 60));
    assert_eq!(
        config.storage,
        StorageConfig {
            retention: minutes(150 * 24 * 60),
            memory_bytes: 2 * GIB,
            encryption_key_file: None,
            undo_window: Duration::from_secs(86_400),
            min_free_bytes: GIB,
            scrub_period,
            exemplars_max: 20_000
        }
    );
    assert_eq!(config.limits, LimitsConfig { late_window: minutes(180), out_of_order_window: minutes(60) });
    let query = QueryConfig {
        timeout: minutes(2),
        lookback_delta: minutes(5),
        max_concurrency: 20,
        max_samples: 50_000_000,
        hedge_after: Duration::from_millis(100),
        memory_bytes: 4608 << 20,
        lengths: model::parser::Limits::DEFAULT,
        cache_bytes: 128 << 20,
        cache_min_time: Duration::from_millis(1),
        tracks_usage: true,
        allows_stale_reads: false,
        usage_observation: minutes(30 * 24 * 60),
        features: QueryFeatures::default(),
    };
    assert_eq!(config.query, query);
    assert_eq!(config.self_metrics, SelfMetricsConfig { interval: Some(Duration::from_secs(15)), has_alerts: true });
    assert_eq!(config.log, LogConfig { level: LogLevel::Info, format: LogFormat::Logfmt });
}

#[test]
fn links_name_the_advertised_host_in_place_of_a_wildcard() {
    let url = |flags: &[&str]| Given { flags, ..Given::default() }.config().external_url();
    assert_eq!(url(&["--web.listen-address=0.0.0.0:80", "--rpc.advertise-address=a.example:81"]), "http://a.example:80");
    assert_eq!(url(&["--web.listen-address=:80", "--rpc.advertise-address=[::1]:81"]), "http://[::1]:80");
    assert_eq!(url(&["--web.listen-address=127.0.0.2:80", "--rpc.advertise-address=a.example:81"]), "http://127.0.0.2:80");
    assert_eq!(url(&["--web.listen-address=:80", "--web.external-url=https://b.example/x"]), "https://b.example/x");
}

#[test]
fn in_the_place_of_a_prometheus_links_name_the_host() {
    let replacement = Some(Replacement { host_name: "monitor-1".to_owned(), ..Replacement::default() });
    let url = |flags: &[&str]| Config { replacement: replacement.clone(), ..Given { flags, ..Given::default() }.config() }.external_url();
    assert_eq!(url(&["--web.listen-address=:9090"]), "http://monitor-1:9090");
    assert_eq!(url(&["--web.listen-address=127.0.0.2:80"]), "http://127.0.0.2:80");
    assert_eq!(url(&["--web.listen-address=:80", "--web.external-url=https://b.example/x"]), "https://b.example/x");
}

#[test]
fn query_memory_follows_storage_memory_and_fits_the_machine() {
    let query_mib = |flags: &[&str]| Given { yaml: "", env: &[], flags }.config().query.memory_bytes >> 20;
    assert_eq!(query_mib(&["--storage.memory=512MiB"]), 1152);
    assert_eq!(query_mib(&["--storage.memory=3GiB"]), 3584);
    assert_eq!(query_mib(&["--storage.memory=10GiB"]), 1024);
    assert_eq!(query_mib(&["--storage.memory=10GiB", "--query.memory=20MiB"]), 20);
}

#[test]
fn storage_takes_a_quarter_of_memory() {
    for (machine, expected) in [(8 * GIB, 2 * GIB), (64 * GIB, 16 * GIB), (1 << 20, 64 << 20)] {
        let machine = Machine { host_name: "host".to_owned(), memory_bytes: machine };
        let mut layers = Layers::default();
        layers.add_flags(&serve_args(&["--auth=off"]).flags);
        assert_eq!(resolve::resolve(layers, &machine).unwrap().0.storage.memory_bytes, expected);
    }
}

#[test]
fn each_layer_wins_over_the_one_below() {
    let yaml = "query: {timeout: 1m, lookback_delta: 1m, max_concurrency: 1, max_samples: 1}";
    let env = [("FLOTILLA_QUERY__LOOKBACK_DELTA", "2m"), ("FLOTILLA_QUERY__MAX_CONCURRENCY", "2"), ("HOME", "/root")];
    let config = Given { yaml, env: &env, flags: &["--query.max-concurrency=3"] }.config();
    let query = config.query;
    assert_eq!((query.timeout, query.lookback_delta, query.max_concurrency, query.max_samples), (minutes(1), minutes(2), 3, 1));
}

#[test]
fn features_may_be_given_as_a_list_or_by_repeating_the_flag() {
    let features = |flags: &[&str]| Given { yaml: "", env: &[], flags }.config().query.features;
    let both = features(&["--enable-feature=promql-per-step-stats,promql-delayed-name-removal"]);
    assert!(both.per_step_stats && both.delayed_name_removal);
    assert_eq!(features(&["--enable-feature=promql-per-step-stats", "--enable-feature", "promql-delayed-name-removal"]), both);
}

#[test]
fn every_setting_can_come_from_every_layer() {
    let needs_others = |key: &str| {
        let is_paired = ["auth.", "kms.", "vault."].iter().any(|section| key.starts_with(section)) && key != "kms.credentials_file";
        let of_stores = ["access_key", "secret_key", "web_identity_token_file", "role_arn", "sts_endpoint", "interval"];
        let is_paired =
            is_paired || key.strip_prefix("backup.").or(key.strip_prefix("cold.")).is_some_and(|name| of_stores.contains(&name));
        let of_aws = key.starts_with("aws.") && !["aws.region", "aws.account_id"].contains(&key);
        let is_paired = is_paired
            || of_aws
            || ["sns.", "backup.azure_", "backup.sse_", "cold.azure_", "cold.sse_"].iter().any(|start| key.starts_with(start));
        is_paired || ["web.tls", "web.tls_client_auth", "rpc.tls", "egress.proxy_hosts", "egress.no_proxy"].contains(&key)
    };
    let paired = settings::SETTINGS.iter().filter(|setting| needs_others(setting.key)).count();
    assert_eq!(GIVEN.len() + paired, settings::SETTINGS.len(), "those that need others have tests of their own");
    let with = |yaml: &str, env: &[(&str, &str)], flags: &[&str]| format!("{:?}", Given { yaml, env, flags }.config());
    let untouched = with("", &[], &[]);
    for &(key, text) in GIVEN {
        let setting = settings::by_key(key).unwrap();
        let (section, name) = key.split_once('.').unwrap();
        let from_file = with(&format!("{section}:\n  {name}: {text}\n"), &[], &[]);
        assert_ne!(from_file, untouched, "{key}");
        assert_eq!(from_file, with("", &[(&setting.env_name(), text)], &[]), "{key}");
        assert_eq!(from_file, with("", &[], &[&format!("--{}={text}", setting.flag)]), "{key}");
    }
}

#[test]
fn the_lists_of_hosts_belong_to_the_proxy() {
    let flags = ["--egress.proxy=http://127.0.0.1:1", "--egress.proxy-hosts=a.test", "--egress.no-proxy=b.test"];
    let proxy = Given { yaml: "", env: &[], flags: &flags }.config().egress.proxy.unwrap();
    assert_eq!(proxy.hosts, [HostPattern::Name("a.test".to_owned())]);
    assert_eq!(proxy.bypass, [HostPattern::Name("b.test".to_owned())]);
}

#[test]
fn backup_settings_need_their_counterparts() {
    for (flag, needed) in [
        ("--backup.url=s3://bucket", "backup.credentials_file"),
        ("--backup.access-key=key", "backup.secret_key"),
        ("--backup.secret-key=long-secret", "backup.access_key"),
        ("--backup.web-identity-token-file=/token", "backup.role_arn"),
        ("--backup.role-arn=arn", "backup.web_identity_token_file"),
        ("--backup.interval=1d", "backup.url"),
    ] {
        let problems = Given { yaml: "", env: &[], flags: &[flag] }.problems();
        assert!(problems.len() == 1 && problems[0].contains(needed), "{flag}: {problems:?}");
    }
}

#[test]
fn all_problems_are_told_at_once_with_their_place() {
    let yaml = "web:\n  listen_adress: 1.2.3.4:80\nquery:\n  timeout: soon\n  max_samples: -1\nshards: {}\n";
    let env = [("FLOTILLA_RPC_LISTEN_ADDRESS", "x"), ("FLOTILLA_STORAGE__MEMORY", "1KiB")];
    let flags = [
        "--storage.max-exemplars=1000001",
        "--limits.late-window=1y",
        "--rpc.listen-address=:9481",
        "--initial-nodes=a:1,b:2,a:1",
        "--log.level=loud",
    ];
    assert_eq!(
        Given { yaml, env: &env, flags: &flags }.problems(),
        [
            "file f.yml:2: unknown setting \"web.listen_adress\", did you mean web.listen_address?",
            "file f.yml:4: query.timeout: not a valid duration string: \"soon\": expected for example 1h30m, with units y, w, d, h, m, s, ms",
            "file f.yml:5: query.max_samples: \"-1\" is not a whole number above 0",
            "file f.yml:6: unknown setting \"shards\"",
            "environment FLOTILLA_RPC_LISTEN_ADDRESS: unknown setting \"FLOTILLA_RPC_LISTEN_ADDRESS\", did you mean FLOTILLA_RPC__LISTEN_ADDRESS?",
            "environment FLOTILLA_STORAGE__MEMORY: storage.memory: \"1KiB\" is too small: at least 64MiB",
            "flag --initial-nodes: cluster.initial_nodes: \"a:1\" is listed twice",
            "flag --limits.late-window: limits.late_window must not be longer than storage.retention",
            "flag --log.level: log.level: \"loud\" is not one of debug, info, warn, error",
            "flag --rpc.listen-address: other nodes cannot dial [::]:9481: set rpc.advertise_address",
            "flag --storage.max-exemplars: storage.max_exemplars: \"1000001\" is not a whole number from 0 to 1000000",
        ]
    );
}

#[test]
fn bad_text_is_a_problem_even_where_a_higher_layer_wins() {
    let given = Given { yaml: "query: {timeout: soon}", flags: &["--query.timeout=1m"], ..Given::default() };
    assert_eq!(given.problems().len(), 1);
}

#[test]
fn file_gives_each_key_once() {
    for yaml in [
        "web: {}\nweb: {}\n",
        "query:\n  timeout: 1m\n  timeout: 2m\n",
        "query: 5\n",
        "query: {timeout: {}}\n",
        "query:\n  timeout: ~\n",
        "a: [",
        "- a\n",
    ] {
        let problems = Given { yaml, ..Given::default() }.problems();
        assert_eq!(problems.len(), 1, "{yaml}: {problems:?}");
        assert!(problems[0].starts_with("file f.yml"), "{problems:?}");
    }
    for yaml in ["", "# nothing\n", "web:\n", "{}"] {
        Given { yaml, ..Given::default() }.config();
    }
}

#[test]
fn file_lists_and_scalars_are_read_as_typed() {
    let yaml = "cluster:\n  initial_nodes:\n    - n1:9481\n    - 'n2:9481'\n  bootstrap: false\nself_metrics: {interval: 0}\nstorage: {min_free: 0}\n";
    let config = Given { yaml, ..Given::default() }.config();
    assert_eq!(config.cluster.initial_nodes, [Address::new("n1", 9481), Address::new("n2", 9481)]);
    assert_eq!(config.self_metrics.interval, None);
    assert_eq!(config.storage.min_free_bytes, 0);
}

#[test]
fn missing_file_is_a_problem() {
    let file = FileArgs { path: Some("/nonexistent/f.yml".into()), check: false };
    let text = Config::load(&Flags::default(), &file).unwrap_err().to_string();
    assert!(text.contains("file /nonexistent/f.yml: cannot be read"), "{text}");
}

/// The public key of RFC 7515, appendix A.3.
const PUBLIC_KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;

#[test]
fn settings_of_access_go_together_and_their_secrets_are_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let (secret, keys) = (file("secret", " from-a-file\n"), file("jwks.json", PUBLIC_KEYS));
    let load = |flags: &[&str]| Given { flags, ..Given::default() }.config();
    let root = ["--auth", "--root-access-key=root-key", "--root-secret-key=hunter2hunter2", "--root-may-write"];
    let config = load(&root);
    let key = config.auth.root.clone().unwrap();
    assert!(config.auth.is_on && config.auth.may_root_write && key.access_key == "root-key" && key.secret_key.expose() == "hunter2hunter2");
    assert!(!format!("{config:?}").contains("hunter2"));
    let from_file = load(&["--auth", "--root-access-key=root-key", &format!("--root-secret-key-file={secret}")]);
    assert_eq!(from_file.auth.root.unwrap().secret_key.expose(), "from-a-file");
    let issuer = load(&["--auth.oidc-issuer=https://i.example/", &format!("--auth.oidc-jwks-file={keys}"), "--auth.oidc-audience=a,b"]);
    let (url, audiences) = ("https://i.example/".to_owned(), vec!["a".to_owned(), "b".to_owned()]);
    assert_eq!(
        issuer.auth.issuers,
        [IssuerConfig { url, audiences, groups_claim: "groups".into(), keys: KeySource::File(keys.clone().into()) }]
    );
    let two = "--auth.oidc-issuer=https://a.example/id=1,https://b.example";
    let of_a = format!("--auth.oidc-jwks-file=https://a.example/id=1={keys}");
    let several = load(&[two, &of_a, "--auth.oidc-fetch", "--auth.oidc-token-file=https://b.example=/run/token"]).auth.issuers;
    let fetched = KeySource::Fetched { ca_file: None, token_file: Some("/run/token".into()) };
    assert_eq!(several.into_iter().map(|issuer| issuer.keys).collect::<Vec<_>>(), [KeySource::File(keys.clone().into()), fetched]);
    for (flags, told) in [
        (&["--auth"][..], "auth.enabled needs"),
        (&["--root-access-key=root-key"], "set together"),
        (&["--root-secret-key=hunter2hunter2"], "set together"),
        (&["--auth.oidc-issuer=https://i.example"], "the keys of https://i.example are not known"),
        (&["--auth.oidc-ca-file=/ca"], "which issuer"),
        (&["--auth.sso-client-id=c"], "auth.sso_issuer"),
        (&["--auth.sso-issuer=https://i.example"], "auth.sso_client_id"),
        (&["--auth.sso-issuer=https://i.example", "--auth.sso-client-id=c"], "access control"),
        (&[two, "--auth.oidc-fetch", "--auth.oidc-ca-file=/ca"], "write ISSUER=PATH"),
        (&["--auth.oidc-issuer=https://i.example", &format!("--auth.oidc-jwks-file={secret}")], "not a JSON Web Key Set"),
        (&["--root-access-key=root-key", "--root-secret-key=short"], "at least 8 characters"),
        (&["--auth.metrics-token-file=/dev/null"], "at least 8 characters"),
        (&["--root-access-key=root-key", "--root-secret-key-file=/nonexistent"], "cannot be read"),
    ] {
        let problems = Given { flags, ..Given::default() }.problems();
        assert!(problems.iter().any(|problem| problem.contains(told)), "{flags:?}: {problems:?}");
    }
}

#[test]
fn whoever_wraps_data_keys_is_named_with_credentials_and_these_are_not_shown() {
    let load = |flags: &[&str]| Given { flags, ..Given::default() }.config().keys;
    let default = KeysConfig { rotation: Some(minutes(30 * 24 * 60)), probe_interval: Some(minutes(1)), kms: None, vault: None };
    assert_eq!(load(&[]), default);
    let (key, secret) = ("--kms.access-key=AKIAEXAMPLE", "--kms.secret-key=hunter2hunter2");
    let credentials = CredentialSource::Keys("AKIAEXAMPLE".to_owned(), SecretText::new("hunter2hunter2".to_owned()));
    let endpoint = Some("http://127.0.0.1:1".to_owned());
    assert_eq!(load(&[key, secret, "--kms.endpoint=http://127.0.0.1:1/"]).kms, Some(KmsConfig { endpoint, credentials, proxy: None }));
    let (address, token) = ("--vault.address=https://vault.example:8200", "--vault.token=hunter2hunter2");
    let vault = load(&[address, "--vault.token-file=/run/token", "--vault.mount=keys", "--vault.ca-file=/etc/ca.crt"]).vault.unwrap();
    assert_eq!(
        (vault.mount.as_str(), vault.token, vault.ca_file),
        ("keys", VaultToken::File("/run/token".into()), Some("/etc/ca.crt".into()))
    );
    let (config, effective) = Given { flags: &[key, secret, address, token], ..Given::default() }.resolve().unwrap();
    assert!(!format!("{config:?} {effective}").contains("hunter2"));
    for (flags, told) in [
        (&[key][..], "kms.access_key needs kms.secret_key"),
        (&[secret], "kms.secret_key needs kms.access_key"),
        (&["--kms.endpoint=http://127.0.0.1:1"], "kms.endpoint needs kms.credentials_file"),
        (&[address], "vault.address needs vault.token_file"),
    ] {
        let problems = Given { flags, ..Given::default() }.problems();
        assert!(problems.iter().any(|problem| problem.contains(told)), "{flags:?}: {problems:?}");
    }
}

#[test]
fn a_node_that_others_can_reach_starts_only_if_it_is_said_who_may_do_what() {
    let is_on = |env: &[(&str, &str)], flags: &[&str]| {
        let mut layers = Layers::default();
        layers.add_env(env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value))));
        layers.add_flags(&serve_args(flags).flags);
        resolve::resolve(layers, &Machine { host_name: "host".to_owned(), memory_bytes: 8 * GIB }).map(|(config, _)| config.auth.is_on)
    };
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let key = [("FLOTILLA_AUTH__ROOT_ACCESS_KEY", "root-key"), ("FLOTILLA_AUTH__ROOT_SECRET_KEY", "hunter2hunter2")];
    let files = [
        format!("--root-access-key-file={}", file("key", "root-key\n")),
        format!("--root-secret-key-file={}", file("secret", "hunter2hunter2\n")),
    ];
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    for address in ["127.0.0.1:9480", "localhost:0", "[::1]:9480"] {
        assert!(!is_on(&[], &[&format!("--web.listen-address={address}")]).unwrap(), "{address}");
    }
    for address in ["0.0.0.0:9480", ":9480", "10.0.0.1:9480", "node1:9480", "[::]:9480"] {
        let listen = format!("--web.listen-address={address}");
        let error = is_on(&[], &[&listen]).unwrap_err().to_string();
        assert!(error.contains("is not a loopback address, and access control is not configured"), "{error}");
        assert!(!is_on(&[], &[&listen, "--auth=off"]).unwrap());
        assert!(!is_on(&[("FLOTILLA_AUTH__ENABLED", "false")], &[&listen]).unwrap());
        assert!(is_on(&key, &[&listen]).unwrap(), "whoever gives a root key wants access to be controlled");
        assert!(is_on(&[], &[&[listen.as_str()], &files[..]].concat()).unwrap());
    }
    assert!(is_on(&key, &["--web.listen-address=127.0.0.1:0"]).unwrap());
    assert!(!is_on(&key, &["--auth=off"]).unwrap());
    assert!(is_on(&[], &["--auth=on"]).unwrap_err().to_string().contains("auth.enabled needs"));
}

#[test]
fn variables_of_others_are_no_settings() {
    let names = [
        "FLOTILLA_CONFORMANCE",
        "FLOTILLA_URL",
        "FLOTILLA_USER",
        "FLOTILLA_TOKEN",
        "FLOTILLA_CA",
        "FLOTILLA_CERT",
        "FLOTILLA_KEY",
        "FLOTILLA_SERVICE_HOST",
        "FLOTILLA_SERVICE_PORT",
        "FLOTILLA_SERVICE_PORT_HTTP",
        "FLOTILLA_PORT",
        "FLOTILLA_PORT_9480_TCP",
        "FLOTILLA_HEADLESS_PORT_9480_TCP_ADDR",
        "FLOTILLA_HEADLESS_PORT_9480_UDP_PORT",
    ];
    for name in names {
        Given { env: &[(name, "1")], ..Given::default() }.config();
    }
    for name in ["FLOTILLA_QUERY_TIMEOUT", "FLOTILLA_WEB__PORT", "FLOTILLA_WEB__LISTEN__PORT", "FLOTILLA_", "FLOTILLA_PORT_X_TCPX"] {
        assert_eq!(Given { env: &[(name, "1")], ..Given::default() }.problems().len(), 1, "{name}");
    }
}

#[test]
fn settings_that_contradict_each_other_are_refused() {
    let cases = [
        (
            vec!["--bootstrap", "--initial-nodes=a:1,b:2"],
            "flag --initial-nodes: cluster.bootstrap creates a cluster of one node, but cluster.initial_nodes names 2",
        ),
        (
            vec!["--web.listen-address=127.0.0.1:9481"],
            "flag --web.listen-address: web.listen_address and rpc.listen_address are both 127.0.0.1:9481",
        ),
        (
            vec!["--storage.retention=30m", "--limits.late-window=10m"],
            "flag --storage.retention: limits.out_of_order_window must not be longer than storage.retention",
        ),
        (
            vec!["--rpc.listen-address=127.0.0.1:0"],
            "flag --rpc.listen-address: other nodes cannot dial 127.0.0.1:0: set rpc.advertise_address",
        ),
        (
            vec!["--rpc.advertise-address=0.0.0.0:1"],
            "flag --rpc.advertise-address: rpc.advertise_address: \"0.0.0.0:1\" cannot be dialled: it needs a host and a port other than 0",
        ),
    ];
    for (flags, problem) in cases {
        assert_eq!(Given { flags: &flags, ..Given::default() }.problems(), [problem]);
    }
    Given { flags: &["--bootstrap", "--initial-nodes=a:1"], ..Given::default() }.config();
}

#[test]
fn bytes_are_read_with_binary_and_decimal_units() {
    let cases = [
        ("0", 0),
        ("5", 5),
        ("5B", 5),
        ("1k", 1024),
        ("1KiB", 1024),
        ("512MiB", 512 << 20),
        ("1.5GiB", 3 << 29),
        ("2GB", 2_000_000_000),
        ("0.1kb", 100),
        ("1 TiB", 1 << 40),
    ];
    for (text, expected) in cases {
        assert_eq!(value::bytes(text), Ok(expected), "{text}");
    }
    for bad in [
        "",
        "GiB",
        "-1",
        "1e-9",
        "1.2.3",
        "5 apples",
        "99999999999999999999",
        "99999999TiB",
        ".5GiB",
        "1.999999999999999999999999999999999999999999GiB",
    ] {
        assert!(value::bytes(bad).is_err(), "{bad}");
    }
}

#[test]
fn durations_are_prometheus_durations() {
    let cases =
        [("0", 0), ("0s", 0), ("1ms", 1), ("15s", 15_000), ("1h30m", 5_400_000), ("1d", 86_400_000), ("1y2w3d4h5m6s7ms", 33_019_506_007)];
    for (text, ms) in cases {
        assert_eq!(value::duration(text), Ok(Duration::from_millis(ms)), "{text}");
    }
    for bad in ["", "1", "s", "1m1h", "1h1h", "-1h", "1.5h", "1h ", "1H", "999999999999999999y"] {
        assert!(value::duration(bad).is_err(), "{bad}");
    }
    assert!(value::positive_duration("0").is_err());
    assert!(value::interval("500ms").is_err());
    assert_eq!(value::interval("0"), Ok(None));
}

#[test]
fn addresses_are_read_and_written_alike() {
    for text in ["127.0.0.1:9480", "[::1]:9480", "node-1.flotilla_net:0", "localhost:65535"] {
        assert_eq!(Address::parse(text).unwrap().to_string(), text);
    }
    assert_eq!(Address::parse(":9480").unwrap(), Address::new("::", 9480));
    for bad in ["", "9480", "host", "host:", "host:65536", "host:x", "::1:9480", "[host]:1", "a b:1", "http://a:1"] {
        assert!(Address::parse(bad).is_err(), "{bad}");
    }
    for bad in [":1", "0.0.0.0:1", "[::]:1", "a:0"] {
        assert!(Address::parse_dialable(bad).is_err(), "{bad}");
    }
}

#[test]
fn command_line_is_consistent_and_flags_survive_the_way_to_a_child() {
    let flags = serve_args(&["--data", "a b", "--bootstrap", "--web.cors.origin=https://(a|b)\\.example"]).flags;
    let arguments = flags.to_arguments();
    let again = serve_args(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).flags;
    assert_eq!(flags.iter().collect::<Vec<_>>(), again.iter().collect::<Vec<_>>());
    assert_eq!(again.get(&settings::CLUSTER_BOOTSTRAP), Some("true"));
}

#[test]
fn tls_needs_its_files_and_clients_can_only_be_made_to_show_certificates_where_all_is_encrypted() {
    let problems = |flags: &[&str]| Given { yaml: "", env: &[], flags }.resolve().unwrap_err().to_string();
    let text = problems(&["--web.tls=required", "--rpc.tls=optional", "--web.tls-client-auth=optional"]);
    for needed in [
        "web.tls needs web.tls_cert_file",
        "web.tls needs web.tls_key_file",
        "web.tls_client_auth needs web.tls_client_ca_file",
        "rpc.tls needs rpc.tls_cert_file",
        "rpc.tls needs rpc.tls_key_file",
        "rpc.tls needs rpc.tls_ca_file",
    ] {
        assert!(text.contains(needed), "{needed} is not in\n{text}");
    }
    let files = ["--web.tls-cert-file=a", "--web.tls-key-file=b", "--web.tls-client-ca-file=c", "--web.tls-client-auth=required"];
    let text = problems(&[&files[..], &["--web.tls=optional"]].concat());
    assert!(text.contains("needs web.tls=required"), "{text}");
    let flags = [&files[..], &["--web.tls=required"]].concat();
    let tls = Given { yaml: "", env: &[], flags: &flags }.config().web.tls;
    assert_eq!((tls.mode, tls.client_auth), (TlsMode::Required, ClientAuth::Required));
    assert!(problems(&["--cluster.name=Prod"]).contains("not a cluster name"));
}

#[test]
fn budgets_that_exceed_the_memory_cause_a_warning() {
    let warnings = |flag| Given { yaml: "", env: &[], flags: &[flag] }.resolve().unwrap().1.warnings.join("");
    assert_eq!(warnings("--query.memory=6GiB"), "");
    assert_eq!(warnings("--query.memory=7GiB"), "--storage.memory and --query.memory add up to 9216 MiB, but the node has only 8192 MiB");
}

#[test]
fn check_tells_what_each_setting_came_to_and_why() {
    let given = Given { yaml: "log: {level: warn}", env: &[("FLOTILLA_LOG__FORMAT", "json")], flags: &["--zone=z"] };
    let text = given.resolve().unwrap().1.to_string();
    for line in [
        "log.level = \"warn\"  # file f.yml:1",
        "log.format = \"json\"  # environment FLOTILLA_LOG__FORMAT",
        "node.zone = \"z\"  # flag --zone",
        "storage.memory = \"2147483648\"  # default",
        "rpc.advertise_address = \"127.0.0.1:9481\"  # default",
    ] {
        assert!(text.lines().any(|have| have == line), "{line} is not in\n{text}");
    }
    assert_eq!(text.lines().count(), settings::SETTINGS.len() + 1);
}
