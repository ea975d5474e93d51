//! The stored form of a configuration, which AMP and Mimir share: a YAML document with `template_files` and `alertmanager_config`.

use super::config::{Config, ConfigError};
use crate::receivers::{DEFAULTS, Fault, Findings, Refusal, Refused, RenderError};
use crate::template::{ParseError, TemplateSet};
use std::sync::Arc;
use yaml::print;

/// Size of a definition.
pub const BYTES_MAX: usize = 1 << 20;

/// Why a definition is invalid. A line in the configuration or in a template counts from the start of that text.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DefinitionError {
    /// It exceeds [`BYTES_MAX`].
    #[error("the definition has {bytes} bytes, which exceeds the limit of {BYTES_MAX}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The outer document is not YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    /// Its author may not have notifications sent to one of its addresses.
    #[error("{reason}")]
    Denied {
        /// The receiver, and what the egress policy says.
        reason: String,
    },
    /// It is a plain `alertmanager.yml`.
    #[error("this is a plain alertmanager.yml; indent it under `alertmanager_config: |`, or load it with `flotilla ctl alertmanager load`")]
    NotWrapped,
    /// `alertmanager_config` is missing, empty or not text.
    #[error("line {line}: alertmanager_config must hold the text of alertmanager.yml; write `alertmanager_config: |` and indent the file")]
    NoConfig {
        /// The line in the outer document.
        line: u64,
    },
    /// `template_files` has the wrong type.
    #[error("line {line}: template_files must map file names to text")]
    TemplateFiles {
        /// The line in the outer document.
        line: u64,
    },
    /// Alertmanager would reject the configuration.
    #[error("alertmanager_config: {0}")]
    Config(#[from] ConfigError),
    /// Alertmanager would accept the configuration, but Flotilla does not support a part of it.
    #[error("alertmanager_config: {0}")]
    Unsupported(#[from] Refusal),
    /// Alertmanager would accept the configuration, but a mail address in it cannot work.
    #[error("alertmanager_config: {0}")]
    Address(Fault),
    /// A template file does not parse.
    #[error("template_files: {name}: {error}")]
    Template {
        /// The name of the file.
        name: String,
        /// The fault.
        error: ParseError,
    },
}

/// A valid definition.
#[derive(Debug)]
pub struct Definition {
    /// The configuration.
    pub config: Arc<Config>,
    /// The default templates and those of all template files.
    pub templates: TemplateSet,
    /// What is accepted but probably not intended.
    pub warnings: Vec<String>,
    /// The integrations that cannot deliver anything.
    pub faults: Vec<Fault>,
    /// Each `proxy_url`. Only a server can tell whether it names its proxy, and checks that before it stores the definition.
    pub proxies: Vec<Refusal>,
    refusals_if_new: Vec<Refusal>,
}

impl Definition {
    /// Parses a definition that is about to be stored. It must also have no constant mail address that cannot work, and no private
    /// key as a CA.
    ///
    /// # Errors
    /// See [`DefinitionError`].
    pub fn parse_new(bytes: &[u8]) -> Result<Self, DefinitionError> {
        let definition = Self::parse(bytes)?;
        if let Some(refusal) = definition.refusals_if_new.first() {
            return Err(refusal.clone().into());
        }
        match definition.faults.iter().find(|fault| matches!(fault.error, RenderError::Address { .. })) {
            Some(fault) => Err(DefinitionError::Address(fault.clone())),
            None => Ok(definition),
        }
    }

    /// Parses and validates a stored definition. A bad mail address is only a fault, so that the other receivers keep working.
    ///
    /// # Errors
    /// See [`DefinitionError`].
    pub fn parse(bytes: &[u8]) -> Result<Self, DefinitionError> {
        if bytes.len() > BYTES_MAX {
            return Err(DefinitionError::TooLarge { bytes: bytes.len() });
        }
        let document = yaml::parse(bytes, yaml::Dialect::Standard)?;
        let root = &document.root;
        let text = match root.get("alertmanager_config") {
            None if root.get("route").is_some() || root.get("receivers").is_some() => return Err(DefinitionError::NotWrapped),
            None => return Err(DefinitionError::NoConfig { line: root.line.max(1) }),
            Some(node) => node.as_text().filter(|text| !text.trim().is_empty()).ok_or(DefinitionError::NoConfig { line: node.line })?,
        };
        let mut findings = Findings::default();
        let config = Config::parse(text.as_bytes(), &mut findings)?;
        let Findings { refusals, refusals_if_new, mut warnings, faults } = findings;
        let (proxies, refusals): (Vec<_>, Vec<_>) =
            refusals.into_iter().partition(|refusal| matches!(refusal.setting, Refused::Proxy { .. }));
        if let Some(refusal) = refusals.into_iter().next() {
            return Err(refusal.into());
        }
        let files = match root.get("template_files") {
            Some(node) => node.as_mapping().ok_or(DefinitionError::TemplateFiles { line: node.line })?,
            None => &[],
        };
        if files.is_empty() && !config.template_patterns.is_empty() {
            warnings.push("the configuration lists templates, but the definition has no template files".to_owned());
        }
        let unknown =
            root.as_mapping().into_iter().flatten().filter(|entry| !["template_files", "alertmanager_config"].contains(&&*entry.key));
        warnings.extend(unknown.map(|entry| format!("line {}: the key {:?} is ignored", entry.line, entry.key)));
        warnings.extend(document.warning());
        Ok(Self { config: Arc::new(config), templates: templates(files)?, warnings, faults, proxies, refusals_if_new })
    }

    /// Returns the definition of a workspace that has no valid one. Its only receiver has no integration.
    #[must_use]
    pub fn fallback() -> Self {
        Self {
            config: Arc::new(Config::fallback()),
            // The receivers of additions need the defaults.
            templates: DEFAULTS.clone(),
            warnings: Vec::new(),
            faults: Vec::new(),
            proxies: Vec::new(),
            refusals_if_new: Vec::new(),
        }
    }
}

fn templates(files: &[yaml::Entry]) -> Result<TemplateSet, DefinitionError> {
    let mut set = DEFAULTS.clone();
    let mut bytes = 0;
    for file in files {
        let text = file.value.as_text().ok_or(DefinitionError::TemplateFiles { line: file.line })?;
        // Aliases can repeat a file many times.
        bytes += text.len();
        if bytes > BYTES_MAX {
            return Err(DefinitionError::TooLarge { bytes });
        }
        set.add(&file.key, text).map_err(|error| DefinitionError::Template { name: file.key.to_string(), error })?;
    }
    Ok(set)
}

/// Returns a stored definition without its secrets and comments. Of an invalid one it returns only a comment, because its secrets cannot
/// be found.
#[must_use]
pub fn redact(bytes: &[u8]) -> String {
    let (Ok(definition), Ok(document)) = (Definition::parse(bytes), yaml::parse(bytes, yaml::Dialect::Standard)) else {
        return "# The stored definition is invalid, so its secrets cannot be hidden.\n".to_owned();
    };
    let files = document.root.get("template_files").and_then(yaml::Node::as_mapping).unwrap_or_default();
    let files: Vec<_> = files.iter().map(|file| (file.key.to_string(), file.value.as_text().unwrap_or_default().to_owned())).collect();
    wrap(&definition.config.redacted, &files)
}

/// Wraps the text of an `alertmanager.yml` and its template files, given as names and texts, into a definition.
#[must_use]
pub fn wrap(config: &str, template_files: &[(String, String)]) -> String {
    let mut definition = format!("template_files:{}\n", if template_files.is_empty() { " {}" } else { "" });
    for (name, text) in template_files {
        definition += &format!("  {}: {}", print::text(name), print::literal(text, 2));
    }
    definition + "alertmanager_config: " + &print::literal(config, 0)
}
