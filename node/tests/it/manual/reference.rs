//! Generates the tables of the reference. `UPDATE_REFERENCE=1` rewrites the pages instead of comparing them.
//!
//! A table follows the line `<!-- generated: PREFIX, PREFIX -->`. Each row has a key, and goes to the table with the longest prefix of it.

use crate::support::methods;
use api::routes::{self, Route, WorkspaceSource};
use base::config::settings::{SETTINGS, by_key};
use clap::{Arg, Command};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::cell::RefCell;

/// A key and the cells.
type Row = (String, Vec<String>);

fn prefixes(line: &str) -> impl Iterator<Item = &str> {
    line.strip_prefix("<!-- generated: ").and_then(|rest| rest.strip_suffix(" -->")).into_iter().flat_map(|list| list.split(", "))
}

fn generate(page: &str, header: &[&str], rows: &[Row]) -> String {
    let all: Vec<&str> = page.lines().flat_map(prefixes).collect();
    let home = |key: &str| all.iter().copied().filter(|prefix| key.starts_with(prefix)).max_by_key(|prefix| prefix.len());
    let homeless: Vec<&String> = rows.iter().map(|(key, _)| key).filter(|key| home(key).is_none()).collect();
    assert!(homeless.is_empty(), "add a prefix of each of these to a `generated` comment: {homeless:?}");
    let (mut text, mut lines) = (String::new(), page.lines().peekable());
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        if prefixes(line).next().is_some() {
            while lines.next_if(|line| line.starts_with('|')).is_some() {}
            text += &format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(header.len()));
        }
        for (_, cells) in prefixes(line).flat_map(|prefix| rows.iter().filter(move |(key, _)| home(key) == Some(prefix))) {
            text += &format!("| {} |\n", cells.iter().map(|cell| cell.replace('|', r"\|")).collect::<Vec<_>>().join(" | "));
        }
    }
    text
}

fn check(name: &str, header: &[&str], rows: &[Row]) {
    let path = format!("../docs/reference/{name}");
    let page = std::fs::read_to_string(&path).unwrap();
    let wanted = generate(&page, header, rows);
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, wanted).unwrap();
    } else {
        let first = page.lines().zip(wanted.lines()).find(|(have, want)| have != want);
        assert!(page == wanted, "{name} differs from the code; run `UPDATE_REFERENCE=1 make test TESTS=manual::`\n{first:#?}");
    }
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

#[test]
fn a_row_replaces_the_table_with_its_longest_prefix() {
    let rows = ["a1", "ab|"].map(|key| (key.to_owned(), vec![key.to_owned()]));
    assert_eq!(
        generate("<!-- generated: a -->\n| stale |\n\n| kept |\n<!-- generated: z, ab -->\n", &["H"], &rows),
        "<!-- generated: a -->\n| H |\n|---|\n| a1 |\n\n| kept |\n<!-- generated: z, ab -->\n| H |\n|---|\n| ab\\| |\n"
    );
}

/// The key of a setting is its own, with the section `STORE` if both stores have it.
#[test]
fn the_settings_are_those_of_the_code() {
    let mut rows = Vec::new();
    for setting in SETTINGS {
        let (section, name) = setting.key.split_once('.').unwrap();
        let has_twin =
            |store| by_key(&format!("{store}.{name}")).is_some_and(|twin| twin.help == setting.help && twin.agreement == setting.agreement);
        let shown = match section {
            "cold" if has_twin("backup") => continue,
            "backup" if has_twin("cold") => "STORE",
            other => other,
        };
        let [key, flag] = [setting.key, setting.flag].map(|text| text.replacen(section, shown, 1));
        rows.push((
            key.clone(),
            vec![code(&key), format!("`--{flag}`"), code(setting.default), setting.agreement.name().to_owned(), setting.help.to_owned()],
        ));
    }
    check("configuration.md", &["Setting", "Flag", "Default", "Agreement", "Description"], &rows);
}

/// The key of a command is its group in the help of `ctl`, or `tool`.
#[test]
fn the_commands_are_those_of_the_code() {
    let (root, mut rows) = (cli::help::command(), Vec::new());
    for parent in ["ctl", "tool"] {
        for command in root.find_subcommand(parent).unwrap().get_subcommands().filter(|command| !command.is_hide_set()) {
            add_command(&mut rows, if parent == "ctl" { cli::help::group_of(command.get_name()) } else { parent }, "", command);
        }
    }
    check("cli.md", &["Command", "Purpose", "Options"], &rows);
}

fn add_command(rows: &mut Vec<Row>, key: &str, parents: &str, command: &Command) {
    let path = format!("{parents}{}", command.get_name());
    let operand = |arg: &Arg| {
        let name = &arg.get_value_names().unwrap()[0];
        let more = if matches!(arg.get_action(), clap::ArgAction::Append) { "..." } else { "" };
        if arg.is_required_set() { format!(" {name}{more}") } else { format!(" [{name}{more}]") }
    };
    let usage = format!("`{path}{}`", command.get_positionals().map(operand).collect::<String>());
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set() && !arg.is_hide_short_help_set());
    let options: Vec<String> = shown.filter_map(Arg::get_long).map(|flag| format!("`--{flag}`")).collect();
    rows.push((key.to_owned(), vec![usage, format!("{}.", command.get_about().unwrap()), options.join(", ")]));
    for value in command.get_positionals().flat_map(Arg::get_possible_values) {
        rows.push((
            key.to_owned(),
            vec![format!("`{path} {}`", value.get_name()), format!("{}.", value.get_help().unwrap()), String::new()],
        ));
    }
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        add_command(rows, key, &format!("{path} "), child);
    }
}

/// Returns the path as the page writes it, which is relative if it is below a base address. Returns `None` for a repetition below another one.
fn shown_path(route: &Route) -> Option<&'static str> {
    const WORKSPACE: &str = "/workspaces/{workspace}";
    let has_twin = |path: &str| routes::all().any(|other| other.path == path && other.endpoint == route.endpoint);
    if [WORKSPACE, "/prometheus", "/mimir"].iter().any(|base| route.path.strip_prefix(base).is_some_and(has_twin)) {
        return None;
    }
    let is_relative = route.workspace == WorkspaceSource::Header && has_twin(&format!("{WORKSPACE}{}", route.path));
    Some(&route.path[usize::from(is_relative)..])
}

/// The key of a route is its endpoint, such as `Ruler(PutGroup)`. Paths that differ in nothing else share a row.
#[test]
fn the_routes_are_those_of_the_code() {
    let mut rows: Vec<Row> = Vec::new();
    for route in routes::all() {
        let Some(path) = shown_path(route) else { continue };
        let methods = methods(route).iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let cells = vec![code(path), methods, code(route.action.map_or("", auth::Action::as_str)), route.endpoint.note().to_owned()];
        let key = format!("{:?}", route.endpoint);
        match rows.iter_mut().find(|row| row.0 == key && row.1[1..] == cells[1..]) {
            Some((_, shared)) => shared[0] += &format!(", `{path}`"),
            None => rows.push((key, cells)),
        }
    }
    check("http-api.md", &["Route", "Methods", "Action", "Notes"], &rows);
}

/// The key of a metric is its name without `flotilla_`.
#[test]
fn the_metrics_are_those_of_the_code() {
    let described = Descriptions::default();
    metrics::with_local_recorder(&described, node::metrics::describe);
    check("metrics.md", &["Metric", "Type", "Description"], &described.0.into_inner());
}

/// A metric without a description would be missing from the page.
#[test]
fn every_constant_that_names_a_metric_is_described() {
    let described = Descriptions::default();
    metrics::with_local_recorder(&described, node::metrics::describe);
    let files = ["api", "cli", "db", "runtime", "services", "../raft/src", "../tsdb/src"]
        .into_iter()
        .flat_map(|folder| crate::support::files(folder.as_ref()));
    let sources: String = files.filter_map(|path| std::fs::read_to_string(path).ok()).collect();
    let constants =
        sources.split("const ").filter_map(|rest| rest.split_once('=')).map(|(_, value)| value.trim_start_matches([' ', '\n', '(']));
    let names: Vec<&str> = constants.filter_map(|value| value.strip_prefix("\"flotilla_")?.split('"').next()).collect();
    assert!(names.len() > 100, "{names:?}");
    let missing: Vec<_> = names.iter().filter(|name| !described.0.borrow().iter().any(|(key, _)| key == *name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[derive(Default)]
struct Descriptions(RefCell<Vec<Row>>);

impl Descriptions {
    fn add(&self, name: &str, kind: &str, help: &str) {
        self.0.borrow_mut().push((name.trim_start_matches("flotilla_").to_owned(), vec![code(name), kind.to_owned(), help.to_owned()]));
    }
}

impl Recorder for Descriptions {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.add(name.as_str(), "counter", &help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.add(name.as_str(), "gauge", &help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.add(name.as_str(), "histogram", &help);
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
