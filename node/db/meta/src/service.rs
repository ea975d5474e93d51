//! What the users of a workspace set beside its data: configuration, resource policy, definitions of rules and alert manager, logging.

use super::content::Content;
use super::egress::{self, EgressRecord, Outbound, Standing};
use super::forwarding::{self, Forwarding};
use super::gap::Gap;
use super::grants::{ChangedAuthors, RuleAuthors, TakeOver};
use super::ingest::IngestRecord;
use super::otlp::OtlpSettings;
use super::removal::Removals;
use super::retention::{RetentionRecord, RetentionRule};
use super::scraper::Scraper;
use super::versions::ConfigVersions;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The limit of [`ServiceRecord::document_bytes`] for one workspace. Before feature level 9, all share it.
pub const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// Tags of a workspace or a namespace.
pub const TAGS_MAX: usize = 50;

/// The settings of one workspace. Absent is unset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ServiceRecord {
    /// Which key wraps the workspace's newest data key; none for that of the key file.
    pub kms_key_arn: Option<String>,
    /// Most active series of a label set, in the order given.
    pub label_set_limits: Vec<LabelSetLimit>,
    /// How far behind now rules are evaluated, in seconds.
    pub rule_query_offset_s: Option<u32>,
    /// Whether retention or another value of the configuration was set by the user.
    pub is_configured: bool,
    /// Days from the end of a day until it moves to the cold store. 0 keeps all days local, and `None` follows `cold.after`. From
    /// feature level 9 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cold_after_days: Option<u32>,
    /// Rules that keep some series for a shorter time; from feature level 8 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retention_rules: Vec<RetentionRecord>,
    /// The first and last timestamp of the samples that a restore has yet to bring back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_range: Option<(i64, i64)>,
    /// The ranges that lack samples which no restore will bring back; from feature level 9 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// Whether the rules are not evaluated, as after a restore. The built-in alerts are never paused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub are_rules_paused: bool,
    /// Who may read and write the data, beside identity policies.
    pub policy: Option<PolicyRecord>,
    /// Rule groups namespaces by name.
    pub rules: BTreeMap<String, Definition>,
    /// The external labels and external Alertmanagers of its rules, as YAML. Set from feature level 8 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_settings: Option<String>,
    /// The revision of the state in which the rule settings were last set, or 0 if there are none. Set from feature level 9 on.
    #[serde(skip_serializing_if = "crate::state::is_zero")]
    pub rule_settings_revision: u64,
    /// The workspaces that all its rule groups may name in `source_tenants`: a caller who could read them has stored such a group. A
    /// deleted workspace is removed. It grows from feature level 9 until feature level 10.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub rule_sources: BTreeSet<String>,
    /// The authors and grants of its groups that read other workspaces. From feature level 10 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rule_authors: RuleAuthors,
    /// The alert manager's definition.
    pub alert_manager: Option<Definition>,
    /// The scrapers that write to it, by ID. From feature level 9 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub scrapers: BTreeMap<String, Scraper>,
    /// Its remote write destinations.
    #[serde(skip_serializing_if = "Forwarding::is_unused")]
    pub forwarding: Forwarding,
    /// Who has chosen the addresses that it connects to. From feature level 13 on.
    #[serde(skip_serializing_if = "EgressRecord::is_unused")]
    pub egress: EgressRecord,
    /// Where what rules and alert manager do is logged.
    pub logging: Option<LoggingRecord>,
    /// Where expensive queries are logged.
    pub query_logging: Option<LoggingRecord>,
    /// What is made of series before they are stored.
    #[serde(skip_serializing_if = "IngestRecord::is_default")]
    pub ingest: IngestRecord,
    /// How OpenTelemetry metrics are translated.
    #[serde(skip_serializing_if = "OtlpSettings::is_default")]
    pub otlp: OtlpSettings,
    /// The deletes and lowered retentions of the last days. This and the next two are set from feature level 12 on,
    /// and are not in backups.
    #[serde(skip_serializing_if = "Removals::is_unused")]
    pub removals: Removals,
    /// Earlier versions of its configuration.
    #[serde(skip_serializing_if = "ConfigVersions::is_unused")]
    pub versions: ConfigVersions,
    /// The stores of `flotilla prometheus` that have a retention flag, each with its value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retention_flags_ms: Vec<(u64, i64)>,
    /// The hosts of its scrape targets on loopback addresses. Set from feature level 13 on, and not in backups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loopback_hosts: Vec<LoopbackHost>,
}

/// The host from which a port on a loopback address is scraped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoopbackHost {
    /// The port.
    pub port: u16,
    /// A store on the host. The choice follows it to a new address.
    pub store: u64,
    /// The host in the last known address of that store. It applies once the store is removed.
    pub host: String,
}

/// A limit of the series that carry certain labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabelSetLimit {
    /// Names and values; empty for all series that no other limit matches.
    pub label_set: BTreeMap<String, String>,
    /// Most active series; none if they are only counted.
    pub max_series: Option<u64>,
}

impl LabelSetLimit {
    /// Stored for `maxSeries: 0`, which means no limit but must read back as 0. The API accepts no value this large. Older versions
    /// would enforce a stored 0; they treat this as a limit that is never reached.
    pub const EXPLICIT_ZERO: u64 = 1 << 63;

    /// Returns the limit to enforce.
    #[must_use]
    pub fn enforced(&self) -> Option<u64> {
        self.max_series.filter(|most| *most != Self::EXPLICIT_ZERO)
    }
}

/// A resource policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyRecord {
    /// JSON, byte for byte as given.
    pub document: String,
    /// Another one after every change.
    pub revision: String,
}

/// A file that a user gave.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// Its bytes in base64, or their ID.
    pub data: Content,
    /// Counts its changes, from 1.
    pub version: u64,
    /// Cluster time of its creation.
    pub created_ms: i64,
    /// Cluster time of its last change.
    pub modified_ms: i64,
    /// Names and values given by the user; of namespaces and scrapers only.
    pub tags: BTreeMap<String, String>,
}

/// Identifies the content of a [`Definition`], also across its deletion and re-creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DefinitionVersion {
    /// Cluster time of the definition's creation.
    pub created_ms: i64,
    /// Counts its changes, from 1.
    pub version: u64,
}

impl From<&Definition> for DefinitionVersion {
    fn from(definition: &Definition) -> Self {
        Self { created_ms: definition.created_ms, version: definition.version }
    }
}

/// A destination of logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoggingRecord {
    /// Names the log.
    pub log_group_arn: String,
    /// Samples processed from which a query is logged; 0 for other logs.
    pub threshold: u64,
    /// Cluster time of its creation.
    pub created_ms: i64,
    /// Cluster time of its last change.
    pub modified_ms: i64,
}

impl ServiceRecord {
    /// Whether nothing was set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the namespaces with their names, and then the Alertmanager definition and the configurations of scrapers.
    pub fn definitions(&self) -> impl Iterator<Item = (Option<&str>, &Definition)> {
        let namespaces = self.rules.iter().map(|(name, definition)| (Some(name.as_str()), definition));
        let others = self.alert_manager.iter().chain(self.scrapers.values().map(|scraper| &scraper.definition));
        namespaces.chain(others.map(|definition| (None, definition)))
    }

    /// As [`Self::definitions`], for changing them.
    pub fn definitions_mut(&mut self) -> impl Iterator<Item = (Option<&str>, &mut Definition)> {
        let namespaces = self.rules.iter_mut().map(|(name, definition)| (Some(name.as_str()), definition));
        let others = self.alert_manager.iter_mut().chain(self.scrapers.values_mut().map(|scraper| &mut scraper.definition));
        namespaces.chain(others.map(|definition| (None, definition)))
    }

    /// Removes and returns what has a meaning only in this cluster, as a record that has nothing else.
    pub fn take_history(&mut self) -> Self {
        let removals = std::mem::take(&mut self.removals);
        let versions = std::mem::take(&mut self.versions);
        let loopback_hosts = std::mem::take(&mut self.loopback_hosts);
        Self { removals, versions, retention_flags_ms: std::mem::take(&mut self.retention_flags_ms), loopback_hosts, ..Self::default() }
    }

    /// Whether a cost plan has generated any of its ingest rules or retention rules.
    #[must_use]
    pub fn has_cost_plan(&self) -> bool {
        !self.ingest.cost_plan.is_empty() || self.retention_rules.iter().any(|record| !record.rule.cost_plan.is_empty())
    }

    /// Bytes of its definitions, policy and rules.
    #[must_use]
    pub fn document_bytes(&self) -> usize {
        let definitions = self.definitions().map(|(_, definition)| definition.data.bytes());
        let definitions = definitions.chain(self.rule_settings.iter().chain(&self.forwarding.configuration).map(String::len));
        let selectors =
            self.retention_rules.iter().map(|record| record.rule.selector.len() + super::cost_plan::stored_bytes(&record.rule.cost_plan));
        definitions.chain(selectors).sum::<usize>()
            + self.policy.as_ref().map_or(0, |policy| policy.document.len())
            + self.author_bytes()
            + self.ingest.text_bytes()
            + self.otlp.text_bytes()
    }
}

/// What a user changes of a workspace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum ServiceCommand {
    /// Names it anew, or takes its name away.
    SetAlias {
        /// Free text, for people.
        alias: Option<String>,
    },
    /// Adds tags to the workspace or to one of its namespaces.
    Tag {
        /// Which namespace; the workspace if none.
        namespace: Option<String>,
        /// Names and values.
        tags: BTreeMap<String, String>,
    },
    /// Removes tags; those that are not there stay so.
    Untag {
        /// Which namespace; the workspace if none.
        namespace: Option<String>,
        /// Their names.
        keys: Vec<String>,
    },
    /// Sets what is given of the configuration.
    Configure {
        /// Age after which samples are deleted.
        retention_ms: Option<i64>,
        /// How far behind a series' newest sample a write may be.
        out_of_order_window_ms: Option<i64>,
        /// How far behind cluster time a series' newest sample may be; from feature level 8 on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        late_window_ms: Option<i64>,
        /// How far behind now rules are evaluated, in seconds.
        rule_query_offset_s: Option<u32>,
        /// All limits of label sets.
        label_set_limits: Option<Vec<LabelSetLimit>>,
    },
    /// Sets [`ServiceRecord::cold_after_days`]; from feature level 9 on.
    SetColdAfter {
        /// The new value.
        days: Option<u32>,
    },
    /// Replaces the retention rules; from feature level 8 on.
    PutRetentionRules {
        /// At most [`RULES_MAX`](super::retention::RULES_MAX) rules with different selectors.
        rules: Vec<RetentionRule>,
    },
    /// Records a delete of a retention rule, unless the rule has changed since.
    AdvanceRetention {
        /// The rule and its progress before the delete.
        from: RetentionRecord,
        /// The end of the deleted range, exclusive.
        deleted_before_ms: i64,
    },
    /// Evaluates paused rules again; from feature level 8 on.
    ResumeRules,
    /// Stops reporting gaps; from feature level 9 on.
    EndGaps {
        /// Gaps that reach this time stay.
        before_ms: i64,
    },
    /// Sets the resource policy.
    PutPolicy {
        /// The JSON.
        document: String,
        /// The revision it replaces, [`NO_POLICY`] for none; any if not given.
        expected: Option<String>,
    },
    /// Removes the resource policy.
    DeletePolicy {
        /// The revision it has; any if not given.
        expected: Option<String>,
    },
    /// Sets a definition.
    PutDefinition {
        /// Which namespace; the alert manager's if none.
        namespace: Option<String>,
        /// Its bytes in base64.
        data: String,
        /// Whether it must not exist yet; otherwise it must.
        is_new: bool,
        /// Tags of a new namespace.
        tags: BTreeMap<String, String>,
    },
    /// Creates, replaces or removes a namespace unless it has changed since it was read. From feature level 8 on.
    SwapNamespace {
        /// Its name.
        name: String,
        /// The version that was read; none if the namespace did not exist.
        expected: Option<DefinitionVersion>,
        /// Its new bytes in base64; none removes it.
        data: Option<String>,
    },
    /// Makes all of these changes or none. From feature level 9 on.
    Batch {
        /// The changes, in order. None of them sets the alias.
        commands: Vec<ServiceCommand>,
    },
    /// Stores namespaces together with their authors. From feature level 10 on.
    Authored {
        /// The change of the namespaces, which removes their earlier authors.
        command: Box<ServiceCommand>,
        /// Their authors afterwards.
        authors: ChangedAuthors,
    },
    /// Stores a document that names addresses, together with its author. From feature level 13 on.
    Signed {
        /// The change of the document.
        command: Box<ServiceCommand>,
        /// The document.
        document: Outbound,
        /// Its author.
        standing: Standing,
    },
    /// Changes [`ServiceRecord::egress`]. From feature level 13 on.
    Egress {
        /// The change.
        command: egress::Command,
    },
    /// Gives grants another author. From feature level 13 on.
    TakeOver {
        /// The grants.
        grants: Vec<TakeOver>,
    },
    /// Sets or removes [`ServiceRecord::rule_settings`]. From feature level 8 on.
    PutRuleSettings {
        /// The YAML text.
        text: Option<String>,
    },
    /// Changes the remote write destinations. From feature level 10 on.
    Forward {
        /// The change.
        command: Box<forwarding::Command>,
    },
    /// Replaces [`ServiceRecord::loopback_hosts`]. From feature level 13 on.
    PutLoopbackHosts {
        /// One for each port.
        hosts: Vec<LoopbackHost>,
    },
    /// Removes a definition.
    DeleteDefinition {
        /// Which namespace; the alert manager's if none.
        namespace: Option<String>,
    },
    /// Sets a destination of logs.
    PutLogging {
        /// Whether of queries.
        is_query: bool,
        /// Names the log.
        log_group_arn: String,
        /// Samples processed from which a query is logged.
        threshold: u64,
        /// Whether it must not exist yet; otherwise it must.
        is_new: bool,
    },
    /// Sets what is made of series before they are stored; from feature level 3 on.
    PutIngestRules {
        /// All of it.
        rules: IngestRecord,
    },
    /// Replaces the OTLP settings; from feature level 8 on.
    PutOtlp {
        /// All settings.
        settings: OtlpSettings,
    },
    /// Removes a destination of logs.
    DeleteLogging {
        /// Whether of queries.
        is_query: bool,
    },
}

impl ServiceCommand {
    /// Returns what the client asked for. Authors are left out, because a repeated request can come from another address.
    #[must_use]
    pub fn request(&self) -> &Self {
        if let Self::Authored { command, .. } | Self::Signed { command, .. } = self { command } else { self }
    }
}

/// The revision to give where no policy may exist.
pub const NO_POLICY: &str = "NO_POLICY";
