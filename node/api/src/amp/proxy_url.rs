//! Checks the `proxy_url` settings of a new Alertmanager definition against the node's proxy.

use crate::ApiHandle;
use alerting::alertmanager::definition::{Definition, DefinitionError};
use alerting::receivers::Refused;
use base::config::ProxyConfig;

/// Returns the definition if each `proxy_url` has the host and port of the node's proxy. Credentials are not compared, so that a workspace
/// need not know the operator's and cannot guess them.
pub(super) fn check(node: &ApiHandle, definition: Definition) -> Result<Definition, DefinitionError> {
    let own = node.cluster().config().egress.proxy.as_ref();
    let is_own = |url: &str| own.zip(ProxyConfig::parse(url)).is_some_and(|(own, given)| own.address == given.address);
    for refusal in &definition.proxies {
        if !matches!(&refusal.setting, Refused::Proxy { url } if is_own(url.expose())) {
            return Err(refusal.clone().into());
        }
    }
    Ok(definition)
}
