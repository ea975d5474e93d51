//! A client of the Kubernetes API with the credentials of the pod's service account.

use super::KubernetesError;
use crate::ctl::answer::field;
use crate::ctl::rules::in_file;
use crate::ctl::session::{Session, body_of};
use crate::ctl::{Caller, CtlError, TIMEOUT};
use axum::http::{Method, StatusCode};
use base::client::{Credentials, Trust, escape};
use base::config::Address;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const JSON: &str = "application/json";

/// A PersistentVolumeClaim.
#[derive(Deserialize)]
pub(super) struct Claim {
    pub(super) metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    #[serde(default)]
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) deletion_timestamp: Option<String>,
}

pub(super) struct Api {
    session: Session,
    namespace: String,
}

impl Api {
    pub(super) fn of_this_pod(host: &str, port: u16) -> Result<Self, CtlError> {
        let folder = Path::new(SERVICE_ACCOUNT);
        let read = |name: &str| {
            let path = folder.join(name);
            std::fs::read_to_string(&path).map(|text| text.trim().to_owned()).map_err(|error| in_file(&path, error))
        };
        let credentials = Credentials::Bearer(read("token")?);
        let trust = Trust { ca_file: Some(folder.join("ca.crt")), certificate: None };
        let caller = Caller::of(&format!("https://{}", Address::new(host, port)), &trust, credentials, TIMEOUT)?;
        Ok(Self { session: Session { caller, retry_for: TIMEOUT }, namespace: read("namespace")? })
    }

    /// The path of an object in the pod's namespace. `group` is like `api/v1`.
    pub(super) fn path(&self, group: &str, resource: &str, name: &str) -> String {
        format!("{group}/namespaces/{}/{resource}/{}", self.namespace, escape(name))
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, CtlError> {
        Ok(self.send(Method::GET, path, JSON, Bytes::new(), None).await?.unwrap_or_default())
    }

    /// Returns an object, if it exists.
    pub(super) async fn find(&self, path: &str) -> Result<Option<Value>, CtlError> {
        self.send(Method::GET, path, JSON, Bytes::new(), Some(StatusCode::NOT_FOUND)).await
    }

    /// Creates an object unless one has its name, and returns whether it did.
    pub(super) async fn create(&self, resource: &str, object: &Value) -> Result<bool, CtlError> {
        let path = format!("api/v1/namespaces/{}/{resource}", self.namespace);
        Ok(self.send(Method::POST, &path, JSON, object.to_string().into(), Some(StatusCode::CONFLICT)).await?.is_some())
    }

    /// Replaces all data of a ConfigMap.
    pub(super) async fn replace_data(&self, config_map: &str, data: &Value) -> Result<(), CtlError> {
        let patch = json!([{"op": "add", "path": "/data", "value": data}]).to_string().into();
        let path = self.path("api/v1", "configmaps", config_map);
        self.send(Method::PATCH, &path, "application/json-patch+json", patch, None).await.map(drop)
    }

    /// Returns all volume claims of the pod's namespace.
    pub(super) async fn claims(&self) -> Result<Vec<Claim>, CtlError> {
        let list = self.get(&format!("api/v1/namespaces/{}/persistentvolumeclaims", self.namespace)).await?;
        field(&list, "items")
    }

    /// Sets an annotation of an object to `true`, if the object exists.
    pub(super) async fn annotate(&self, path: &str, key: &str) -> Result<(), CtlError> {
        let patch = json!({"metadata": {"annotations": {key: "true"}}}).to_string().into();
        self.send(Method::PATCH, path, "application/merge-patch+json", patch, Some(StatusCode::NOT_FOUND)).await.map(drop)
    }

    /// Returns the body of the response, or `None` if it has the `tolerated` status.
    async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Bytes,
        tolerated: Option<StatusCode>,
    ) -> Result<Option<Value>, CtlError> {
        let response = self.session.send(method, path, content_type, body).await;
        let body = response.and_then(|response| (Some(response.status()) != tolerated).then(|| body_of(&response)).transpose());
        body.map_err(|source| KubernetesError::Api { path: path.to_owned(), source: Box::new(source) }.into())
    }
}
