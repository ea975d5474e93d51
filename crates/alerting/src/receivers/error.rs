//! Why a receiver is rejected, and why a notification cannot be rendered. No message quotes a value that may be a secret.

use super::AddressError;
use http_config::{ReservedHeader, Secret};
use yaml::section;

/// A fault for which Alertmanager rejects a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct ConfigError {
    /// The line of the fault, from 1.
    pub line: u64,
    /// What is wrong.
    pub cause: Cause,
}

/// What is wrong with a receiver or the global section. Many messages are Alertmanager's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// A key is unknown, a value has the wrong type, or settings contradict each other.
    #[error(transparent)]
    Setting(#[from] section::Cause),
    /// An item in a list of integrations is empty.
    #[error("missing {kind} config")]
    EmptyIntegration {
        /// The kind of the integration.
        kind: &'static str,
    },
    /// The label `name` of a receiver differs from its name.
    #[error("receiver label \"name\" must match receiver name {name:?}, got {label:?}")]
    NameLabel {
        /// The name of the receiver.
        name: String,
        /// The value of the label.
        label: String,
    },
    /// A mail header is given twice, in different spellings.
    #[error("duplicate header {name:?} in email config")]
    DuplicateHeader {
        /// The canonical name of the header.
        name: String,
    },
    /// `custom_fields` of VictorOps names a field that has a fixed meaning.
    #[error("custom_fields cannot set the reserved field {name}")]
    ReservedField {
        /// The name of the field.
        name: &'static str,
    },
    /// The configuration has too many integrations. Alertmanager has no such limit.
    #[error("a configuration can have at most {max} integrations")]
    TooManyIntegrations {
        /// The limit.
        max: usize,
    },
    /// `http_headers` names a header that the client controls.
    #[error(transparent)]
    ReservedHeader(ReservedHeader),
}

impl Cause {
    pub(super) fn at(self, line: u64) -> ConfigError {
        ConfigError { line, cause: self }
    }
}

impl From<section::Error> for ConfigError {
    fn from(error: section::Error) -> Self {
        Cause::Setting(error.cause).at(error.line)
    }
}

/// The objections to a configuration that Alertmanager accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Settings that are not supported. A configuration that has one must not be used.
    pub refusals: Vec<Refusal>,
    /// Settings that only a configuration that is already stored may have.
    pub refusals_if_new: Vec<Refusal>,
    /// Problems that do not prevent the use of the configuration.
    pub warnings: Vec<String>,
    /// Integrations that cannot deliver anything. The others are not affected.
    pub faults: Vec<Fault>,
}

/// An integration whose every notification fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: notifications to {destination} will fail: {error}")]
pub struct Fault {
    /// The line of the setting, from 1.
    pub line: u64,
    /// What the integration sends to.
    pub destination: &'static str,
    /// The failure.
    pub error: RenderError,
}

impl Findings {
    pub(super) fn refuse(&mut self, line: u64, setting: Refused) {
        self.refusals.push(Refusal { line, setting });
    }
}

/// A setting that is not supported, and its line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {setting}")]
pub struct Refusal {
    /// The line of the setting, from 1.
    pub line: u64,
    /// The setting.
    pub setting: Refused,
}

/// A setting that is not supported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// A setting that reads a file or a secret store of the node.
    #[error("{key} is not supported: a workspace cannot read files or secrets of the server; put the value in the configuration{}",
            if key.ends_with("_ref") { "" } else { ", or use `flotilla ctl alertmanager load`, which reads the file on the client" })]
    File {
        /// The key.
        key: String,
    },
    /// A `proxy_url`. A server accepts it if it names the server's own proxy.
    #[error(
        "proxy_url is not supported: the egress policy cannot check the addresses that a proxy connects to; only the proxy in the server's --egress.proxy is accepted"
    )]
    Proxy {
        /// The value.
        url: Secret,
    },
    /// A kind of integration that is not implemented.
    #[error("{key} is not supported: use {}",
            if *key == "msteams_configs" { "msteamsv2_configs" } else { "webhook_configs with a payload" })]
    Integration {
        /// The key of the list.
        key: &'static str,
    },
    /// A certificate or key that is probably the path of a file.
    #[error("{key} is not in PEM format; for the path of a file, use {key}_file, which `flotilla ctl alertmanager load` reads")]
    NotPem {
        /// The key.
        key: &'static str,
    },
    /// A private key in a setting that is not treated as a secret.
    #[error("ca or ca_file holds a private key; give only the certificate of the server or of its CA")]
    KeyAsCa,
    /// Another setting.
    #[error("{key} is not supported: {reason}")]
    Setting {
        /// The key.
        key: String,
        /// Why, or what to use instead.
        reason: &'static str,
    },
    /// The placeholder of a redacted configuration.
    #[error("{key} has the placeholder <secret>, which the status API shows in place of the value")]
    Placeholder {
        /// The key.
        key: String,
    },
    /// A receiver has too many integrations.
    #[error("a receiver can have at most {max} integrations")]
    TooManyIntegrations {
        /// The limit.
        max: usize,
    },
}

/// Why a notification cannot be turned into a message. Repeating the attempt gives the same result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenderError {
    /// A template failed.
    #[error("cannot expand the template of {field}: {reason}")]
    Template {
        /// The setting.
        field: &'static str,
        /// The error of the template.
        reason: String,
    },
    /// A template ran for too long or produced too much.
    #[error("cannot expand the template of {field}: {reason}")]
    TemplateLimit {
        /// The setting.
        field: &'static str,
        /// The error of the template.
        reason: String,
    },
    /// The template of a secret setting failed. The template's error may quote the secret.
    #[error("cannot expand the template of {field}; details are hidden because the setting is a secret")]
    SecretTemplate {
        /// The setting.
        field: &'static str,
    },
    /// A required setting expands to nothing.
    #[error("{field} is empty after templating")]
    Empty {
        /// The setting.
        field: &'static str,
    },
    /// The sender or the recipients of a mail cannot be read.
    #[error("{field} is not a valid address list: {error}")]
    Address {
        /// The setting.
        field: &'static str,
        /// What is wrong with it.
        error: AddressError,
    },
    /// The expanded settings are too large.
    #[error("the message exceeds the limit of {} MiB", bytes_max >> 20)]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The settings need too many expansions.
    #[error("the integration has more than {max} templated values")]
    TooManyTemplates {
        /// The limit.
        max: usize,
    },
    /// An SNS integration cannot sign its requests.
    #[error("sigv4.region is not set, and the destination names no region")]
    AwsRegion,
    /// An SNS integration without an access key has a setting that the node's credentials are never used with.
    #[error("sigv4.access_key is not set, and the AWS credentials of the server cannot be used with {setting}")]
    AwsAccessKey {
        /// The setting.
        setting: &'static str,
    },
}

/// What a message lacks of what its configuration asks for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    /// A template failed.
    #[error("{field} has its default text, because its template failed: {reason}")]
    Template {
        /// The setting.
        field: &'static str,
        /// The error of the template.
        reason: String,
    },
    /// The template of a route's label failed.
    #[error("the route label {name:?} is not expanded: {reason}")]
    RouteLabel {
        /// The name of the label.
        name: String,
        /// The error of the template.
        reason: String,
    },
    /// SNS would have refused the message for this attribute.
    #[error("the attribute {name:?} was removed, because {cause}")]
    Attribute {
        /// The start of its name.
        name: String,
        /// What is wrong with it.
        cause: &'static str,
    },
}
