//! Discovery from the catalog of Consul.

use super::poll::unread;
use super::service::{Refresh, Service, ServiceError};
use crate::ScraperHandle;
use base::config::CredentialVariables;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use scrape_config::discovery::TargetGroup;
use scrape_config::discovery::consul::{self, Consul};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The requests that one refresh sends at once.
const REQUESTS_MAX: usize = 8;

pub(super) struct Catalog {
    config: Arc<Consul>,
    /// Empty until the agent has named it.
    datacenter: String,
    /// The last known instances of each service.
    known: BTreeMap<String, TargetGroup>,
    failure: Option<ServiceError>,
}

impl Catalog {
    pub(super) fn new(node: &ScraperHandle, config: &Consul) -> Self {
        let mut config = config.clone();
        if let Some(variables) = CredentialVariables::read(node.local.config()) {
            config.apply_environment(|name| variables.get(name).map(str::to_owned));
        }
        Self { datacenter: config.datacenter.clone(), config: Arc::new(config), known: BTreeMap::new(), failure: None }
    }

    async fn instances(&self, refresh: &Refresh, service: String) -> Result<TargetGroup, ServiceError> {
        let (config, datacenter) = (Arc::clone(&self.config), self.datacenter.clone());
        let body = refresh.get(&config.url, &config.health_path(&service), &config.http).await?;
        refresh.translate(move || config.group(&datacenter, &service, &body)).await
    }
}

impl Service for Catalog {
    const NAME: &'static str = "Consul";

    fn list<'a>(&'a mut self, refresh: &'a Refresh) -> BoxFuture<'a, Result<Vec<TargetGroup>, ServiceError>> {
        Box::pin(async move {
            let config = Arc::clone(&self.config);
            if self.datacenter.is_empty() {
                let body = refresh.get(&config.url, consul::AGENT_PATH, &config.http).await?;
                self.datacenter = refresh.translate(move || consul::datacenter(&body)).await?;
            }
            let services = match config.catalog_path() {
                Some(path) => {
                    let body = refresh.get(&config.url, &path, &config.http).await?;
                    refresh.translate(move || config.select(&body)).await?
                }
                None => config.services.clone(),
            };
            let results: Vec<_> =
                stream::iter(services.clone()).map(|service| self.instances(refresh, service)).buffered(REQUESTS_MAX).collect().await;
            if results.iter().any(|result| matches!(result, Err(ServiceError::TooLarge))) {
                return Err(ServiceError::TooLarge);
            }
            self.failure = results.iter().find_map(|result| result.as_ref().err().cloned());
            let mut earlier = std::mem::take(&mut self.known);
            for (service, result) in services.into_iter().zip(results) {
                let never_read = || unread("__meta_consul_service", &service).pop().map(Arc::unwrap_or_clone);
                let group = result.ok().or_else(|| earlier.remove(&service)).or_else(never_read);
                self.known.extend(group.map(|group| (service, group)));
            }
            Ok(self.known.values().cloned().collect())
        })
    }

    fn take_failure(&mut self) -> Option<ServiceError> {
        self.failure.take()
    }
}
