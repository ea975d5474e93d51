//! From the settings of Consul, EC2 and Docker to requests, and from responses to labels.

use super::*;
use crate::config::{Author, Config, ConfigError, redact};
use crate::http::{Authentication, Value};
use docker::Daemon;
use serde_json::json;
use std::path::Path;

fn file(kind: &str, entry: &str) -> String {
    format!("scrape_configs:\n- job_name: j\n  static_configs: [targets: [a]]\n  {kind}_sd_configs: [{{{entry}}}]")
}

fn parse(kind: &str, entry: &str) -> Result<Config, ConfigError> {
    Config::parse(file(kind, entry).as_bytes(), Author::Operator { directory: Path::new("/") })
}

fn entry(kind: &str, entry: &str) -> Discovery {
    parse(kind, entry).unwrap().jobs.remove(0).discovery.remove(1)
}

fn consul(settings: &str) -> consul::Consul {
    let Discovery::Consul(consul) = entry("consul", settings) else { panic!("{settings}") };
    *consul
}

fn ec2(settings: &str) -> ec2::Ec2 {
    let Discovery::Ec2(ec2) = entry("ec2", settings) else { panic!("{settings}") };
    *ec2
}

fn docker(settings: &str) -> docker::Docker {
    let Discovery::Docker(docker) = entry("docker", settings) else { panic!("{settings}") };
    *docker
}

/// Returns a line for each target: its address, and its other labels without the prefix of the mechanism.
fn lines(groups: &[TargetGroup]) -> Vec<String> {
    let line = |group: &TargetGroup, target: &LabelSet| {
        let all: LabelSet = group.labels.clone().into_iter().chain(target.clone()).collect();
        let word = |(name, value): (&String, &String)| match name.strip_prefix("__meta_").and_then(|name| name.split_once('_')) {
            Some((_, name)) => format!("{name}={value}"),
            None => value.clone(),
        };
        all.iter().map(word).collect::<Vec<_>>().join(" ")
    };
    groups.iter().flat_map(|group| group.targets.iter().map(move |target| line(group, target))).collect()
}

#[test]
fn the_defaults_are_those_of_prometheus() {
    let (consul, ec2, docker) = (consul(""), ec2(""), docker("host: 'unix:///run/d.sock'"));
    assert_eq!((consul.url.expose(), consul.tag_separator.as_str(), consul.refresh_ms), ("http://localhost:8500", ",", 30_000));
    assert_eq!(consul.catalog_path().unwrap(), "/v1/catalog/services?stale=");
    assert_eq!((ec2.port, ec2.refresh_ms, ec2.keys, ec2.endpoint), (80, 60_000, None, None));
    assert_eq!((docker.port, docker.refresh_ms, docker.match_first_network), (80, 60_000, true));
    assert_eq!((docker.daemon, docker.host_networking_host.as_str()), (Daemon::Socket("/run/d.sock".into()), "localhost"));
}

#[test]
fn invalid_entries_are_refused_with_their_line() {
    for (kind, entry, expected) in [
        ("consul", "server: ' '", "server must not be empty"),
        ("consul", "password: p, basic_auth: {username: u}", "username and password exclude"),
        ("consul", "username: u, bearer_token: t", "username and password exclude"),
        ("consul", "token: t, authorization: {credentials: c}", "token excludes"),
        ("consul", "service: [a]", "field service not found"),
        ("ec2", "filters: [{name: a}]", "at least one value"),
        ("ec2", "port: '80'", "port must be a number"),
        ("docker", "port: 80", "host missing"),
        ("docker", "host: 'tcp://a', filters: [{name: a, value: b}]", "field value not found"),
    ] {
        let error = parse(kind, entry).unwrap_err();
        assert!(error.line == 4 && error.to_string().contains(expected), "{entry}: {error}");
    }
}

#[test]
fn an_entry_that_cannot_run_leaves_the_rest_of_its_job() {
    for (kind, entry, setting) in [
        ("consul", "server: 'unix:///run/consul.sock'", "this server"),
        ("consul", "basic_auth: {password_ref: a}", "password_ref"),
        ("ec2", "endpoint: 'ftp://a'", "this endpoint"),
        ("docker", "host: 'ssh://a'", "this host"),
    ] {
        let config = parse(kind, entry).unwrap();
        let [Discovery::Static(_), Discovery::Unsupported { key }] = &config.jobs[0].discovery[..] else { panic!("{entry}") };
        assert_eq!(*key, format!("{setting} in {kind}_sd_configs"));
        assert!(config.warnings[0].starts_with(&format!("line 4: {setting} is not supported, so this entry")), "{:?}", config.warnings);
    }
}

#[test]
fn secrets_are_hidden_and_tenants_are_refused() {
    for (kind, entry) in [
        ("consul", "token: hunter2, username: u, password: hunter2, server: 'u:hunter2@a:1'"),
        ("ec2", "access_key: a, secret_key: hunter2, endpoint: 'https://u:hunter2@a'"),
        ("docker", "host: 'https://u:hunter2@a', basic_auth: {password: hunter2}"),
    ] {
        let (text, config) = (file(kind, entry), parse(kind, entry).unwrap());
        let shown = format!("{} {config:?}", redact(text.as_bytes()));
        assert!(shown.contains("<secret>") && !shown.contains("hunter2"), "{shown}");
        let error = Config::parse(text.as_bytes(), Author::Tenant).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 4: {kind}_sd_configs is not allowed")), "{error}");
        assert!(crate::job::tenant::check_discovery(&config.jobs[0].discovery[1]).is_err());
    }
}

#[test]
fn consul_settings_become_requests() {
    for (settings, url) in [
        ("server: 'a:1', scheme: https, path_prefix: /p/", "https://a:1/p"),
        ("server: 'https://a/q', path_prefix: /p", "https://a/q"),
        ("server: 'http://a', scheme: https", "https://a"),
    ] {
        assert_eq!(consul(settings).url.expose(), url);
    }
    let http = consul("token: t, username: u").http;
    assert_eq!(http.headers, [("x-consul-token".to_owned(), Value::Inline("t".into()))]);
    assert!(matches!(http.authentication, Some(Authentication::Basic { .. })));
    assert_eq!(consul("services: [a]").catalog_path(), None);

    let scope = "datacenter: d, namespace: n, partition: p, node_meta: {k: v}, allow_stale: false";
    let consul = consul(&format!("{scope}, services: [a, b, c], tags: [x, z], filter: 'f == 1', health_filter: h"));
    assert_eq!(consul.catalog_path().unwrap(), "/v1/catalog/services?dc=d&ns=n&partition=p&filter=f+%3D%3D+1&node-meta=k%3Av");
    assert_eq!(consul.health_path("a?/b-c"), "/v1/health/service/a%3F%2Fb-c?dc=d&ns=n&partition=p&filter=h&node-meta=k%3Av&tag=x&tag=z");
    let catalog = br#"{"a": ["z", "y", "x"], "b": ["x"], "c": null, "d": ["x", "z"]}"#;
    assert_eq!(Vec::from_iter(consul.select(catalog).unwrap()), ["a"]);
}

#[test]
fn consul_instances_become_targets() {
    let health = json!([
        {"Node": {"Node": "n1", "Address": "10.0.0.1", "Meta": {"ra-ck": "7", "é": "e"}, "TaggedAddresses": {"wan": "w"}},
         "Service": {"ID": "w1", "Port": 80, "Tags": ["a", "b"], "Meta": {"v": "1"}, "Namespace": "ns", "Partition": "p"}},
        {"Node": {"Address": "10.0.0.2", "Meta": null}, "Service": {"Address": "fd00::2", "Tags": null}, "Checks": null},
    ]);
    assert_eq!(
        lines(&[consul("tag_separator: ;").group("dc1", "web", health.to_string().as_bytes()).unwrap()]),
        [
            "10.0.0.1:80 address=10.0.0.1 dc=dc1 health=passing metadata__=e metadata_ra_ck=7 namespace=ns node=n1 partition=p \
             service=web service_id=w1 service_metadata_v=1 service_port=80 tagged_address_wan=w tags=;a;b;",
            "[fd00::2]:0 address=10.0.0.2 dc=dc1 health=passing service=web service_address=fd00::2 service_port=0 tags=;;",
        ]
    );
    assert_eq!(consul::datacenter(br#"{"Config": {"Datacenter": "dc1"}}"#).unwrap(), "dc1");
}

#[test]
fn the_health_of_a_consul_instance_is_that_of_its_worst_check() {
    for (id, status, expected) in [
        ("c", "passing", Some("warning")),
        ("c", "critical", Some("critical")),
        ("_node_maintenance", "critical", Some("maintenance")),
        ("_service_maintenance:w", "critical", Some("maintenance")),
        ("c", "other", None),
    ] {
        let health = json!([{"Node": {}, "Service": {}, "Checks": [{"CheckID": id, "Status": status}, {"Status": "warning"}]}]);
        let group = consul("").group("d", "s", health.to_string().as_bytes()).unwrap();
        assert_eq!(group.targets[0].get("__meta_consul_health").map(String::as_str), expected);
    }
}

const INSTANCES: &str = "<?xml version='1.0'?><R xmlns='x'><nextToken>t+1</nextToken><reservationSet><item><ownerId>012</ownerId>
<instancesSet>
  <item><instanceId>i-1</instanceId><imageId>ami-1</imageId><instanceState><code>16</code><name>running</name></instanceState>
    <privateIpAddress>10.0.0.1</privateIpAddress><dnsName>unused</dnsName><placement><availabilityZone>z-a</availabilityZone></placement>
    <tagSet><item><key>a:b</key><value> x &amp; y </value></item><item><key>empty</key><value/></item></tagSet></item>
  <item><instanceId>i-terminated</instanceId><privateDnsName/><networkInterfaceSet/></item>
  <item><instanceId>i-6</instanceId><vpcId>v</vpcId><subnetId>s2</subnetId><networkInterfaceSet>
    <item><subnetId>s2</subnetId><ipv6AddressesSet><item><ipv6Address>fd::1</ipv6Address></item></ipv6AddressesSet></item>
    <item><subnetId>s1</subnetId><attachment><deviceIndex>2</deviceIndex></attachment>
      <ipv6AddressesSet><item><ipv6Address>fd::2</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item></ipv6AddressesSet></item>
    <item><subnetId>s2</subnetId></item></networkInterfaceSet></item>
</instancesSet></item></reservationSet></R>";

#[test]
fn ec2_instances_with_an_address_become_targets() {
    let ec2 = ec2("port: 9100, filters: [{name: 'tag:a', values: [b c, d]}]");
    let zones = b"<R><availabilityZoneInfo><item><zoneName>z-a</zoneName><zoneId>az1</zoneId></item></availabilityZoneInfo></R>";
    let page = ec2.page("r", &ec2::zone_ids(zones).unwrap(), INSTANCES.as_bytes()).unwrap();
    assert_eq!(
        lines(&[page.group]),
        [
            "10.0.0.1:9100 ami=ami-1 availability_zone=z-a availability_zone_id=az1 instance_id=i-1 instance_state=running owner_id=012 \
             private_ip=10.0.0.1 region=r tag_a_b= x & y ",
            "[fd::2]:9100 default_ipv6_address=fd::2 instance_id=i-6 ipv6_addresses=,fd::1,fd::2, owner_id=012 \
             primary_ipv6_addresses=,,,fd::2, primary_subnet_id=s2 region=r subnet_id=,s2,s1, vpc_id=v",
        ]
    );
    assert_eq!(
        ec2.instances_form(page.next_token.as_deref()),
        "Action=DescribeInstances&Version=2016-11-15&Filter.1.Name=tag%3Aa&Filter.1.Value.1=b+c&Filter.1.Value.2=d&NextToken=t%2B1"
    );
    let last = ec2.page("r", &ec2::ZoneIds::new(), b"<R><reservationSet/><nextToken/></R>").unwrap();
    assert_eq!((last.group.targets.len(), last.next_token), (0, None));
}

#[test]
fn a_response_of_another_kind_is_not_an_empty_list() {
    let (consul, ec2, docker) = (consul(""), ec2(""), docker("host: 'tcp://a'"));
    for body in ["", "null", "<html><body>Sign in</body></html>", r#"{"message": "no"}"#, "[{}]", &INSTANCES[..INSTANCES.len() - 4]] {
        let bytes = body.as_bytes();
        assert!(consul.select(bytes).is_err() && consul.group("d", "s", bytes).is_err() && consul::datacenter(bytes).is_err(), "{body}");
        assert!(ec2.page("r", &ec2::ZoneIds::new(), bytes).is_err() && ec2::zone_ids(bytes).is_err(), "{body}");
        assert!(docker.groups(bytes, b"[]").is_err(), "{body}");
    }
}

fn container(id: &str, mode: &str, networks: serde_json::Value) -> serde_json::Value {
    json!({"Id": id, "Names": [format!("/{id}")], "HostConfig": {"NetworkMode": mode}, "NetworkSettings": {"Networks": networks}})
}

#[test]
fn docker_containers_become_a_target_for_each_network_and_tcp_port() {
    let mut web = container("web", "a", json!({"b": {"GlobalIPv6Address": "fd::1"}, "a": {"NetworkID": "n", "IPAddress": "10.0.0.1"}}));
    web["Ports"] = json!([{"PrivatePort": 53, "Type": "udp"}, {"IP": "0.0.0.0", "PrivatePort": 81, "PublicPort": 8081, "Type": "tcp"}]);
    (web["Labels"], web["Image"], web["ImageID"]) = (json!({"a.b": "c"}), json!("i"), json!("sha"));
    let containers = json!([
        web,
        container("side", "container:web", json!({})),
        container("host", "host", json!({"gone": null, "host": {}})),
        container("cycle", "container:cycle", json!(null)),
        {"Id": "unnamed", "Names": null},
    ]);
    let networks = br#"[{"Id": "n", "Name": "a", "Scope": "local", "Internal": true, "Labels": {"k": "v"}}]"#;
    let found = |settings: &str| lines(&docker(settings).groups(containers.to_string().as_bytes(), networks).unwrap());
    let network = "network_id=n network_ingress=false network_internal=true network_ip=10.0.0.1 network_label_k=v network_name=a \
                   network_scope=local";
    assert_eq!(
        found("host: 'tcp://a'"),
        [
            format!(
                "10.0.0.1:81 container_id=web container_image=i container_image_id=sha container_label_a_b=c container_name=/web \
                 container_network_mode=a {network} port_private=81 port_public=8081 port_public_ip=0.0.0.0"
            ),
            format!("10.0.0.1:80 container_id=side container_name=/side container_network_mode=container:web {network}"),
            "localhost container_id=host container_name=/host container_network_mode=host".to_owned(),
        ]
    );
    let all = found("host: 'tcp://a', match_first_network: false, port: 9, host_networking_host: h");
    let addresses: Vec<_> = all.iter().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(addresses, ["10.0.0.1:81", "[fd::1]:81", "10.0.0.1:9", "[fd::1]:9", "h"]);
}

#[test]
fn docker_filters_of_one_name_are_merged() {
    let docker = docker("host: 'tcp://a:1', bearer_token: t, filters: [{name: l, values: [a]}, {name: l, values: [b]}, {name: x}]");
    assert_eq!(docker.containers_path(), "/containers/json?filters=%7B%22l%22%3A%7B%22a%22%3Atrue%2C%22b%22%3Atrue%7D%7D");
    assert_eq!(docker.daemon, Daemon::Server { url: "http://a:1".into(), http: Box::default() });
}

#[test]
fn the_labels_of_docker_targets_are_bounded() {
    let containers = json!(vec![container("c", "a", json!({"a": {"NetworkID": "n"}})); 300]).to_string();
    let networks = json!([{"Id": "n", "Name": "x".repeat(1 << 20)}]).to_string();
    let result = docker("host: 'tcp://a'").groups(containers.as_bytes(), networks.as_bytes());
    assert!(matches!(result, Err(ResponseError::TooLarge { .. })));
}
