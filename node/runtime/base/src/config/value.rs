//! From the text of a value to its type.

use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::SecretText;
use auth::sts::PublicKeys;
use model::limits::SHARDS_PER_WORKSPACE_MAX;
use model::regex::{Regex, RegexError};
use model::time::{TimeError, parse_duration};

/// Why a text is no value of its type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    /// Not a Prometheus duration.
    #[error("{0}: expected for example 1h30m, with units y, w, d, h, m, s, ms")]
    Duration(TimeError),
    /// Not the location of a store. The text is not shown because it may contain credentials.
    #[error(
        "expected file:///absolute/folder or s3://bucket/prefix (or gs://, az://), with only letters, digits and -_.= in the bucket and prefix"
    )]
    BackupUrl,
    /// Not a storage account of Azure. The text is not shown because it may be a connection string.
    #[error("expected the name of a storage account: at most 24 lower-case letters and digits")]
    AzureAccount,
    /// Not an item of `web.allowed_hosts`.
    #[error("{text:?} is not * or a host name without a scheme, a port or a wildcard")]
    HostName {
        /// The text.
        text: String,
    },
    /// Not a value of `auth.sso_client_auth`.
    #[error("{text:?} is not auto, client_secret_basic or client_secret_post")]
    ClientAuthMethod {
        /// The text.
        text: String,
    },
    /// Not an item of `sns.allow`.
    #[error("{text:?} is not WORKSPACE=arn:aws:sns:REGION:ACCOUNT:NAME, where WORKSPACE is an ID or *, and only NAME may end in *")]
    TopicGrant {
        /// The text.
        text: String,
    },
    /// A duration of zero where that has no meaning.
    #[error("must be longer than 0")]
    ZeroDuration,
    /// A duration that is too short to be meant.
    #[error("{text:?} is too short: at least {min} or 0")]
    TooShort {
        /// The text.
        text: String,
        /// Shortest duration.
        min: &'static str,
    },
    /// Not a number of bytes.
    #[error("{text:?} is not a size: expected bytes, or a number with KiB, MiB, GiB, TiB, KB, MB, GB or TB")]
    Bytes {
        /// The text.
        text: String,
    },
    /// Fewer bytes than the setting can work with.
    #[error("{text:?} is too small: at least {min}")]
    TooSmall {
        /// The text.
        text: String,
        /// Smallest size.
        min: &'static str,
    },
    /// A length of 0 or above the limit.
    #[error("{text:?} is not between 1 and {bytes_max} bytes")]
    Length {
        /// The text.
        text: String,
        /// The limit.
        bytes_max: usize,
    },
    /// A transfer rate at which a single block would take seconds.
    #[error("{text:?} is less than 1MiB")]
    TransferRate {
        /// The text.
        text: String,
    },
    /// Too frequent or too rare heartbeats.
    #[error("{text:?} is not between 50ms and 5s")]
    Heartbeat {
        /// The text.
        text: String,
    },
    /// Not a number of shards that a workspace can have.
    #[error("{text:?} is not a whole number from 1 to {SHARDS_PER_WORKSPACE_MAX}")]
    Shards {
        /// The text.
        text: String,
    },
    /// Not a whole number above 0.
    #[error("{text:?} is not a whole number above 0")]
    Count {
        /// The text.
        text: String,
    },
    /// Not a whole number up to the largest.
    #[error("{text:?} is not a whole number from 0 to {max}")]
    Number {
        /// The text.
        text: String,
        /// The largest.
        max: u64,
    },
    /// Not where a web server is.
    #[error("{text:?} is not an http:// or https:// URL without a query")]
    Url {
        /// The text.
        text: String,
    },
    /// Not a URL. The text is not shown because it may contain a token.
    #[error("the value is not an http:// or https:// URL")]
    SecretUrl,
    /// Not the URL of a proxy. The text is not shown because it may contain a password.
    #[error("the value is not a URL of the form http://[USER:PASSWORD@]HOST:PORT; percent-encode special characters in the password")]
    ProxyUrl,
    /// Not a pattern for hosts.
    #[error("{text:?} is not a host name, *.DOMAIN or *")]
    HostPattern {
        /// The text.
        text: String,
    },
    /// Not an IP network.
    #[error("{text:?} is not an IP address or a network such as 10.0.0.0/8")]
    Network {
        /// The text.
        text: String,
    },
    /// Not an access key.
    #[error("{text:?} is not an access key: 3 to 128 letters, digits and -_.")]
    AccessKey {
        /// The text.
        text: String,
    },
    /// A secret that could be guessed.
    #[error("a secret has at least 8 characters")]
    ShortSecret,
    /// A file with a secret cannot be read.
    #[error("{path:?} cannot be read: {reason}")]
    SecretFile {
        /// Its path.
        path: String,
        /// What the system said.
        reason: String,
    },
    /// Not a region.
    #[error("{text:?} is not a region: lower-case letters, digits and hyphens")]
    Region {
        /// The text.
        text: String,
    },
    /// Not a cluster's name.
    #[error("{text:?} is not a cluster name: 1 to 128 lower-case letters, digits and .-_")]
    ClusterName {
        /// The text.
        text: String,
    },
    /// Not an account.
    #[error("{text:?} is not an account ID: twelve digits")]
    Account {
        /// The text.
        text: String,
    },
    /// Neither true nor false.
    #[error("{text:?} is neither true nor false")]
    Bool {
        /// The text.
        text: String,
    },
    /// None of the words that the setting knows.
    #[error("{text:?} is not one of {expected}")]
    Word {
        /// The text.
        text: String,
        /// The words.
        expected: &'static str,
    },
    /// An empty name, a name over 128 bytes or one with white space, quotes or control characters.
    #[error("{text:?} is not a valid name: expected 1 to 128 characters without white space, quotes and control characters")]
    Name {
        /// The text.
        text: String,
    },
    /// Not an ARN or an ID.
    #[error("{text:?} contains white space or characters other than ASCII")]
    Identifier {
        /// The text.
        text: String,
    },
    /// Not the URL of an OTLP receiver. The text is not shown because it may contain credentials.
    #[error("expected an http or https URL without a user or a query; credentials belong in tracing.headers")]
    TracingEndpoint,
    /// Not HTTP headers. The text is not shown because it may contain credentials.
    #[error("expected comma-separated headers as NAME=VALUE")]
    Headers,
    /// Not a fraction.
    #[error("{text:?} is not a number from 0 to 1")]
    Ratio {
        /// The text.
        text: String,
    },
    /// An empty path.
    #[error("is empty")]
    Empty,
    /// Not a feature.
    #[error(transparent)]
    Feature(super::FeatureError),
    /// Not a regular expression.
    #[error("{text:?}: {error}")]
    Regex {
        /// The text.
        text: String,
        /// What is wrong with it.
        error: RegexError,
    },
}

/// Reads a duration that may be 0.
pub(super) fn duration(text: &str) -> Result<Duration, ValueError> {
    // A read duration is never negative.
    parse_duration(text).map(|ms| Duration::from_millis(ms.unsigned_abs())).map_err(ValueError::Duration)
}

/// Reads a duration above 0.
pub(super) fn positive_duration(text: &str) -> Result<Duration, ValueError> {
    duration(text).and_then(|length| if length.is_zero() { Err(ValueError::ZeroDuration) } else { Ok(length) })
}

/// Reads an interval: 0 turns off, else at least one second.
pub(super) fn interval(text: &str) -> Result<Option<Duration>, ValueError> {
    match duration(text)? {
        Duration::ZERO => Ok(None),
        length if length < Duration::from_secs(1) => Err(ValueError::TooShort { text: text.to_owned(), min: "1s" }),
        length => Ok(Some(length)),
    }
}

/// Reads a size: a plain number of bytes, or a number with a unit, such as `512MiB` or `1.5GB`.
pub(super) fn bytes(text: &str) -> Result<u64, ValueError> {
    let bad = || ValueError::Bytes { text: text.to_owned() };
    if let Some(size) = whole_number(text) {
        return Ok(size);
    }
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let factor: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return Err(bad()),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: u64 = whole.parse().map_err(|_| bad())?;
    let whole = whole.checked_mul(factor).ok_or_else(bad)?;
    whole.checked_add(fraction_of(fraction, factor).ok_or_else(bad)?).ok_or_else(bad)
}

/// `0.digits` of `factor`, rounded down.
fn fraction_of(digits: &str, factor: u64) -> Option<u64> {
    if digits.is_empty() {
        return Some(0);
    }
    let scale = 10u128.checked_pow(u32::try_from(digits.len()).ok()?)?;
    let share = digits.parse::<u64>().ok().map(u128::from)?.checked_mul(u128::from(factor))? / scale;
    u64::try_from(share).ok()
}

/// Reads the share of memory that storage may take: at least 64 MiB, with which a node still starts.
pub(super) fn memory(text: &str) -> Result<u64, ValueError> {
    match bytes(text)? {
        size if size < MEMORY_BYTES_MIN => Err(ValueError::TooSmall { text: text.to_owned(), min: "64MiB" }),
        size => Ok(size),
    }
}

/// Reads the memory budget of queries: at least 4 MiB, which holds a few frames of a shard's answer.
pub(super) fn query_memory(text: &str) -> Result<u64, ValueError> {
    match bytes(text)? {
        size if size < 4 << 20 => Err(ValueError::TooSmall { text: text.to_owned(), min: "4MiB" }),
        size => Ok(size),
    }
}

/// Reads a length from 1 to `bytes_max` bytes.
pub(super) fn length(text: &str, bytes_max: usize) -> Result<usize, ValueError> {
    let length = usize::try_from(bytes(text)?).ok().filter(|length| (1..=bytes_max).contains(length));
    length.ok_or_else(|| ValueError::Length { text: text.to_owned(), bytes_max })
}

/// Least memory that storage can work with.
pub(super) const MEMORY_BYTES_MIN: u64 = 64 << 20;

/// Reads the bytes per second of a snapshot transfer.
pub(super) fn transfer_rate(text: &str) -> Result<u64, ValueError> {
    Some(bytes(text)?).filter(|rate| *rate >= 1 << 20).ok_or_else(|| ValueError::TransferRate { text: text.to_owned() })
}

/// Reads the interval of heartbeats.
pub(super) fn heartbeat(text: &str) -> Result<Duration, ValueError> {
    let bounds = Duration::from_millis(50)..=Duration::from_secs(5);
    Some(positive_duration(text)?)
        .filter(|interval| bounds.contains(interval))
        .ok_or_else(|| ValueError::Heartbeat { text: text.to_owned() })
}

/// Reads decimal digits, also with leading zeros, or another YAML spelling of a whole number, such as `1e6` or `1_000`.
fn whole_number<T: TryFrom<u64>>(text: &str) -> Option<T> {
    text.parse().ok().or_else(|| yaml::whole_number(text))?.try_into().ok()
}

/// Reads a whole number.
pub(super) fn number(text: &str) -> Result<u64, ValueError> {
    whole_number(text).ok_or_else(|| ValueError::Number { text: text.to_owned(), max: u64::MAX })
}

/// Reads a whole number above 0.
pub(super) fn count(text: &str) -> Result<usize, ValueError> {
    whole_number(text).filter(|&n: &usize| n > 0).ok_or_else(|| ValueError::Count { text: text.to_owned() })
}

/// Reads the number of shards of a workspace.
pub(super) fn shards(text: &str) -> Result<u32, ValueError> {
    let bad = || ValueError::Shards { text: text.to_owned() };
    whole_number(text).filter(|n| (1..=SHARDS_PER_WORKSPACE_MAX).contains(n)).ok_or_else(bad)
}

/// Most exemplars that a shard can be told to keep: they lie in memory.
const EXEMPLARS_MAX: u32 = 1_000_000;

/// Reads how many exemplars are kept.
pub(super) fn exemplars(text: &str) -> Result<u32, ValueError> {
    let bad = || ValueError::Number { text: text.to_owned(), max: u64::from(EXEMPLARS_MAX) };
    whole_number(text).filter(|n| *n <= EXEMPLARS_MAX).ok_or_else(bad)
}

/// Reads `true` or `false`, also as `yes` or `no` and `on` or `off`.
pub(super) fn boolean(text: &str) -> Result<bool, ValueError> {
    yaml::boolean(text).ok_or_else(|| ValueError::Bool { text: text.to_owned() })
}

/// Reads `on` or `off`, also as `true` or `false`; empty leaves it undecided.
pub(super) fn decided(text: &str) -> Result<Option<bool>, ValueError> {
    if text.is_empty() { Ok(None) } else { boolean(text).map(Some) }
}

/// Reads a name that stands in metrics, logs and file names of others.
pub(super) fn name(text: &str) -> Result<String, ValueError> {
    let fits = (1..=128).contains(&text.len()) && !text.chars().any(|c| c.is_whitespace() || c.is_control() || c == '"');
    if fits { Ok(text.to_owned()) } else { Err(ValueError::Name { text: text.to_owned() }) }
}

/// Reads a cluster's name, as it stands in certificates.
///
/// # Errors
/// [`ValueError::ClusterName`].
pub fn cluster_name(text: &str) -> Result<String, ValueError> {
    let is_plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b".-_".contains(&b);
    let fits = (1..=128).contains(&text.len()) && text.bytes().all(is_plain);
    if fits { Ok(text.to_owned()) } else { Err(ValueError::ClusterName { text: text.to_owned() }) }
}

/// Reads an access key that may be missing.
pub(super) fn optional_access_key(text: &str) -> Result<Option<String>, ValueError> {
    let fits = (3..=128).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(&b));
    match text {
        "" => Ok(None),
        _ if fits => Ok(Some(text.to_owned())),
        _ => Err(ValueError::AccessKey { text: text.to_owned() }),
    }
}

/// Reads an access key from the file that the text names.
pub(super) fn access_key_file(path: &str) -> Result<Option<String>, ValueError> {
    if path.is_empty() { Ok(None) } else { optional_access_key(read_file(path)?.trim()) }
}

fn read_file(path: &str) -> Result<String, ValueError> {
    read_text(path.as_ref()).map_err(|e| ValueError::SecretFile { path: path.to_owned(), reason: e.to_string() })
}

/// Reads a text file that an operator wrote, without its byte order mark.
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read_text(path: &Path) -> io::Result<String> {
    yaml::decode(&std::fs::read(path)?).map(String::from).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads a secret that may be missing.
pub(super) fn optional_secret(text: &str) -> Result<Option<SecretText>, ValueError> {
    match text.len() {
        0 => Ok(None),
        SECRET_CHARS_MIN.. => Ok(Some(SecretText::new(text.to_owned()))),
        _ => Err(ValueError::ShortSecret),
    }
}

/// Fewer characters could be guessed.
const SECRET_CHARS_MIN: usize = 8;

/// Reads a secret from the file that the text names.
pub(super) fn secret_file(path: &str) -> Result<Option<SecretText>, ValueError> {
    if path.is_empty() { Ok(None) } else { optional_secret(read_file(path)?.trim()) }
}

/// As [`secret_file`], but the file must not be empty.
pub(super) fn token_file(path: &str) -> Result<Option<SecretText>, ValueError> {
    if path.is_empty() { Ok(None) } else { secret_file(path)?.ok_or(ValueError::ShortSecret).map(Some) }
}

/// Reads an issuer's public keys.
pub(super) fn key_set(path: &Path) -> Result<PublicKeys, ValueError> {
    let path = path.display().to_string();
    PublicKeys::parse(&read_file(&path)?).map_err(|e| ValueError::SecretFile { path, reason: e.to_string() })
}

/// Reads where users reach a cluster.
pub(super) fn optional_url(text: &str) -> Result<Option<String>, ValueError> {
    let text = text.trim_end_matches('/');
    if text.is_empty() {
        return Ok(None);
    }
    let url = text.parse::<axum::http::Uri>().ok().filter(|url| url.host().is_some() && url.query().is_none());
    match url.as_ref().and_then(axum::http::Uri::scheme_str) {
        Some("http" | "https") => Ok(Some(text.to_owned())),
        _ => Err(ValueError::Url { text: text.to_owned() }),
    }
}

/// Reads a list of host names, in which `*` stands for any.
pub(super) fn host_names(text: &str) -> Result<Vec<String>, ValueError> {
    let name = |text: &str| {
        let is_valid = text == "*" || super::address::is_host_name(text);
        if is_valid { Ok(text.trim_end_matches('.').to_owned()) } else { Err(ValueError::HostName { text: text.to_owned() }) }
    };
    items(text).map(name).collect()
}

/// Reads a region.
pub(super) fn region(text: &str) -> Result<String, ValueError> {
    let fits = (1..=64).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if fits { Ok(text.to_owned()) } else { Err(ValueError::Region { text: text.to_owned() }) }
}

/// Reads an account.
pub(super) fn account_id(text: &str) -> Result<String, ValueError> {
    let fits = text.len() == 12 && text.bytes().all(|b| b.is_ascii_digit());
    if fits { Ok(text.to_owned()) } else { Err(ValueError::Account { text: text.to_owned() }) }
}

/// Reads a name that may be missing.
pub(super) fn optional_name(text: &str) -> Result<String, ValueError> {
    if text.is_empty() { Ok(String::new()) } else { name(text) }
}

/// Reads an identifier of another system, such as an ARN, that may be missing.
pub(super) fn optional_text(text: &str) -> Result<Option<String>, ValueError> {
    match text {
        "" => Ok(None),
        _ if text.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(Some(text.to_owned())),
        _ => Err(ValueError::Identifier { text: text.to_owned() }),
    }
}

/// Splits a comma-separated list.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Reads a path.
pub(super) fn path(text: &str) -> Result<std::path::PathBuf, ValueError> {
    if text.is_empty() { Err(ValueError::Empty) } else { Ok(text.into()) }
}

/// Reads a path that may be left out.
pub(super) fn optional_path(text: &str) -> Result<Option<std::path::PathBuf>, ValueError> {
    Ok((!text.is_empty()).then(|| text.into()))
}

/// Origins that browsers may call from.
#[derive(Debug, Clone)]
pub struct CorsOrigin {
    text: String,
    regex: Regex,
}

impl CorsOrigin {
    /// The keyword that opens the read API to all origins.
    pub const READ_ONLY: &str = "read-only";

    /// Reads a regular expression over whole origins.
    ///
    /// # Errors
    /// The text is no RE2 pattern.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let regex = Regex::anchored(text).map_err(|error| ValueError::Regex { text: text.to_owned(), error })?;
        Ok(CorsOrigin { text: text.to_owned(), regex })
    }

    /// Whether every origin is allowed by the pattern `.*`, which is answered with `*` in place of the origin.
    pub fn is_any(&self) -> bool {
        self.text == ".*"
    }

    /// Whether the value is the keyword `read-only`, which opens the read API to all origins. As a pattern it matches no origin.
    pub fn is_read_only(&self) -> bool {
        self.text == Self::READ_ONLY
    }

    /// Whether pages of this origin may call.
    pub fn allows(&self, origin: &str) -> bool {
        self.regex.is_match(origin)
    }
}

impl fmt::Display for CorsOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
