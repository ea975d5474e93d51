//! The router, built from the table of routes: admits a request, dispatches it, counts, compresses.

use super::dispatch::dispatch;
use super::write_alignment::WriteAlignment;
use super::{cors, host};
use crate::access::{self, Refusal, Trail};
use crate::http::asker::{OverTls, Pause};
use crate::http::encoding;
use crate::http::error::plain;
use crate::replacement::changes::missing_flag;
use crate::routes::{self, ClusterEndpoint, Endpoint, PrometheusEndpoint, ReadEndpoint, RecoveryEndpoint, Route};
use crate::{ApiHandle, health, metrics, otlp};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::{CONNECTION, ORIGIN};
use axum::http::{HeaderValue, Method, Request, StatusCode, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, on, options};
use base::config::{Changes, CorsOrigin, TlsMode};
use base::span::{self, TraceParent};
use cluster::health::NotReady;
use futures::future::Either;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

/// How long a request waits for the `prometheus.yml` that the node has started with.
const APPLY_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// What handlers share: the node, once it has its place in a cluster, and until then what it waits for.
#[derive(Clone, Debug)]
pub struct Shared {
    node: Arc<OnceLock<Arc<ApiHandle>>>,
    waiting: Arc<Mutex<String>>,
    origins: Arc<CorsOrigin>,
    changes: Option<Changes>,
    alignment: Arc<WriteAlignment>,
}

impl Shared {
    /// Starts without a node; `origins` may read answers in browsers.
    #[must_use]
    pub fn new(origins: CorsOrigin) -> Self {
        Self {
            node: Arc::default(),
            waiting: Arc::new(Mutex::new("starting".to_owned())),
            origins: Arc::new(origins),
            changes: None,
            alignment: Arc::default(),
        }
    }

    /// Refuses all requests but reads and `changes`, if that is given.
    #[must_use]
    pub fn limited_to(self, changes: Option<Changes>) -> Self {
        Self { changes, ..self }
    }

    /// Notes what the node waits for.
    pub fn waiting(&self, reason: &str) {
        let mut waiting = self.waiting.lock();
        if *waiting != reason {
            tracing::info!(reason, "waiting");
            reason.clone_into(&mut waiting);
        }
    }

    /// From now on the node answers.
    pub fn set_node(&self, node: Arc<ApiHandle>) {
        let _ = self.node.set(node);
    }
}

type PathValues = Path<HashMap<String, String>>;

/// Builds the router of all routes.
pub fn build(shared: Shared) -> Router {
    let mut paths: BTreeMap<&'static str, MethodRouter<Shared>> = BTreeMap::new();
    for route in routes::all() {
        let handler = move |State(shared): State<Shared>, path: PathValues, request: Request<Body>| traced(shared, route, path, request);
        let methods = paths.remove(route.path).unwrap_or_default();
        let served = on(route.methods, handler);
        let served = if is_write(route) { served } else { served.route_layer(encoding::compression()) };
        paths.insert(route.path, methods.merge(served));
    }
    let mut router = Router::new();
    for (path, methods) in paths {
        let is_read_api = routes::all().filter(|route| route.path == path).all(|route| cors::is_read_api(route.endpoint));
        let handler = move |State(shared): State<Shared>, request: Request<Body>| async move { preflight(&shared, is_read_api, &request) };
        router = router.route(path, methods.merge(options(handler)));
    }
    router.fallback(fallback).with_state(shared)
}

fn is_write(route: &Route) -> bool {
    matches!(route.endpoint, Endpoint::RemoteWrite | Endpoint::Otlp(_))
}

fn preflight(shared: &Shared, is_read_api: bool, request: &Request<Body>) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    cors::apply(&shared.origins, is_read_api, request.headers().get(ORIGIN), response.headers_mut());
    response
}

async fn fallback(State(shared): State<Shared>, request: Request<Body>) -> Response {
    if request.method() == Method::OPTIONS {
        return preflight(&shared, false, &request);
    }
    metrics::observe_http("unknown", 404, std::time::Duration::ZERO);
    plain(StatusCode::NOT_FOUND, "404 page not found")
}

/// Answers a request, within a span if it is a write or a query.
fn traced(shared: Shared, route: &'static Route, path: PathValues, request: Request<Body>) -> impl Future<Output = Response> {
    use PrometheusEndpoint as P;
    let name = match route.endpoint {
        Endpoint::RemoteWrite | Endpoint::Otlp(_) => Some("write"),
        Endpoint::Prometheus(P::Query | P::QueryRange | P::QueryExemplars | P::Series | P::Labels | P::LabelValues)
        | Endpoint::Read(ReadEndpoint::RemoteRead | ReadEndpoint::Federate) => Some("query"),
        _ => None,
    };
    let Some((name, node)) = name.zip(shared.node.get()) else { return Either::Left(answer(shared, route, path, request)) };
    let tracer = Arc::clone(node.cluster().tracer());
    let parent = TraceParent::of(request.headers());
    Either::Right(tracer.trace(name, parent, answer(shared, route, path, request), is_success))
}

fn is_success(response: &Response) -> bool {
    response.status().is_success() && response.headers().get("grpc-status").is_none_or(|code| code == "0")
}

async fn answer(shared: Shared, route: &'static Route, Path(path): PathValues, request: Request<Body>) -> Response {
    if route.endpoint == Endpoint::Sts
        && let Some(redirect) = crate::ui::files::redirect_browser(&request)
    {
        return redirect;
    }
    // A request to STS has parameters or a body.
    let is_check = route.endpoint == Endpoint::Sts && request.method().is_safe() && request.uri().query().is_none_or(str::is_empty);
    let route = if is_check { &routes::ROOT_BASE } else { route };
    let began = Instant::now();
    let headers = request.headers().clone();
    let is_http1 = request.version() < Version::HTTP_2;
    let may_wait = is_write(route) && shared.node.get().is_some_and(|node| node.cluster().config().ingest.batch_wait);
    let pause = request.extensions().get::<Pause>().filter(|_| may_wait).map(|pause| pause.0);
    if let (Some(pause), Some(node)) = (pause, shared.node.get())
        && let Some(start) = shared.alignment.start(pause, node.cluster().clock().now_ms())
    {
        span::timed("batch_wait", tokio::time::sleep_until(start)).await;
    }
    let mut response = match (shared.node.get(), shared.changes.and_then(|changes| missing_flag(changes, route, request.method()))) {
        (_, Some(flag)) => Refusal::Denied(format!("`flotilla prometheus` accepts this request only with {flag}")).into_response(),
        (Some(node), None) => ingest::route::after_pause(pause, Box::pin(admit(node, route, &path, request))).await,
        (None, None) if route.endpoint == Endpoint::Healthy => health::healthy(),
        (None, None) => health::service_unavailable(false, &shared.waiting.lock()),
    };
    // Behind a balancer of connections, a client would otherwise stay with this node until it stops.
    if is_http1 && shared.node.get().is_some_and(|node| node.cluster().is_stopping()) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    cors::apply(&shared.origins, cors::is_read_api(route.endpoint), headers.get(ORIGIN), response.headers_mut());
    metrics::observe_http(route.path, response.status().as_u16(), began.elapsed());
    if let Endpoint::Otlp(transport) = route.endpoint { otlp::finish(transport, &headers, response).await } else { response }
}

/// Returns why the node cannot answer this route yet, or any longer. Handlers can rely on the [floor](meta::FLOOR), except those that an
/// operator needs to reach it.
fn obstacle(node: &ApiHandle, route: &Route) -> Option<String> {
    let meta = node.cluster().meta().get();
    let precedes_floor = matches!(
        route.endpoint,
        Endpoint::Cluster(ClusterEndpoint::ClusterStatus | ClusterEndpoint::ClusterNodes)
            | Endpoint::Recovery(RecoveryEndpoint::PlanRecovery | RecoveryEndpoint::Recover)
    );
    if route.before_ready {
        None
    } else if node.cluster().is_shutting_down() || meta.cluster_id.is_none() {
        Some("the node is not yet part of a cluster, or is leaving it".to_owned())
    } else {
        (!meta.is_at_floor() && !precedes_floor).then(|| NotReady::BelowFloor { level: meta.level }.to_string())
    }
}

/// Checks readiness, origin and access, calls the handler, and records the request in the audit log.
async fn admit(node: &Arc<ApiHandle>, route: &'static Route, path: &HashMap<String, String>, request: Request<Body>) -> Response {
    if let Some(reason) = obstacle(node, route) {
        return health::not_ready(node, &reason);
    }
    // Prometheus answers reads under any name.
    let reads_as_prometheus =
        node.cluster().config().replacement.is_some() && (request.method().is_safe() || route.action.is_some_and(auth::Action::is_read));
    if !node.gate().is_on()
        && !reads_as_prometheus
        && let Some(name) = host::foreign_name(&node.cluster().config().web, &request)
    {
        let message = format!("without access control, browsers may not use the host name {name:?}; allow it with --web.allowed-hosts");
        return Refusal::Denied(message).into_response();
    }
    if cors::is_forbidden(&node.cluster().config().web, route.endpoint, &request) {
        let message = "pages of other origins may not send this request; allow the origin with --web.cors.origin";
        return Refusal::Denied(message.to_owned()).into_response();
    }
    if node.cluster().config().web.tls.mode == TlsMode::Optional && request.extensions().get::<OverTls>().is_none() {
        base::metrics::count_plaintext_request(route.path);
    }
    // The file sets the external labels, the names of OTLP metrics, the rules, and the default step of subqueries.
    let needs_file = matches!(route.endpoint, Endpoint::Otlp(_) | Endpoint::Read(_));
    let may_wait = needs_file || matches!(route.endpoint, Endpoint::Prometheus(_) | Endpoint::Ruler(_));
    if may_wait && scraper::file::is_applying(node.scraper()) {
        let waited = tokio::time::timeout(APPLY_WAIT, scraper::file::applied(node.scraper())).await;
        if waited.is_err() && needs_file {
            return health::not_ready(node, health::APPLYING);
        }
    }
    let mut trail = Trail::of(route, &request);
    let response = match span::timed("authorize", node.gate().admit(node, route, path, request, &mut trail)).await {
        Ok((granted, request)) if trail.is_change() => {
            let owned = Arc::clone(node);
            let author = granted.principal.as_ref().map(|principal| principal.arn(node.gate().home()).to_string());
            let change = access::change::run(node, path.clone(), trail, request, move |path, request, trail| {
                let serve = async move { Box::pin(dispatch(&owned, route.endpoint, path, granted, request, trail)).await };
                Box::pin(access::change::AUTHOR.scope(author, serve))
            });
            return Box::pin(change).await;
        }
        Ok((granted, request)) => Box::pin(dispatch(node, route.endpoint, path, granted, request, &mut trail)).await,
        Err(refusal) => refusal.into_response(),
    };
    let response = access::retry::unless_restoring(node, route.endpoint, response);
    trail.finish(node, path, response).await
}
