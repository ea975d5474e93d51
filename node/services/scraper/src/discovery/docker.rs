//! Discovery from a Docker daemon. Its paths have no API version, so the daemon answers with its own.

use super::service::{Refresh, Service, ServiceError};
use crate::hosts;
use bytes::Bytes;
use futures::future::BoxFuture;
use scrape_config::discovery::TargetGroup;
use scrape_config::discovery::docker::{Daemon, Docker, NETWORKS_PATH};
use std::sync::Arc;

pub(super) struct Containers(pub(super) Arc<Docker>);

impl Containers {
    async fn get(&self, refresh: &Refresh, path: &str) -> Result<Bytes, ServiceError> {
        match &self.0.daemon {
            Daemon::Server { url, http } => refresh.get(url, path, http).await,
            Daemon::Socket(socket) => {
                if hosts::are_several(&refresh.node.metadata.view().get()) {
                    return Err(ServiceError::LocalSocket);
                }
                refresh.count(path, refresh.fetcher().get_from_socket(socket, path, refresh.bytes_left()).await)
            }
        }
    }
}

impl Service for Containers {
    const NAME: &'static str = "Docker";

    fn list<'a>(&'a mut self, refresh: &'a Refresh) -> BoxFuture<'a, Result<Vec<TargetGroup>, ServiceError>> {
        Box::pin(async move {
            let config = Arc::clone(&self.0);
            // A copy holds none of the memory for responses while the next request waits for some.
            let containers = self.get(refresh, &config.containers_path()).await?.to_vec();
            let networks = self.get(refresh, NETWORKS_PATH).await?;
            refresh.translate(move || config.groups(&containers, &networks)).await
        })
    }
}
