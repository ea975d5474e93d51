//! Amazon SNS: the action `Publish`.

mod repair;

use super::client::parse_http;
use super::error::{ConfigError, Fault, Findings, RenderError};
use super::limit::Limit;
use super::render::{Expander, sha256_hex};
use super::section::Section;
use super::{Content, Global, HttpMessage, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use repair::Repairs;
use std::collections::BTreeMap;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str =
    "send_resolved http_config api_url sigv4 topic_arn phone_number target_arn subject message attributes use_aws_http_client";
const SIGV4_KEYS: &str = "region access_key secret_key profile role_arn external_id use_fips_sts_endpoint service_name";
/// Each setting that names a destination, and its request parameter.
const DESTINATIONS: [(&str, &str); 3] = [("topic_arn", "TopicArn"), ("phone_number", "PhoneNumber"), ("target_arn", "TargetArn")];

/// How a request to SNS is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsSigning {
    /// With credentials from the workspace's configuration.
    Workspace(AwsCredentials),
    /// With the node's credentials, if the operator allows it. The URL of the request and the client's settings must not be used.
    Node {
        /// The topic that the request publishes to.
        topic_arn: String,
    },
}

/// The AWS credentials in a workspace's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AwsCredentials {
    /// The region for which requests are signed.
    pub region: String,
    /// The access key ID.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: Secret,
    /// The role that the key assumes before it publishes.
    pub role: Option<AwsRole>,
}

/// An IAM role.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AwsRole {
    /// Its ARN.
    pub arn: String,
    /// The external ID that its trust policy requires; empty if there is none.
    pub external_id: String,
    /// The endpoint of STS.
    pub sts_url: String,
}

#[derive(Debug)]
pub(super) struct Sns {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    has_api_url: bool,
    pub(super) credentials: AwsCredentials,
    /// The key, the request parameter and the template.
    destination: (&'static str, &'static str, String),
    subject: String,
    message: String,
    attributes: BTreeMap<String, String>,
}

impl Sns {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "sns_configs", &[KEYS], findings)?;
        let given: Vec<_> = DESTINATIONS.into_iter().filter(|(key, _)| section.is_set(key)).collect();
        let rule = "must provide either a Target ARN, Topic ARN, or Phone Number for SNS config";
        // Alertmanager accepts all three together, which SNS rejects.
        section.ensure(given.len() % 2 == 1, "topic_arn", rule)?;
        if given.len() > 1 {
            section.refuse("phone_number", "only one of topic_arn, phone_number and target_arn can be set", findings);
        }
        let (key, parameter) = given[0];
        section.optional_bool("use_aws_http_client")?;
        let sigv4 = section.child("sigv4", &[SIGV4_KEYS], findings)?;
        let destination = section.text(key)?;
        let credentials = sigv4.map(|sigv4| credentials(&sigv4, &destination, findings)).transpose()?.unwrap_or_default();
        let sns = Self {
            http: parse_http(&section, &global.http, findings)?,
            url: section.inherited("api_url", &endpoint("sns", &credentials.region))?.into(),
            has_api_url: section.is_set("api_url"),
            credentials,
            destination: (key, parameter, destination),
            subject: section.template("subject", "sns.default.subject")?,
            message: section.template("message", "sns.default.message")?,
            attributes: section.text_map("attributes")?,
        };
        if let Err(error) = sns.check() {
            findings.faults.push(Fault { line: section.line_of("sigv4"), destination: "SNS", error });
        }
        Ok(sns)
    }

    fn check(&self) -> Result<(), RenderError> {
        if !self.credentials.access_key.is_empty() {
            return if self.credentials.region.is_empty() { Err(RenderError::AwsRegion) } else { Ok(()) };
        }
        let key = self.destination.0;
        let settings = [(key != "topic_arn", key), (self.has_api_url, "api_url"), (self.credentials.role.is_some(), "sigv4.role_arn")];
        settings.into_iter().find(|(is_set, _)| *is_set).map_or(Ok(()), |(_, setting)| Err(RenderError::AwsAccessKey { setting }))
    }

    pub(super) fn node_topic(&self) -> Option<&str> {
        (self.credentials.access_key.is_empty() && self.check().is_ok()).then_some(&self.destination.2)
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        self.check()?;
        let (key, parameter, template) = &self.destination;
        let destination = expander.address(key, template)?;
        let mut attributes = BTreeMap::new();
        for (name, value) in &self.attributes {
            attributes.insert(expander.text("attributes", name)?, expander.text("attributes", value)?);
        }
        let (mut repairs, is_sms) = (Repairs::default(), *key == "phone_number");
        // Options such as the price and the sender of an SMS are for the owner of the AWS account to set.
        repairs.add_attributes(attributes, self.node_topic().is_none()).into_iter().for_each(|warning| expander.warn(warning));
        let message = expander.body("message", &self.message, Limit::bytes(repairs.message_bytes_max(is_sms)))?;
        let message = repairs.message(message, is_sms);
        let mut form = vec![("Action", "Publish".to_owned()), ("Version", "2010-03-31".to_owned()), ("Message", message)];
        form.extend(repairs.subject(&expander.text("subject", &self.subject)?).map(|subject| ("Subject", subject)));
        if *key == "topic_arn" && destination.ends_with(".fifo") {
            // SNS drops a message whose ID it has seen within five minutes. The group alone would hide a quick resolution.
            let deduplication_id = sha256_hex(&format!("{}{}", expander.group_hash(), expander.notification().id));
            form.extend([("MessageGroupId", expander.group_hash()), ("MessageDeduplicationId", deduplication_id)]);
        }
        let signing = match self.node_topic() {
            Some(_) => AwsSigning::Node { topic_arn: destination.clone() },
            None => AwsSigning::Workspace(self.credentials.clone()),
        };
        form.push((parameter, destination));
        let (attributes, mut entries) = (repairs.into_attributes(), Vec::new());
        for (index, (name, (data_type, value))) in attributes.iter().enumerate() {
            let members = [("Name", name.as_str()), ("Value.DataType", *data_type), ("Value.StringValue", value.as_str())];
            entries.extend(members.map(|(member, text)| (format!("MessageAttributes.entry.{}.{member}", index + 1), text)));
        }
        let fields =
            form.iter().map(|(name, text)| (*name, text.as_str())).chain(entries.iter().map(|(name, text)| (name.as_str(), *text)));
        let url = expander.secret("api_url", &self.url)?;
        let (client, requests, aws) = (Arc::clone(&self.http), vec![Request::form(url, fields)], Some(Box::new(signing)));
        Ok(Content::Http(HttpMessage { client, requests, protocol: Protocol::Aws, service: Some(Service::Sns), aws }))
    }
}

/// The region defaults to that of the ARN in `destination`.
fn credentials(section: &Section<'_>, destination: &str, findings: &mut Findings) -> Result<AwsCredentials, ConfigError> {
    let rule = "must provide a AWS SigV4 Access key and Secret Key if credentials are specified in the SigV4 config";
    section.ensure(section.is_set("access_key") == section.is_set("secret_key"), "access_key", rule)?;
    section.ensure(
        section.is_set("role_arn") || !section.is_set("external_id"),
        "external_id",
        "external_id can only be used with role_arn",
    )?;
    if section.is_set("profile") {
        section.refuse(
            "profile",
            "a workspace cannot choose among the AWS credentials of the server; set access_key and secret_key",
            findings,
        );
    }
    let is_region = |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let region = section.inherited("region", destination.split(':').nth(3).filter(is_region).unwrap_or_default())?;
    if !is_region(&region.as_str()) {
        section.refuse("region", "a region consists of letters, digits and hyphens", findings);
    }
    let sts = if section.bool_or("use_fips_sts_endpoint", false)? { "sts-fips" } else { "sts" };
    let role = AwsRole { arn: section.text("role_arn")?, external_id: section.text("external_id")?, sts_url: endpoint(sts, &region) };
    Ok(AwsCredentials {
        region,
        access_key: section.text("access_key")?,
        secret_key: section.secret("secret_key")?,
        role: Some(role).filter(|role| !role.arn.is_empty()),
    })
}

fn endpoint(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.amazonaws.com{}/", if region.starts_with("cn-") { ".cn" } else { "" })
}
