//! Builds the HTTP clients of this crate, and adapts the functions that open their connections to hyper.

use crate::ConnectError;
use axum::http::Uri;
use futures::TryFutureExt;
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tower::util::BoxCloneSyncService;

pub(crate) fn client_builder() -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new());
    builder
}

pub(crate) type Dial<T> = BoxCloneSyncService<Uri, TokioIo<T>, ConnectError>;

pub(crate) fn dial<T: 'static, F>(connect: impl Fn(Uri) -> F + Clone + Send + Sync + 'static) -> Dial<T>
where
    F: Future<Output = Result<T, ConnectError>> + Send + 'static,
{
    Dial::new(tower::service_fn(move |uri| connect(uri).map_ok(TokioIo::new)))
}
