//! The validated section `alerting`. [`crate::target::alertmanagers`] turns what an entry discovers into URLs.

use crate::destination::AwsIdentity;
use crate::discovery::Discovery;
use crate::http::HttpClient;
use relabel::RelabelRule;

/// The section `alerting`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Alerting {
    /// `alert_relabel_configs`.
    pub alert_relabel: Vec<RelabelRule>,
    /// `alertmanagers`.
    pub entries: Vec<Entry>,
}

/// An entry of `alerting.alertmanagers`.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// `scheme`.
    pub scheme: String,
    /// Where alerts are posted, including `path_prefix`.
    pub path: String,
    /// `timeout`, more than 0.
    pub timeout_ms: i64,
    /// How alerts are posted.
    pub http: HttpClient,
    /// `sigv4`, if it has an effect.
    pub sigv4: Option<AwsIdentity>,
    /// Where the addresses come from.
    pub discovery: Vec<Discovery>,
    /// `relabel_configs`.
    pub relabel: Vec<RelabelRule>,
    /// `alert_relabel_configs`, which apply after those of the section.
    pub alert_relabel: Vec<RelabelRule>,
}

impl Alerting {
    /// Returns each entry with the name that messages use for it.
    pub fn named(&self) -> impl Iterator<Item = (String, &Entry)> {
        self.entries.iter().enumerate().map(|(index, entry)| (format!("alerting.alertmanagers[{index}]"), entry))
    }
}
