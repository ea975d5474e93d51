//! `--trial` beside a running Prometheus.

use super::compare::compare;
use super::{real_prometheus, status, value};
use crate::support::scrape::{Peer, write};
use crate::support::{DAY_MS, Node, Single, copy, eventually, files, flotilla, free_ports, now_ms, request, run};
use rustix::fs::OFlags;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Starts a trial with the command line of a Prometheus on `port - 1`.
fn start(dir: &TempDir, port: u16) -> Node {
    let mut command = flotilla();
    command.current_dir(dir).args(["prometheus", &format!("--trial={port}"), "--web.enable-admin-api", "--storage.tsdb.path=data"]);
    command.args([format!("--web.listen-address=127.0.0.1:{}", port - 1), format!("--rpc.listen-address=127.0.0.1:{}", port + 1)]);
    Node::serving(crate::support::Server::spawn(&mut command), port)
}

fn wait_for_import(node: &Node) {
    eventually("the import ends", || node.log().contains("the import has ended;").then_some(()));
}

/// Writes one block with the samples 1 and 2 of the metric `old`, and returns it.
fn write_block(dir: &TempDir) -> PathBuf {
    let source = Single::start(&[]);
    let noon_ms = (now_ms() / DAY_MS - 3) * DAY_MS + DAY_MS / 2;
    let history = write(dir, "history.txt", &format!("old 1 {noon_ms}\nold 2 {}\n", noon_ms + 1000));
    run(flotilla().args(["tool", "import", "--url", &source.url]).arg(history)).unwrap();
    run(flotilla().current_dir(dir).args(["tool", "export", "--url", &source.url, "--start=5d", "--output=data"])).unwrap();
    fs::read_dir(dir.path().join("data")).unwrap().next().unwrap().unwrap().path()
}

fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    files(directory).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn a_trial_has_the_history_and_the_answers_of_prometheus_and_sends_only_scrapes() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(3);
    let target = Peer::start();
    let receiver = Peer::start();
    write_block(&dir);
    let rules = "[{alert: Paged, expr: answer}, {record: total, expr: 'sum_over_time(old[1w])'}, {record: age, expr: 'timestamp(answer)'}]";
    write(&dir, "a.rules", &format!("groups: [{{name: g, rules: {rules}}}]"));
    let global = "global: {evaluation_interval: 1s, external_labels: {site: a}}\nrule_files: [a.rules]\n";
    let config = write(&dir, "prometheus.yml", &format!("{global}{}", target.jobs(&["j"])));
    let mut prometheus = real_prometheus(&dir, port, &[]);
    eventually("Prometheus has scraped", || value(port, "count_over_time(answer[1h])%3E2").is_string().then_some(()));
    // Prometheus does not reload by itself, so whatever the receiver gets comes from the trial.
    let sending = format!(
        "alerting: {{alertmanagers: [static_configs: [targets: ['127.0.0.1:{0}']]]}}\nremote_write: [url: 'http://127.0.0.1:{0}/write']\n",
        receiver.port
    );
    let quiet = fs::read_to_string(&config).unwrap();
    write(&dir, "prometheus.yml", &format!("{sending}{quiet}"));

    let before_s = now_ms() / 1000;
    let mut trial = start(&dir, port + 1);
    wait_for_import(&trial);
    let imported_ms = now_ms();
    let earlier = format!("count_over_time(answer[1h])&time={before_s}");
    assert!(value(port, &earlier).is_string() && value(port + 1, &earlier) == value(port, &earlier));
    eventually("the rules have run for a while", || {
        value(port + 1, "count_over_time(ALERTS[1h])%3E15%20and%20on()%20total==3").is_string().then_some(())
    });
    // The comparison needs five of them before its time.
    eventually("the trial has made its own scrapes", || {
        value(port + 1, &format!("count_over_time(up[{}ms])%3E8", now_ms() - imported_ms + 1)).is_string().then_some(())
    });
    let (code, report) = compare(&[&prometheus.url, &trial.url, "--time=2s"]);
    assert!(code == 0 && report.contains("scrape separately"), "{report}");
    assert!(status(&trial).contains("a second time") && status(&trial).contains("\"healthy\""), "{}", status(&trial));
    assert_eq!([trial.proc_file("oom_score_adj").trim(), trial.proc_file("stat").split(' ').nth(18).unwrap()], ["1000", "19"]);
    assert_eq!(request(port + 1, "POST", "/api/v1/admin/tsdb/snapshot", "").unwrap().0, 400);

    prometheus.stop();
    let unchanged = contents(&dir.path().join("data"));
    trial.stop();
    let trial = start(&dir, port + 1);
    eventually("the trial scrapes again", || {
        value(port + 1, &format!("timestamp(answer)%3E{}", now_ms() / 1000 - 1)).is_string().then_some(())
    });
    assert!(contents(&dir.path().join("data")) == unchanged && !trial.log().contains("importing"));
    assert_eq!(*receiver.heads.lock().unwrap(), "");
    write(&dir, "prometheus.yml", &quiet);
    real_prometheus(&dir, port, &[]).stop();
}

#[test]
fn a_trial_repeats_an_import_whose_block_is_compacted_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let block = write_block(&dir);
    write(&dir, "prometheus.yml", "");
    let compacted = dir.path().join("compacted");
    copy(&block, &compacted);
    // The import waits at this pipe until the test opens it.
    let index = block.join("index");
    fs::remove_file(&index).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, &index, rustix::fs::Mode::RWXU).unwrap();
    let trial = start(&dir, free_ports(3) + 1);
    let open = || rustix::fs::open(&index, OFlags::WRONLY | OFlags::NONBLOCK, rustix::fs::Mode::empty()).ok();
    // The suspended node cannot see the import fail before the block is replaced.
    let reader_waits = eventually("the import opens the block", || {
        let mut opened = None;
        trial.frozen(|| {
            opened = open();
            if opened.is_some() {
                fs::rename(&compacted, dir.path().join("data").join(exchange::block::ulid(now_ms(), 1))).unwrap();
                fs::remove_dir_all(&block).unwrap();
            }
        });
        opened
    });
    drop(reader_waits);
    wait_for_import(&trial);
    assert!(trial.log().contains("the import is repeated"), "{}", trial.log());
    assert_eq!(value(trial.port, "sum_over_time(old[1w])"), "3");
    eventually("no loss is reported", || (!status(&trial).contains("of Prometheus")).then_some(()));
}

#[test]
fn the_directories_of_a_trial_of_prometheus_and_of_a_swap_stay_apart() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "prometheus.yml", "");
    let port = free_ports(3);
    let refusal = |flags: &str| run(flotilla().current_dir(&dir).arg("prometheus").args(flags.split(' '))).unwrap_err();
    assert!(refusal("--trial").contains("must read --storage.tsdb.path"));
    fs::create_dir(dir.path().join("data")).unwrap();
    std::os::unix::fs::symlink("data", dir.path().join("link")).unwrap();
    for flags in ["--trial --storage.tsdb.path=.", "--trial --data=link/a/b"] {
        assert!(refusal(flags).contains("choose a directory outside it"), "{flags}");
    }
    assert!(refusal("--trial --data=.").contains("is not empty"));
    start(&dir, port + 1).stop();
    assert!(refusal("--data=flotilla-trial").contains("is the directory of a trial"));
    assert_eq!(fs::read_dir(dir.path().join("data")).unwrap().count(), 0);
}
