//! The files of the UI, and the redirects to it. They hold no user data, so they need no credentials.
//!
//! All pages are directly below `/ui/` and all references are relative, so a proxy can add any path prefix.

use crate::http::encoding::accepts_gzip;
use crate::http::error::plain;
use crate::http::respond;
use crate::routes;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, RawQuery};
use axum::http::header::{
    ACCEPT, AUTHORIZATION, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, Method, Request, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use base::config::AuthConfig;
use flate2::read::GzDecoder;
use rand::RngExt;
use std::io::Read;

/// The names of the built files with their gzip-compressed contents. Empty in a build without the UI.
pub type Assets = &'static [(&'static str, &'static [u8])];

/// The pages of Prometheus, each with the page that takes its place.
const PROMETHEUS_PAGES: [(&str, &str); 13] = [
    ("classic/graph", "query"),
    ("new/graph", "query"),
    ("alertmanager-discovery", "alerts"),
    ("config", "targets"),
    ("flags", "cluster"),
    ("graph", "query"),
    ("query", "query"),
    ("alerts", "alerts"),
    ("rules", "alerts?tab=rules&"),
    ("targets", "targets"),
    ("service-discovery", "targets"),
    ("tsdb-status", "cardinality"),
    ("status", "cluster"),
];

/// Returns the routes of the files and redirects.
pub fn router(assets: Assets, config: &AuthConfig) -> Router {
    let settings = serde_json::json!({"accessControl": config.is_on, "singleSignOn": config.sso.is_some()}).to_string().into_bytes();
    // A browser keeps the fragment, such as `#/silences/new?filter=`, and the page reads it.
    let to_alerts = |page: &'static str| move |Path(workspace): Path<String>| async move { redirect_in(page, &workspace, "tab=alerts") };
    Router::new()
        .route("/ui", get(|| async { Redirect::temporary("ui/") }))
        .route("/ui/", get(move || async move { page(assets) }))
        .route("/ui/{page}", get(move || async move { page(assets) }))
        .route("/ui/settings.json", get(move || async move { respond::json(settings) }))
        .route("/ui/assets/{name}", get(move |Path(name): Path<String>, headers: HeaderMap| asset(assets, name, headers)))
        .merge(prometheus_pages())
        .route("/workspaces/{workspace}/alertmanager", get(to_alerts("../../ui/alerts")))
        .route("/workspaces/{workspace}/alertmanager/", get(to_alerts("../../../ui/alerts")))
}

/// Redirects the pages of Prometheus, below each address at which a tool may expect a Prometheus.
fn prometheus_pages() -> Router {
    let mut router = Router::new();
    let below = |root| ["", "/prometheus", "/mimir/prometheus"].map(|prefix| format!("{root}{prefix}"));
    for base in ["", "/workspaces/{workspace}"].into_iter().flat_map(below) {
        let with_slash = PROMETHEUS_PAGES.into_iter().map(|known| (format!("{base}/{}/", known.0), known.1));
        for (path, page) in PROMETHEUS_PAGES.into_iter().map(|known| (format!("{base}/{}", known.0), known.1)).chain(with_slash) {
            let page = format!("{}ui/{page}", "../".repeat(path.matches('/').count() - 1));
            let redirect = move |workspace: Option<Path<String>>, RawQuery(query): RawQuery| async move {
                let (page, tab) = page.split_once('?').unwrap_or((&page, ""));
                let query = tab.to_owned() + &query.unwrap_or_default();
                workspace.map_or_else(|| Redirect::temporary(&format!("{page}?{query}")), |Path(id)| redirect_in(page, &id, &query))
            };
            if routes::all().all(|route| route.path != path) {
                router = router.route(&path, get(redirect));
            }
        }
    }
    router
}

fn redirect_in(page: &str, workspace: &str, query: &str) -> Redirect {
    let workspace: String =
        workspace.bytes().map(|b| if b.is_ascii_graphic() && !b"&#%+".contains(&b) { char::from(b) } else { '_' }).collect();
    Redirect::temporary(&format!("{page}?workspace={workspace}&{query}"))
}

/// Redirects a request for `/` if it comes from a browser.
pub(crate) fn redirect_browser(request: &Request<Body>) -> Option<Response> {
    is_browser_at_root(request).then(|| Redirect::temporary("ui/").into_response())
}

/// Whether a request for `/` asks for a page. One for STS has an action or a body.
pub(crate) fn is_browser_at_root(request: &Request<Body>) -> bool {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    let has_action = request.uri().query().is_some_and(|query| query.contains("Action="));
    let is_sts = request.method() != Method::GET || has_action || header(AUTHORIZATION).starts_with("AWS4");
    !is_sts && header(ACCEPT).contains("text/html")
}

fn find(assets: Assets, name: &str) -> Option<&'static [u8]> {
    assets.iter().find(|(known, _)| *known == name).map(|(_, bytes)| *bytes)
}

fn decompress(bytes: &[u8]) -> Option<String> {
    let mut text = String::new();
    GzDecoder::new(bytes).read_to_string(&mut text).ok().map(|_| text)
}

/// The editor and the components create style elements, which the nonce allows.
fn page(assets: Assets) -> Response {
    let nonce = format!("{:032x}", rand::rng().random::<u128>());
    let html = find(assets, "index.html").and_then(decompress).unwrap_or_else(|| include_str!("missing.html").to_owned());
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, policy.as_str()),
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "same-origin"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, html.replace("STYLE_NONCE", &nonce)).into_response()
}

/// The name of an asset contains a hash of its content, so it can be cached forever.
async fn asset(assets: Assets, name: String, request: HeaderMap) -> Response {
    let kind = match name.rsplit_once('.') {
        Some((_, "js")) => Some("text/javascript; charset=utf-8"),
        Some((_, "css")) => Some("text/css; charset=utf-8"),
        Some((_, "svg")) => Some("image/svg+xml"),
        _ => None,
    };
    let Some((kind, bytes)) = kind.zip(find(assets, &name)) else { return plain(StatusCode::NOT_FOUND, "404 page not found") };
    let headers = [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (VARY, "Accept-Encoding"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    if accepts_gzip(&request) {
        return (headers, [(CONTENT_ENCODING, "gzip")], bytes).into_response();
    }
    match base::task::blocking(move || decompress(bytes)).await {
        Ok(Some(text)) => (headers, text).into_response(),
        _ => plain(StatusCode::INTERNAL_SERVER_ERROR, "the embedded file is damaged"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::header::LOCATION;

    #[tokio::test]
    async fn a_build_without_assets_says_how_to_get_them() {
        let response = page(&[]);
        assert!(response.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap().starts_with("default-src 'none'"));
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains("make build"));
        assert_eq!(asset(&[], "a.js".to_owned(), HeaderMap::new()).await.status(), StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn the_pages_of_prometheus_lead_to_the_ui_below_every_prefix() {
        for (uri, location) in [
            ("/graph?g0.expr=up", "ui/query?g0.expr=up"),
            ("/prometheus/graph?g0.expr=up", "../ui/query?g0.expr=up"),
            ("/prometheus/rules", "../ui/alerts?tab=rules&"),
            ("/workspaces/a/query?g0.expr=up", "../../ui/query?workspace=a&g0.expr=up"),
            ("/targets", "ui/targets?"),
            ("/targets/", "../ui/targets?"),
            ("/classic/graph?g0.expr=up", "../ui/query?g0.expr=up"),
        ] {
            let response = tower::ServiceExt::oneshot(prometheus_pages(), Request::get(uri).body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.headers()[LOCATION], location);
        }
    }

    #[test]
    fn only_browsers_are_redirected_from_the_root() {
        let redirect = |method: &str, uri: &str, accept: &str| {
            let request = Request::builder().method(method).uri(uri).header(ACCEPT, accept).body(Body::empty()).unwrap();
            redirect_browser(&request).map(|response| response.headers()[LOCATION].clone())
        };
        assert_eq!(redirect("GET", "/", "text/html,*/*").unwrap(), "ui/");
        assert_eq!(redirect("GET", "/", "*/*"), None);
        assert_eq!(redirect("POST", "/", "text/html"), None);
        assert_eq!(redirect("GET", "/?Action=GetCallerIdentity", "text/html"), None);
    }
}
