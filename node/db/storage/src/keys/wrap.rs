//! Opening the data keys of a workspace, and wrapping them: the newest under the key that the workspace names, the older ones under the newest.

use super::external::ProviderError;
use super::{NodeKeys, random_key, random_nonce};
use db_client::keys::DocumentKeys;
use futures::future::BoxFuture;
use meta::state::WorkspaceRecord;
use model::seal::{DataKey, KeyError, KeyProvider};

impl NodeKeys {
    /// Returns the keys for the documents of a workspace. An external key provider is asked if the workspace has one.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub async fn document_keys(&self, record: &WorkspaceRecord) -> Result<DocumentKeys, ProviderError> {
        Ok(DocumentKeys(if record.wrapped_key.is_some() { Box::pin(self.open_keys(record)).await? } else { Vec::new() }))
    }

    /// Makes the first data key of a new workspace, wrapped by that of the key file; none without one.
    #[must_use]
    pub fn new_workspace_key(&self, workspace: &str) -> Option<String> {
        let provider = self.provider.as_ref()?;
        Some(provider.wrap(&workspace_purpose(workspace), &random_key(), random_nonce()))
    }

    /// The same, wrapped by the key that `arn` names.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub fn new_workspace_key_under<'a>(&'a self, workspace: &'a str, arn: &'a str) -> BoxFuture<'a, Result<String, ProviderError>> {
        Box::pin(async move { self.wrap(workspace, Some(arn), &random_key()).await })
    }

    /// Wraps a workspace's newest data key, by the key that `arn` names or by that of the key file.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub fn wrap<'a>(&'a self, workspace: &'a str, arn: Option<&'a str>, key: &'a DataKey) -> BoxFuture<'a, Result<String, ProviderError>> {
        Box::pin(async move {
            match (&self.provider, arn) {
                (None, _) => Err(ProviderError::NotEncrypted),
                (Some(provider), None) => Ok(provider.wrap(&workspace_purpose(workspace), key, random_nonce())),
                (Some(_), Some(arn)) => self.external.wrap(arn, workspace, key).await,
            }
        })
    }

    /// All data keys of a workspace by their numbers, whoever has to be asked for the newest.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub fn open_keys<'a>(&'a self, record: &'a WorkspaceRecord) -> BoxFuture<'a, Result<Vec<DataKey>, ProviderError>> {
        Box::pin(async move {
            match (&record.wrapped_key, &record.service.kms_key_arn) {
                (Some(wrapped), Some(arn)) => Ok(with_older(record, self.external.unwrap(arn, &record.id, wrapped).await?)?),
                _ => Ok(self.open_keys_here(record)?),
            }
        })
    }

    /// The same of a workspace whose newest key is wrapped by that of the key file.
    pub(super) fn open_keys_here(&self, record: &WorkspaceRecord) -> Result<Vec<DataKey>, KeyError> {
        let (Some(provider), Some(wrapped)) = (&self.provider, &record.wrapped_key) else { return Err(KeyError::Refused) };
        with_older(record, provider.unwrap(&workspace_purpose(&record.id), wrapped)?)
    }
}

fn with_older(record: &WorkspaceRecord, newest: DataKey) -> Result<Vec<DataKey>, KeyError> {
    let under = KeyProvider::new(&newest);
    let older = record.keys.older.iter().enumerate();
    let mut keys =
        older.map(|(number, wrapped)| under.unwrap(&older_purpose(&record.id, number), wrapped)).collect::<Result<Vec<_>, _>>()?;
    keys.push(newest);
    Ok(keys)
}

/// Wraps all but the newest of a workspace's data keys under the newest.
pub fn wrap_older(workspace: &str, keys: &[DataKey]) -> Vec<String> {
    let Some((newest, older)) = keys.split_last() else { return Vec::new() };
    let under = KeyProvider::new(newest);
    older.iter().enumerate().map(|(number, key)| under.wrap(&older_purpose(workspace, number), key, random_nonce())).collect()
}

pub(super) fn workspace_purpose(workspace: &str) -> String {
    format!("workspace {workspace}")
}

fn older_purpose(workspace: &str, number: usize) -> String {
    format!("workspace {workspace} key {number}")
}
