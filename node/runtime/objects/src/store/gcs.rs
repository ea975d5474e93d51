//! Buckets of Google Cloud Storage.

use super::crypto::Ring;
use super::transport::{OpenError, Retries, Transport};
use base::config::StoreConfig;
use base::config::read_text;
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const ENDPOINT: &str = "https://storage.googleapis.com";

/// The fields of a key file that are passed on. With others, `object_store` would change the endpoint or send no credentials.
#[derive(Deserialize, Serialize)]
struct ServiceAccountKey {
    client_email: String,
    private_key_id: String,
    private_key: String,
}

/// Reads files. Requests carry a token that the key has signed, so no other server is involved.
pub(super) fn open(bucket: &str, config: &StoreConfig, retries: &Retries) -> Result<GoogleCloudStorage, OpenError> {
    let path = config.gcs_key_file.as_ref().ok_or("no credentials are configured")?;
    let text = read_text(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    // The parser's errors can quote the key.
    let key: ServiceAccountKey = serde_json::from_str(&text).map_err(|_| {
        format!("{} is not the JSON key of a service account, with client_email, private_key_id and private_key", path.display())
    })?;
    let endpoint = config.endpoint.as_deref().unwrap_or(ENDPOINT);
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(endpoint)
        .with_service_account_key(serde_json::to_string(&key)?)
        .with_http_connector(Transport::new(config, &[endpoint], retries, None)?)
        .with_retry(retries.config())
        .with_crypto_provider(Arc::new(Ring));
    Ok(builder.build()?)
}
