//! Other spellings of paths. Each is replaced by the path of a route before the request is routed, so access control, the audit log and
//! CORS see only the routes of the table.
//!
//! A client appends to a base address: `[/workspaces/ID][/mimir][/prometheus or /api/prom]`. Slashes may be doubled only where it joins
//! the two. Elsewhere an empty segment is more likely a missing name, and `DELETE /config/v1/rules//a` must not delete the namespace `a`.

use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{Request, Uri};

/// The target as the client sent and signed it. Only requests whose path was replaced have it.
#[derive(Clone, Debug)]
struct SentUri(Uri);

/// Replaces the path of a request if it is an alias.
pub(crate) fn resolve<B>(request: &mut Request<B>) {
    let Some(path) = canonical(request.uri().path()) else { return };
    let target = request.uri().query().map_or_else(|| path.clone(), |query| format!("{path}?{query}"));
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = PathAndQuery::try_from(target).ok();
    if parts.path_and_query.is_some()
        && let Ok(uri) = Uri::from_parts(parts)
    {
        let sent = std::mem::replace(request.uri_mut(), uri);
        request.extensions_mut().insert(SentUri(sent));
    }
}

/// Removes `prefix` from the path that the client sent, if it has that prefix, and resolves what is left.
pub(crate) fn strip_prefix<B>(request: &mut Request<B>, prefix: &str) {
    let sent = request.extensions().get::<SentUri>().map_or(request.uri(), |sent| &sent.0).clone();
    let Some(rest) = sent.path_and_query().and_then(|target| after(target.as_str(), prefix)) else { return };
    let mut parts = sent.clone().into_parts();
    parts.path_and_query = PathAndQuery::try_from(rest).ok();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
        resolve(request);
        request.extensions_mut().insert(SentUri(sent));
    }
}

/// Returns the path that the client sent.
pub(crate) fn sent_path(head: &Parts) -> &str {
    head.extensions.get::<SentUri>().map_or(&head.uri, |sent| &sent.0).path()
}

/// Whether the path that is served would be the same if the client had sent it without empty and dot segments, as AWS SDKs sign it.
pub(crate) fn is_normalised(head: &Parts) -> bool {
    let path = head.uri.path();
    !path.contains("//") && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Returns what follows the leading segments `name` of `path`: nothing, or text that starts with a slash.
fn after<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    path.strip_prefix(name).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Reduces the leading slashes to one.
fn joined(path: &str) -> &str {
    &path[(path.len() - path.trim_start_matches('/').len()).saturating_sub(1)..]
}

/// Takes an optional part of a base address from the front of `path`.
fn take<'a>(path: &'a str, name: &str) -> (bool, &'a str) {
    after(path, name).map_or((false, path), |rest| (true, joined(rest)))
}

/// Returns the path of the route that `sent` stands for, unless that is `sent` itself.
fn canonical(sent: &str) -> Option<String> {
    let path = joined(sent);
    let (workspace, rest) = match path.strip_prefix("/workspaces/").filter(|id| !id.is_empty() && !id.starts_with('/')) {
        Some(id) => path.split_at(path.len() - id.len() + id.find('/').unwrap_or(id.len())),
        None => ("", path),
    };
    let (is_mimir, rest) = take(joined(rest), "/mimir");
    let (is_cortex, rest) = take(rest, "/api/prom");
    let (is_prometheus, rest) = if is_cortex { (true, rest) } else { take(rest, "/prometheus") };
    let (has_prefix, is_below) = (is_mimir || is_prometheus, |name| after(rest, name).is_some());
    let is_api = ["/api/v1", "/config/v1", "/federate"].into_iter().any(is_below);
    let pieces = match (rest, after(rest, "/alertmanager").filter(|_| is_cortex || !is_prometheus).map(joined)) {
        ("/push", _) if is_cortex => [workspace, "/api/v1", rest],
        _ if is_cortex && is_below("/rules") => [workspace, "/config/v1", rest],
        _ if is_cortex && is_below("/api/v2") => [workspace, "/alertmanager", rest],
        ("" | "/", _) if has_prefix && workspace.is_empty() => ["", "/-/ready", ""],
        (_, Some("" | "/")) if workspace.is_empty() => ["", "/-/ready", ""],
        ("" | "/", _) | (_, Some("" | "/")) if has_prefix => [workspace, "/", ""],
        ("/ready" | "/-/ready" | "/-/healthy", _) => ["", "", rest],
        ("/otlp/v1/metrics", _) if !workspace.is_empty() => [workspace, "/api/v1", rest],
        // Mimir has the Alertmanager configuration where Prometheus lists alerts, and Cortex has rule groups where it lists rules.
        ("/api/v1/alerts" | "/api/v1/status/buildinfo", _) if is_mimir && !is_prometheus => [workspace, "/mimir", rest],
        _ if !is_prometheus && is_below("/api/v1/rules") && (is_mimir || rest != "/api/v1/rules") => {
            [workspace, "/config", &rest["/api".len()..]]
        }
        (_, Some(tail)) if is_mimir && !tail.starts_with("/-/") => [workspace, "/mimir/alertmanager", tail],
        (_, Some(tail)) => [workspace, "/alertmanager", tail],
        _ if is_prometheus && workspace.is_empty() && (is_api || rest == "/health") => ["", "/prometheus", rest],
        _ if !has_prefix || is_api || matches!(rest, "/health" | "/otlp/v1/metrics") => [workspace, "", rest],
        _ => return None,
    };
    let is_same = pieces.iter().try_fold(sent, |left, piece| left.strip_prefix(piece)) == Some("");
    (!is_same).then(|| pieces.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes;
    use axum::http::Method;
    use axum::routing::MethodFilter;
    use proptest::prelude::*;

    #[test]
    fn the_paths_of_routes_stay_and_may_be_joined_with_a_second_slash() {
        for path in routes::all().map(|route| route.path) {
            assert_eq!(canonical(path), None, "{path}");
            assert_eq!(canonical(&format!("/{path}")).as_deref(), Some(path));
            if let Some(rest) = path.strip_prefix("/workspaces/{workspace}/") {
                assert_eq!(canonical(&format!("/workspaces/{{workspace}}//{rest}")).as_deref(), Some(path));
            }
        }
    }

    #[test]
    fn every_base_address_leads_to_the_same_routes() {
        for (sent, served) in [
            ("/mimir/prometheus/config/v1/rules/a%2Fb", "/prometheus/config/v1/rules/a%2Fb"),
            ("/mimir//prometheus//api/v1/alerts", "/prometheus/api/v1/alerts"),
            ("/mimir//api/v1/alerts", "/mimir/api/v1/alerts"),
            ("/mimir/api/v1/rules/n", "/config/v1/rules/n"),
            ("/mimir/api/v1/push", "/api/v1/push"),
            ("/mimir/otlp/v1/metrics", "/otlp/v1/metrics"),
            ("/mimir/alertmanager/-/ready", "/alertmanager/-/ready"),
            ("/prometheus/", "/-/ready"),
            ("/mimir", "/-/ready"),
            ("/mimir/alertmanager", "/-/ready"),
            ("/alertmanager", "/-/ready"),
            ("/alertmanager/", "/-/ready"),
            ("/workspaces/w/mimir/prometheus/api/v1/rules", "/workspaces/w/api/v1/rules"),
            ("/workspaces/w/prometheus/federate", "/workspaces/w/federate"),
            ("/workspaces/w/mimir/alertmanager//api/v2/status", "/workspaces/w/mimir/alertmanager/api/v2/status"),
            ("/workspaces/w/mimir/otlp/v1/metrics", "/workspaces/w/api/v1/otlp/v1/metrics"),
            ("/workspaces/w/mimir/ready", "/ready"),
            ("/workspaces/w/mimir", "/workspaces/w/"),
            ("/workspaces/mimir/prometheus/", "/workspaces/mimir/"),
        ] {
            assert_eq!(canonical(sent).as_deref(), Some(served), "{sent}");
        }
    }

    /// Returns the endpoint that answers, and whether the path names its workspace.
    fn answering(method: &Method, sent: &str) -> Option<(routes::Endpoint, bool)> {
        let (path, method) = (canonical(sent).unwrap_or_else(|| sent.to_owned()), MethodFilter::try_from(method.clone()).unwrap());
        let route = routes::all().find(|route| route.path == path && route.methods.or(method) == route.methods)?;
        Some((route.endpoint, route.workspace == routes::WorkspaceSource::Path))
    }

    #[test]
    fn the_paths_of_cortex_work_below_mimir_and_at_the_root_unless_prometheus_has_them() {
        // Methods, the path in Cortex, and the route that does the same.
        let table = "POST /api/prom/push /api/v1/push
            POST /api/prom/api/v1/read /api/v1/read
            GET,POST /api/prom/api/v1/query_range /api/v1/query_range
            GET /api/prom/api/v1/label/{name}/values /api/v1/label/{name}/values
            GET /api/prom/api/v1/status/buildinfo /api/v1/status/buildinfo
            GET /api/prom/api/v1/rules /api/v1/rules
            GET /api/prom/api/v1/alerts /api/v1/alerts
            GET /api/prom/rules /config/v1/rules
            GET,POST,DELETE /api/prom/rules/{name} /config/v1/rules/{name}
            GET,DELETE /api/prom/rules/{name}/{group} /config/v1/rules/{name}/{group}
            GET,POST /api/prom/api/v2/silences /alertmanager/api/v2/silences
            GET,POST /api/prom/alertmanager/api/v2/alerts /alertmanager/api/v2/alerts
            GET /api/v1/rules /config/v1/rules
            GET,POST,DELETE /api/v1/rules/{name} /config/v1/rules/{name}
            GET,DELETE /api/v1/rules/{name}/{group} /config/v1/rules/{name}/{group}
            GET,POST,DELETE /api/v1/alerts /mimir/api/v1/alerts";
        for row in table.lines() {
            let [methods, cortex, own] = row.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{row}") };
            for base in ["", "/", "/mimir", "/mimir/", "/workspaces/{workspace}", "/workspaces/{workspace}/mimir"] {
                let sent = format!("{base}{cortex}");
                let is_taken = !base.contains("mimir") && routes::all().any(|route| route.path == cortex);
                for method in methods.split(',').map(|method| method.parse::<Method>().unwrap()) {
                    let expected = if is_taken { answering(&method, cortex) } else { Some(answering(&method, own).unwrap()) };
                    let expected = expected.map(|(endpoint, _)| (endpoint, base.contains("workspaces")));
                    assert_eq!(answering(&method, &sent), expected, "{method} {sent}");
                }
            }
        }
    }

    proptest! {
        #[test]
        fn a_path_below_api_prom_keeps_its_workspace_and_reaches_only_the_apis_of_its_clients(
            base in "(/workspaces/w)?(/mimir)?",
            rest in "(/|/push|/rules|/api/v[12]|/alertmanager|/api/prom|/mimir|/prometheus|/workspaces/x|/policy|/access|/cluster){0,4}",
        ) {
            let Some(path) = canonical(&format!("{base}/api/prom{rest}")) else { return Ok(()) };
            let below = path.strip_prefix(base.trim_end_matches("/mimir")).unwrap();
            let apis = ["/api/v1", "/config/v1/rules", "/alertmanager", "/mimir/alertmanager", "/prometheus/api/v1", "/-/ready"];
            prop_assert!(below == "/" || apis.iter().any(|api| after(below, api).is_some()), "{path}");
        }
    }

    #[test]
    fn a_missing_name_and_a_path_outside_the_apis_lead_nowhere_else() {
        let paths = "/config/v1/rules//a /workspaces//policy /workspaces/ /mimir/cluster/status /mimir/workspaces/w /prometheus/access \
            /workspaces/w/mimir/policy /mimirs/api/v1/query /tags/a//b /api/prom/access /api/prometheus/push /prometheus/push /push *";
        paths.split_whitespace().chain([""]).for_each(|path| assert_eq!(canonical(path), None, "{path}"));
    }

    #[test]
    fn the_query_stays_and_the_signed_path_is_kept() {
        let mut request = Request::get("http://host/workspaces/w//api/v1/query?query=a//b").body(()).unwrap();
        resolve(&mut request);
        let head = request.into_parts().0;
        assert_eq!(head.uri, "http://host/workspaces/w/api/v1/query?query=a//b");
        assert_eq!((sent_path(&head), is_normalised(&head)), ("/workspaces/w//api/v1/query", true));
        for path in ["/config/v1/rules/a/..", "/config/v1/rules//a"] {
            assert!(!is_normalised(&Request::get(path).body(()).unwrap().into_parts().0), "{path}");
        }
    }
}
