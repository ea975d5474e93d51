//! The environment variables from which the clients of Prometheus take credentials.

use super::{Config, CredentialSource, SecretText};
use std::collections::BTreeMap;

/// The variables `AWS_*`, `CONSUL_*` and `HOME`. Only the operator's `prometheus.yml` may use them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialVariables(BTreeMap<String, SecretText>);

impl CredentialVariables {
    /// Reads the environment. Returns `None` unless the node runs as `flotilla prometheus`.
    #[must_use]
    pub fn read(config: &Config) -> Option<Self> {
        config.replacement.as_ref()?;
        let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let wanted = all.filter(|(name, _)| name.starts_with("AWS_") || name.starts_with("CONSUL_") || name == "HOME");
        Some(Self(wanted.map(|(name, value)| (name, SecretText::new(value))).collect()))
    }

    /// Returns a variable without surrounding white space. An empty one counts as not set.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.expose().trim()).filter(|value| !value.is_empty())
    }

    /// Returns the role of the EC2 instance, unless the variables disable its metadata service.
    #[must_use]
    pub fn instance_role(&self) -> Option<CredentialSource> {
        super::aws::instance_role(|name| self.get(name).unwrap_or_default().to_owned())
    }
}
