//! The API and the command line, on one node.

use super::{Node, Sink, config, names, silence, time};
use crate::support::{Up, eventually_async};
use alerting::alertmanager::definition::wrap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_are_taken_muted_delivered_explained_and_kept_over_a_restart() {
    let (dir, sink) = (tempfile::tempdir().unwrap(), Sink::start().await);
    let mut up = Up::ready(1, &dir, &[]);
    let node = Node::of(&up, 0);
    let id = works_without_a_configuration(&node).await;
    refuses_bad_requests(&node).await;
    validates_definitions(&node, &sink, dir.path()).await;
    delivers(&node, &sink).await;
    explains(&node, &id).await;

    assert_eq!(up.stop().code(), Some(0));
    let up = Up::ready(1, &dir, &[]);
    let node = Node::of(&up, 0);
    assert_eq!(names(&node.get("alerts?active=false&inhibited=false").await), ["Quiet"]);
    node.recorded("Flaky", "retrying").await;
    node.resolve(json!({"alertname": "Early"})).await;
    node.recorded("Early", "resolved").await;
    assert_eq!(node.send(Method::DELETE, &format!("/alertmanager/api/v2/silence/{id}"), "").await.status, StatusCode::OK);
    sink.wait("Quiet", 1).await;
    sink.wait("Early", 2).await;
    assert_eq!((sink.statuses("Early"), sink.of("Source").len()), (vec!["firing".to_owned(), "resolved".to_owned()], 1));
    assert!(sink.of("Target").is_empty());

    node.ctl(&["alertmanager", "delete"]).unwrap();
    let (status, body) = node.send(Method::GET, "/mimir/api/v1/alerts", "").await.with_json();
    assert_eq!((status, body), (StatusCode::NOT_FOUND, json!("alertmanager storage object not found\n")));
    assert_eq!(node.get("alerts?filter=alertname=Source").await[0]["receivers"], json!([{"name": "none"}]));
}

async fn works_without_a_configuration(node: &Node) -> String {
    for path in ["alerts", "alerts/groups", "silences"] {
        assert_eq!(node.get(path).await, json!([]));
    }
    for path in ["/alertmanager/-/ready", "/workspaces/default/alertmanager/-/healthy", "/mimir/alertmanager/api/v2/status"] {
        assert_eq!(node.send(Method::GET, path, "").await.status, StatusCode::OK, "{path}");
    }
    let id = node.silence("Quiet").await;
    for name in ["Early", "Quiet", "Source", "Target"] {
        node.fire(json!({"alertname": name, "empty": ""})).await;
    }
    let quiet = &node.get("alerts?filter=alertname=~Q.*").await[0];
    assert_eq!(quiet["status"], json!({"state": "suppressed", "silencedBy": [id], "inhibitedBy": [], "mutedBy": []}));
    assert_eq!(quiet["labels"], json!({"alertname": "Quiet"}));
    assert!(node.ctl(&["alerts", "explain", "Early"]).unwrap().contains("has no Alertmanager configuration"));
    id
}

async fn refuses_bad_requests(node: &Node) {
    let with = |key: &str, value: Value| {
        let mut silence = silence("A");
        silence[key] = value;
        silence
    };
    let unknown = "00000000-0000-4000-8000-000000000000";
    for (path, body, status, expected) in [
        ("alerts", json!([{"labels": {}}, {"labels": {"alertname": "Valid"}}]), 400, "at least one label pair required"),
        ("alerts", json!([{"labels": {"a": "x".repeat(1 << 20)}}]), 400, "exceeds the limit of 65536"),
        ("alerts", json!([{"labels": {"a": "1"}, "endsAt": "soon"}]), 400, "endsAt is not an RFC 3339 time"),
        ("alerts", json!([{}]), 422, "labels in body is required"),
        ("alerts", json!({}), 400, "parsing body failed"),
        ("silences", with("matchers", json!([])), 400, "must not match the empty string"),
        ("silences", with("matchers", json!([{"name": "a", "value": "(", "isRegex": true}])), 400, "error parsing regexp"),
        ("silences", with("endsAt", json!(time(-1000))), 400, "start time must be before end time"),
        ("silences", with("comment", Value::Null), 422, "comment in body is required"),
        ("silences", with("id", json!(unknown)), 404, "silence not found"),
    ] {
        let answer = node.post(path, body).await;
        assert!(answer.0 == status && answer.1.to_string().contains(expected), "{expected}: {answer:?}");
    }
    assert_eq!(names(&node.get("alerts?filter=alertname=Valid").await), ["Valid"]);
    let paths = ["alerts?filter=a", "alerts?filter=a=~(", "alerts?receiver=(", "history?kind=x", "history?limit=0", "explain?labels=a!=1"];
    for (path, status) in paths.map(|path| (path, 400)).into_iter().chain([("silence/7", 422), (&*format!("silence/{unknown}"), 404)]) {
        assert_eq!(node.send(Method::GET, &format!("/alertmanager/api/v2/{path}"), "").await.status, status, "{path}");
    }
}

async fn validates_definitions(node: &Node, sink: &Sink, dir: &std::path::Path) {
    let from_file = "route: {receiver: r}\nreceivers:\n- name: r\n  webhook_configs:\n  - url_file: url.txt\n";
    for (definition, expected) in [(wrap(from_file, &[]), "line 5: url_file"), (config(sink), "plain alertmanager.yml")] {
        let body = json!({"data": STANDARD.encode(&definition)}).to_string();
        let of_amp = node.send(Method::POST, "/workspaces/default/alertmanager/definition", body).await.with_json();
        for (status, body) in [of_amp, node.send(Method::POST, "/mimir/api/v1/alerts", definition).await.with_json()] {
            assert!(status == StatusCode::BAD_REQUEST && body.to_string().contains(expected), "{status} {body}");
        }
    }
    let file = dir.join("alertmanager.yml");
    std::fs::write(&file, config(sink).replace("receiver: flaky", "receiver: typo")).unwrap();
    let load = || node.ctl(&["alertmanager", "load", file.to_str().unwrap()]);
    assert!(load().unwrap_err().contains("line 7: undefined receiver \"typo\""));
    std::fs::write(&file, config(sink)).unwrap();
    load().unwrap();
    let shown = node.ctl(&["alertmanager", "show"]).unwrap();
    assert!(shown.contains("url: <secret>") && !shown.contains("hunter2"), "{shown}");
    assert_eq!(node.ctl(&["alertmanager", "show", "--definition"]).unwrap(), wrap(&config(sink), &[]));
    let (_, described) = node.send(Method::GET, "/workspaces/default/alertmanager/definition", "").await.with_json();
    assert_eq!(described["alertManagerDefinition"]["status"]["statusCode"], "ACTIVE");
    assert_eq!(node.get("receivers?receiver_matchers=name=~f.*").await, json!([{"name": "flaky", "labels": {"name": "flaky"}}]));
}

async fn delivers(node: &Node, sink: &Sink) {
    let early = &sink.wait("Early", 1).await[0].body;
    assert_eq!((&early["groupKey"], &early["receiver"]), (&json!("{}:{alertname=\"Early\"}"), &json!("ok")));
    // More groups than one integration may have requests.
    let hanging: Vec<Value> = (0..40).map(|n| json!({"labels": {"alertname": format!("Hang{n}"), "to": "hang"}})).collect();
    for _ in 0..2 {
        assert_eq!(node.post("alerts", json!(hanging)).await.0, StatusCode::OK);
    }
    node.fire(json!({"alertname": "Flaky", "to": "flaky"})).await;
    let attempts = sink.wait("Flaky", 2).await;
    assert_eq!((&attempts[0].id, &attempts[0].body), (&attempts[1].id, &attempts[1].body));
    assert_eq!(node.recorded("Flaky", "delivered").await["notificationID"], attempts[0].id);

    assert_eq!(names(&node.get("alerts?receiver=ok&active=false").await), ["Quiet", "Target"]);
    let groups = node.get("alerts/groups?receiver=fl.*").await;
    assert_eq!(
        (&groups[0]["labels"], names(&groups[0]["alerts"]), &groups[1]),
        (&json!({"alertname": "Flaky"}), vec!["Flaky"], &Value::Null)
    );
    let expected = [
        "alertmanager_alerts{workspace=\"default\",state=\"suppressed\"} 2",
        "alertmanager_silences{workspace=\"default\",state=\"active\"} 1",
        "alertmanager_notification_requests_failed_total{workspace=\"default\",integration=\"webhook\"}",
        "flotilla_alertmanager_alerts_coalesced_total{workspace=\"default\"}",
    ];
    eventually_async("the metrics", || async {
        let (_, metrics) = node.send(Method::GET, "/metrics", "").await.with_json();
        expected.iter().all(|line| metrics.as_str().unwrap().contains(line)).then_some(())
    })
    .await;
}

async fn explains(node: &Node, silence_id: &str) {
    node.recorded("Target", "inhibited").await;
    node.recorded("Source", "delivered").await;
    for (args, expected) in [
        (&["alerts"][..], &["Quiet", "silenced", "inhibited", "to=\"flaky\""][..]),
        (&["alerts", "explain", "Quiet"], &[silence_id, "maintenance", "next flush"]),
        (&["alerts", "explain", "alertname=Target"], &["by {alertname=\"Source\"} through the rule at line 10"]),
        (&["alerts", "explain", "Flaky"], &["{}/{to=\"flaky\"} at line 7", "retrying", "503", "attempt 2"]),
        (&["alerts", "explain", "{to=stall,a=b}"], &["no known alert", "stall (webhook[0])"]),
        (&["alerts", "history", "--since", "1h", "--kind", "firing,silence_set", "--limit", "2000"], &["Hang39", silence_id]),
    ] {
        let shown = node.ctl(args).unwrap();
        assert!(expected.iter().all(|text| shown.contains(text)) && !shown.contains("hunter2"), "{args:?}:\n{shown}");
    }
    let first = node.get("history?filter=alertname=Flaky&limit=3").await;
    let second = node.get(&format!("history?filter=alertname=Flaky&nextToken={}", first["nextToken"].as_str().unwrap())).await;
    let kinds = [first, second].map(|page| page["events"].as_array().unwrap().iter().map(|event| event["kind"].clone()).collect::<Value>());
    assert_eq!(kinds, [json!(["delivered", "retrying", "notifying"]), json!(["firing"])]);
}
