//! Reads the routing tree.

use super::fields::{Budget, Fields};
use super::{Cause, ConfigError, at};
use crate::LabelSet;
use crate::alertmanager::interval::TimeInterval;
use crate::alertmanager::limits::ROUTES_MAX;
use crate::alertmanager::matchers::{MatcherSpec, format_list};
use crate::alertmanager::route::{GroupBy, Route, Settings};
use crate::receivers::unknown_function;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use yaml::Node;

const KEYS: [&str; 13] = [
    "receiver",
    "group_by",
    "match",
    "match_re",
    "matchers",
    "mute_time_intervals",
    "active_time_intervals",
    "continue",
    "routes",
    "group_wait",
    "group_interval",
    "repeat_interval",
    "labels",
];

struct Reader<'a> {
    outer: Option<&'a Route>,
    receivers: &'a BTreeMap<String, usize>,
    intervals: &'a BTreeMap<String, Vec<TimeInterval>>,
    budget: &'a mut Budget,
    warnings: &'a mut Vec<String>,
    routes: Vec<Route>,
    /// The hash of each receiver's name, by index.
    receiver_hashes: BTreeMap<usize, u64>,
    /// Counts the routes with the same key and receiver.
    seen: BTreeMap<u64, u64>,
}

/// `outer` is the route that the top route of an addition inherits from.
pub(super) fn parse(
    root: &Node,
    outer: Option<&Route>,
    receivers: &BTreeMap<String, usize>,
    intervals: &BTreeMap<String, Vec<TimeInterval>>,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<Vec<Route>, ConfigError> {
    let receiver_hashes = receivers.iter().map(|(name, index)| (*index, xxh3_64(name.as_bytes()))).collect();
    let mut reader = Reader { outer, receivers, intervals, budget, warnings, routes: Vec::new(), receiver_hashes, seen: BTreeMap::new() };
    reader.add(root, None)?;
    Ok(reader.routes)
}

impl Reader<'_> {
    /// Appends a route and its descendants, and returns its index.
    fn add(&mut self, node: &Node, parent: Option<usize>) -> Result<usize, ConfigError> {
        let index = self.routes.len();
        if index >= ROUTES_MAX {
            return Err(at(node.line, Cause::TooManyRoutes));
        }
        if node.is_null() {
            return Err(at(node.line, Cause::Type { expected: "a route" }));
        }
        let fields = Fields::new(node, "a route", &KEYS)?;
        let above = parent.map(|parent| &self.routes[parent]).or(self.outer);
        let (inherited, prefix) = above.map(|above| (above.settings.clone(), format!("{}/", above.key))).unwrap_or_default();
        let settings = self.settings(&fields, inherited)?;
        let matchers = fields.matchers(["match", "match_re", "matchers"], self.budget)?;
        match (parent, self.outer) {
            (None, None) => check_root(&fields, !matchers.is_empty())?,
            (None, Some(_)) if fields.text("receiver")?.is_empty() => return Err(at(node.line, Cause::NoDefaultReceiver)),
            _ => {}
        }
        let specs: Vec<MatcherSpec> = matchers.iter().map(|matcher| MatcherSpec::new(&matcher.name, matcher.op, &matcher.value)).collect();
        let key = prefix + &format_list(&specs);
        self.budget.charge(node.line, key.len())?;
        let hash = xxh3_64_with_seed(key.as_bytes(), self.receiver_hashes.get(&settings.receiver).copied().unwrap_or_default());
        let earlier = self.seen.entry(hash).or_default();
        let identity = hash.wrapping_add(*earlier);
        *earlier += 1;
        let route = Route {
            key,
            identity,
            line: node.line,
            matchers,
            continues: fields.boolean("continue")?,
            children: Vec::new(),
            added: Vec::new(),
            settings,
            mute_time_intervals: self.interval_names(&fields, "mute_time_intervals")?,
            active_time_intervals: self.interval_names(&fields, "active_time_intervals")?,
        };
        self.routes.push(route);
        for child in fields.list("routes")? {
            let child = self.add(child, Some(index))?;
            self.routes[index].children.push(child);
        }
        Ok(index)
    }

    fn settings(&mut self, fields: &Fields<'_>, inherited: Settings) -> Result<Settings, ConfigError> {
        let positive = |setting: &'static str| match fields.duration_ms(setting)? {
            Some(0) => Err(at(fields.line_of(setting), Cause::Zero { setting })),
            duration => Ok(duration),
        };
        let own = fields.labels("labels", " in route labels")?;
        for (entry, source) in &own {
            self.warnings.extend(unknown_function(source).map(|name| format!("line {}: function {name:?} not defined", entry.line)));
        }
        let mut labels = inherited.labels;
        if !own.is_empty() {
            labels = LabelSet::from_pairs(labels.iter().chain(own.iter().map(|(entry, source)| (&*entry.key, *source))));
            self.budget.charge(fields.line_of("labels"), labels.bytes())?;
        }
        let undefined = |name: &str| at(fields.line_of("receiver"), Cause::UndefinedReceiver { name: name.to_owned() });
        Ok(Settings {
            labels,
            group_by: group_by(fields)?.unwrap_or(inherited.group_by),
            group_wait_ms: fields.duration_ms("group_wait")?.unwrap_or(inherited.group_wait_ms),
            group_interval_ms: positive("group_interval")?.unwrap_or(inherited.group_interval_ms),
            repeat_interval_ms: positive("repeat_interval")?.unwrap_or(inherited.repeat_interval_ms),
            receiver: match fields.text("receiver")? {
                "" => inherited.receiver,
                name => *self.receivers.get(name).ok_or_else(|| undefined(name))?,
            },
        })
    }

    fn interval_names(&self, fields: &Fields<'_>, key: &str) -> Result<Vec<String>, ConfigError> {
        let defined = |(line, name): (u64, &str)| {
            let name = name.to_owned();
            if self.intervals.contains_key(&name) { Ok(name) } else { Err(at(line, Cause::UndefinedInterval { name })) }
        };
        fields.texts(key)?.into_iter().map(defined).collect()
    }
}

fn check_root(fields: &Fields<'_>, has_matchers: bool) -> Result<(), ConfigError> {
    let has = |key: &str| fields.list(key).map(|list| !list.is_empty());
    let faults = [
        (fields.text("receiver")?.is_empty(), "receiver", Cause::NoDefaultReceiver),
        (has_matchers, "matchers", Cause::RootHas { what: "matchers" }),
        (has("mute_time_intervals")?, "mute_time_intervals", Cause::RootHas { what: "mute time intervals" }),
        (has("active_time_intervals")?, "active_time_intervals", Cause::RootHas { what: "active time intervals" }),
        (fields.boolean("continue")?, "continue", Cause::RootContinues),
    ];
    faults.into_iter().find(|(applies, ..)| *applies).map_or(Ok(()), |(_, key, cause)| Err(at(fields.line_of(key), cause)))
}

fn group_by(fields: &Fields<'_>) -> Result<Option<GroupBy>, ConfigError> {
    let written = fields.label_names("group_by", " in group_by list")?;
    let wildcards = written.iter().filter(|(_, name)| *name == "...").count();
    if wildcards > 0 {
        return if wildcards == written.len() {
            Ok(Some(GroupBy::All))
        } else {
            Err(at(fields.line_of("group_by"), Cause::WildcardGroupBy))
        };
    }
    let mut names = BTreeSet::new();
    for (line, name) in written {
        if !names.insert(name.to_owned()) {
            return Err(at(line, Cause::DuplicateGroupBy { name: name.to_owned() }));
        }
    }
    Ok(fields.get("group_by").map(|_| GroupBy::Labels(names.into())))
}
