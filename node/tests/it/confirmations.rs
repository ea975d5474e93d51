//! `flotilla ctl` asks a person at a terminal before it destroys data, and never asks a script.

use crate::support::peers::program;
use crate::support::{Caller, FLOTILLA, Up, ctl, eventually, now_ms, series};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// Runs its arguments as the foreground process of a new terminal.
const ON_A_TERMINAL: &str = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

/// Returns whether the command succeeded and what the terminal showed. `shell` is a script that runs `"$@"`.
fn on_terminal(shell: &str, url: &str, args: &[&str], typed: &str) -> (bool, String) {
    on_terminal_after(shell, url, args, typed, None)
}

/// As [`on_terminal`], but runs `meanwhile` between the question and the answer.
fn on_terminal_after(shell: &str, url: &str, args: &[&str], typed: &str, meanwhile: Option<&dyn Fn()>) -> (bool, String) {
    let mut command = Command::new(program("python"));
    command.args(["-c", ON_A_TERMINAL, "sh", "-c", shell, "sh", FLOTILLA, "ctl", "--url", url]).args(args);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    if let Some(meanwhile) = meanwhile {
        BufReader::new(child.stdout.as_mut().unwrap()).skip_until(b'?').unwrap();
        meanwhile();
    }
    keyboard.write_all(typed.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

fn typed(url: &str, args: &[&str], answer: &str) -> (bool, String) {
    on_terminal("exec \"$@\"", url, args, &format!("{answer}\n"))
}

fn assert_declined(url: &str, args: &[&str], losses: &[&str]) {
    let (is_success, shown) = typed(url, args, "");
    assert!(!is_success && shown.contains("Continue? [y/N]") && shown.contains("nothing was changed"), "{shown}");
    assert!(losses.iter().all(|loss| shown.contains(loss)), "{shown}");
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn a_person_sees_the_loss_and_decides_and_a_script_is_not_asked() {
    let dir = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let up = Up::ready(
        1,
        &dir,
        &["--limits.late-window=10d", "--query.usage-observation=1s", &format!("--backup.url=file://{}", store.path().display())],
    );
    let (url, caller, now) = (&up.urls()[0], Caller::new(&up), now_ms());
    let samples = vec![series(&[("__name__", "m"), ("job", "debug")], &[(now - 5 * 86_400_000, 1.0), (now, 2.0)])];
    caller.store(0, samples).await;
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };

    let keep = |days| ["retention", "default", "--keep", days, "{job=\"debug\"}"];
    let days = || ctl(url, &["retention", "default"]).unwrap()["rules"][0]["days"].as_u64();
    assert_declined(url, &keep("1d"), &["of 1 series", "{__name__=\"m\", job=\"debug\"}"]);
    assert_eq!(days(), None);
    assert!(typed(url, &keep("10d"), "y").0);
    assert_eq!(days(), Some(10));
    assert_declined(url, &keep("1d"), &["They replace these rules", "keep 10d"]);
    // The answer is typed only after another caller has changed the rules.
    let (is_success, shown) = on_terminal_after("exec \"$@\"", url, &keep("1d"), "y\n", Some(&|| drop(ctl(url, &keep("9d")).unwrap())));
    assert!(!is_success && shown.contains("changed it meanwhile") && days() == Some(9), "{shown}");
    // Each would decline if it were asked.
    for (shell, days_set) in [("exec \"$@\" --yes", "11d"), ("\"$@\" && true", "12d"), ("exec \"$@\" </dev/null", "13d")] {
        let (is_success, shown) = on_terminal(shell, url, &keep(days_set), "n\n");
        assert!(is_success && !shown.contains("Continue?"), "{shell}: {shown}");
        assert_eq!(days().map(|days| format!("{days}d")).as_deref(), Some(days_set));
    }

    let rules = "rules: {main: 'groups: [{name: g, rules: [{record: one, expr: vector(1)}]}]'}";
    let first = file("first.yml", &format!("workspaces: {{default: {{{rules}}}}}"));
    assert!(typed(url, &["apply", &first], "n").0, "it destroys nothing");
    let second = file("second.yml", "workspaces: {default: {configuration: {retentionPeriodInDays: 3}}}");
    assert_declined(url, &["apply", &second], &["older than 3 days", "from 150 days", "the rule namespace main"]);
    assert_declined(url, &["rules", "delete", "main"], &["g: 1 rule(s)"]);
    assert_declined(url, &["alertmanager", "delete"], &["notify nobody"]);
    assert_declined(url, &["forward", "delete"], &["backlog"]);
    assert_declined(url, &["forward", "seek", "d", "now"], &["will not be sent"]);
    let drop_all = file("drop.yml", "[{source_labels: [job], regex: '.*', action: drop}]");
    assert_declined(url, &["ingest-rules", "default", "--set", &drop_all], &["dropped, for example"]);
    let plan = file("plan.yml", "{workspace: default, drop: [{metrics: [m]}]}");
    eventually("m is unused", || ctl(url, &["cost", "apply", &plan, "--dry-run"]).ok());
    assert_declined(url, &["cost", "apply", &plan], &["discard the new samples of 1 metric(s): m"]);
    let backup = ctl(url, &["backup", "create", "--wait"]).unwrap();
    assert_declined(url, &["backup", "forget", backup["backup"].as_str().unwrap()], &["No other undamaged backup has: default"]);
    assert_declined(url, &["recover", "--accept-loss"], &["cannot be undone"]);
    assert_eq!(ctl(url, &["backup", "list"]).unwrap()[0]["id"], backup["backup"]);
    assert_eq!(ctl(url, &["rules", "list"]).unwrap()["groups"][0]["name"], "g");
    assert_declined(url, &["undo", "1", "--purge"], &["no longer be undone", "retention rule of 10d"]);

    let (is_success, shown) = typed(url, &["rules", "load", &file("main.yml", "groups: [{name: web, rules: []}]")], "");
    assert!(is_success && shown.contains("has removed groups from rules \"main\": g"), "{shown}");
    let revert: Vec<&str> = shown.split("flotilla ctl ").nth(1).unwrap().lines().next().unwrap().split_whitespace().collect();
    ctl(url, &revert).unwrap();
    assert_eq!(ctl(url, &["rules", "list"]).unwrap()["groups"][0]["name"], "g");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn a_person_sees_the_findings_of_the_status_before_its_fields() {
    let dir = tempfile::tempdir().unwrap();
    // Three nodes in one zone cause a note.
    let up = Up::ready(3, &dir, &["--zone=only"]);
    let url = &up.urls()[0];
    eventually("the note", || crate::support::ctl_text(url, &["status"]).ok().filter(|text| text.contains("NOTE: ")));
    let is_note_first = |text: &str| text.starts_with("The cluster is ") && text.find("NOTE: ").unwrap() < text.find("verdict").unwrap();
    assert!(is_note_first(typed(url, &["status"], "").1.trim_start()));
    assert!(!is_note_first(&crate::support::ctl_text(url, &["status"]).unwrap()));
}
