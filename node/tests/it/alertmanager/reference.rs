//! The answers of API v2, compared field by field with those of a real Alertmanager that gets the same requests.

use super::{Node, time};
use crate::support::peers::real_alertmanager;
use crate::support::{Caller, Server, Up, eventually_async, free_ports, http, now_ms, send};
use model::time::parse_time;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

/// No two groups have the same labels and receiver, because Alertmanager lists such groups in a random order.
const CONFIG: &str = "
route:
  receiver: z
  group_by: [a, b, c]
  group_wait: 0s
  group_interval: 1s
  routes:
  - {matchers: [to=both], receiver: b, continue: true}
  - {matchers: [to=both], receiver: a, continue: true}
  - {matchers: [to=both, c=1], receiver: b, group_by: ['...']}
  - {matchers: [to=muted], receiver: a, mute_time_intervals: [always]}
  - {matchers: [to=ungrouped], receiver: b, group_by: []}
receivers: [{name: z}, {name: b, labels: {team: x}}, {name: a}]
inhibit_rules: [{source_matchers: [alertname=Source], target_matchers: [alertname=Target], equal: [a]}]
time_intervals: [{name: always, time_intervals: [{years: ['2000:2999']}]}]
";

const ALERTS: &[&str] = &[
    "alertname=A,a=1,b=1",
    "alertname=A,c=1",
    "alertname=A,a=2",
    "alertname=A,b=0,c=0",
    "alertname=B,a=1,to=both",
    "alertname=B,c=1,to=both",
    "alertname=C,to=muted",
    "alertname=D,to=ungrouped,job=2",
    "alertname=D,to=ungrouped,job=1,instance=2,empty=",
    "alertname=D,to=ungrouped,instance=1",
    "alertname=D,to=ungrouped",
    "alertname=Source,a=1",
    "alertname=Target,a=1",
    "alertname=Target,a=1,silenced=1",
    "alertname=Target,a=2,silenced=1",
];

/// The parameters with which both lists of alerts are read.
const SELECTIONS: &[&str] = &[
    "",
    "receiver=a",
    "receiver=a|z",
    "receiver=",
    "receiver=(",
    "receiver_matchers=team=x",
    "receiver_matchers=team!=x&receiver=a|b",
    "filter=a=1",
    "filter=a!=&filter=alertname=~A|B",
    "filter=a=",
    "filter=a!~1|2",
    "filter=a",
    "filter=a=~(",
    "active=false",
    "active=no&silenced=yes",
    "silenced=false",
    "inhibited=false",
    "active=false&inhibited=false",
    "unprocessed=false",
    "muted=false",
    "muted=false&receiver=a",
];

const READS: &[&str] = &[
    "silences",
    "silences?filter=silenced=1",
    "silences?filter=silenced=~1|2",
    "silences?filter=silenced=2",
    "silences?filter=a=~(",
    "silence/7",
    "silence/00000000-0000-4000-8000-000000000000",
    "receivers",
    "receivers?receiver_matchers=team=x",
    "receivers?receiver_matchers=team",
];

fn alertmanager(dir: &Path, address: &str) -> Server {
    std::fs::write(dir.join("alertmanager.yml"), CONFIG).unwrap();
    let mut command = real_alertmanager();
    command.arg(format!("--web.listen-address={address}"));
    command.args(["--config.file=alertmanager.yml", "--storage.path=reference", "--cluster.listen-address="]);
    Server::spawn(command.args(["--web.route-prefix=/alertmanager", "--log.level=error"]).env("TZ", "UTC").current_dir(dir))
}

/// One of the two servers, with the IDs of its silences in the order of their creation.
struct Side {
    url: String,
    silences: Vec<String>,
}

impl Side {
    /// Returns the status and the normalized body. The texts of errors are not compared.
    async fn answer(&mut self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        let with_ids = |text: &str| (0..).zip(&self.silences).fold(text.to_owned(), |text, (n, id)| text.replace(&format!("ID{n}"), id));
        let (url, body) = (format!("{}/alertmanager/api/v2/{}", self.url, with_ids(path)), with_ids(&body.to_string()));
        let request = http::client().request(method.clone(), &url).header("content-type", "application/json");
        let reply = send(if method == Method::POST { request.body(body) } else { request }).await;
        let status = reply.status.as_u16();
        let mut value = serde_json::from_slice(&reply.body).ok().filter(|_| status == 200).unwrap_or(Value::Null);
        if let Some(id) = value["silenceID"].as_str().filter(|id| !self.silences.iter().any(|known| known == id)) {
            self.silences.push(id.to_owned());
        }
        self.normalize(&mut value);
        (status, value)
    }

    /// Replaces what a server chooses: IDs, and times from its clock.
    fn normalize(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.normalize(item)),
            Value::Object(fields) => {
                // Alertmanager leaves out the annotations of a silence that has none.
                if fields.contains_key("matchers") {
                    fields.entry("annotations").or_insert_with(|| json!({}));
                }
                fields.values_mut().for_each(|field| self.normalize(field));
            }
            Value::String(text) => {
                let time_ms = parse_time(text).ok().filter(|_| text.len() == time(0).len());
                if let Some(index) = self.silences.iter().position(|id| id == text) {
                    *text = format!("ID{index}");
                } else if time_ms.is_some_and(|time_ms| (time_ms - now_ms()).abs() < 1_800_000) {
                    "about now".clone_into(text);
                }
            }
            _ => {}
        }
    }
}

/// Sends a request to both servers, and describes the difference of their answers.
async fn difference([ours, theirs]: &mut [Side; 2], method: Method, path: &str, body: &Value) -> String {
    let (ours, theirs) = (ours.answer(method.clone(), path, body).await, theirs.answer(method.clone(), path, body).await);
    if ours == theirs {
        return String::new();
    }
    format!("{method} {path} {body}\n  Flotilla:     {} {}\n  Alertmanager: {} {}\n", ours.0, ours.1, theirs.0, theirs.1)
}

fn changes() -> Vec<(Method, &'static str, Value)> {
    let hours = |hours: i64| time(hours * 3_600_000);
    let alert = |text: &&str| {
        let labels: serde_json::Map<_, _> =
            text.split(',').filter_map(|pair| pair.split_once('=')).map(|(n, v)| (n.into(), json!(v))).collect();
        json!({"labels": labels})
    };
    let silence = |matcher: Value, start: i64, end: i64| json!({"matchers": [matcher], "startsAt": hours(start), "endsAt": hours(end), "createdBy": "test", "comment": ""});
    let equal = |value: &str| json!({"name": "silenced", "value": value, "isRegex": false});
    let regex = |value: &str| json!({"name": "silenced", "value": value, "isRegex": true});
    let with = |mut silence: Value, name: &str, value: Value| {
        silence[name] = value;
        silence
    };
    let hosts: Vec<_> = (0..200).map(|n| format!("ip-10-0-{n}-23.eu-west-1.compute.internal")).collect();
    let complete = json!({"labels": {"alertname": "E"}, "annotations": {"text": "<a>", "empty": ""}, "startsAt": hours(-2),
        "endsAt": hours(2), "generatorURL": "http://a.example/graph?a=b"});
    let alerts = [
        ALERTS.iter().map(alert).collect(),
        json!([complete, {"labels": {"alertname": "Resolved"}, "startsAt": hours(-2), "endsAt": hours(-1)}]),
        json!([with(complete.clone(), "startsAt", json!(hours(-1)))]),
        json!([with(complete, "endsAt", json!(hours(-3)))]),
        json!([{"labels": {}}, {"labels": {"alertname": "Valid"}}]),
        json!([{}]),
        json!({}),
    ];
    let silences = [
        silence(regex("1|2"), 0, 4),
        with(silence(equal("1"), 0, 3), "annotations", json!({"ticket": "7"})),
        silence(equal("1"), 0, 2),
        silence(equal("1"), 6, 7),
        silence(equal("1"), 5, 8),
        silence(regex(&hosts.join("|")), 0, 9),
        with(silence(equal("1"), 7, 10), "id", json!("ID3")),
        with(silence(equal("3"), 0, 11), "id", json!("ID2")),
        with(silence(equal("1"), 0, 1), "id", json!("00000000-0000-4000-8000-000000000000")),
        silence(regex(".*"), 0, 1),
        silence(regex("("), 0, 1),
        silence(equal("1"), 2, 1),
        silence(equal("1"), -2, -1),
        with(silence(equal("1"), 0, 1), "comment", Value::Null),
    ];
    let posts = alerts.map(|body| ("alerts", body)).into_iter().chain(silences.map(|body| ("silences", body)));
    let deletes = ["silence/ID4", "silence/ID4", "silence/00000000-0000-4000-8000-000000000000"];
    posts.map(|(path, body)| (Method::POST, path, body)).chain(deletes.map(|path| (Method::DELETE, path, Value::Null))).collect()
}

/// The names and types of all fields.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), shape(field))).collect(),
        Value::String(_) => json!(""),
        other => other.clone(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
async fn every_answer_of_api_v2_equals_that_of_alertmanager() {
    let (dir, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_ports(1)));
    let _reference = alertmanager(dir.path(), &address);
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0"]);
    let (node, reference) = (Node::of(&up, 0), Node(Caller::unpooled(&format!("http://{address}"))));
    node.load(CONFIG).await;
    let mut sides = [&node, &reference].map(|node| Side { url: node.url().to_owned(), silences: Vec::new() });
    let mut wrong = String::new();
    for (method, path, body) in changes() {
        wrong += &difference(&mut sides, method, path, &body).await;
    }
    // Alertmanager groups alerts in the background, and knows that a group is muted after its first flush.
    eventually_async("Alertmanager has flushed", || async {
        let groups = reference.send(Method::GET, "/alertmanager/api/v2/alerts/groups", "").await.json().to_string();
        (groups.contains("always") && groups.contains("Valid")).then_some(())
    })
    .await;
    let lists = SELECTIONS.iter().flat_map(|selection| ["alerts", "alerts/groups"].map(|list| format!("{list}?{selection}")));
    let silences = (0..sides[1].silences.len()).map(|n| format!("silence/ID{n}"));
    for path in lists.chain(silences).chain(READS.iter().map(ToString::to_string)).collect::<Vec<_>>() {
        wrong += &difference(&mut sides, Method::GET, &path, &Value::Null).await;
    }
    assert!(wrong.is_empty(), "{wrong}");

    let [ours, theirs] = &mut sides;
    let (ours, mut theirs) =
        (ours.answer(Method::GET, "status", &Value::Null).await.1, theirs.answer(Method::GET, "status", &Value::Null).await.1);
    // An Alertmanager has a name only in a cluster.
    theirs["cluster"]["name"] = json!("");
    assert_eq!(shape(&ours), shape(&theirs));
}
