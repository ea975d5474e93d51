//! `--web.route-prefix`, and the path of `--web.external-url`.

use crate::http::alias;
use crate::ui::files::is_browser_at_root;
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse, Redirect};
use std::sync::Arc;
use tower::ServiceExt;

/// Also serves the routes below `prefix`. `external_path` is the path under which browsers reach them. Each is empty, or has a slash only
/// at its start.
///
/// A proxy that strips `/mon` sends `/` for both `/mon` and `/mon/`, so the redirect from the root cannot be relative. For browsers that
/// do not come through the proxy, the routes are then served below `/mon` as well.
pub fn with_prefix(router: Router, prefix: &str, external_path: &str) -> Router {
    if prefix.is_empty() && external_path.is_empty() {
        return router;
    }
    let base = Arc::<str>::from(if external_path.is_empty() { prefix } else { external_path });
    let prefix = Arc::<str>::from(prefix);
    let stripped = Arc::clone(&base);
    let inner = router.clone();
    let outer = router.fallback(move |mut request: Request| async move {
        alias::strip_prefix(&mut request, &stripped);
        inner.oneshot(request).await.into_response()
    });
    Router::new().fallback(move |request: Request| async move {
        let (head, body) = request.into_parts();
        let is_prefix = alias::sent_path(&head) == &*prefix;
        let mut request = Request::from_parts(head, body);
        if !prefix.is_empty() {
            alias::strip_prefix(&mut request, &prefix);
        }
        if is_prefix {
            return Redirect::temporary(&format!("{base}/")).into_response();
        }
        if request.uri().path() == "/" && is_browser_at_root(&request) {
            return Redirect::temporary(&format!("{base}/ui/")).into_response();
        }
        outer.oneshot(request).await.into_response()
    })
}
