//! Discovery from the instances of EC2.

use super::service::{Refresh, Service, ServiceError};
use crate::ScraperHandle;
use axum::http::StatusCode;
use base::aws::{self, Credentials, Query, RoleCache};
use bytes::Bytes;
use egress::ConnectError;
use fetch::aws::{AwsAccess, signed_headers};
use fetch::{FetchError, Get};
use futures::future::BoxFuture;
use scrape_config::destination::AwsIdentity;
use scrape_config::discovery::TargetGroup;
use scrape_config::discovery::ec2::{self, Ec2, ZoneIds};
use std::sync::Arc;
use std::time::Duration;

/// Zone IDs are optional, so their request must leave time for the instances.
const ZONES_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Instances {
    config: Arc<Ec2>,
    access: AwsAccess,
    /// Empty until the environment or the instance metadata service has named it.
    region: String,
    role: RoleCache,
    /// Empty until a request has succeeded. They are then kept, so that a failure changes no label.
    zones: Arc<ZoneIds>,
}

/// A request to EC2 or STS.
struct Call<'a> {
    service: aws::Service,
    action: &'static str,
    form: String,
    credentials: &'a Credentials,
}

impl Instances {
    pub(super) fn new(node: &ScraperHandle, config: &Ec2) -> Self {
        let Ec2 { region, keys, profile, role_arn, external_id, .. } = config.clone();
        let identity = AwsIdentity { region, keys, profile, role_arn, external_id };
        Self {
            config: Arc::new(config.clone()),
            access: AwsAccess::new(node.local.config(), node.local.clock(), &identity, false),
            region: config.region.clone(),
            role: RoleCache::default(),
            zones: Arc::default(),
        }
    }

    async fn groups(&mut self, refresh: &Refresh) -> Result<Vec<TargetGroup>, ServiceError> {
        if self.region.is_empty() {
            self.region = match self.access.region().await? {
                Some(region) => region,
                None => self.access.instance_region().await?.ok_or(ServiceError::NoRegion)?,
            };
        }
        let credentials = &*self.credentials(refresh).await?;
        if self.zones.is_empty() {
            match tokio::time::timeout(ZONES_TIMEOUT, self.zone_ids(refresh, credentials)).await {
                Ok(Ok(zones)) => self.zones = Arc::new(zones),
                Ok(Err(error)) => tracing::debug!(%error, "EC2 discovery has no zone IDs"),
                Err(error) => tracing::debug!(%error, "EC2 discovery has no zone IDs"),
            }
        }
        let mut groups = Vec::new();
        let mut token = None;
        loop {
            let form = self.config.instances_form(token.as_deref());
            let body = self.send(refresh, Call { service: aws::Service::Ec2, action: "DescribeInstances", form, credentials }).await?;
            let (config, region, zones) = (Arc::clone(&self.config), self.region.clone(), Arc::clone(&self.zones));
            let page = refresh.translate(move || config.page(&region, &zones, &body)).await?;
            groups.push(page.group);
            match page.next_token {
                None => return Ok(groups),
                next if next == token => return Err(ServiceError::RepeatedPage),
                next => token = next,
            }
        }
    }

    async fn zone_ids(&self, refresh: &Refresh, credentials: &Credentials) -> Result<ZoneIds, ServiceError> {
        let call = Call { service: aws::Service::Ec2, action: "DescribeAvailabilityZones", form: ec2::ZONES_FORM.to_owned(), credentials };
        let body = self.send(refresh, call).await?;
        refresh.translate(move || ec2::zone_ids(&body)).await
    }

    /// Returns the credentials of the entry or the node, or those of the role that they assume.
    async fn credentials(&self, refresh: &Refresh) -> Result<Arc<Credentials>, ServiceError> {
        let provider = &self.access.provider.clone()?;
        if self.config.role_arn.is_empty() {
            return Ok(provider.credentials().await?);
        }
        let send = |form| async move {
            let own = provider.credentials().await?;
            self.send(refresh, Call { service: aws::Service::Sts, action: "AssumeRole", form, credentials: &own }).await
        };
        self.role.get(&self.config.role_arn, &self.config.external_id, send).await
    }

    /// Returns the body of a 200 response.
    async fn send(&self, refresh: &Refresh, Call { service, action, form, credentials }: Call<'_>) -> Result<Bytes, ServiceError> {
        let invalid = |setting| ServiceError::Request { request: action.to_owned(), cause: ConnectError::Invalid { setting }.into() };
        let of_entry = self.config.endpoint.as_ref().filter(|_| matches!(service, aws::Service::Ec2));
        let endpoint = of_entry.map_or_else(|| self.access.endpoint(service, &self.region), |url| url.expose().to_owned());
        let url = egress::parse_url(&endpoint).ok_or_else(|| invalid("region"))?;
        let request = Query { service, region: &self.region, url: &url, content_type: aws::FORM_TYPE, body: form.as_bytes() };
        let headers =
            signed_headers(request, credentials, refresh.node.local.clock().now_ms()).ok_or_else(|| invalid("access_key or region"))?;
        let head = Get { url: &endpoint, http: &self.config.http, headers, body_bytes_max: refresh.bytes_left() };
        let response = match refresh.fetcher().post(&refresh.caller, head, form.into()).await {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, body)) => match aws::error_code(&body) {
                Some(code) => return Err(ServiceError::Refused { action, status: status.as_u16(), code: code.to_owned() }),
                None => Err(FetchError::Status { status: status.as_u16() }),
            },
            Err(cause) => Err(cause),
        };
        refresh.count(action, response)
    }
}

impl Service for Instances {
    const NAME: &'static str = "EC2";

    fn list<'a>(&'a mut self, refresh: &'a Refresh) -> BoxFuture<'a, Result<Vec<TargetGroup>, ServiceError>> {
        Box::pin(async move {
            let result = self.groups(refresh).await;
            if let (Err(ServiceError::Refused { status: 400..500, code, .. }), Ok(provider)) = (&result, &self.access.provider) {
                // The credentials may have expired or been revoked.
                self.role.clear().await;
                provider.discard_if_expired(code);
            }
            result
        })
    }
}
