//! Who may import whom: the rules of ARCHITECTURE.md, checked against what cargo resolves.

mod layers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::process::Command;

use serde_json::Value;

/// Anything that talks to the network or waits for it.
const NETWORK: &str = "tokio hyper axum tonic reqwest rustls socket2 mio";

/// The crates that a crate may import, and those that must not be in its normal dependency tree.
///
/// `FOLDER/` stands for all crates in a folder. A crate in `node` may also import the [`LIBRARIES`].
const TABLE: &[[&str; 3]] = &[
    ["model", "", "rocksdb openraft prost serde"],
    ["promql", "model", "rocksdb openraft tonic proto metrics"],
    ["auth", "model", "rocksdb openraft tonic proto metrics"],
    ["tsdb", "model atomic_file", "openraft prost"],
    ["proto", "model", "rocksdb openraft axum metrics"],
    ["raft", "model proto atomic_file", "axum"],
    ["atomic_file", "", "serde"],
    ["sched", "", "serde"],
    ["yaml", "", "rocksdb openraft prost"],
    ["http_config", "yaml", "rocksdb openraft prost"],
    ["alerting", "model yaml http_config", "rocksdb openraft prost"],
    ["exchange", "model", "rocksdb openraft"],
    ["prometheus_wal", "model exchange", "rocksdb openraft"],
    ["relabel", "model", "rocksdb openraft"],
    ["scrape_config", "model yaml http_config relabel", "alerting"],
    ["metric_usage", "model promql", "rocksdb openraft"],
    ["base", "", "promql"],
    ["egress", "base", "lettre alerting"],
    ["objects", "base", ""],
    ["notify", "base egress", ""],
    ["fetch", "base egress", ""],
    ["meta", "", "axum"],
    ["cluster", "base meta", ""],
    ["db_client", "base meta cluster", ""],
    ["documents", "meta db_client", ""],
    ["rule_definitions", "base meta db_client", ""],
    ["storage", "base objects meta cluster db_client", ""],
    ["control_groups", "base meta cluster db_client storage", ""],
    ["limits", "base meta cluster storage", ""],
    ["ingest", "base meta cluster db_client storage limits", ""],
    ["query", "base meta cluster db_client storage limits", ""],
    ["placement", "base meta cluster storage limits", ""],
    ["backup", "base objects meta cluster db_client documents storage ingest placement", ""],
    ["database", "base node/db/", "backup"],
    ["rules", OF_SERVICES, BELOW_SERVICES],
    ["scraper", OF_SERVICES, BELOW_SERVICES],
    ["forward", OF_SERVICES, BELOW_SERVICES],
    ["cost", OF_SERVICES, BELOW_SERVICES],
    ["service_tests", "node/runtime/ node/db/ node/services/", ""],
    ["api_types", "meta documents ingest scraper cost", "backup"],
    ["api", "node/runtime/ node/db/ node/services/ api_types", ""],
    ["file_tools", "base objects", ""],
    ["cli", "base meta cluster documents rule_definitions node/services/ api_types file_tools", "api"],
    ["node", "node/", ""],
    ["sim", "crates/ promql raft tsdb node/ node jepsen", ""],
    ["fuzz", "crates/ tsdb promql meta ingest", ""],
    ["jepsen", "model proto", "rocksdb openraft axum"],
    ["tsload", "proto", "rocksdb openraft axum"],
];
const LIBRARIES: &str = "crates/ promql tsdb raft";
/// A service knows the database by its interfaces and by what it stores. It imports no other service.
const OF_SERVICES: &str = "node/runtime/ db_client meta documents rule_definitions";
const BELOW_SERVICES: &str = "storage control_groups limits ingest query placement backup database";

/// The crates outside `crates` that decide and store, and move nothing. In `crates`, only `proto` does more.
const SYNCHRONOUS: &[&str] = &["promql", "tsdb", "meta"];

/// The longest chain of imports among the crates in `node`.
const FLOORS_MAX: usize = 9;

/// One resolved package: its name and the packages it depends on, by id.
struct Package {
    name: String,
    /// The path of its manifest, from the root of the workspace if it is a member.
    manifest: String,
    normal: Vec<String>,
    any: Vec<String>,
}

struct Graph {
    packages: BTreeMap<String, Package>,
    members: BTreeMap<String, String>,
}

impl Graph {
    /// Asks cargo. Only for this machine's platform: what others need need not be downloaded.
    fn resolve() -> Self {
        let version = cargo(&["-vV"]);
        let host = std::str::from_utf8(&version).unwrap().lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
        let arguments =
            ["metadata", "--offline", "--locked", "--format-version", "1", "--filter-platform", host, "--manifest-path", manifest];
        Graph::read(&serde_json::from_slice(&cargo(&arguments)).unwrap())
    }

    fn read(metadata: &Value) -> Self {
        let described: BTreeMap<&str, &Value> = list(&metadata["packages"]).map(|package| (text(&package["id"]), package)).collect();
        let name = |id: &Value| text(&described[text(id)]["name"]).to_owned();
        let root = format!("{}/", text(&metadata["workspace_root"]));
        let packages = list(&metadata["resolve"]["nodes"]).map(|node| {
            let edges = |wanted: fn(&Value) -> bool| -> Vec<String> {
                let found = list(&node["deps"]).filter(|dep| list(&dep["dep_kinds"]).any(wanted));
                found.map(|dep| text(&dep["pkg"]).to_owned()).collect()
            };
            let package = Package {
                name: name(&node["id"]),
                manifest: text(&described[text(&node["id"])]["manifest_path"]).replacen(&root, "", 1),
                normal: edges(|kind| kind["kind"].is_null()),
                any: edges(|_| true),
            };
            (text(&node["id"]).to_owned(), package)
        });
        let members = list(&metadata["workspace_members"]).map(|id| (name(id), text(id).to_owned()));
        Graph { packages: packages.collect(), members: members.collect() }
    }

    fn member(&self, name: &str) -> &Package {
        &self.packages[&self.members[name]]
    }

    fn name(&self, id: &str) -> &str {
        &self.packages[id].name
    }

    /// Names of everything that is linked into a crate, without what only its build and tests need.
    fn normal_tree(&self, name: &str) -> BTreeSet<&str> {
        let mut seen = BTreeSet::new();
        let mut queue = VecDeque::from([self.members[name].as_str()]);
        while let Some(id) = queue.pop_front() {
            for next in &self.packages[id].normal {
                if seen.insert(next.as_str()) {
                    queue.push_back(next);
                }
            }
        }
        seen.into_iter().map(|id| self.name(id)).collect()
    }

    /// Crates of the workspace that a crate imports itself, also in its build script and tests.
    fn internal(&self, name: &str) -> BTreeSet<&str> {
        let ids = self.member(name).any.iter().filter(|id| self.members.values().any(|member| member == *id));
        ids.map(|id| self.name(id)).collect()
    }

    /// Whether a crate of the workspace is among `words`, by its name or its folder.
    fn is_among(&self, name: &str, words: &str) -> bool {
        words.split(' ').any(|word| word == name || word.ends_with('/') && self.member(name).manifest.starts_with(word))
    }

    /// The crates in `node`.
    fn layers(&self) -> impl Iterator<Item = &str> {
        self.members.keys().map(String::as_str).filter(|name| self.is_among(name, "node/"))
    }

    /// The longest chain of normal imports in `node` that ends with a crate.
    fn tower<'a>(&'a self, top: &'a str) -> Vec<&'a str> {
        let below = self.member(top).normal.iter().map(|id| &self.packages[id]).filter(|package| package.manifest.starts_with("node/"));
        let mut tower = below.map(|package| self.tower(&package.name)).max_by_key(Vec::len).unwrap_or_default();
        tower.push(top);
        tower
    }
}

fn cargo(arguments: &[&str]) -> Vec<u8> {
    let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().unwrap().iter()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[test]
fn table_names_every_crate_of_the_workspace() {
    let graph = Graph::resolve();
    let members: BTreeSet<&str> = graph.members.keys().map(String::as_str).collect();
    assert_eq!(TABLE.iter().map(|[name, ..]| *name).collect::<BTreeSet<_>>(), members);
}

#[test]
fn crates_import_only_what_the_table_allows() {
    let graph = Graph::resolve();
    for [name, allowed, _] in TABLE {
        // A crate may turn on a feature of its own for its tests.
        let allowed = format!("{name} {allowed} {}", if graph.is_among(name, "node/") { LIBRARIES } else { "" });
        let extra: Vec<_> = graph.internal(name).into_iter().filter(|import| !graph.is_among(import, &allowed)).collect();
        assert!(extra.is_empty(), "{name} must not import {extra:?}");
    }
}

#[test]
fn trees_are_free_of_what_the_table_bans() {
    let graph = Graph::resolve();
    for [name, _, banned] in TABLE {
        let tree = graph.normal_tree(name);
        let is_synchronous = SYNCHRONOUS.contains(name) || graph.is_among(name, "crates/") && *name != "proto";
        let network = if is_synchronous { NETWORK } else { "" };
        let found: Vec<_> = banned.split(' ').chain(network.split(' ')).filter(|banned| tree.contains(banned)).collect();
        assert!(found.is_empty(), "{found:?} must not be in the tree of {name}");
    }
}

#[test]
fn the_tower_of_crates_is_low() {
    let graph = Graph::resolve();
    let tower = graph.tower("node");
    assert!(tower.len() <= FLOORS_MAX, "{tower:?}");
}

#[test]
fn no_handle_dereferences_to_another() {
    for path in crate::support::files(".".as_ref()).into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
        let source = std::fs::read_to_string(&path).unwrap();
        let found = source.lines().find(|line| line.trim_start().starts_with("type Target") && line.contains("Handle"));
        assert_eq!(found, None, "{}", path.display());
    }
}

#[test]
fn the_log_filter_names_every_layer() {
    for layer in Graph::resolve().layers().filter(|layer| *layer != "service_tests") {
        assert!(base::telemetry::OWN_TARGETS.split_whitespace().any(|own| own == layer), "the logs of {layer} would be filtered out");
    }
}

#[test]
fn only_raft_imports_openraft() {
    let graph = Graph::resolve();
    for [name, ..] in TABLE {
        let imports = graph.member(name).any.iter().any(|id| graph.name(id).starts_with("openraft"));
        assert_eq!(imports, *name == "raft", "{name}");
    }
}

#[test]
fn one_rustls_provider_is_in_the_tree() {
    let graph = Graph::resolve();
    let tree = graph.normal_tree("node");
    assert!(!tree.contains("aws-lc-rs"), "rustls has one provider, ring");
    assert!(!tree.contains("rustls") || tree.contains("ring"), "rustls has one provider, ring");
}

#[test]
fn docker_is_given_every_crate() {
    let given: Vec<_> = include_str!("../../../.dockerignore").lines().filter_map(|line| line.strip_prefix('!')).collect();
    let members = include_str!("../../../Cargo.toml").lines().find(|line| line.starts_with("members")).unwrap();
    for member in members.split('"').skip(1).step_by(2) {
        assert!(given.iter().any(|folder| member.starts_with(folder)), "cargo cannot read the workspace without {member}");
    }
}
