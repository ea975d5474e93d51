//! One stand-in for Consul, EC2, STS, the instance metadata service and Docker. All its targets are on loopback.

use crate::support::http;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

pub(super) const SECRET: &str = "hunter2hunter2";
const ZONES: &str = "<DescribeAvailabilityZonesResponse><availabilityZoneInfo><item><zoneName>eu-west-1a</zoneName>\
    <zoneId>euw1-az2</zoneId></item></availabilityZoneInfo></DescribeAvailabilityZonesResponse>";
const ROLE: &str = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>ASSUMED</AccessKeyId>\
    <SecretAccessKey>s</SecretAccessKey><SessionToken>of-role</SessionToken>\
    <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>";
const REFUSAL: &str = "<Response><Errors><Error><Code>Unavailable</Code><Message>hunter2hunter2</Message></Error></Errors></Response>";

#[derive(Default)]
struct Records {
    /// The method, URI, body, credentials and user agent of each request.
    requests: Vec<String>,
    /// The requests that contain one of these texts fail.
    failing: Vec<&'static str>,
    /// Whether the last target of each mechanism is gone.
    has_shrunk: bool,
}

pub(super) struct Servers {
    pub(super) url: String,
    pub(super) socket: PathBuf,
    pub(super) dir: TempDir,
    records: Arc<Mutex<Records>>,
}

impl Servers {
    pub(super) async fn start() -> Self {
        let (dir, records) = (tempfile::tempdir().unwrap(), Arc::default());
        let router = Router::new().fallback(respond).with_state(Arc::clone(&records));
        let socket = dir.path().join("daemon.sock");
        tokio::spawn(axum::serve(tokio::net::UnixListener::bind(&socket).unwrap(), router.clone()).into_future());
        Self { url: http::serve(router).await, socket, dir, records }
    }

    pub(super) fn fail(&self, texts: &[&'static str]) {
        self.records.lock().unwrap().failing = texts.to_vec();
    }

    pub(super) fn shrink(&self) {
        self.records.lock().unwrap().has_shrunk = true;
    }

    /// Counts the requests that contain all `parts`.
    pub(super) fn count(&self, parts: &[&str]) -> usize {
        self.records.lock().unwrap().requests.iter().filter(|request| parts.iter().all(|part| request.contains(part))).count()
    }
}

async fn respond(State(records): State<Arc<Mutex<Records>>>, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    let body = String::from_utf8_lossy(&body);
    let header = |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap());
    let credentials = ["authorization", "x-amz-security-token", "x-consul-token"].map(header).join(" ");
    let request = format!("{method} {uri} {body} {credentials} agent={}", header("user-agent"));
    let mut records = records.lock().unwrap();
    records.requests.push(request.clone());
    if records.failing.iter().any(|text| request.contains(text)) {
        return (StatusCode::SERVICE_UNAVAILABLE, REFUSAL).into_response();
    }
    let is_whole = !records.has_shrunk;
    let text = match uri.path() {
        "/v1/agent/self" => json!({"Config": {"Datacenter": "dc1"}}).to_string(),
        "/v1/catalog/services" => json!({"db": [], "web": ["blue", "v1"]}).to_string(),
        "/v1/health/service/db" => json!([service("127.0.0.11", "", Value::Null, "passing")]).to_string(),
        "/v1/health/service/web" => {
            let last = is_whole.then(|| service("127.0.0.11", "127.0.0.13", json!(["blue"]), "critical"));
            Value::from_iter([service("127.0.0.12", "", json!(["blue", "v1"]), "warning")].into_iter().chain(last)).to_string()
        }
        "/" if body.contains("WithWebIdentity") => ROLE.replace("AssumeRole", "AssumeRoleWithWebIdentity"),
        "/" if body.contains("Action=AssumeRole") => ROLE.to_owned(),
        "/" if body.contains("Action=DescribeAvailabilityZones") => ZONES.to_owned(),
        "/" if body.contains("NextToken=second") => page("", if is_whole { &[22, 23] } else { &[22] }),
        "/" => page("<nextToken>second</nextToken>", &[21]),
        "/latest/api/token" if method == Method::PUT && !header("x-aws-ec2-metadata-token-ttl-seconds").is_empty() => "session".to_owned(),
        path if path.starts_with("/latest/") && header("x-aws-ec2-metadata-token") != "session" => {
            return StatusCode::UNAUTHORIZED.into_response();
        }
        "/latest/meta-data/placement/region" => "eu-west-1".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => "monitoring\n".to_owned(),
        "/latest/meta-data/iam/security-credentials/monitoring" | "/container" => {
            json!({"AccessKeyId": "INSTANCE", "SecretAccessKey": SECRET, "Token": "of-instance", "Expiration": "2100-01-01T00:00:00Z"})
                .to_string()
        }
        "/_ping" | "/write" | "/api/v2/alerts" => String::new(),
        path if path.ends_with("/containers/json") => containers(is_whole).to_string(),
        path if path.ends_with("/networks") => json!([{"Id": "n1", "Name": "back", "Scope": "local", "Labels": {"a.b": "c"}}]).to_string(),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    // The clients of Prometheus need these headers.
    ([("x-consul-index", "1"), ("x-consul-lastcontact", "0"), ("api-version", "1.44")], text).into_response()
}

fn service(node_address: &str, address: &str, tags: Value, status: &str) -> Value {
    json!({
        "Node": {"Node": "n1", "Address": node_address, "Meta": {"rack-id": "7", "none": ""}, "TaggedAddresses": {"lan": node_address}},
        "Service": {"ID": status, "Address": address, "Port": 1, "Tags": tags, "Meta": {"v": "2"}, "Namespace": "ns", "Partition": "p"},
        "Checks": [{"CheckID": "serfHealth", "Status": "passing"}, {"CheckID": "own", "Status": status}],
    })
}

fn page(next: &str, hosts: &[u8]) -> String {
    let instance = |host: &u8| {
        format!(
            "<item><instanceId>i-{host}</instanceId><imageId>ami-1</imageId><instanceState><name>running</name></instanceState>\
             <instanceType>t3.nano</instanceType><architecture>arm64</architecture><instanceLifecycle>spot</instanceLifecycle>\
             <platform>windows</platform><placement><availabilityZone>eu-west-1a</availabilityZone></placement>\
             <privateIpAddress>127.0.0.{host}</privateIpAddress><privateDnsName>in.test</privateDnsName>\
             <ipAddress>127.0.1.{host}</ipAddress><dnsName>out.test</dnsName><vpcId>vpc-1</vpcId><subnetId>subnet-1</subnetId>\
             <networkInterfaceSet><item><subnetId>subnet-1</subnetId><attachment><deviceIndex>1</deviceIndex></attachment>\
             <ipv6AddressesSet><item><ipv6Address>fd00::{host}</ipv6Address><isPrimaryIpv6>true</isPrimaryIpv6></item></ipv6AddressesSet>\
             </item></networkInterfaceSet><tagSet><item><key>team:name</key><value>a &amp; b</value></item></tagSet></item>"
        )
    };
    let instances: String = hosts.iter().map(instance).collect();
    format!(
        "<DescribeInstancesResponse><reservationSet><item><ownerId>012</ownerId><instancesSet>{instances}</instancesSet></item>\
         </reservationSet>{next}</DescribeInstancesResponse>"
    )
}

fn containers(is_whole: bool) -> Value {
    let container = |id: &str, mode: &str, ports: Value, networks: Value| {
        json!({"Id": id, "Names": [format!("/{id}")], "Labels": {"com.example/team": "a"}, "Ports": ports,
               "HostConfig": {"NetworkMode": mode}, "NetworkSettings": {"Networks": networks}})
    };
    let ports = json!([{"IP": "0.0.0.0", "PrivatePort": 2, "PublicPort": 8002, "Type": "tcp"}, {"PrivatePort": 3, "Type": "udp"}]);
    let networks = json!({"back": {"NetworkID": "n1", "IPAddress": "127.0.0.31"}, "front": {"NetworkID": "n2", "IPAddress": "127.0.0.32"}});
    let always = [container("web", "back", ports, networks), container("sidecar", "container:web", json!([]), json!({}))];
    always.into_iter().chain(is_whole.then(|| container("agent", "host", json!([]), json!({"host": {"NetworkID": "n3"}})))).collect()
}
