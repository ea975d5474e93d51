//! The SNS topics to which workspaces may publish with the node's AWS credentials.

use crate::SendError;
use base::aws::{self, Provider};
use base::config::{SnsConfig, topic_region};
use std::sync::Arc;

/// The operator's grants. Without a configuration, nothing is allowed.
pub(crate) struct Topics(pub(crate) Option<SnsConfig>);

/// Where and as whom an allowed message is sent. No part comes from the workspace, except through the topic.
pub(crate) struct Destination {
    pub(crate) url: String,
    pub(crate) region: String,
    pub(crate) provider: Arc<Provider>,
}

impl Topics {
    /// Fails unless the operator allows `workspace` to publish to `topic`.
    pub(crate) fn destination(&self, workspace: &str, topic: &str) -> Result<Destination, SendError> {
        let region = topic_region(topic).ok_or(SendError::Invalid { setting: "topic_arn" })?;
        let config = self.0.as_ref().filter(|config| config.allow.iter().any(|grant| grant.is_for(workspace) && grant.includes(topic)));
        let config = config.ok_or_else(|| not_allowed(workspace, topic))?;
        let url = config.endpoint.clone().unwrap_or_else(|| aws::endpoint("sns", &region));
        Ok(Destination { url, region, provider: Provider::of(&config.credentials) })
    }

    /// Fails if no result of the template `topic` can be allowed.
    pub(crate) fn check(&self, workspace: &str, topic: &str) -> Result<(), SendError> {
        if !topic.contains("{{") {
            return self.destination(workspace, topic).map(drop);
        }
        let has_grant = self.0.iter().flat_map(|config| &config.allow).any(|grant| grant.is_for(workspace));
        if has_grant { Ok(()) } else { Err(not_allowed(workspace, "TOPIC_ARN")) }
    }
}

fn not_allowed(workspace: &str, topic: &str) -> SendError {
    SendError::TopicNotAllowed { workspace: workspace.to_owned(), topic: topic.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::config::{CredentialSource, TopicGrant};

    #[test]
    fn the_default_endpoint_is_that_of_the_topics_region() {
        let topic = "arn:aws-cn:sns:cn-north-1:123456789012:a";
        let credentials = CredentialSource::Profile { file: "/unused".into(), name: "default".to_owned() };
        let topics =
            Topics(Some(SnsConfig { allow: vec![TopicGrant::parse(&format!("w={topic}")).unwrap()], endpoint: None, credentials }));
        assert_eq!(topics.destination("w", topic).unwrap().url, "https://sns.cn-north-1.amazonaws.com.cn");
        assert_eq!([topics.check("w", "{{ .Status }}").is_ok(), topics.check("other", "{{ .Status }}").is_ok()], [true, false]);
    }
}
