//! Discovery from Consul, EC2 and Docker.

mod environment;
mod servers;

use crate::support::peers::Prometheus;
use crate::support::scrape::{flag, json_of, write};
use crate::support::{Single, eventually, get};
use serde_json::Value;
use servers::{SECRET, Servers};

const CONSUL: [&str; 3] = ["127.0.0.11:1", "127.0.0.12:1", "127.0.0.13:1"];
const EC2: [&str; 3] = ["127.0.0.21:1", "127.0.0.22:1", "127.0.0.23:1"];
const DOCKER: [&str; 3] = ["127.0.0.31:1", "127.0.0.31:2", "127.0.0.33:1"];

fn job(name: &str, kind: &str, settings: &str) -> String {
    format!("- {{job_name: {name}, {kind}_sd_configs: [{{refresh_interval: 200ms, {settings}}}]}}\n")
}

fn ec2_job(servers: &Servers) -> String {
    let keys = format!("region: eu-west-1, access_key: OWN, secret_key: {SECRET}");
    job("ec2", "ec2", &format!("endpoint: '{}', {keys}, port: 1, filters: [{{name: 'tag:a', values: [b]}}]", servers.url))
}

fn docker_job(name: &str, host: &str, settings: &str) -> String {
    job(name, "docker", &format!("host: '{host}', port: 1, host_networking_host: '127.0.0.33:1', {settings}"))
}

/// Starts a node whose STS and instance metadata service are the stand-in.
fn start(servers: &Servers, jobs: &str, flags: &[&str]) -> Single {
    let file = flag(&write(&servers.dir, "prometheus.yml", &format!("scrape_configs:\n{jobs}")));
    let setup = format!("unset AWS_EC2_METADATA_DISABLED && export AWS_EC2_METADATA_SERVICE_ENDPOINT={}", servers.url);
    let sts = format!("--aws.sts-endpoint={}", servers.url);
    Single::start_with(&setup, "127.0.0.1", &[&[file.as_str(), sts.as_str()], flags].concat())
}

/// The `data` of the targets API.
struct Listing(Value);

impl Listing {
    /// Waits for a listing that `is_awaited`.
    fn when(port: u16, what: &str, is_awaited: impl Fn(&Self) -> bool) -> Self {
        eventually(what, || Some(Self(json_of(port, "/api/v1/targets")["data"].take())).filter(&is_awaited))
    }

    /// Returns the discovered labels of the targets, ordered by job and address.
    fn labels(&self) -> Vec<Value> {
        let targets = self.0["activeTargets"].as_array().into_iter().flatten();
        let mut labels: Vec<_> = targets.map(|target| target["discoveredLabels"].clone()).collect();
        labels.sort_by_key(|labels| (labels["job"].to_string(), labels["__address__"].to_string()));
        labels
    }

    fn addresses(&self) -> Vec<String> {
        self.labels().iter().map(|labels| labels["__address__"].as_str().unwrap().to_owned()).collect()
    }

    fn has_problem(&self, text: &str) -> bool {
        self.0["problems"].to_string().contains(text)
    }
}

/// Checks that the targets stay while the requests with the text `failing` fail, and that the next complete refresh removes the last one.
/// Returns the labels of the first target.
fn outlasts_failure(servers: &Servers, node: &Single, addresses: [&str; 3], failing: &'static str, error: &str) -> Value {
    let before = Listing::when(node.port, "all targets are found", |listing| listing.addresses() == addresses).labels();
    servers.fail(&[failing]);
    servers.shrink();
    Listing::when(node.port, "the failure is reported", |listing| listing.has_problem(error));
    let failures = servers.count(&[failing]);
    eventually("two more refreshes fail", || (servers.count(&[failing]) >= failures + 2).then_some(()));
    let during = Listing::when(node.port, "the failure is still reported", |listing| listing.has_problem(error));
    assert_eq!(during.labels(), before);

    let (status, config) = get(node.port, "/api/v1/status/config").unwrap();
    assert!(status == 200 && config.contains("_sd_configs"), "{config}");
    let shown = format!("{config} {} {}", during.0, node.log());
    assert!(!shown.contains(SECRET), "{shown}");

    servers.fail(&[]);
    Listing::when(node.port, "the last target is gone", |listing| listing.addresses() == addresses[..2] && !listing.has_problem(error));
    before[0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn consul_targets_stay_while_one_service_fails() {
    let servers = Servers::start().await;
    let settings = format!("server: '{}', token: {SECRET}, namespace: ns, partition: p", servers.url);
    let node = start(&servers, &job("consul", "consul", &settings), &[]);
    let error = "Consul discovery: /v1/health/service/web: server returned HTTP status 503";
    let labels = outlasts_failure(&servers, &node, CONSUL, "/v1/health/service/web", error);
    assert_eq!([&labels["__meta_consul_dc"], &labels["__meta_consul_service"], &labels["__meta_consul_partition"]], ["dc1", "db", "p"]);
    assert!(servers.count(&["/v1/health/service/db?ns=ns&partition=p&stale=", SECRET]) > 0);
    assert!(servers.count(&["/v1/agent/self"]) < servers.count(&["/v1/catalog/services"]), "the datacenter is remembered");

    servers.fail(&["/v1/health/service/web"]);
    let fresh = start(&servers, &job("consul", "consul", &settings), &[]);
    let listing = Listing::when(fresh.port, "the other service is found", |listing| !listing.addresses().is_empty());
    assert!(listing.labels().iter().all(|labels| labels["__meta_consul_service"] != "web"));
}

#[tokio::test(flavor = "multi_thread")]
async fn ec2_targets_stay_while_the_second_page_fails() {
    let servers = Servers::start().await;
    let node = start(&servers, &ec2_job(&servers), &[]);
    let error = "EC2 discovery: DescribeInstances: server returned HTTP status 503: Unavailable";
    let labels = outlasts_failure(&servers, &node, EC2, "NextToken=second", error);
    assert_eq!([&labels["__meta_ec2_availability_zone_id"], &labels["__meta_ec2_tag_team_name"]], ["euw1-az2", "a & b"]);
    assert!(servers.count(&["Filter.1.Name=tag%3Aa", "NextToken=second", "Credential=OWN/", "/eu-west-1/ec2/aws4_request"]) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_targets_stay_while_the_networks_fail() {
    let servers = Servers::start().await;
    let host = format!("unix://{}", servers.socket.display());
    let node = start(&servers, &docker_job("docker", &host, "filters: [{name: label, values: [a]}]"), &[]);
    let labels = outlasts_failure(&servers, &node, DOCKER, "/networks", "Docker discovery: /networks: server returned HTTP status 503");
    assert_eq!([&labels["__meta_docker_container_name"], &labels["__meta_docker_network_name"]], ["/sidecar", "back"]);
    assert!(servers.count(&["/containers/json?filters=%7B%22label%22"]) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_instance_role_supplies_the_region_and_assumes_a_role() {
    let servers = Servers::start().await;
    servers.fail(&["DescribeAvailabilityZones"]);
    let settings = format!("endpoint: '{}', port: 1, role_arn: 'arn:aws:iam::123456789012:role/r', external_id: x", servers.url);
    let node = start(&servers, &job("ec2", "ec2", &settings), &["--aws.credentials=instance-role"]);
    let labels = Listing::when(node.port, "all targets are found", |listing| listing.addresses() == EC2).labels();
    assert_eq!(labels[0]["__meta_ec2_region"], "eu-west-1");
    assert_eq!(labels[0].get("__meta_ec2_availability_zone_id"), None);
    eventually("a second refresh ends", || (servers.count(&["NextToken=second", "Credential=ASSUMED/", "of-role"]) >= 2).then_some(()));
    assert_eq!(servers.count(&["Action=AssumeRole", "ExternalId=x", "Credential=INSTANCE/", "/eu-west-1/sts/", "of-instance"]), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_instance_metadata_service_is_not_asked_by_default() {
    let servers = Servers::start().await;
    let entry = |name, settings: &str| job(name, "ec2", &format!("endpoint: '{}', {settings}", servers.url));
    let jobs = [entry("a", "region: r"), entry("b", "access_key: a, secret_key: s"), entry("c", "region: r, profile: p")];
    let node = start(&servers, &jobs.concat(), &[]);
    let errors = ["there are no credentials", "region is not set", "profile needs --aws.credentials=profile"];
    Listing::when(node.port, "each job names what it lacks", |listing| errors.iter().all(|error| listing.has_problem(error)));
    assert_eq!(servers.count(&[]), 0);
}

/// Compares the discovered labels of `count` targets, without the label `newer`, which that version of Prometheus lacks.
fn assert_labels_of(program: &str, servers: &Servers, jobs: &[String], count: usize, newer: &str) {
    let prometheus = Prometheus::start_program(program, &format!("scrape_configs:\n{}", jobs.concat()));
    let node = start(servers, &jobs.concat(), &[]);
    // The labels for the settings of a job differ between versions.
    let is_compared = |name: &str| name != newer && (name.starts_with("__meta_") || name == "__address__" || name == "job");
    let [ours, theirs] = [node.port, prometheus.url.rsplit(':').next().unwrap().parse().unwrap()].map(|port| {
        let mut all = Listing::when(port, "all targets are found", |listing| listing.labels().len() == count).labels();
        all.iter_mut().for_each(|labels| labels.as_object_mut().unwrap().retain(|name, _| is_compared(name)));
        all
    });
    assert_eq!(ours, theirs);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_labels_from_ec2_and_docker_are_those_of_prometheus() {
    let servers = Servers::start().await;
    let jobs = [
        ec2_job(&servers),
        docker_job("socket", &format!("unix://{}", servers.socket.display()), "match_first_network: true"),
        docker_job("networks", &servers.url, "match_first_network: false"),
    ];
    assert_labels_of("prometheus", &servers, &jobs, 11, "__meta_ec2_default_ipv6_address");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_labels_from_consul_are_those_of_prometheus() {
    let servers = Servers::start().await;
    let jobs = [
        job("all", "consul", &format!("server: '{}', namespace: ns", servers.url)),
        job("tagged", "consul", &format!("server: '{}', datacenter: dc2, tags: [blue], tag_separator: ;", servers.url)),
    ];
    assert_labels_of("prometheus-2", &servers, &jobs, 5, "__meta_consul_partition");
}
