//! The command line of `flotilla`.

use super::{AS_ROOT, FLOTILLA, eventually};
use serde_json::Value;
use std::process::Command;

pub(crate) fn flotilla() -> Command {
    Command::new(FLOTILLA)
}

/// Runs a command. Returns its standard output if it succeeds, and its standard error otherwise.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

pub(crate) fn ctl_command(url: &str, args: &[&str]) -> Command {
    let mut command = flotilla();
    command.args(["ctl", "--url", url]).args(args);
    command
}

/// Runs `flotilla ctl`, and returns its output or its error.
pub(crate) fn ctl_text(url: &str, args: &[&str]) -> Result<String, String> {
    run(&mut ctl_command(url, args))
}

/// Runs `flotilla ctl --json`, and returns its output or its error.
pub(crate) fn ctl(url: &str, args: &[&str]) -> Result<Value, String> {
    ctl_text(url, &[&["--json"], args].concat()).map(|text| serde_json::from_str(&text).unwrap())
}

/// Runs `ctl backup ARGS --wait` as root, again while the cluster cannot start the job. The job must succeed.
pub(crate) fn backup_job(url: &str, args: &str) -> Value {
    let is_temporary =
        |error: &str| ["no leader", "unavailable", "upgraded", "bootstrapping", "clock"].iter().any(|text| error.contains(text));
    let words: Vec<&str> = [AS_ROOT, "backup"].into_iter().chain(args.split(' ')).chain(["--wait"]).collect();
    eventually(args, || match ctl(url, &words) {
        Err(error) if is_temporary(&error) && !error.contains(": failed") => None,
        ended => Some(ended.unwrap()),
    })
}
