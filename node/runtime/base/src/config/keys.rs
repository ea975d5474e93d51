//! Settings of who wraps the data keys of workspaces, beside the key file.

use super::resolve::Reader;
use super::settings as s;
use super::{AwsConfig, CredentialSource, SecretText, Setting, value};
use std::path::PathBuf;
use std::time::Duration;

/// Who wraps data keys, and how long one seals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeysConfig {
    /// Age at which a workspace gets another data key; none if never by itself.
    pub rotation: Option<Duration>,
    /// How often each external key is probed; none if never.
    pub probe_interval: Option<Duration>,
    /// AWS KMS; none without credentials.
    pub kms: Option<KmsConfig>,
    /// HashiCorp's Vault; none without an address.
    pub vault: Option<VaultConfig>,
}

/// Access to AWS KMS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsConfig {
    /// Where it is asked, without a slash at the end; none for the endpoint of each key's region.
    pub endpoint: Option<String>,
    /// The credentials in `kms.*`, or else the node's.
    pub credentials: CredentialSource,
    /// `--egress.service-proxy`.
    pub proxy: Option<super::ProxyConfig>,
}

/// Access to the transit engine of HashiCorp's Vault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VaultConfig {
    /// Where it is, without a slash at the end.
    pub address: String,
    /// Where the engine is mounted.
    pub mount: String,
    /// As whom it is asked.
    pub token: VaultToken,
    /// Authorities that its certificate may come from, PEM; none for those of the system.
    pub ca_file: Option<PathBuf>,
    /// `--egress.service-proxy`.
    pub proxy: Option<super::ProxyConfig>,
}

/// As whom Vault is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VaultToken {
    /// A token.
    Text(SecretText),
    /// A file that holds one, read for every request.
    File(PathBuf),
}

/// Settings that must not be shown.
pub(super) static SECRETS: [&Setting; 14] = [
    &s::AUTH_ROOT_SECRET_KEY,
    &s::AUTH_SSO_CLIENT_SECRET,
    &s::AWS_SECRET_KEY,
    &s::BACKUP_SECRET_KEY,
    &s::BACKUP_AZURE_KEY,
    &s::COLD_SECRET_KEY,
    &s::COLD_AZURE_KEY,
    &s::KMS_SECRET_KEY,
    &s::VAULT_TOKEN,
    &s::EGRESS_PROXY,
    &s::EGRESS_SERVICE_PROXY,
    &s::EMERGENCY_WEBHOOK_URL,
    &s::TRACING_ENDPOINT,
    &s::TRACING_HEADERS,
];

pub(super) fn read(reader: &mut Reader<'_>, aws: &AwsConfig) -> KeysConfig {
    KeysConfig {
        rotation: reader.read(&s::STORAGE_KEY_ROTATION, value::interval),
        probe_interval: reader.read(&s::STORAGE_KEY_PROBE_INTERVAL, value::interval),
        kms: read_kms(reader, aws),
        vault: read_vault(reader),
    }
}

fn read_kms(reader: &mut Reader<'_>, aws: &AwsConfig) -> Option<KmsConfig> {
    let endpoint = reader.read(&s::KMS_ENDPOINT, value::optional_url);
    let access_key = reader.read(&s::KMS_ACCESS_KEY, value::optional_access_key);
    let secret_key = reader.read(&s::KMS_SECRET_KEY, value::optional_secret);
    let file = reader.read(&s::KMS_CREDENTIALS_FILE, value::optional_path);
    match (&access_key, &secret_key) {
        (Some(_), None) => reader.needs(&s::KMS_ACCESS_KEY, "kms.secret_key"),
        (None, Some(_)) => reader.needs(&s::KMS_SECRET_KEY, "kms.access_key"),
        _ => {}
    }
    let key = access_key.zip(secret_key).map(|(id, secret)| CredentialSource::Keys(id, secret));
    let profile = file.map(|file| CredentialSource::Profile { file, name: "default".to_owned() });
    let credentials = key.or(profile).or_else(|| aws.credentials.clone());
    if credentials.is_none() && endpoint.is_some() {
        reader.needs(&s::KMS_ENDPOINT, "kms.credentials_file, or kms.access_key and kms.secret_key, or aws.credentials");
    }
    Some(KmsConfig { endpoint, credentials: credentials?, proxy: reader.service_proxy.clone() })
}

fn read_vault(reader: &mut Reader<'_>) -> Option<VaultConfig> {
    let address = reader.read(&s::VAULT_ADDRESS, value::optional_url);
    let mount = reader.read(&s::VAULT_MOUNT, value::name);
    let token = reader.read(&s::VAULT_TOKEN, value::optional_secret);
    let file = reader.read(&s::VAULT_TOKEN_FILE, value::optional_path);
    let ca_file = reader.read(&s::VAULT_CA_FILE, value::optional_path);
    let token = token.map(VaultToken::Text).or(file.map(VaultToken::File));
    match (address, token) {
        (Some(address), Some(token)) => Some(VaultConfig { address, mount, token, ca_file, proxy: reader.service_proxy.clone() }),
        (Some(_), None) => {
            reader.needs(&s::VAULT_ADDRESS, "vault.token_file or vault.token");
            None
        }
        (None, _) => None,
    }
}
