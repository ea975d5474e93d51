//! While access control is off, a node counts the requests that it would deny.

use crate::support::{ROOT_KEY, Single, Who, World, get, sum_of};
use reqwest::{Method, StatusCode};
use serde_json::json;

#[tokio::test]
async fn requests_are_served_and_those_that_access_control_would_deny_are_counted_by_client() {
    let node = Single::start(&["--auth=off", ROOT_KEY[0], ROOT_KEY[1]]);
    let world = World::at(&node.url);
    let reader = world.user("reader", &["aps:GetLabels"], json!("*")).await;
    let writer = world.user("writer", &["aps:RemoteWrite"], json!("*")).await;
    for who in [&Who::Root, &reader, &writer, &Who::Nobody, &Who::Nobody, &Who::Nobody, &Who::WrongSecret, &Who::UnknownToken] {
        assert_eq!(world.ask(who, Method::GET, "/api/v1/labels").await.0, StatusCode::OK);
    }
    let metrics = get(node.port, "/metrics").unwrap().1;
    let count = |reason| sum_of(&metrics, "flotilla_access_would_deny_total", &["aps:GetLabels", "client=\"127.0.0.1\"", reason]);
    assert_eq!(["not_allowed", "bad_credentials", "no_credentials"].map(count), [1.0, 2.0, 3.0]);
}
