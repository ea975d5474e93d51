use super::*;
use crate::discovery::{Discovery, Role, TargetGroup};
use crate::http::{Authentication, Value as Text};
use crate::source::{CA_PATH, TOKEN_PATH};
use crate::target::{self, Target};

mod kinds;

static OPTIONS: Options = Options { external_labels: LabelSet::new(), discovers_kubelets: false };

fn monitor(kind: Kind, spec: &Value) -> Monitor<'_> {
    Monitor { kind, namespace: "team", name: "app", spec, options: &OPTIONS }
}

/// Each key has its own name as its value.
fn lookup(reference: &Reference) -> Option<Secret> {
    Some(Secret::from(format!("{:?}/{}/{}", reference.store, reference.name, reference.key)))
}

fn config(kind: Kind, spec: &Value) -> Value {
    monitor(kind, spec).configs(&mut lookup).unwrap().remove(0)
}

fn job(kind: Kind, spec: &Value) -> Job {
    monitor(kind, spec).translate(&mut lookup).unwrap().jobs.remove(0)
}

/// Relabels one target. A name that does not start with `__` stands for one that starts with `__meta_kubernetes_`.
fn relabel(job: &Job, labels: &[(&str, &str)]) -> Option<Target> {
    let name = |name: &str| if name.starts_with("__") { name.to_owned() } else { format!("__meta_kubernetes_{name}") };
    let labels = [("__address__", "127.0.0.1:80")].iter().chain(labels).map(|(key, value)| (name(key), (*value).to_owned())).collect();
    let mut targets = target::targets(job, [&TargetGroup { targets: vec![labels], ..TargetGroup::default() }]);
    assert_eq!(targets.errors, [""; 0]);
    targets.active.pop()
}

#[test]
fn a_service_monitor_selects_ports_and_labels_its_targets_with_either_role() {
    for (role, prefix, expected) in [("Endpoints", "endpoint", Role::Endpoints), ("EndpointSlice", "endpointslice", Role::EndpointSlice)] {
        let spec = json!({
            "serviceDiscoveryRole": role, "jobLabel": "app.kubernetes.io/name", "targetLabels": ["cost-center"], "podTargetLabels": ["tier"],
            "endpoints": [{"port": "web", "path": "/stats", "scheme": "HTTPS", "params": {"format": ["text"]}}],
        });
        let job = job(Kind::ServiceMonitor, &spec);
        assert_eq!((job.name.as_str(), job.interval_ms, job.timeout_ms), ("serviceMonitor/team/app/0", 30_000, 10_000));
        assert!(matches!(&job.discovery[..], [Discovery::Kubernetes(found)] if found.role == expected && found.namespaces == ["team"]));
        let port = format!("{prefix}_port_name");
        let mut labels = vec![(port.as_str(), "web"), ("namespace", "team"), ("service_name", "shop"), ("pod_name", "shop-1")];
        labels.extend([("pod_container_name", "main"), ("service_label_cost_center", "7"), ("pod_label_tier", "front")]);
        let target = relabel(&job, &labels).unwrap();
        assert_eq!(target.url, "https://127.0.0.1:80/stats?format=text");
        let expected = json!({
            "job": "shop", "instance": "127.0.0.1:80", "namespace": "team", "service": "shop", "pod": "shop-1", "container": "main",
            "endpoint": "web", "cost_center": "7", "tier": "front",
        });
        assert_eq!(json!(target.labels), expected);
        let with = |label| relabel(&job, &[labels.as_slice(), &[label]].concat());
        assert_eq!(with(("service_label_app_kubernetes_io_name", "store")).unwrap().labels["job"], "store");
        assert_eq!((with((port.as_str(), "admin")), with(("pod_phase", "Succeeded"))), (None, None));
    }
}

#[test]
fn a_pod_monitor_selects_a_port_by_name_or_number() {
    let labels = [("pod_container_port_name", "web"), ("pod_container_port_number", "80"), ("namespace", "team"), ("pod_name", "p")];
    for (endpoint, expected) in [
        (json!({"port": "web"}), Some(json!("web"))),
        (json!({"port": "admin", "portNumber": 80}), None),
        (json!({"portNumber": 80}), Some(Value::Null)),
        (json!({"portNumber": 81}), None),
        (json!({"targetPort": 80}), Some(json!("80"))),
        (json!({"targetPort": "web"}), Some(json!("web"))),
        (json!({"targetPort": "admin"}), None),
        (json!({}), Some(Value::Null)),
    ] {
        let target = relabel(&job(Kind::PodMonitor, &json!({"podMetricsEndpoints": [endpoint]})), &labels);
        assert_eq!(target.as_ref().map(|target| json!(target.labels.get("endpoint"))), expected, "{endpoint}");
        assert!(target.is_none_or(|target| target.labels["job"] == "team/app" && target.labels["pod"] == "p"));
    }
}

fn selector() -> Value {
    json!({"matchLabels": {"a": "1"}, "matchExpressions": [
        {"key": "b", "operator": "In", "values": ["1", "2"]}, {"key": "c", "operator": "NotIn", "values": ["1"]},
        {"key": "d", "operator": "Exists"}, {"key": "e", "operator": "DoesNotExist"},
    ]})
}

#[test]
fn selectors_keep_the_objects_that_kubernetes_would_select() {
    let job = job(Kind::PodMonitor, &json!({"selector": selector(), "podMetricsEndpoints": [{}]}));
    let cases = [("a1 b2 d0", true), ("a1 b1 c2 d0", true), ("a2 b1 d0", false), ("a1 b3 d0", false), ("a1 d0", false)];
    for (labels, is_kept) in cases.into_iter().chain([("a1 b1 c1 d0", false), ("a1 b1", false), ("a1 b1 d0 e0", false)]) {
        let pairs = labels.split(' ').map(|label| label.split_at(1));
        let owned: Vec<_> =
            pairs.flat_map(|(key, value)| [(format!("pod_label_{key}"), value), (format!("pod_labelpresent_{key}"), "true")]).collect();
        let borrowed: Vec<_> = owned.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(relabel(&job, &borrowed).is_some(), is_kept, "{labels}");
    }
}

#[test]
fn discovery_has_the_namespaces_selectors_and_metadata_of_the_monitor() {
    let discovery = |mut spec: Value| {
        spec["endpoints"] = json!([{}]);
        config(Kind::ServiceMonitor, &spec)["kubernetes_sd_configs"][0].clone()
    };
    assert_eq!(discovery(json!({"namespaceSelector": {"any": true, "matchNames": ["a"]}})), json!({"role": "endpoints"}));
    assert_eq!(discovery(json!({"namespaceSelector": {"matchNames": ["a", "b"]}}))["namespaces"], json!({"names": ["a", "b"]}));
    assert_eq!(discovery(json!({"attachMetadata": {"node": true}}))["attach_metadata"], json!({"node": true}));
    let label = "a=1,b in (1,2),c notin (1),d,!e";
    let selectors = json!([{"role": "endpoints", "label": label}, {"role": "service", "label": label}]);
    assert_eq!(discovery(json!({"selector": selector(), "selectorMechanism": "RoleSelector"}))["selectors"], selectors);
}

#[test]
fn a_probe_sends_static_targets_and_ingresses_to_its_prober() {
    let mut spec = json!({
        "prober": {"url": "127.0.0.1:9115"}, "module": "http", "params": [{"name": "module", "values": ["other"]}], "jobName": "sites",
        "targets": {"staticConfig": {"static": ["https://shop.example/cart"], "labels": {"tier": "front"}}},
    });
    let probe = job(Kind::Probe, &spec);
    let [Discovery::Static(groups)] = &probe.discovery[..] else { panic!("{:?}", probe.discovery) };
    let target = target::targets(&probe, groups).active.remove(0);
    assert_eq!(target.url, "http://127.0.0.1:9115/probe?module=http&target=https%3A%2F%2Fshop.example%2Fcart");
    assert_eq!(
        json!(target.labels),
        json!({"job": "sites", "instance": "https://shop.example/cart", "namespace": "team", "tier": "front"})
    );

    spec["jobName"] = json!("");
    spec["targets"] = json!({"ingress": {"relabelingConfigs": [{"sourceLabels": ["__tmp_ingress_address"], "targetLabel": "host"}]}});
    let labels = [("__address__", "shop.example"), ("ingress_scheme", "https"), ("ingress_path", "/"), ("ingress_name", "shop")];
    let expected = json!({"job": "probe/team/app", "instance": "https://shop.example/", "ingress": "shop", "host": "shop.example"});
    assert_eq!(json!(relabel(&job(Kind::Probe, &spec), &labels).unwrap().labels), expected);
}

#[test]
fn relabelings_take_both_spellings_and_keep_an_empty_replacement() {
    let rules = json!([
        {"action": "LabelDrop", "regex": "a"}, {"action": "labeldrop", "regex": "a"},
        {"targetLabel": "b", "replacement": "", "separator": "", "regex": "", "action": ""},
    ]);
    let spec = json!({"endpoints": [{"metricRelabelings": rules}]});
    let drop = json!({"action": "labeldrop", "regex": "a"});
    let expected = json!([drop, drop, {"target_label": "b", "replacement": "", "separator": ""}]);
    assert_eq!(config(Kind::ServiceMonitor, &spec)["metric_relabel_configs"], expected);
}

#[test]
fn every_limit_and_switch_reaches_the_job() {
    let spec = json!({
        "sampleLimit": 1, "targetLimit": 2, "labelLimit": 3, "labelNameLengthLimit": 4, "labelValueLengthLimit": 5, "keepDroppedTargets": 6,
        "nativeHistogramBucketLimit": 7, "nativeHistogramMinBucketFactor": "1100m", "bodySizeLimit": "1KiB", "scrapeNativeHistograms": true,
        "scrapeClassicHistograms": true, "convertClassicHistogramsToNHCB": true, "scrapeProtocols": ["PrometheusProto"],
        "fallbackScrapeProtocol": "PrometheusText0.0.4",
        "endpoints": [{
            "interval": "20s", "scrapeTimeout": "15s", "honorLabels": true, "honorTimestamps": false, "trackTimestampsStaleness": true,
            "followRedirects": false, "enableHttp2": false,
        }],
    });
    let Job { samples, http, .. } = &job(Kind::ServiceMonitor, &spec);
    let limits =
        [samples.samples_max, samples.labels_max, samples.label_name_bytes_max, samples.label_value_bytes_max, samples.buckets_max];
    assert_eq!((limits, samples.bucket_factor_min), ([1, 3, 4, 5, 7], 1.1));
    assert!(samples.native_histograms && samples.always_classic_histograms && samples.convert_classic_histograms);
    assert!(samples.honor_labels && !samples.honor_timestamps && samples.track_timestamps_staleness);
    assert!(!http.follow_redirects && !http.enable_http2);
    let job = job(Kind::ServiceMonitor, &spec);
    assert_eq!(
        (job.targets_max, job.dropped_targets_max, job.body_bytes_max, job.interval_ms, job.timeout_ms),
        (2, 6, 1024, 20_000, 15_000)
    );
    assert_eq!((json!(job.protocols), json!(job.fallback_protocol)), (spec["scrapeProtocols"].clone(), json!("PrometheusText0.0.4")));
}

#[test]
fn credentials_come_from_secrets_and_config_maps() {
    let key = |key: &str| json!({"name": "s", "key": key});
    let tls = json!({"ca": {"configMap": key("ca")}, "cert": {"secret": key("crt")}, "keySecret": key("key"), "minVersion": "TLS13"});
    let expected_tls = json!({"ca": "ConfigMap/s/ca", "cert": "Secret/s/crt", "key": "Secret/s/key", "min_version": "TLS13"});
    let oauth2 = json!({"clientId": {"configMap": key("id")}, "clientSecret": key("x"), "tokenUrl": "http://127.0.0.1/", "scopes": ["a"]});
    let expected_oauth2 =
        json!({"client_id": "ConfigMap/s/id", "client_secret": "Secret/s/x", "token_url": "http://127.0.0.1/", "scopes": ["a"]});
    for (field, value, setting, expected, count) in [
        (
            "basicAuth",
            json!({"username": key("u"), "password": key("p")}),
            "basic_auth",
            json!({"username": "Secret/s/u", "password": "Secret/s/p"}),
            2,
        ),
        ("authorization", json!({"credentials": key("t")}), "authorization", json!({"type": "Bearer", "credentials": "Secret/s/t"}), 1),
        ("bearerTokenSecret", key("t"), "bearer_token", json!("Secret/s/t"), 1),
        ("bearerTokenSecret", json!({"key": ""}), "bearer_token", Value::Null, 0),
        ("bearerTokenFile", json!(TOKEN_PATH), "bearer_token_file", json!(TOKEN_PATH), 0),
        ("oauth2", oauth2, "oauth2", expected_oauth2, 2),
        ("tlsConfig", tls, "tls_config", expected_tls, 3),
        ("tlsConfig", json!({"caFile": CA_PATH, "ca": {}, "cert": {}}), "tls_config", json!({"ca_file": CA_PATH}), 0),
        ("proxyUrl", json!(""), "proxy_url", Value::Null, 0),
    ] {
        let spec = json!({"endpoints": [{field: value}]});
        assert_eq!(config(Kind::ServiceMonitor, &spec)[setting], expected, "{field}");
        assert_eq!(monitor(Kind::ServiceMonitor, &spec).references().unwrap().len(), count, "{field}");
    }
}

#[test]
fn a_secret_reaches_the_job_unchanged() {
    let spec = json!({"endpoints": [{"basicAuth": {"username": {"name": "s", "key": "u"}, "password": {"name": "s", "key": "p"}}}]});
    for text in ["null", "007", "${HOME}", "a\"\\\n\t\u{1}\u{7f}\u{85}\u{2028}\u{feff}é😀 #: "] {
        let jobs = monitor(Kind::ServiceMonitor, &spec).translate(&mut |_| Some(Secret::from(text.to_owned()))).unwrap().jobs;
        let Some(Authentication::Basic { password: Text::Inline(password), .. }) = &jobs[0].http.authentication else { panic!("{jobs:?}") };
        assert_eq!(password.expose(), text);
    }
}

#[test]
fn an_unsupported_or_invalid_field_is_named() {
    let endpoint = |endpoint: Value| (Kind::ServiceMonitor, json!({"endpoints": [{}, endpoint]}));
    let probe = |prober: Value| (Kind::Probe, json!({"prober": prober}));
    for ((kind, spec), expected) in [
        (endpoint(json!({"proxyUrl": "http://proxy"})), "spec.endpoints[1].proxyUrl is not supported"),
        (endpoint(json!({"future": false})), "spec.endpoints[1].future is not supported"),
        (endpoint(json!({"oauth2": {"noProxy": "a"}})), "spec.endpoints[1].oauth2.noProxy is not supported"),
        (endpoint(json!({"tlsConfig": {"keyFile": "/key"}})), "spec.endpoints[1].tlsConfig.keyFile is not supported"),
        (endpoint(json!({"tlsConfig": {"caFile": "/ca"}})), "spec.endpoints[1].tlsConfig.caFile must be /var/run/"),
        (endpoint(json!({"bearerTokenFile": "/token"})), "spec.endpoints[1].bearerTokenFile must be /var/run/"),
        (endpoint(json!({"bearerTokenSecret": {"name": "../../other/secrets/s", "key": "t"}})), "bearerTokenSecret.name must be"),
        (endpoint(json!({"bearerTokenSecret": {"name": "s", "key": "t", "namespace": "other"}})), "unknown field `namespace`"),
        (endpoint(json!({"relabelings": [{"source_labels": ["a"]}]})), "spec.endpoints[1]: unknown field `source_labels`"),
        (endpoint(json!({"targetPort": 70000})), "targetPort must be the name or number of a port"),
        (endpoint(json!({"scheme": "ftp"})), "spec.endpoints[1].scheme must be http or https"),
        ((Kind::PodMonitor, json!({"scrapeClass": "a"})), "spec.scrapeClass is not supported"),
        ((Kind::PodMonitor, json!({"namespaceSelector": {"matchNames": ["a/b"]}})), "spec.namespaceSelector.matchNames must be"),
        ((Kind::PodMonitor, json!({"selector": {"matchLabels": {"a": "b|c"}}})), "spec.selector.matchLabels must be"),
        (
            (Kind::PodMonitor, json!({"selector": {"matchExpressions": [{"key": "a", "operator": "In"}]}})),
            "matchExpressions[0].values must",
        ),
        ((Kind::PodMonitor, json!({"podMetricsEndpoints": vec![json!({}); ENDPOINTS_MAX + 1]})), "has 101 endpoints"),
        ((Kind::PodMonitor, json!({"jobLabel": "a".repeat(20_000), "podMetricsEndpoints": vec![json!({}); 60]})), "exceed 1048576 bytes"),
        (probe(json!({"url": "http://prober"})), "spec.prober.url must be HOST or HOST:PORT"),
        (probe(json!({})), "spec.prober.url must be"),
        (probe(json!({"url": "prober", "proxyUrl": "http://proxy"})), "spec.prober.proxyUrl is not supported"),
        (probe(json!({"url": "prober"})), "spec.targets must be staticConfig or ingress"),
    ] {
        let error = monitor(kind, &spec).references().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_job_is_validated_as_that_of_a_tenant() {
    for endpoint in [json!({"scrapeTimeout": "31s"}), json!({"relabelings": [{"action": "Keep", "regex": "("}]})] {
        let error = monitor(Kind::PodMonitor, &json!({"podMetricsEndpoints": [endpoint]})).translate(&mut lookup).unwrap_err().to_string();
        assert!(error.starts_with("the job podMonitor/team/app/0 is invalid: ") && !error.contains("line 1"), "{error}");
    }
}

#[test]
fn a_rule_file_has_the_groups_without_the_field_of_thanos() {
    let group = |strategy: &str| json!({"name": "g\u{85}", "partial_response_strategy": strategy, "rules": [{"record": "a", "expr": 1}]});
    let file = rule_file(&json!({"groups": [group("abort"), group("warn")]}));
    assert_eq!(file.ignored, ["spec.groups[1].partial_response_strategy"]);
    let root = yaml::parse(&file.data, yaml::Dialect::Configuration).unwrap().root;
    for group in root.get("groups").unwrap().as_list().unwrap() {
        assert_eq!((group.get("name").unwrap().as_text(), group.as_mapping().unwrap().len()), (Some("g\u{85}"), 2));
    }
    assert_eq!(rule_file(&Value::Null), rule_file(&json!({"groups": []})));
}

#[test]
fn the_names_of_rule_namespaces_are_distinct_and_short() {
    assert_eq!(rule_namespace("eu", "team", "app.rules"), "eu_team_app.rules");
    let (long, longer) = ("x".repeat(252), "x".repeat(253));
    let objects = [("eu", "a-b", "c"), ("eu", "a", "b-c"), ("eu", "a", &long), ("eu", "a", &longer), ("e/u", "a", "b-c"), ("é", "a", "b")];
    let names: BTreeSet<String> = objects.iter().map(|(source, namespace, name)| rule_namespace(source, namespace, name)).collect();
    assert_eq!(names.len(), objects.len());
    assert!(names.iter().all(|name| name.len() <= 128 && !name.contains('/')), "{names:?}");
}

#[test]
fn empty_durations_of_rules_are_left_out() {
    let spec = json!({"groups": [{"name": "g", "interval": "", "rules": [{"alert": "A", "expr": "up", "for": "", "labels": {"a": ""}}]}]});
    let stored: Value = serde_json::from_slice(&rule_file(&spec).data).unwrap();
    assert_eq!(stored, json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": "up", "labels": {"a": ""}}]}]}));
}
