//! The options of a selection, ScrapeConfig objects and AlertmanagerConfig objects.

use super::*;

fn error(kind: Kind, spec: &Value) -> String {
    monitor(kind, spec).translate(&mut lookup).unwrap_err().to_string()
}

fn secret(key: &str) -> Value {
    json!({"name": "s", "key": key})
}

#[test]
fn a_monitor_for_the_kubelets_gets_the_same_targets_from_nodes_as_from_the_service() {
    let options = Options { external_labels: [("cluster".to_owned(), "eu".to_owned())].into(), discovers_kubelets: true };
    let with_options =
        |spec: &Value| Monitor { options: &options, ..monitor(Kind::ServiceMonitor, spec) }.translate(&mut lookup).unwrap().jobs;
    let mut spec = json!({
        "jobLabel": "k8s-app", "namespaceSelector": {"matchNames": ["kube-system"]}, "selector": {"matchLabels": {"k8s-app": "kubelet"}},
        "endpoints": [{"port": "https-metrics", "relabelings": [{"sourceLabels": ["__metrics_path__"], "targetLabel": "metrics_path"}]}],
    });
    let mut of_service = vec![("__address__", "[::1]:10250"), ("namespace", "kube-system"), ("service_name", "app")];
    of_service.extend([
        ("service_label_k8s_app", "kubelet"),
        ("service_labelpresent_k8s_app", "true"),
        ("endpoint_port_name", "https-metrics"),
    ]);
    of_service.extend([("endpoint_address_target_kind", "Node"), ("endpoint_address_target_name", "a1")]);
    let expected = relabel(&job(Kind::ServiceMonitor, &spec), &of_service).unwrap();
    assert_eq!((expected.labels["job"].as_str(), expected.labels["node"].as_str()), ("kubelet", "a1"));

    let job = with_options(&spec).remove(0);
    assert!(matches!(&job.discovery[..], [Discovery::Kubernetes(found)] if found.role == Role::Node));
    assert_eq!(job.samples.external_labels, options.external_labels);
    let node = json!({"__address__": "[::1]:1", "instance": "a1", "__meta_kubernetes_node_name": "a1"});
    let group = TargetGroup { targets: vec![serde_json::from_value(node).unwrap()], ..TargetGroup::default() };
    let found = target::targets(&job, [&group]).active.remove(0);
    assert_eq!((found.url, found.labels), (expected.url, expected.labels));

    spec["selector"]["matchLabels"]["k8s-app"] = json!("kube-dns");
    assert!(matches!(&with_options(&spec)[0].discovery[..], [Discovery::Kubernetes(found)] if found.role == Role::Endpoints));
}

#[test]
fn a_scrape_config_is_one_job_with_its_discovery() {
    let spec = json!({
        "jobName": "site", "metricsPath": "/m", "scheme": "HTTPS", "scrapeInterval": "15s", "enableHTTP2": false, "sampleLimit": 7,
        "nameValidationScheme": "UTF8", "nameEscapingScheme": "AllowUTF8", "authorization": {"credentials": secret("token")},
        "staticConfigs": [{"targets": ["a:1"], "labels": {"key": "x", "myZone": "b"}}],
        "httpSDConfigs": [{"url": "http://sd/", "refreshInterval": "10s", "basicAuth": {"username": secret("u"), "password": secret("p")}}],
        "dnsSDConfigs": [{"names": ["a.example"], "type": "A", "port": 80}],
        "kubernetesSDConfigs": [{"role": "EndpointSlice", "namespaces": {"names": ["a"]}, "selectors": [{"role": "Pod", "label": "a=b"}]}],
        "relabelings": [{"sourceLabels": ["job"], "targetLabel": "copy"}],
    });
    let (config, job) = (config(Kind::ScrapeConfig, &spec), job(Kind::ScrapeConfig, &spec));
    assert_eq!(config["static_configs"], spec["staticConfigs"]);
    assert_eq!(config["http_sd_configs"][0]["basic_auth"], json!({"username": "Secret/s/u", "password": "Secret/s/p"}));
    assert_eq!((job.name.as_str(), job.interval_ms, job.discovery.len()), ("scrapeConfig/team/app", 15_000, 4));
    assert_eq!((job.http.enable_http2, job.samples.samples_max, job.http.authentication.is_some()), (false, 7, true));
    let target = relabel(&job, &[]).unwrap();
    assert_eq!(target.url, "https://127.0.0.1:80/m");
    assert_eq!(json!(target.labels), json!({"job": "site", "copy": "site", "instance": "127.0.0.1:80"}));
}

#[test]
fn what_a_scrape_config_may_not_use_is_named() {
    for (spec, expected) in [
        (json!({"fileSDConfigs": [{"files": ["a.json"]}]}), "spec.fileSDConfigs is not supported"),
        (json!({"proxyUrl": "http://proxy"}), "spec.proxyUrl is not supported"),
        (json!({"httpSDConfigs": [{"url": "http://sd/", "noProxy": "a"}]}), "spec.httpSDConfigs[0].noProxy is not supported"),
        (json!({"kubernetesSDConfigs": [{"role": "Pod", "apiServer": "https://other"}]}), "api_server"),
        (json!({"consulSDConfigs": [{"server": "a:1", "tokenRef": secret("token")}]}), "consul_sd_configs"),
        (json!({"ionosSDConfigs": [{"datacenterID": "a"}]}), "ionos_sd_configs"),
        (json!({"dnsSDConfigs": [{"names": ["a"], "newField": 1}]}), "new_field"),
        (json!({"dnsSDConfigs": [{"names": ["a"], "refreshInterval": "1s"}]}), "refresh_interval"),
    ] {
        let error = error(Kind::ScrapeConfig, &spec);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_alertmanager_config_is_confined_to_its_namespace_and_its_names_are_prefixed() {
    let spec = json!({
        "route": {
            "receiver": "a", "groupBy": ["job"], "groupWait": "1s", "matchers": [{"name": "x", "value": "\"\\", "matchType": "!="}],
            "routes": [{"receiver": "b", "continue": true, "muteTimeIntervals": ["t"], "matchers": [{"name": "y", "value": ".+", "regex": true}]}],
        },
        "receivers": [
            {"name": "a", "webhookConfigs": [{"urlSecret": secret("url"), "httpConfig": {"bearerTokenSecret": secret("token")}}]},
            {"name": "b", "pagerdutyConfigs": [{"clientURL": "u", "details": [{"key": "myKey", "value": "v"}], "pagerDutyLinkConfigs": [{"alt": "t"}]}]},
        ],
        "inhibitRules": [{"sourceMatch": [{"name": "namespace", "value": "other"}], "equal": ["job"]}],
        "muteTimeIntervals": [{"name": "t", "timeIntervals": [{"times": [{"startTime": "01:00"}], "daysOfMonth": [{"start": 1, "end": -1}]}]}],
    });
    let own = r#"namespace="team""#;
    let expected = json!({
        "route": {
            "receiver": "team/app/a", "group_by": ["job"], "group_wait": "1s", "matchers": [r#"x!="\"\\""#, own],
            "routes": [{"receiver": "team/app/b", "continue": true, "mute_time_intervals": ["team/app/t"], "matchers": [r#"y=~".+""#]}],
        },
        "receivers": [
            {"name": "team/app/a", "webhook_configs": [{"url": "Secret/s/url", "http_config": {"bearer_token": "Secret/s/token"}}]},
            {"name": "team/app/b", "pagerduty_configs": [{"client_url": "u", "details": {"myKey": "v"}, "links": [{"text": "t"}]}]},
        ],
        "inhibit_rules": [{"source_matchers": [r#"namespace="other""#, own], "target_matchers": [own], "equal": ["job"]}],
        "time_intervals": [{"name": "team/app/t", "time_intervals": [{"times": [{"start_time": "01:00"}], "days_of_month": ["1:-1"]}]}],
    });
    let translation = monitor(Kind::AlertmanagerConfig, &spec).translate(&mut lookup).unwrap();
    assert_eq!(serde_json::from_str::<Value>(translation.routing.unwrap().expose()).unwrap(), expected);
    assert_eq!(translation.jobs, []);
}

#[test]
fn an_alertmanager_config_has_no_files_or_proxies_and_cannot_repeat_a_secret_without_bounds() {
    let receiver = |telegram: Value| json!({"receivers": [{"name": "a", "telegramConfigs": telegram}]});
    for (spec, expected) in [
        (receiver(json!([{"botTokenFile": "/a"}])), "spec.receivers[0].telegramConfigs[0].botTokenFile is not supported"),
        (receiver(json!([{"httpConfig": {"proxyURL": "http://proxy"}}])), "httpConfig.proxyURL is not supported"),
        (receiver(json!([{"botToken": {"name": "../other/s", "key": "k"}}])), "botToken.name must be"),
        (json!({"route": {"routes": [{"match": {"a": "b"}}]}}), "spec.route.routes[0].match is not supported"),
        (json!({"route": []}), "spec.route: invalid type"),
        (json!({"receivers": [7]}), "spec.receivers[0].name must be set"),
    ] {
        let error = error(Kind::AlertmanagerConfig, &spec);
        assert!(error.contains(expected), "{error}");
    }
    let (spec, mut lookups) = (receiver(json!(vec![json!({"botToken": secret("k")}); 100])), 0);
    let result = monitor(Kind::AlertmanagerConfig, &spec).translate(&mut |_| {
        lookups += 1;
        Some("x".repeat(MONITOR_BYTES_MAX / 2).into())
    });
    assert!(matches!(result, Err(MonitorError::TooLarge)) && lookups == 3, "{lookups}");
}
