//! Reads and validates rule files.

use super::expand::{Templates, Text};
use super::{Cause, FileError, FileErrors, MimirFields, Rule, RuleGroup, RuleKind, RulePosition};
use model::labels::METRIC_NAME;
use serde::Deserialize;
use std::collections::HashSet;
use std::sync::Arc;
use yaml::{Dialect, Document, Node};

const FILE_FIELDS: &[&str] = &["groups"];
const GROUP_FIELDS: &[&str] =
    &["name", "interval", "query_offset", "limit", "labels", "rules", "evaluation_delay", ALIGN_FIELD, "source_tenants"];
pub(super) const ALIGN_FIELD: &str = "align_evaluation_time_on_interval";
const RULE_FIELDS: &[&str] = &["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations"];
/// Faults that are reported for one file.
const ERRORS_MAX: usize = 100;
/// Characters of a group's or rule's name that an error repeats.
const NAME_CHARS_MAX: usize = 200;

/// Bytes of queries and templates that aliases may add to a file. Their parsed form is many times larger than their text.
const REPEATED_BYTES_MAX: usize = 1 << 20;
/// A label of a group counts for each rule as one such byte, and one more for so many bytes of its name and value.
const GROUP_LABEL_BYTES: usize = 64;

/// Parses a query, and returns the parser's message if it is not valid.
pub type CheckExpr<'a> = &'a dyn Fn(&str) -> Result<(), String>;

/// A valid rule file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleFile {
    /// Its groups, in the order of the file.
    pub groups: Vec<RuleGroup>,
    /// What the author should know although the file is valid.
    pub warnings: Vec<String>,
}

/// Reads a rule file. It accepts what Prometheus accepts, including an empty file.
///
/// # Errors
/// The first 100 faults of the file.
pub fn parse_file(bytes: &[u8], check_expr: CheckExpr<'_>) -> Result<RuleFile, FileErrors> {
    let document = document(bytes)?;
    let mut reader = Reader::new(bytes, check_expr);
    reader.check_fields(&document.root, "a rule file", FILE_FIELDS);
    let (mut groups, mut names) = (Vec::new(), HashSet::new());
    for node in reader.items(&document.root, "groups") {
        let group = reader.group(node);
        if !names.insert(group.name.clone()) {
            reader.fail(node.line, Cause::RepeatedGroup { name: group.name.clone() });
        }
        groups.push(group);
    }
    reader.finish(RuleFile { groups, warnings: document.warning().into_iter().collect() })
}

/// Reads a single group, as Mimir's ruler API receives it.
///
/// # Errors
/// The first 100 faults of the group.
pub fn parse_group(bytes: &[u8], check_expr: CheckExpr<'_>) -> Result<RuleGroup, FileErrors> {
    let mut reader = Reader::new(bytes, check_expr);
    let group = reader.group(&document(bytes)?.root);
    reader.finish(group)
}

fn document(bytes: &[u8]) -> Result<Document, FileErrors> {
    let only = |line, cause| FileErrors(vec![FileError { line, rule: None, cause }]);
    let document = yaml::parse(bytes, Dialect::Standard).map_err(|error| only(error.line, Cause::Yaml(error.cause)))?;
    let is_manifest = |node: &Node| node.get("kind").and_then(Node::as_text) == Some("PrometheusRule");
    let root = &document.root;
    if is_manifest(root) || root.get("items").and_then(Node::as_list).is_some_and(|items| items.iter().any(is_manifest)) {
        return Err(only(root.line, Cause::Manifest));
    }
    Ok(document)
}

struct Reader<'a> {
    check_expr: CheckExpr<'a>,
    errors: Vec<FileError>,
    /// The rule that is being read.
    rule: Option<RulePosition>,
    /// Bytes that may still be parsed; `None` once they are exceeded.
    bytes_left: Option<usize>,
}

fn shortened(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

impl<'a> Reader<'a> {
    fn new(bytes: &[u8], check_expr: CheckExpr<'a>) -> Self {
        Self { check_expr, errors: Vec::new(), rule: None, bytes_left: Some(bytes.len() + REPEATED_BYTES_MAX) }
    }

    /// Returns whether so many more bytes may be parsed, and reports the first time that they may not.
    fn admit(&mut self, line: u64, bytes: usize) -> bool {
        let Some(left) = self.bytes_left else { return false };
        self.bytes_left = left.checked_sub(bytes);
        if self.bytes_left.is_none() {
            self.fail(line, Cause::TooRepetitive);
        }
        self.bytes_left.is_some()
    }

    fn fail(&mut self, line: u64, cause: Cause) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(FileError { line, rule: self.rule.clone(), cause });
        }
    }

    fn finish<T>(mut self, value: T) -> Result<T, FileErrors> {
        self.errors.sort_by_key(|error| error.line);
        if self.errors.is_empty() { Ok(value) } else { Err(FileErrors(self.errors)) }
    }

    /// Returns `content`, or reports that the node has the wrong shape.
    fn shaped<T: Default>(&mut self, node: &Node, content: Option<T>, what: &str, expected: &'static str) -> T {
        content.unwrap_or_else(|| {
            self.fail(node.line, Cause::Shape { what: what.to_owned(), expected });
            T::default()
        })
    }

    fn check_fields(&mut self, node: &Node, place: &'static str, known: &'static [&'static str]) {
        for entry in self.shaped(node, node.as_mapping(), place, "a mapping") {
            if !known.contains(&&*entry.key) {
                self.fail(entry.line, Cause::UnknownField { field: entry.key.to_string(), place, known });
            }
        }
    }

    /// Returns the items of a list. Prometheus skips empty ones.
    fn items<'n>(&mut self, parent: &'n Node, field: &str) -> Vec<&'n Node> {
        let items = parent.get(field).map(|node| self.shaped(node, node.as_list(), field, "a list"));
        items.unwrap_or_default().iter().filter(|item| !item.is_null()).collect()
    }

    fn scalar<'n>(&mut self, node: &'n Node, what: &str) -> &'n str {
        self.shaped(node, node.as_text(), what, "text; put a value that starts with { or [ in quotes")
    }

    fn text<'n>(&mut self, parent: &'n Node, field: &str) -> &'n str {
        parent.get(field).map_or("", |node| self.scalar(node, field))
    }

    fn duration(&mut self, parent: &Node, field: &'static str) -> Option<i64> {
        let node = parent.get(field).filter(|node| !node.is_null())?;
        let text = self.shaped(node, node.as_text().map(Some), field, "a duration")?;
        model::time::parse_duration(text).map_err(|error| self.fail(node.line, Cause::Duration { field, error })).ok()
    }

    /// Reads labels or annotations, and parses their templates if `template_name` is given.
    fn templates(&mut self, parent: &Node, kind: &'static str, template_name: Option<&str>) -> Templates {
        let field = format!("{kind}s");
        let mut templates = Templates::default();
        for entry in parent.get(&field).map(|node| self.shaped(node, node.as_mapping(), &field, "a mapping")).unwrap_or_default() {
            let name = entry.key.to_string();
            if name.is_empty() || (kind == "label" && name == METRIC_NAME) {
                self.fail(entry.line, Cause::Name { kind, name: name.clone() });
            }
            let source = self.scalar(&entry.value, &name);
            let text = Text::new(source, template_name.filter(|_| source.contains("{{") && self.admit(entry.line, source.len())));
            if let (Some(Err(error)), Some(_)) = (&text.template, &self.rule) {
                self.fail(entry.line, Cause::Template { kind, name: name.clone(), error: Box::new(error.clone()) });
            }
            templates.0.insert(name, text);
        }
        templates
    }

    fn group(&mut self, node: &Node) -> RuleGroup {
        self.check_fields(node, "a rule group", GROUP_FIELDS);
        let name = self.text(node, "name").to_owned();
        if name.is_empty() {
            self.fail(node.line, Cause::EmptyGroupName);
        }
        let limit = node.get("limit").map_or(0, |limit| self.shaped(limit, i64::deserialize(limit).ok(), "limit", "a number"));
        let labels = Arc::new(self.templates(node, "label", Some("__group")));
        let interval_ms = self.duration(node, "interval").filter(|interval_ms| *interval_ms > 0);
        let (query_offset_ms, mimir) = self.mimir_fields(node);
        let mut rules = Vec::new();
        for (index, rule) in self.items(node, "rules").into_iter().enumerate() {
            let rule_name = ["alert", "record"].iter().filter_map(|field| rule.get(field)?.as_text()).find(|name| !name.is_empty());
            self.rule = Some(RulePosition { group: shortened(&name), number: index + 1, name: shortened(rule_name.unwrap_or_default()) });
            rules.push(self.read_rule(rule, &labels));
        }
        self.rule = None;
        let label_bytes: usize = labels.sources().map(|(name, value)| 1 + (name.len() + value.len()) / GROUP_LABEL_BYTES).sum();
        self.admit(node.line, label_bytes.saturating_mul(rules.len()));
        RuleGroup { name, interval_ms, query_offset_ms, limit: limit.max(0).unsigned_abs(), mimir, rules, labels }
    }

    /// Reads the query offset of a group under either of its names, and the fields that only Mimir has.
    fn mimir_fields(&mut self, node: &Node) -> (Option<i64>, MimirFields) {
        let (mut offset_ms, mut fields) = (None, MimirFields::default());
        for name in ["query_offset", "evaluation_delay"] {
            let Some(given_ms) = self.duration(node, name) else { continue };
            if offset_ms.replace(given_ms).is_some_and(|other_ms| other_ms != given_ms) {
                self.fail(node.get(name).map_or(node.line, |value| value.line), Cause::OffsetConflict);
            }
            fields.offset_names.push(name);
        }
        if let Some(value) = node.get(ALIGN_FIELD).filter(|value| !value.is_null()) {
            fields.is_aligned = self.shaped(value, value.as_text().and_then(yaml::boolean), ALIGN_FIELD, "true or false");
        }
        for source in self.items(node, "source_tenants") {
            let id = self.shaped(source, source.as_text().filter(|id| !id.is_empty()), "a source tenant", "a workspace ID");
            if self.admit(source.line, id.len()) {
                fields.source_tenants.push(id.to_owned());
            }
        }
        (offset_ms, fields)
    }

    fn read_rule(&mut self, node: &Node, group_labels: &Arc<Templates>) -> Rule {
        self.check_fields(node, "a rule", RULE_FIELDS);
        let line_of = |field| node.get(field).map_or(node.line, |value| value.line);
        let (record, alert, expr) = (self.text(node, "record"), self.text(node, "alert"), self.text(node, "expr"));
        if record.is_empty() == alert.is_empty() {
            self.fail(node.line, if record.is_empty() { Cause::NoName } else { Cause::RecordAndAlert });
        }
        if expr.is_empty() {
            self.fail(line_of("expr"), Cause::NoExpr);
        } else if self.admit(line_of("expr"), expr.len())
            && let Err(problem) = (self.check_expr)(expr)
        {
            self.fail(line_of("expr"), Cause::Expr { problem });
        }
        let template_name = (!alert.is_empty()).then(|| format!("__alert_{}", shortened(alert)));
        let rule = Rule {
            kind: if alert.is_empty() { RuleKind::Recording } else { RuleKind::Alerting },
            name: if alert.is_empty() { record } else { alert }.to_owned(),
            expr: expr.to_owned(),
            for_ms: self.duration(node, "for").unwrap_or(0),
            keep_firing_for_ms: self.duration(node, "keep_firing_for").unwrap_or(0),
            group_labels: Arc::clone(group_labels),
            labels: self.templates(node, "label", template_name.as_deref()),
            annotations: self.templates(node, "annotation", template_name.as_deref()),
        };
        let alerting_fields =
            [("annotations", !rule.annotations.0.is_empty()), ("for", rule.for_ms != 0), ("keep_firing_for", rule.keep_firing_for_ms != 0)];
        for (field, _) in alerting_fields.into_iter().filter(|(_, is_set)| *is_set && !record.is_empty()) {
            self.fail(line_of(field), Cause::AlertingField { field });
        }
        if record.contains(['{', '}']) {
            self.fail(line_of("record"), Cause::Braces { name: record.to_owned() });
        }
        rule
    }
}
