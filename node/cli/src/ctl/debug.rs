//! `flotilla ctl debug bundle`: one archive for a bug report. The node at `--url` fetches the files of all others.

use super::{Caller, CtlError, TIMEOUT, answer, read};
use crate::args::CtlArgs;
use api_types::PROFILE_SECONDS_MAX;
use api_types::cluster::Node;
use axum::http::{Method, Response, StatusCode};
use bytes::Bytes;
use clap::Subcommand;
use clap::builder::{PathBufValueParser, TypedValueParser};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt;
use model::Clock;
use model::clock::SystemClock;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

const NODES_AT_ONCE: usize = 32;

/// Subcommands of `flotilla ctl debug`.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Write the status, versions, settings without secrets, metrics and profiles of all nodes to one archive. Fails if any is missing.
    Bundle {
        /// The archive, which must not exist. Default: flotilla-debug-TIME.tar.gz.
        #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(refuse_dash))]
        output: Option<PathBuf>,
        /// Length of the CPU profiles. 0 leaves out all profiles.
        #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(..=PROFILE_SECONDS_MAX))]
        seconds: u64,
    },
}

/// Many programs take the name `-` for their standard output.
fn refuse_dash(path: PathBuf) -> Result<PathBuf, &'static str> {
    if path.as_os_str() == "-" { Err("a bundle cannot go to standard output; give the name of a file") } else { Ok(path) }
}

/// Why there is no complete bundle.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// No archive was written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The archive.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The archive was written without some files.
    #[error("wrote {}, but it lacks:{}", path.display(), list(missing))]
    Incomplete {
        /// The archive.
        path: PathBuf,
        /// The cause for each file.
        missing: BTreeMap<String, String>,
    },
}

fn list(missing: &BTreeMap<String, String>) -> String {
    missing.iter().map(|(name, cause)| format!("\n  {name}: {}", super::alerts::show::escaped(cause))).collect()
}

pub(super) async fn run(args: &CtlArgs, command: &DebugCommand) -> Result<String, CtlError> {
    let DebugCommand::Bundle { output, seconds } = command;
    let caller = Caller::of(&args.url, &args.trust.trust(), args.credentials(), TIMEOUT + Duration::from_secs(*seconds))?;
    let nodes: Vec<Node> = answer::decode(&caller.ask_confirmed(Method::GET, "cluster/nodes", &[]).await?)?;
    let time_s = SystemClock::default().now_ms().unsigned_abs() / 1000;
    let path = output.clone().unwrap_or_else(|| format!("flotilla-debug-{time_s}.tar.gz").into());
    let unwritable = |source| BundleError::Write { path: path.clone(), source };
    let create = || File::options().write(true).create_new(true).mode(0o600).open(&path);
    // The file is only tried here, so that an interruption leaves no broken archive.
    create().and_then(|_| fs::remove_file(&path)).map_err(unwritable)?;
    let archive = RefCell::new(tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default())));
    let bundle = DebugBundle { caller, archive, missing: RefCell::default(), time_s, seconds: *seconds };
    let missing = bundle.collect_all(&nodes).await.map_err(unwritable)?;
    let content = bundle.archive.into_inner().into_inner().and_then(GzEncoder::finish).map_err(unwritable)?;
    let mut file = create().map_err(unwritable)?;
    file.write_all(&content).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(&path))).map_err(unwritable)?;
    if !missing.is_empty() {
        return Err(BundleError::Incomplete { path, missing }.into());
    }
    let path = path.display().to_string();
    Ok(if args.json { json!({"path": path, "nodes": nodes.len()}).to_string() } else { format!("wrote {path}") })
}

/// An archive that takes each file as it arrives.
struct DebugBundle {
    caller: Caller,
    archive: RefCell<tar::Builder<GzEncoder<Vec<u8>>>>,
    missing: RefCell<BTreeMap<String, String>>,
    time_s: u64,
    seconds: u64,
}

impl DebugBundle {
    /// Fills the archive, and returns what it lacks.
    async fn collect_all(&self, nodes: &[Node]) -> io::Result<BTreeMap<String, String>> {
        for name in ["status", "nodes", "shards", "operators", "workspaces"] {
            let response = self.fetch(&format!("cluster/{name}")).await;
            self.record(format!("cluster/{name}.json"), content_of(response))?;
        }
        let of_nodes = futures::stream::iter(nodes).map(|node| self.collect_node(node.id)).buffer_unordered(NODES_AT_ONCE);
        of_nodes.collect::<Vec<_>>().await.into_iter().collect::<io::Result<()>>()?;
        let missing = self.missing.take();
        let manifest = json!({"ctlVersion": env!("CARGO_PKG_VERSION"), "profileSeconds": self.seconds, "missing": missing});
        self.append("manifest.json", format!("{manifest:#}\n").as_bytes())?;
        Ok(missing)
    }

    /// Gives up on a node once it is unavailable, because each further request would wait as long for a frozen one.
    async fn collect_node(&self, id: u64) -> io::Result<()> {
        let cpu_route = format!("pprof/profile?seconds={}&", self.seconds);
        let mut files = vec![("status.json", "status?"), ("settings.txt", "settings?"), ("metrics.txt", "metrics?")];
        if self.seconds > 0 {
            // The heap comes first, so that it does not show the memory of the CPU profiler.
            files.extend([("heap.pb.gz", "pprof/heap?"), ("cpu.pb.gz", cpu_route.as_str())]);
        }
        let mut unavailable: Option<Response<Bytes>> = None;
        for (name, route) in files {
            let response = match unavailable {
                Some(response) => Ok(response),
                None => self.fetch(&format!("debug/{route}node={id}")).await,
            };
            unavailable = response.as_ref().ok().filter(|response| response.status() == StatusCode::SERVICE_UNAVAILABLE).cloned();
            self.record(format!("node-{id}/{name}"), content_of(response))?;
        }
        Ok(())
    }

    async fn fetch(&self, route: &str) -> Result<Response<Bytes>, CtlError> {
        let Caller { client, url, credentials } = &self.caller;
        Ok(client.ask(Method::GET, &format!("{url}/{route}"), &[], credentials).await?)
    }

    fn record(&self, name: String, content: Result<Bytes, CtlError>) -> io::Result<()> {
        match content {
            Ok(content) => self.append(&name, &content)?,
            Err(error) => drop(self.missing.borrow_mut().insert(name, error.to_string())),
        }
        Ok(())
    }

    fn append(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.time_s);
        self.archive.borrow_mut().append_data(&mut header, format!("flotilla-debug/{name}"), content)
    }
}

fn content_of(response: Result<Response<Bytes>, CtlError>) -> Result<Bytes, CtlError> {
    let response = response?;
    if response.status() == StatusCode::NOT_FOUND && !response.headers().contains_key("x-go-pprof") {
        return Err(CtlError::Refused("a proxy in front of the node at --url hides this route".to_owned()));
    }
    read(&response)?;
    Ok(response.into_body())
}
