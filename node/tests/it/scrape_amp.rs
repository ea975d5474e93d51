//! AMP's scraper operations, with an unmodified boto3.

use crate::access::ROOT;
use crate::amp::run;
use crate::local::{Up, eventually, free_ports};
use serde_json::Value;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

/// What the clusters of one test share: the sources file, the key file, the backup store, and two ports for the script's listeners.
struct Site {
    shared: TempDir,
    port: u16,
}

impl Site {
    fn new() -> Self {
        let (shared, port) = (tempfile::tempdir().unwrap(), free_ports(2));
        let source = |name: &str| format!("  - name: {name}\n    networks: [127.0.0.1/32]\n    ports: [{port}]\n");
        fs::write(shared.path().join("sources.yml"), format!("sources:\n{}{}", source("lab"), source("other"))).unwrap();
        fs::write(shared.path().join("key"), "5a".repeat(32)).unwrap();
        fs::create_dir(shared.path().join("backups")).unwrap();
        Self { shared, port }
    }

    fn path(&self, name: &str) -> String {
        self.shared.path().join(name).display().to_string()
    }

    fn start(&self, nodes: u16, dir: &TempDir) -> Up {
        let flags = [
            format!("--root-access-key={}", ROOT.0),
            format!("--root-secret-key={}", ROOT.1),
            format!("--scrape.sources-file={}", self.path("sources.yml")),
            format!("--storage.encryption-key-file={}", self.path("key")),
            format!("--backup.url=file://{}", self.path("backups")),
        ];
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["--scrape.max-scrapers=3", "--self-metrics.interval=0"]).collect();
        let mut up = Up::start_with(nodes, dir, &flags);
        up.wait_ready();
        up
    }

    fn run(&self, up: &Up, part: &str) {
        let (port, sources) = (self.port.to_string(), self.path("sources.yml"));
        let key = [("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1), ("AWS_EC2_METADATA_DISABLED", "true")];
        run("amp_scrapers.py", up, &[&key[..], &[("PART", part), ("PORT", &port), ("SOURCES", &sources)]].concat());
    }
}

/// Runs `ctl backup`, again if the cluster cannot start the job yet.
fn backup(up: &Up, args: &str) -> Value {
    eventually(args, || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flotilla"));
        command.args(["ctl", "--json", "--url", &up.urls()[0], "--user", &format!("{}:{}", ROOT.0, ROOT.1), "backup"]);
        let out = command.args(args.split(' ')).arg("--wait").output().unwrap();
        let error = String::from_utf8_lossy(&out.stderr);
        let is_passing = ["no leader", "unavailable", "upgraded", "bootstrapping", "clock"].iter().any(|text| error.contains(text));
        assert!(out.status.success() || is_passing, "{args}: {error}");
        out.status.success().then(|| serde_json::from_slice(&out.stdout).unwrap())
    })
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_creates_moves_and_deletes_scrapers_whose_samples_arrive() {
    let (site, dir) = (Site::new(), tempfile::tempdir().unwrap());
    site.run(&site.start(3, &dir), "lifecycle");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn a_tenant_reaches_only_the_addresses_of_the_sources_that_it_may_use() {
    let (site, dir) = (Site::new(), tempfile::tempdir().unwrap());
    site.run(&site.start(1, &dir), "access");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn scrapers_are_restored_paused_and_resume_with_an_update() {
    let (site, dirs) = (Site::new(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let old = site.start(1, &dirs[0]);
    site.run(&old, "before_backup");
    backup(&old, "create");
    drop(old);
    let new = site.start(1, &dirs[1]);
    let job = backup(&new, "restore");
    assert_eq!(job["pausedScrapers"].as_array().unwrap().len(), 2, "{job}");
    let copy = backup(&new, &format!("restore {} --workspace default --as copy", job["backup"].as_str().unwrap()));
    assert_eq!(copy["pausedScrapers"].as_array().unwrap().len(), 1, "{copy}");
    site.run(&new, "after_restore");
}
