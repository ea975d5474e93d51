//! AMP's scraper operations, with an unmodified boto3.

use crate::support::peers::run_script;
use crate::support::{ROOT, ROOT_KEY, Up, backup_job, free_ports};
use std::fs;
use tempfile::TempDir;

/// What the clusters of one test share: the sources file, the key file, the backup store, and two ports for the script's listeners.
struct ScraperFiles {
    shared: TempDir,
    port: u16,
}

impl ScraperFiles {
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
            ROOT_KEY[0].to_owned(),
            ROOT_KEY[1].to_owned(),
            format!("--scrape.sources-file={}", self.path("sources.yml")),
            format!("--storage.encryption-key-file={}", self.path("key")),
            format!("--backup.url=file://{}", self.path("backups")),
        ];
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["--scrape.max-scrapers=3", "--self-metrics.interval=0"]).collect();
        Up::ready(nodes, dir, &flags)
    }

    fn run(&self, up: &Up, part: &str) {
        let (port, sources) = (self.port.to_string(), self.path("sources.yml"));
        let key = [("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1), ("AWS_EC2_METADATA_DISABLED", "true")];
        run_script("amp_scrapers.py", up, &[&key[..], &[("PART", part), ("PORT", &port), ("SOURCES", &sources)]].concat());
    }
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_creates_moves_and_deletes_scrapers_whose_samples_arrive() {
    let (site, dir) = (ScraperFiles::new(), tempfile::tempdir().unwrap());
    site.run(&site.start(3, &dir), "lifecycle");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn a_tenant_reaches_only_the_addresses_of_the_sources_that_it_may_use() {
    let (site, dir) = (ScraperFiles::new(), tempfile::tempdir().unwrap());
    site.run(&site.start(1, &dir), "access");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn scrapers_are_restored_paused_and_resume_with_an_update() {
    let (site, dirs) = (ScraperFiles::new(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let old = site.start(1, &dirs[0]);
    site.run(&old, "before_backup");
    backup_job(&old.urls()[0], "create");
    drop(old);
    let new = site.start(1, &dirs[1]);
    let job = backup_job(&new.urls()[0], "restore");
    assert_eq!(job["pausedScrapers"].as_array().unwrap().len(), 2, "{job}");
    let copy = backup_job(&new.urls()[0], &format!("restore {} --workspace default --as copy", job["backup"].as_str().unwrap()));
    assert_eq!(copy["pausedScrapers"].as_array().unwrap().len(), 1, "{copy}");
    site.run(&new, "after_restore");
}
