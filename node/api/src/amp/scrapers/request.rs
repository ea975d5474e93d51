//! The bodies of `CreateScraper` and `UpdateScraper`. Policies and the audit log read them with the same types as the handlers.

use crate::amp::ControlError;
use crate::http::user_json;
use auth::{Arn, Home};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meta::scraper::ScraperSource;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const CONFIGURATION_BYTES_MAX: usize = 256 << 10;
const ALIAS_BYTES_MAX: usize = 100;
/// The most subnets, and the most security groups.
const IDS_MAX: usize = 5;
const ID_BYTES_MAX: usize = 255;

/// The body of either operation.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Body {
    alias: Option<String>,
    scrape_configuration: Option<Configuration>,
    source: Option<Source>,
    destination: Option<Destination>,
    role_configuration: Option<Map<String, Value>>,
    exporters: Option<Vec<Value>>,
    pub(super) client_token: Option<String>,
    #[serde(default)]
    pub(super) tags: BTreeMap<String, String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    configuration_blob: String,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Source {
    eks_configuration: Option<Network>,
    vpc_configuration: Option<Network>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Network {
    cluster_arn: Option<String>,
    subnet_ids: Vec<String>,
    security_group_ids: Option<Vec<String>>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Destination {
    amp_configuration: Option<AmpConfiguration>,
    cloud_watch_configuration: Option<Value>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct AmpConfiguration {
    workspace_arn: String,
}

/// Returns the ID of the destination and the name of the source, as far as a body has them.
pub(crate) fn named(body: &[u8]) -> (Option<String>, Option<String>) {
    let Ok(body) = user_json::parse::<Body>(body) else { return (None, None) };
    let workspace = body.destination.as_ref().and_then(Destination::workspace).map(|(_, id)| id.to_owned());
    (workspace, body.source().ok().flatten().map(|source| source.name().to_owned()))
}

impl Destination {
    /// Returns the ARN and the ID in it.
    fn workspace(&self) -> Option<(&str, &str)> {
        let arn = &self.amp_configuration.as_ref()?.workspace_arn;
        Some((arn, arn.split_once(":workspace/")?.1))
    }
}

impl Body {
    /// Refuses the members that need other services of AWS.
    pub(super) fn check_supported(&self) -> Result<(), ControlError> {
        if self.role_configuration.iter().flat_map(Map::values).any(|role| !role.is_null()) {
            return Err(ControlError::field("roleConfiguration", "not supported, because a cluster has one account"));
        }
        if self.exporters.as_ref().is_some_and(|exporters| !exporters.is_empty()) {
            return Err(ControlError::field("exporters", "not supported"));
        }
        Ok(())
    }

    pub(super) fn alias(&self) -> Result<Option<String>, ControlError> {
        let is_valid = |alias: &String| {
            alias.len() <= ALIAS_BYTES_MAX
                && alias.starts_with(|first: char| first.is_ascii_alphanumeric())
                && alias.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        if self.alias.as_ref().is_none_or(is_valid) {
            return Ok(self.alias.clone());
        }
        Err(ControlError::field(
            "alias",
            "must have 1 to 100 letters, digits, dashes, dots and underscores, beginning with a letter or digit",
        ))
    }

    pub(super) fn configuration(&self) -> Result<Option<Vec<u8>>, ControlError> {
        let Some(Configuration { configuration_blob }) = &self.scrape_configuration else { return Ok(None) };
        let refuse = |why: String| ControlError::field("scrapeConfiguration", &why);
        let bytes = STANDARD.decode(configuration_blob).map_err(|_| refuse("configurationBlob is not base64".to_owned()))?;
        if bytes.len() > CONFIGURATION_BYTES_MAX {
            return Err(refuse(format!("the limit is {CONFIGURATION_BYTES_MAX} bytes, but this one has {}", bytes.len())));
        }
        Ok(Some(bytes))
    }

    /// Returns the ID of the workspace.
    pub(super) fn destination(&self, home: &Home) -> Result<Option<&str>, ControlError> {
        let Some(destination) = &self.destination else { return Ok(None) };
        if destination.cloud_watch_configuration.is_some() {
            return Err(ControlError::field("destination", "cloudWatchConfiguration is not supported"));
        }
        match destination.workspace() {
            Some((arn, id)) if home.workspace(id).to_string() == arn => Ok(Some(id)),
            _ => Err(ControlError::field("destination", &format!("ampConfiguration.workspaceArn must be {}", home.workspace("ID")))),
        }
    }

    pub(super) fn source(&self) -> Result<Option<ScraperSource>, ControlError> {
        let refuse = |why: &str| Err(ControlError::field("source", why));
        let is_cluster = |text: &String| {
            text.parse::<Arn>().is_ok_and(|arn| arn.service == "eks" && arn.resource.strip_prefix("cluster/").is_some_and(is_id))
        };
        let (network, cluster_arn) = match &self.source {
            None => return Ok(None),
            Some(Source { eks_configuration: Some(eks), vpc_configuration: None }) => match eks.cluster_arn.clone().filter(is_cluster) {
                None => return refuse("clusterArn must be arn:aws:eks:REGION:ACCOUNT:cluster/SOURCE"),
                arn => (eks, arn),
            },
            Some(Source { eks_configuration: None, vpc_configuration: Some(vpc) }) => (vpc, None),
            Some(_) => return refuse("exactly one of eksConfiguration and vpcConfiguration"),
        };
        let (subnet_ids, security_group_ids) = (network.subnet_ids.clone(), network.security_group_ids.clone().unwrap_or_default());
        let are_ids = |ids: &[String]| ids.len() <= IDS_MAX && ids.iter().all(|id| is_id(id));
        if subnet_ids.is_empty() || !are_ids(&subnet_ids) || !are_ids(&security_group_ids) {
            return refuse("1 to 5 subnetIds and at most 5 securityGroupIds, each of 1 to 255 printable characters");
        }
        Ok(Some(ScraperSource { cluster_arn, subnet_ids, security_group_ids }))
    }
}

fn is_id(text: &str) -> bool {
    (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const WORKSPACE: &str = "arn:aws:aps:local:000000000000:workspace/w";

    fn refused_field(body: &Value) -> Option<&'static str> {
        let body: Body = serde_json::from_value(body.clone()).unwrap();
        let checked = body.check_supported().and(body.alias()).and(body.configuration()).and(body.source());
        match checked.and(body.destination(&Home::default())) {
            Err(ControlError::Validation { field, .. }) => field,
            _ => None,
        }
    }

    #[test]
    fn members_that_are_invalid_or_not_supported_are_refused_by_name() {
        let eks = |arn: &str| json!({"eksConfiguration": {"clusterArn": arn, "subnetIds": ["subnet-1"]}});
        let amp = |arn: &str| json!({"ampConfiguration": {"workspaceArn": arn}});
        let blob = |bytes: usize| json!({"configurationBlob": STANDARD.encode(vec![b'#'; bytes])});
        for (field, good, bad) in [
            ("alias", json!("a-1.b_c"), json!("-a")),
            ("scrapeConfiguration", blob(CONFIGURATION_BYTES_MAX), blob(CONFIGURATION_BYTES_MAX + 1)),
            ("scrapeConfiguration", blob(1), json!({"configurationBlob": "global:"})),
            ("source", eks("arn:aws:eks:r:000000000000:cluster/prod"), eks("prod")),
            ("source", json!({"vpcConfiguration": {"subnetIds": ["lab"]}}), json!({"vpcConfiguration": {"subnetIds": []}})),
            ("source", Value::Null, json!({})),
            ("destination", amp(WORKSPACE), amp(&WORKSPACE.replace("local", "elsewhere"))),
            ("destination", Value::Null, json!({"cloudWatchConfiguration": {"datasetArn": "d"}})),
            ("roleConfiguration", json!({}), json!({"sourceRoleArn": "r"})),
            ("exporters", json!([]), json!([{"kafkaConfiguration": {}}])),
        ] {
            assert_eq!([good, bad].map(|value| refused_field(&json!({field: value}))), [None, Some(field)]);
        }
    }

    #[test]
    fn policies_see_the_destination_in_every_form_that_the_handler_takes() {
        for destination in [json!({"ampConfiguration": {"workspaceArn": WORKSPACE}}), json!([[WORKSPACE], null])] {
            let body = json!({"destination": destination, "source": {"vpcConfiguration": {"subnetIds": ["lab", "other"]}}});
            assert_eq!(named(body.to_string().as_bytes()), (Some("w".to_owned()), Some("lab".to_owned())));
        }
    }
}
