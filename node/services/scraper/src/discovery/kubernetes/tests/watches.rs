//! Watches against the API server of the tests.

use super::api_server::ApiServer;
use super::{addresses, config, next, next_list, pod};
use crate::discovery::kubernetes::registry::{ENTRY_WATCHES_MAX, SEPARATE_WATCHES_MAX};
use crate::discovery::kubernetes::{KubernetesError, Lists, Selection, Watches, follow_objects, groups};
use futures::StreamExt;
use kube::api::{ApiResource, GroupVersionKind};
use scrape_config::discovery::{Kubernetes, Role, Selector, TargetGroup};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const EXPIRED: &str = r#"{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}"#;

/// Returns a server with the pods `a/p1` to `a/pCOUNT`, at the addresses `10.0.0.1` and up.
async fn with_pods(count: usize) -> ApiServer {
    let server = ApiServer::start().await;
    (1..=count).for_each(|n| server.put("pods", pod("a", &format!("p{n}"), &format!("10.0.0.{n}"))));
    server
}

fn pods(server: &ApiServer) -> Lists<TargetGroup> {
    groups::follow(&Watches::default(), config(server.api(), Role::Pod), false)
}

/// Waits for three times the debounce.
async fn assert_silent<T: std::fmt::Debug>(lists: &mut Lists<T>) {
    let item = tokio::time::timeout(Duration::from_millis(1500), lists.next()).await;
    assert!(item.is_err(), "{item:?}");
}

#[tokio::test]
async fn a_list_is_yielded_only_after_its_last_page() {
    let server = with_pods(5).await;
    server.cluster.send_modify(|cluster| cluster.held = Some(("pods", 4)));
    let mut lists = pods(&server);
    assert_silent(&mut lists).await;
    server.cluster.send_modify(|cluster| cluster.held = None);
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"]);
}

#[tokio::test]
async fn jobs_that_watch_the_same_namespace_share_the_labels_of_its_targets_also_after_a_change() {
    let (server, watches) = (with_pods(2).await, Watches::default());
    let follow = |namespaces: &[&str]| {
        let namespaces = namespaces.iter().map(|name| (*name).to_owned()).collect();
        groups::follow(&watches, Kubernetes { namespaces, ..config(server.api(), Role::Pod) }, false)
    };
    let (mut one, mut other) = (follow(&["a"]), follow(&["a", "b"]));
    for pods in [2, 3] {
        let (of_one, of_other) = (next_list(&mut one).await, next_list(&mut other).await);
        assert_eq!(of_one.len(), pods);
        assert!(of_one.iter().map(Arc::as_ptr).eq(of_other.iter().map(Arc::as_ptr)));
        server.put("pods", pod("a", "p3", "10.0.0.3"));
    }
}

#[tokio::test]
async fn a_list_waits_for_every_watch_that_it_needs() {
    let server = with_pods(0).await;
    server.cluster.send_modify(|cluster| cluster.held = Some(("services", 0)));
    let mut lists = groups::follow(&Watches::default(), config(server.api(), Role::Endpoints), false);
    assert_silent(&mut lists).await;
    server.cluster.send_modify(|cluster| cluster.held = None);
    assert_eq!(next(&mut lists).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_burst_of_changes_yields_one_list_and_unread_fields_yield_none() {
    let server = with_pods(3).await;
    let mut lists = pods(&server);
    let before = next(&mut lists).await.unwrap();
    server.put("pods", pod("a", "p2", "10.0.0.9"));
    server.delete("pods", pod("a", "p3", ""));
    server.put("pods", pod("b", "p1", "10.0.1.1"));
    let after = next(&mut lists).await.unwrap();
    assert_eq!(addresses(&after), ["10.0.0.1", "10.0.0.9", "10.0.1.1"]);
    assert!(Arc::ptr_eq(&before[0], &after[0]));

    let mut same = pod("a", "p1", "10.0.0.1");
    same["status"]["qosClass"] = "Burstable".into();
    server.put("pods", same);
    server.put("pods", pod("a", "pending", ""));
    assert_silent(&mut lists).await;
    assert_eq!(server.lists().len(), 1);
}

#[tokio::test]
async fn an_expired_watch_is_reported_and_its_list_is_replaced_as_a_whole() {
    let server = with_pods(4).await;
    let mut lists = pods(&server);
    let before = next(&mut lists).await.unwrap();
    server.cluster.send_modify(|cluster| cluster.held = Some(("pods", 2)));
    server.send("pods", EXPIRED);
    server.delete("pods", pod("a", "p2", ""));
    assert_eq!(next(&mut lists).await, Err(KubernetesError::Expired { resource: "pods".to_owned() }));
    assert_silent(&mut lists).await;
    server.cluster.send_modify(|cluster| cluster.held = None);
    let after = next(&mut lists).await.unwrap();
    assert_eq!(addresses(&after), ["10.0.0.1", "10.0.0.3", "10.0.0.4"]);
    assert!(Arc::ptr_eq(&before[3], &after[2]));
}

#[tokio::test]
async fn an_outage_is_reported_and_ends_with_a_list_even_if_nothing_has_changed() {
    for status in [403, 410, 503] {
        let server = with_pods(1).await;
        let mut lists = pods(&server);
        let before = next(&mut lists).await.unwrap();
        server.cluster.send_modify(|cluster| cluster.failures = [("pods", status)].into());
        let wanted = match status {
            403 => "the API server answered the request for pods with status code 403: not for you",
            410 => "the watch of pods has expired, and they are being listed again",
            _ => "the API server answered the request for pods with status code 503",
        };
        while next(&mut lists).await.unwrap_err().to_string() != wanted {}
        server.cluster.send_modify(|cluster| cluster.failures.clear());
        assert!(Arc::ptr_eq(&before[0], &next_list(&mut lists).await[0]));
    }
}

#[tokio::test]
async fn failures_are_retried_with_backoff_and_reported_once() {
    let server = with_pods(0).await;
    server.cluster.send_modify(|cluster| cluster.failures = [("pods", 500)].into());
    let (mut lists, start) = (pods(&server), tokio::time::Instant::now());
    next(&mut lists).await.unwrap_err();
    server.wait_for(|cluster| cluster.requests.len() >= 4).await;
    assert!(start.elapsed() >= Duration::from_millis(3500), "{:?}", start.elapsed());
    assert_silent(&mut lists).await;
}

#[tokio::test]
async fn a_watch_that_the_server_ends_resumes_once_a_second_without_a_new_list() {
    let server = with_pods(1).await;
    server.cluster.send_modify(|cluster| cluster.ends_watches = true);
    let (mut lists, start) = (pods(&server), tokio::time::Instant::now());
    next(&mut lists).await.unwrap();
    server.wait_for(|cluster| cluster.requests.len() >= 4).await;
    assert!(start.elapsed() >= Duration::from_secs(2), "{:?}", start.elapsed());
    assert_eq!(server.lists().len(), 1);
}

#[tokio::test]
async fn an_invalid_object_is_an_error_and_not_a_shorter_list() {
    let server = with_pods(1).await;
    server.put("pods", json!({"metadata": {"namespace": "a", "name": "p2"}, "spec": {"containers": "private text"}}));
    assert_eq!(next(&mut pods(&server)).await, Err(KubernetesError::InvalidResponse { resource: "pods".to_owned() }));
}

#[tokio::test]
async fn jobs_share_a_watch_that_stops_with_its_last_user() {
    let (server, watches) = (with_pods(1).await, Watches::default());
    let [mut first, mut second] = [Role::Pod, Role::EndpointSlice].map(|role| groups::follow(&watches, config(server.api(), role), false));
    next(&mut first).await.unwrap();
    next(&mut second).await.unwrap();
    assert_eq!(
        server.lists(),
        ["/api/v1/pods?limit=500", "/api/v1/services?limit=500", "/apis/discovery.k8s.io/v1/endpointslices?limit=500"]
    );
    server.wait_for(|cluster| cluster.open_watches == 3).await;
    drop(second);
    server.wait_for(|cluster| cluster.open_watches == 1).await;
    server.put("pods", pod("a", "p1", "10.0.0.7"));
    assert_eq!(addresses(&next(&mut first).await.unwrap()), ["10.0.0.7"]);
    drop(first);
    server.wait_for(|cluster| cluster.open_watches == 0).await;
}

#[tokio::test]
async fn namespaces_and_selectors_are_sent_to_the_api_server() {
    let server = with_pods(1).await;
    server.put("pods", pod("b", "p1", "10.0.1.1"));
    server.put("pods", pod("c", "p1", "10.0.2.1"));
    server.put("nodes", json!({"metadata": {"name": "n1"}}));
    let selector = |role, label: &str, field: &str| Selector { role, label: label.to_owned(), field: field.to_owned() };
    let config = Kubernetes {
        namespaces: ["c", "a", "c"].map(str::to_owned).into(),
        selectors: vec![selector(Role::Pod, "app=x", "status.phase=Running"), selector(Role::Node, "pool", "")],
        attach: scrape_config::discovery::Attach { node: true, namespace: true, ..Default::default() },
        ..config(server.api(), Role::Pod)
    };
    assert_eq!(addresses(&next(&mut groups::follow(&Watches::default(), config, false)).await.unwrap()), ["10.0.0.1", "10.0.2.1"]);
    let wanted = [
        "/api/v1/namespaces/a/pods?fieldSelector=status.phase%3DRunning&labelSelector=app%3Dx&limit=500",
        "/api/v1/namespaces/c/pods?fieldSelector=status.phase%3DRunning&labelSelector=app%3Dx&limit=500",
        "/api/v1/namespaces?limit=500",
        "/api/v1/nodes?labelSelector=pool&limit=500",
    ];
    assert_eq!(server.lists(), wanted);
}

#[tokio::test]
async fn a_namespace_cannot_change_the_path() {
    let server = with_pods(0).await;
    for name in ["..", "a/secrets?", "a b"] {
        let config = Kubernetes { namespaces: vec![name.to_owned()], ..config(server.api(), Role::Pod) };
        let error = KubernetesError::InvalidNamespace { name: name.to_owned() };
        assert_eq!(next(&mut groups::follow(&Watches::default(), config, true)).await, Err(error));
    }
    assert_eq!(server.lists(), [""; 0]);
}

#[tokio::test]
async fn tenants_have_a_limited_number_of_watches() {
    let (server, watches) = (with_pods(1).await, Watches::with_limits(1, 100));
    let follow = |namespaces, is_tenant| groups::follow(&watches, Kubernetes { namespaces, ..config(server.api(), Role::Pod) }, is_tenant);
    let mut first = follow(Vec::new(), true);
    next(&mut first).await.unwrap();
    next(&mut follow(Vec::new(), true)).await.expect("a shared watch counts once");
    next(&mut follow(vec!["b".to_owned()], false)).await.expect("the operator has no limit");
    let mut second = follow(vec!["a".to_owned()], true);
    assert!(matches!(next(&mut second).await, Err(KubernetesError::Limit { max: 1, .. })));
    drop(first);
    assert_eq!(addresses(&next(&mut second).await.unwrap()), ["10.0.0.1"]);

    let mut large = follow((0..=ENTRY_WATCHES_MAX).map(|n| format!("n{n}")).collect(), true);
    assert!(matches!(next(&mut large).await, Err(KubernetesError::Limit { max: ENTRY_WATCHES_MAX, .. })));
}

/// Follows each of the namespaces `n0` to `nCOUNT` in a job of a tenant, and checks that each finds its own pod.
async fn follow_each(server: &ApiServer, watches: &Watches, role: Role, count: usize) -> Vec<Lists<TargetGroup>> {
    let follow = |n| groups::follow(watches, Kubernetes { namespaces: vec![format!("n{n}")], ..config(server.api(), role) }, true);
    let mut jobs: Vec<_> = (0..count).map(follow).collect();
    let found = futures::future::join_all(jobs.iter_mut().map(next_list)).await;
    for (n, groups) in found.iter().enumerate() {
        assert_eq!(addresses(groups).len(), usize::from(n + 2 >= count), "{n}");
    }
    jobs
}

#[tokio::test]
async fn the_jobs_of_two_thousand_namespaces_share_their_watches() {
    let (server, watches) = (ApiServer::start().await, Watches::default());
    let endpoints = |namespace: &str, ip: &str| json!({"metadata": {"namespace": namespace, "name": "s"}, "subsets": [{"addresses": [{"ip": ip}], "ports": [{"port": 80}]}]});
    server.put("endpoints", endpoints("n1998", "10.0.0.1"));
    server.put("endpoints", endpoints("n1999", "10.0.0.2"));
    let mut jobs = follow_each(&server, &watches, Role::Endpoints, 2000).await;
    assert!(server.lists().len() <= SEPARATE_WATCHES_MAX + 3, "{}", server.lists().len());
    server.put("endpoints", endpoints("n199", "10.0.0.3"));
    server.put("endpoints", endpoints("n1999", "10.0.0.4"));
    assert_eq!(addresses(&next_list(&mut jobs[199]).await), ["10.0.0.3:80"]);
    assert_eq!(addresses(&next_list(&mut jobs[1999]).await), ["10.0.0.4:80"]);
    drop(jobs);
    server.wait_for(|cluster| cluster.open_watches == 0).await;
}

#[tokio::test]
async fn an_account_that_may_not_watch_all_namespaces_watches_each() {
    let (server, count) = (ApiServer::start().await, SEPARATE_WATCHES_MAX + 10);
    server.cluster.send_modify(|cluster| cluster.forbidden = vec![None]);
    (count - 2..count).for_each(|n| server.put("pods", pod(&format!("n{n}"), "p", "10.0.0.1")));
    let _jobs = follow_each(&server, &Watches::default(), Role::Pod, count).await;
    server.wait_for(|cluster| cluster.open_watches == count).await;
}

#[tokio::test]
async fn a_forbidden_namespace_does_not_hide_the_targets_of_another() {
    let server = with_pods(1).await;
    server.cluster.send_modify(|cluster| cluster.forbidden = vec![Some("b".to_owned())]);
    let config = Kubernetes { namespaces: ["a", "b"].map(str::to_owned).into(), ..config(server.api(), Role::Pod) };
    let mut lists = groups::follow(&Watches::default(), config, false);
    let groups = next_list(&mut lists).await;
    assert_eq!(addresses(&groups), ["10.0.0.1"]);
    assert_eq!(crate::discovery::unread_origin(&groups[1]).unwrap().1, "b");
    assert!(matches!(next(&mut lists).await, Err(KubernetesError::Refused { status: 403, .. })));
    server.put("pods", pod("a", "p2", "10.0.0.2"));
    assert_eq!(addresses(&next_list(&mut lists).await), ["10.0.0.1", "10.0.0.2"]);
}

#[tokio::test]
async fn tenants_have_a_limited_number_of_objects() {
    let server = with_pods(3).await;
    let mut lists = groups::follow(&Watches::with_limits(1, 3), config(server.api(), Role::Pod), true);
    assert_eq!(next(&mut lists).await.unwrap().len(), 3);
    server.put("pods", pod("a", "p4", "10.0.0.4"));
    assert!(matches!(next(&mut lists).await, Err(KubernetesError::Limit { max: 3, .. })));
    server.delete("pods", pod("a", "p1", ""));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.2", "10.0.0.3", "10.0.0.4"]);
}

#[tokio::test]
async fn a_custom_resource_is_picked_up_when_it_is_installed() {
    let server = ApiServer::start().await;
    server.cluster.send_modify(|cluster| cluster.failures = [("probes", 404)].into());
    let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "Probe"), "probes");
    let selection = Selection { namespaces: vec!["a".to_owned()], label: "team=x".to_owned(), field: String::new() };
    let mut lists = follow_objects(&Watches::default(), &server.api(), &resource, &selection);
    assert_eq!(next(&mut lists).await, Err(KubernetesError::NotServed { resource: "probes".to_owned() }));

    server.put("probes", json!({"metadata": {"namespace": "a", "name": "web", "managedFields": [{}]}, "spec": {"module": "http"}}));
    server.cluster.send_modify(|cluster| cluster.failures.clear());
    let probes = next(&mut lists).await.unwrap();
    assert_eq!((probes.len(), probes[0].metadata.name.as_deref()), (1, Some("web")));
    assert_eq!((&probes[0].data, &probes[0].metadata.managed_fields), (&json!({"spec": {"module": "http"}}), &None));
    assert_eq!(server.lists()[0], "/apis/monitoring.coreos.com/v1/namespaces/a/probes?labelSelector=team%3Dx&limit=500");
    server.delete("probes", json!({"metadata": {"namespace": "a", "name": "web"}}));
    assert_eq!(next(&mut lists).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_proxy_that_answers_404_to_everything_is_not_a_missing_custom_resource() {
    let server = ApiServer::start().await;
    server.cluster.send_modify(|cluster| cluster.failures = [("probes", 404), ("apis", 404)].into());
    let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "Probe"), "probes");
    let selection = Selection { namespaces: Vec::new(), label: String::new(), field: String::new() };
    let mut lists = follow_objects(&Watches::default(), &server.api(), &resource, &selection);
    assert!(matches!(next(&mut lists).await, Err(KubernetesError::Refused { status: 404, .. })));
    server.cluster.send_modify(|cluster| cluster.failures = [("probes", 404)].into());
    assert_eq!(next(&mut lists).await, Err(KubernetesError::NotServed { resource: "probes".to_owned() }));
}
