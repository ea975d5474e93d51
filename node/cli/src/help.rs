//! The layout of help. `-h` has the common options and examples, and `--help` has every setting under the heading of its section.

use crate::args::Cli;
use base::config::settings;
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use std::fmt::Write;

const OTHER_COMMANDS: &str = "Other commands";

/// The commands of `ctl` by topic. A command that is not named here is listed under [`OTHER_COMMANDS`].
const GROUPS: &[(&str, &str)] = &[
    ("Queries and alerts", "query alerts silence rules alertmanager test-emergency-webhook dashboards"),
    ("Ingestion", "targets ingest-rules otlp windows forward"),
    ("Workspaces", "workspace apply usage cost limits blocked-queries retention scale"),
    ("Cluster", "status nodes shards operator wait drain remove move leader confirm-time debug"),
    ("Backups and recovery", "backup cold recover clone confirm-original"),
    ("Keys and certificates", "rotate-key rewrap-key certs"),
    (OTHER_COMMANDS, ""),
];

/// The headings of the sections of settings. A section that is not named here is its own heading.
const HEADINGS: &[(&str, &str)] = &[
    ("Node", "node"),
    ("HTTP", "web"),
    ("Cluster", "rpc cluster"),
    ("Access control", "auth audit"),
    ("AWS", "aws sns"),
    ("Storage", "storage limits ingest"),
    ("Key providers", "kms vault"),
    ("Backups", "backup"),
    ("Cold tier", "cold"),
    ("Queries", "query"),
    ("Rules", "rules"),
    ("Scraping", "scrape"),
    ("Dashboards", "dashboards"),
    ("Outbound connections", "egress emergency"),
    ("Logs and metrics", "log tracing self_metrics"),
];

/// The settings that `-h` shows.
const COMMON: &str = "node.data auth.enabled auth.root_access_key auth.root_secret_key_file storage.retention storage.memory \
    scrape.config_file log.level";
/// Those that it also shows for `serve`. `up` sets them itself.
const COMMON_TO_SERVE: &str = "node.name web.listen_address rpc.listen_address cluster.initial_nodes cluster.bootstrap";

/// The help of a command shows the first [`EXAMPLES_MAX`] that begin with it.
const EXAMPLES: &[&str] = &[
    "flotilla up --prometheus-config prometheus.yml",
    "flotilla ctl status",
    "flotilla ctl query 'up == 0'",
    "flotilla ctl silence add DiskFull instance=db-1 --duration 4h --comment 'replacing the disk'",
    "flotilla ctl silence list DiskFull",
    "flotilla ctl query 'sum(rate(http_requests_total[5m]))' --start 1h --step 5m",
    "flotilla ctl alerts list severity=critical",
    "flotilla ctl alerts explain DiskFull instance=db-1",
    "flotilla ctl rules load rules.yml",
    "flotilla ctl alertmanager load alertmanager.yml",
    "flotilla ctl limits default --set max_series=1000000",
    "flotilla ctl backup create --wait",
    "flotilla up --nodes 1 --rules rules.yml --alertmanager-config alertmanager.yml",
    "flotilla serve --bootstrap --web.listen-address 127.0.0.1:9480",
    "flotilla serve --config.file flotilla.yml --config.check",
    "flotilla prometheus --config.file=prometheus.yml --storage.tsdb.path=data",
    "flotilla prometheus --trial --config.file=prometheus.yml --storage.tsdb.path=data",
    "flotilla tool check-rules rules.yml",
    "flotilla tool compare localhost:9090 localhost:9480",
    "flotilla tool import /var/lib/prometheus --start 30d",
];
const EXAMPLES_MAX: usize = 3;

/// Parses the arguments of the process. Exits after printing help or an error.
#[must_use]
pub fn parse() -> Cli {
    let matches = command().get_matches();
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let crate::args::Command::Ctl(args) = &mut cli.command {
        args.typed_workspace = crate::ctl::alias::typed_workspace(&matches);
    }
    cli
}

/// Returns the whole command line with its help.
#[must_use]
pub fn command() -> Command {
    lay_out(Cli::command(), "")
}

/// Returns the heading under which help lists a command of `ctl`.
#[must_use]
pub fn group_of(name: &str) -> &'static str {
    heading(GROUPS, name).unwrap_or(OTHER_COMMANDS)
}

pub(crate) fn is_listed(list: &str, name: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == name)
}

fn heading(table: &[(&'static str, &str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(_, names)| is_listed(names, name)).map(|(heading, _)| *heading)
}

fn lay_out(command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let mut command = command.mut_args(|arg| place(arg, &path)).mut_subcommands(|child| lay_out(child, &path));
    let examples: Vec<&str> = EXAMPLES.iter().copied().filter(|example| example.starts_with(&path)).take(EXAMPLES_MAX).collect();
    if !examples.is_empty() {
        let style = command.get_styles().get_header();
        let text = format!("{style}Examples:{style:#}\n  {}", examples.join("\n  "));
        command = if command.get_arguments().any(Arg::is_hide_short_help_set) {
            command.after_help(format!("{text}\n\n`{path}--help` lists all options.")).after_long_help(text)
        } else {
            command.after_help(text)
        };
    }
    if path == "flotilla ctl " { with_groups(command) } else { command }
}

fn place(arg: Arg, path: &str) -> Arg {
    match settings::by_key(arg.get_id().as_str()) {
        Some(setting) => {
            let is_common = is_listed(COMMON, setting.key) || (path == "flotilla serve " && is_listed(COMMON_TO_SERVE, setting.key));
            arg.help_heading(heading(HEADINGS, setting.section()).unwrap_or(setting.section())).hide_short_help(!is_common)
        }
        None if path == "flotilla ctl " => arg.help_heading("Global options"),
        None => arg,
    }
}

/// clap has only one heading for subcommands, so the list is written here. It stays one block below `Commands:`, which scripts read.
fn with_groups(command: Command) -> Command {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let visible = || command.get_subcommands().filter(|child| !child.is_hide_set());
    let width = visible().map(|child| child.get_name().len()).max().unwrap_or_default();
    let mut list = format!("\n{header}Commands:{header:#}\n");
    for (group, names) in GROUPS {
        let mut members: Vec<&Command> = visible().filter(|child| group_of(child.get_name()) == *group).collect();
        members.sort_by_key(|child| names.split(' ').position(|name| name == child.get_name()));
        let _ = writeln!(list, " {header}{group}:{header:#}");
        for child in members {
            let about = child.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{:width$}{literal:#}  {about}", child.get_name());
        }
    }
    let _ = writeln!(list, "  {literal}{:width$}{literal:#}  Print the help of a command", "help");
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(typed: &str) -> String {
        command().try_get_matches_from(typed.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn short_help_fits_two_screens_and_has_an_example() {
        for path in ["", "up ", "serve ", "prometheus ", "ctl ", "ctl query ", "ctl silence ", "tool "] {
            let text = help(&format!("flotilla {path}-h"));
            assert!(text.lines().count() <= 80 && text.contains(&format!("Examples:\n  flotilla {path}")), "{text}");
        }
        let text = help("flotilla serve -h");
        for key in COMMON.split(' ').chain(COMMON_TO_SERVE.split(' ')) {
            assert!(text.contains(settings::by_key(key).unwrap().help), "{key}");
        }
    }

    #[test]
    fn long_help_has_every_setting_and_heading() {
        assert!(settings::SETTINGS.iter().all(|setting| heading(HEADINGS, setting.section()).is_some()));
        for text in [help("flotilla serve --help"), help("flotilla up --help")] {
            assert!(settings::SETTINGS.iter().all(|setting| text.contains(&format!("  --{}", setting.flag))), "{text}");
            assert!(HEADINGS.iter().all(|(heading, _)| text.contains(&format!("\n{heading}:\n"))), "{text}");
        }
    }

    #[test]
    fn every_command_of_ctl_is_listed_once_even_without_a_group() {
        let ctl = Cli::command().find_subcommand("ctl").unwrap().clone().subcommand(Command::new("novel"));
        let text = with_groups(ctl.clone()).render_help().to_string();
        let text = text.split_once("Commands:").unwrap().1.split_once("\n\n").unwrap().0;
        assert!(text.contains("\n  help "), "{text}");
        for child in ctl.get_subcommands() {
            assert_eq!(text.matches(&format!("\n  {} ", child.get_name())).count(), usize::from(!child.is_hide_set()), "{child}");
        }
        assert!(text.split_once(OTHER_COMMANDS).unwrap().1.contains("novel"), "{text}");
    }

    #[test]
    fn the_examples_parse() {
        for example in EXAMPLES {
            let parts = example.split('\'').enumerate();
            let words = parts.flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
            command().try_get_matches_from(words).unwrap_or_else(|error| panic!("{example}: {error}"));
        }
    }
}
