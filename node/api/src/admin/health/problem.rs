//! The kinds of problems, what they keep users from doing, and their JSON form.

use super::refusals::describe;
use api_types::status;
use std::collections::BTreeSet;

/// The page that has the runbooks, in the form that the built-in alerts use.
const RUNBOOKS: &str = "docs/operate/runbooks.md";
/// Workspaces that the JSON form of a problem lists.
pub(super) const WORKSPACES_LISTED_MAX: usize = 20;
/// Names that a sentence lists.
const NAMES_MAX: usize = 5;

/// Tells whether the reader of a status may see the names of the metrics and jobs of a workspace.
pub(crate) type SeriesAccess<'a> = &'a dyn Fn(&str) -> bool;

/// The state of the cluster, or of one workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// There is no problem.
    Healthy,
    /// There are problems, but writes and queries work in some workspace.
    Degraded,
    /// No workspace of users can be both written and queried.
    Down,
}

impl Verdict {
    pub(super) const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Down];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}

/// Something that users do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    Write,
    Query,
    ChangeSettings,
    EvaluateRules,
    Notify,
    Scrape,
    Forward,
    AddSeries,
    WriteAllSamples,
}

impl Activity {
    const fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Query => "query",
            Self::ChangeSettings => "change_settings",
            Self::EvaluateRules => "evaluate_rules",
            Self::Notify => "notify",
            Self::Scrape => "scrape",
            Self::Forward => "forward",
            Self::AddSeries => "add_series",
            Self::WriteAllSamples => "write_all_samples",
        }
    }
}

macro_rules! kinds {
    ($($kind:ident = $name:literal, $anchor:literal, $description:literal;)+) => {
        /// The kind of a problem. Problems are listed in this order.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Kind {
            $($kind),+
        }

        impl Kind {
            #[cfg(test)]
            pub(super) const ALL: &[Self] = &[$(Self::$kind),+];

            pub(super) const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name),+
                }
            }

            /// The section of the runbooks.
            pub(super) const fn anchor(self) -> &'static str {
                match self {
                    $(Self::$kind => $anchor),+
                }
            }

            /// A summary without details, for the users of an affected workspace.
            pub(super) const fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => $description),+
                }
            }
        }
    };
}

kinds! {
    NoQuorum = "no_quorum", "flotillanoleader", "A majority of the replicas is unavailable.";
    NoLeader = "no_leader", "flotillareplicawithoutleader", "The replicas have no leader.";
    NoClusterTime = "no_cluster_time", "flotillaclockskew", "The nodes cannot agree on the time.";
    NoDiskSpace = "no_disk_space", "flotilladiskfull", "The disks are full.";
    DataDamaged = "data_damaged", "flotilladatadamaged", "Some stored samples are damaged.";
    ColdDaysUnreadable = "cold_days_unreadable", "cold-days-are-unreadable", "Some samples in the cold store cannot be read.";
    SamplesLost = "samples_lost", "samples-are-lost", "A recovery has left a shard without its samples.";
    RestoreIncomplete = "restore_incomplete", "a-restore-is-incomplete", "A restore has not brought back all samples.";
    RulesPaused = "rules_paused", "rules-are-paused", "Rules are paused after a restore.";
    ScrapersPaused = "scrapers_paused", "scrapers-are-paused", "Scrapers are paused after a restore or by the operator.";
    RulesFailing = "rules_failing", "flotillarulefailures", "Rule evaluations are failing.";
    RulesWaiting = "rules_waiting", "rules-wait-for-samples", "At least one rule group waits for samples after an outage, or is frozen during one.";
    NotificationsFailing = "notifications_failing", "flotillanotificationfailures", "Notifications are not being delivered.";
    TemplatesFailing = "templates_failing", "templates-of-receivers-fail", "A template of a receiver fails, so notifications have the default text.";
    ForwardingBehind = "forwarding_behind", "flotillaforwardingbehind", "A remote write destination is behind.";
    ForwardingLosses = "forwarding_losses", "flotillaforwardinglosses", "A remote write destination has refused or missed samples.";
    SeriesRefused = "series_refused", "new-series-are-refused", "New series are refused for lack of memory.";
    WritesRefused = "writes_refused", "writes-or-queries-are-refused", "Writes get 503 for lack of memory.";
    QueriesRefused = "queries_refused", "writes-or-queries-are-refused", "Queries are refused, because too many are waiting.";
    SeriesLimited = "series_limited", "flotillasamplesdiscarded", "A limit refuses new series, so their samples and alerts are missing.";
    RateLimited = "rate_limited", "flotillasamplesdiscarded", "The limit of the ingestion rate refuses writes.";
    NodeUnreachable = "node_unreachable", "flotillanodedown", "A node is unreachable.";
    NodeImpaired = "node_impaired", "flotillanodeimpaired", "A node makes little or no progress.";
    WrongKey = "wrong_key", "a-node-has-the-wrong-key", "A node does not have the cluster's key.";
    SettingsDiffer = "settings_differ", "flotillasettingsdiffer", "The nodes differ in a setting.";
    ReplicasUnavailable = "replicas_unavailable", "replicas-are-unavailable", "Replicas are unavailable.";
    UnderReplicated = "under_replicated", "flotillaunderreplicated", "Replicas are missing.";
    RedundancyReduced = "redundancy_reduced", "redundancy-is-reduced", "Redundancy is reduced.";
    ReplicaWithoutLeader = "replica_without_leader", "flotillareplicawithoutleader", "A replica knows no leader.";
    DiskFull = "disk_full", "flotilladiskfull", "A disk is full.";
    ClockSkew = "clock_skew", "flotillaclockskew", "A clock is wrong.";
    CertificateUnusable = "certificate_unusable", "flotillacertificateunusable", "A certificate cannot be used.";
    CertificateExpiring = "certificate_expiring", "flotillacertificateexpiring", "A certificate expires soon.";
    WorkOverdue = "work_overdue", "flotillaworkoverdue", "Recurring work is overdue, or was interrupted.";
    ChangeStuck = "change_stuck", "a-drain-or-move-is-stuck", "A drain or move is stuck.";
    BackupsFailing = "backups_failing", "flotillabackuptooold", "Backups are failing.";
    ColdWithoutBackups = "cold_without_backups", "cold-days-have-no-backups", "The cold store has the only copy of old days, and no backups are scheduled.";
    NodeNotReady = "node_not_ready", "the-node-is-not-ready", "A node is not ready.";
    Warning = "warning", "the-status-has-a-warning", "There is a warning.";
}

/// One reason why the cluster is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) kind: Kind,
    /// A sentence for operators. It never contains what a workspace has configured or stored.
    pub(super) summary: String,
    /// What fails in `workspaces`. Empty if the problem only adds risk.
    pub(super) cannot: BTreeSet<Activity>,
    pub(super) workspaces: BTreeSet<String>,
    /// Whether only the queries of some past times fail.
    pub(super) is_partial: bool,
    /// Whether it is one of [`super::refusals`]. Its summary concerns one workspace, whose users see it too.
    pub(super) is_refusal: bool,
    /// The series that are refused. Only those who may read the workspace see them.
    pub(super) series: Option<status::RefusedSeries>,
    /// The duty that is overdue.
    pub(super) duty: Option<String>,
    /// The rule group, receiver, job or destination that its oldest work belongs to. It is shown like `series`.
    pub(super) name: Option<String>,
}

impl Problem {
    /// Creates a problem that keeps users from nothing.
    pub(super) const fn new(kind: Kind, summary: String) -> Self {
        Self {
            kind,
            summary,
            cannot: BTreeSet::new(),
            workspaces: BTreeSet::new(),
            is_partial: false,
            is_refusal: false,
            series: None,
            duty: None,
            name: None,
        }
    }

    pub(super) fn preventing(self, cannot: &[Activity], workspaces: BTreeSet<String>) -> Self {
        Self { cannot: cannot.iter().copied().collect(), workspaces, ..self }
    }

    /// Whether the workspace takes no writes or answers no queries.
    pub(super) fn takes_down(&self, workspace: &str) -> bool {
        let is_essential = self.cannot.contains(&Activity::Write) || (self.cannot.contains(&Activity::Query) && !self.is_partial);
        is_essential && self.workspaces.contains(workspace)
    }

    /// Returns the JSON form. `place` names the workspaces in a sentence.
    pub(super) fn shown(&self, place: &str, may_see_series: SeriesAccess<'_>) -> status::Problem {
        let may_see = || self.workspaces.iter().all(|id| may_see_series(id));
        let series = self.series.clone().filter(|_| may_see());
        let detail = series.as_ref().map(describe).or_else(|| Some(format!("That is {:?}.", self.name.as_ref().filter(|_| may_see())?)));
        let has_fallback = matches!(self.kind, Kind::NoQuorum | Kind::NoDiskSpace);
        let verb = |activity: &Activity| match activity {
            Activity::Query if self.is_partial => "query some past samples".to_owned(),
            Activity::EvaluateRules if self.kind == Kind::RulesWaiting => "get current results from the waiting groups".to_owned(),
            Activity::AddSeries if self.series.is_some() => "add such series".to_owned(),
            Activity::Forward => "forward all samples".to_owned(),
            Activity::EvaluateRules if has_fallback => "evaluate all rules".to_owned(),
            Activity::Notify if has_fallback => "get all notifications".to_owned(),
            Activity::Notify => "be notified".to_owned(),
            other => other.name().replace('_', " "),
        };
        let verbs: Vec<String> = self.cannot.iter().map(verb).collect();
        status::Problem {
            kind: self.kind.name().to_owned(),
            summary: detail.map_or_else(|| self.summary.clone(), |detail| format!("{} {detail}", self.summary)),
            duty: self.duty.clone(),
            impact: (!verbs.is_empty()).then(|| format!("Users cannot {} in {place}.", join(&verbs, "or"))),
            cannot: self.cannot.iter().map(|activity| activity.name().to_owned()).collect(),
            workspaces: self.workspaces.iter().take(WORKSPACES_LISTED_MAX).cloned().collect(),
            workspace_count: self.workspaces.len(),
            runbook: format!("{RUNBOOKS}#{}", self.kind.anchor()),
            series,
        }
    }
}

pub(super) fn join(words: &[String], conjunction: &str) -> String {
    match words {
        [first @ .., last] if !first.is_empty() => format!("{} {conjunction} {last}", first.join(", ")),
        _ => words.concat(),
    }
}

/// Returns `node a`, `nodes a and b` or `nodes a, b, c, d, e and 3 more`.
pub(super) fn named<T: ToString>(noun: &str, names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let mut listed: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| name.to_string()).collect();
    listed.extend(Some(names.count()).filter(|more| *more > 0).map(|more| format!("{more} more")));
    format!("{noun}{} {}", if listed.len() == 1 { "" } else { "s" }, join(&listed, "and"))
}

/// Returns `1 shard` or `2 shards`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
