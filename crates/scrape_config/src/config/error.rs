//! Why a configuration is invalid. No message quotes a password, token or key.

use model::time::format_duration;
use relabel::RulesError;
use std::fmt;
use yaml::section;

/// Why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The line, from 1, or 0 if the fault has none.
    pub line: u64,
    /// What is wrong.
    pub cause: Cause,
}

/// What is wrong with a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The text is not YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::Cause),
    /// A key is unknown, a value has the wrong type, or settings contradict each other.
    #[error(transparent)]
    Setting(#[from] section::Cause),
    /// `http_headers` names a header that the client controls.
    #[error(transparent)]
    ReservedHeader(http_config::ReservedHeader),
    /// A value has the wrong format.
    #[error("invalid {what} {value:?}: expected {expected}")]
    Invalid {
        /// The key or the kind of the value.
        what: &'static str,
        /// The value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// An item of a list has no content.
    #[error("empty or null section in {list}")]
    Empty {
        /// The key of the list.
        list: &'static str,
    },
    /// A name occurs twice.
    #[error("found multiple {what} {name:?}")]
    Duplicate {
        /// What has the name.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// A list of relabel rules is invalid.
    #[error("{key}: {error}")]
    Relabel {
        /// The key of the list.
        key: &'static str,
        /// What is wrong with it.
        error: RulesError,
    },
    /// Tenants may not use a setting.
    #[error("{key} is not allowed: {reason}")]
    Refused {
        /// The key.
        key: String,
        /// Why, or what is allowed.
        reason: &'static str,
    },
    /// A tenant's interval is too short.
    #[error("{key} must be at least {}", format_duration(*ms_min))]
    TooFrequent {
        /// The key.
        key: String,
        /// The limit.
        ms_min: i64,
    },
    /// A tenant's configuration is too large.
    #[error("the configuration has more than {max} {what}")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

impl Cause {
    pub(crate) fn at(self, line: u64) -> ConfigError {
        ConfigError { line, cause: self }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => self.cause.fmt(f),
            line => write!(f, "line {line}: {}", self.cause),
        }
    }
}

impl std::error::Error for ConfigError {}

impl From<yaml::Error> for ConfigError {
    fn from(error: yaml::Error) -> Self {
        Cause::Yaml(error.cause).at(error.line)
    }
}

impl From<section::Error> for ConfigError {
    fn from(error: section::Error) -> Self {
        Cause::Setting(error.cause).at(error.line)
    }
}
