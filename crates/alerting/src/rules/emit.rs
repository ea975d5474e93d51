//! Writes rule groups as YAML. Reading the result gives the same groups; comments and anchors of the original are lost.

use super::expand::Templates;
use super::file::ALIGN_FIELD;
use super::{Rule, RuleGroup, RuleKind};
use model::time::format_duration;
use yaml::print::{is_printable, quoted};

/// YAML allows a key without `?` up to 1,024 characters.
const SIMPLE_KEY_BYTES_MAX: usize = 1000;

/// Returns a rule file with these groups.
#[must_use]
pub fn file_to_yaml(groups: &[RuleGroup]) -> String {
    namespaces_to_yaml([("groups", groups)])
}

/// Returns a single group, as [`super::parse_group`] reads it.
#[must_use]
pub fn group_to_yaml(group: &RuleGroup) -> String {
    let mut out = String::new();
    write_group(&mut out, group, 0);
    out
}

/// Returns a mapping from namespaces to their groups, as Mimir's ruler API lists them.
#[must_use]
pub fn namespaces_to_yaml<'a>(namespaces: impl IntoIterator<Item = (&'a str, &'a [RuleGroup])>) -> String {
    let mut out = String::new();
    for (name, groups) in namespaces {
        write_list(&mut out, 0, name, groups, write_group);
    }
    if out.is_empty() { "{}\n".to_owned() } else { out }
}

fn write_list<T>(out: &mut String, indent: usize, key: &str, items: &[T], write_item: fn(&mut String, &T, usize)) {
    write_entry(out, indent, key, if items.is_empty() { "[]" } else { "" });
    for item in items {
        let dash = out.len() + indent + 2;
        write_item(out, item, indent + 4);
        out.replace_range(dash..=dash, "-");
    }
}

fn write_group(out: &mut String, group: &RuleGroup, indent: usize) {
    write_entry(out, indent, "name", &scalar(&group.name));
    write_duration(out, indent, "interval", group.interval_ms);
    for name in &group.mimir.offset_names {
        write_duration(out, indent, name, group.query_offset_ms);
    }
    if group.mimir.is_aligned {
        write_entry(out, indent, ALIGN_FIELD, "true");
    }
    if !group.mimir.source_tenants.is_empty() {
        write_entry(out, indent, "source_tenants", "");
        group.mimir.source_tenants.iter().for_each(|id| out.extend([" ".repeat(indent + 2), format!("- {}\n", scalar(id))]));
    }
    if group.limit > 0 {
        write_entry(out, indent, "limit", &group.limit.to_string());
    }
    write_templates(out, indent, "labels", &group.labels);
    write_list(out, indent, "rules", &group.rules, write_rule);
}

fn write_rule(out: &mut String, rule: &Rule, indent: usize) {
    write_entry(out, indent, if rule.kind == RuleKind::Alerting { "alert" } else { "record" }, &scalar(&rule.name));
    write_entry(out, indent, "expr", &text(&rule.expr, indent));
    write_duration(out, indent, "for", Some(rule.for_ms).filter(|ms| *ms > 0));
    write_duration(out, indent, "keep_firing_for", Some(rule.keep_firing_for_ms).filter(|ms| *ms > 0));
    write_templates(out, indent, "labels", &rule.labels);
    write_templates(out, indent, "annotations", &rule.annotations);
}

fn write_duration(out: &mut String, indent: usize, key: &str, duration_ms: Option<i64>) {
    if let Some(duration_ms) = duration_ms {
        write_entry(out, indent, key, &format_duration(duration_ms));
    }
}

fn write_templates(out: &mut String, indent: usize, key: &str, templates: &Templates) {
    if !templates.0.is_empty() {
        write_entry(out, indent, key, "");
        templates.sources().for_each(|(name, value)| write_entry(out, indent + 2, name, &text(value, indent + 2)));
    }
}

/// Writes a key and a value that is already YAML.
fn write_entry(out: &mut String, indent: usize, key: &str, value: &str) {
    let (margin, key) = (" ".repeat(indent), scalar(key));
    let key = if key.len() > SIMPLE_KEY_BYTES_MAX { format!("? {key}\n{margin}") } else { key };
    out.extend([margin.as_str(), &key, if value.is_empty() { ":" } else { ": " }, value, "\n"]);
}

/// Returns text of several lines as a literal block where that is unambiguous, and other text as [`scalar`] does.
fn text(text: &str, indent: usize) -> String {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let is_block = text.contains('\n') && !body.is_empty() && body.trim() == body && body.chars().all(|c| c == '\n' || is_printable(c));
    if !is_block {
        return scalar(text);
    }
    let header = if text.ends_with('\n') { "|" } else { "|-" };
    let margin = format!("\n{}", " ".repeat(indent + 2));
    format!("{header}{margin}{}", body.replace('\n', &margin))
}

/// Quotes all text but simple words that no YAML version reads as another type.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.ends_with(':')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:/".contains(c));
    if is_word && yaml::boolean(text).is_none() && !text.eq_ignore_ascii_case("null") {
        return text.to_owned();
    }
    quoted(text)
}
