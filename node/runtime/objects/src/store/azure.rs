//! Containers of Azure Blob Storage.

use super::crypto::Ring;
use super::transport::{OpenError, Retries, Transport};
use base::config::{AzureConfig, AzureCredentials, StoreConfig};
use object_store::azure::{MicrosoftAzure, MicrosoftAzureBuilder};
use std::sync::Arc;

/// Reads files.
pub(super) fn open(container: &str, config: &StoreConfig, retries: &Retries) -> Result<MicrosoftAzure, OpenError> {
    let AzureConfig { account, credentials } = config.azure.as_ref().ok_or("no credentials are configured")?;
    let endpoint = config.endpoint.clone().unwrap_or_else(|| format!("https://{account}.blob.core.windows.net"));
    let builder = MicrosoftAzureBuilder::new().with_account(account).with_container_name(container).with_endpoint(endpoint.clone());
    // A named type of credentials turns off the builder's search for others.
    let (builder, endpoints) = match credentials {
        AzureCredentials::Key(key) => (builder.with_credential_type("access_key").with_access_key(key.expose()), vec![endpoint.as_str()]),
        AzureCredentials::WorkloadIdentity { token_file, client_id, tenant_id, authority } => {
            // The library's own error names neither the file nor the cause.
            std::fs::File::open(token_file).map_err(|error| format!("cannot read {}: {error}", token_file.display()))?;
            let builder = builder
                .with_credential_type("workload_identity")
                .with_federated_token_file(token_file.to_string_lossy())
                .with_client_id(client_id)
                .with_tenant_id(tenant_id)
                .with_authority_host(authority);
            (builder, vec![endpoint.as_str(), authority.as_str()])
        }
    };
    let transport = Transport::new(config, &endpoints, retries, None)?;
    Ok(builder.with_http_connector(transport).with_retry(retries.config()).with_crypto_provider(Arc::new(Ring)).build()?)
}
