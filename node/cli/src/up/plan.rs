//! Which nodes `flotilla up` runs and with which arguments: decided without running anything.

use std::path::{Path, PathBuf};

use crate::args::UpArgs;
use crate::probe::Secure;
use base::config::settings::{self, Setting};
use base::config::{Address, Config, ConfigError, Fact, FileArgs, Flags, Machine, Origin, Problem};

/// The host of a local cluster.
const HOST: &str = "127.0.0.1";
/// With less, the smallest budgets do not fit.
const NODE_MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Settings that are different on each node or follow from their number.
const SET_BY_UP: &[&Setting] = &[
    &settings::NODE_NAME,
    &settings::WEB_LISTEN_ADDRESS,
    &settings::RPC_LISTEN_ADDRESS,
    &settings::RPC_ADVERTISE_ADDRESS,
    &settings::CLUSTER_INITIAL_NODES,
    &settings::CLUSTER_BOOTSTRAP,
];

/// The same, where `flotilla up` makes the certificates.
const SET_BY_UP_TLS: &[&Setting] = &[
    &settings::WEB_TLS_CERT_FILE,
    &settings::WEB_TLS_KEY_FILE,
    &settings::WEB_TLS_CLIENT_CA_FILE,
    &settings::RPC_TLS_CERT_FILE,
    &settings::RPC_TLS_KEY_FILE,
    &settings::RPC_TLS_CA_FILE,
];

/// Why a local cluster cannot be run as asked.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The nodes' configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The nodes would not bootstrap.
    #[error("{}", cluster::bootstrap::TWO_NODES)]
    TwoNodes,
    /// The last node's RPC port does not exist.
    #[error("{nodes} nodes from port {http_port} need ports up to {last}, but 65535 is the last one")]
    Ports {
        /// Number of nodes.
        nodes: u16,
        /// First port.
        http_port: u16,
        /// Last port that would be needed.
        last: u32,
    },
}

/// One node of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// `node-1`, `node-2` and so on.
    pub(super) name: String,
    /// Where it serves HTTP.
    pub(super) http: Address,
    /// Where it serves other nodes.
    pub(super) rpc: Address,
    /// Its own directory.
    pub(super) data: PathBuf,
    /// How it is asked, where its clients speak HTTPS.
    pub(super) secure: Option<Secure>,
    /// Arguments after the program's name, without those about the supervisor.
    pub(super) arguments: Vec<String>,
}

/// Lays out the nodes and checks the configuration that they would read, so that a mistake is told once and not by each node
/// again and again.
pub(super) fn plan(args: &UpArgs) -> Result<Vec<Node>, PlanError> {
    let last = u32::from(args.http_port) + 2 * u32::from(args.nodes) - 1;
    if last > u32::from(u16::MAX) {
        return Err(PlanError::Ports { nodes: args.nodes, http_port: args.http_port, last });
    }
    let nodes: Vec<(Node, Flags)> = (1..=args.nodes).map(|number| lay_out(args, number)).collect();
    if nodes.len() == 2 && !nodes.iter().any(|(node, _)| cluster::identity::exists(&node.data)) {
        return Err(PlanError::TwoNodes);
    }
    let mut problems = flags_set_by_up(args);
    // The nodes differ in their data directory, which must lie apart from the cold store.
    if let Some(error) = nodes.iter().find_map(|(_, flags)| Config::load(flags, &args.file).err()) {
        problems.extend(error.problems);
    }
    if problems.is_empty() { Ok(nodes.into_iter().map(|(node, _)| node).collect()) } else { Err(ConfigError { problems }.into()) }
}

/// Returns the configuration that the first node reads.
pub(super) fn first_config(args: &UpArgs) -> Result<Config, PlanError> {
    Ok(Config::load(&lay_out(args, 1).1, &args.file)?.0)
}

/// Returns the memory of each node: an equal part of the machine's, or more if the configured budgets need it.
pub(super) fn node_memory_bytes(args: &UpArgs) -> Result<u64, PlanError> {
    let (config, effective) = Config::load(&lay_out(args, 1).1, &args.file)?;
    let given = |setting, bytes: u64| if effective.is_default(setting) { 0 } else { bytes };
    // The default budget of storage is a quarter of the memory, and that of queries more than half.
    let for_storage_bytes = given(&settings::STORAGE_MEMORY, config.storage.memory_bytes).saturating_mul(4);
    let for_queries_bytes = given(&settings::QUERY_MEMORY, config.query.memory_bytes).saturating_mul(2);
    let machine_bytes = Machine::read().memory_bytes;
    let part_bytes = (machine_bytes / u64::from(args.nodes)).max(NODE_MEMORY_BYTES_MIN);
    Ok(part_bytes.max(for_storage_bytes).max(for_queries_bytes).min(machine_bytes))
}

fn flags_set_by_up(args: &UpArgs) -> Vec<Problem> {
    let is_set = |setting: &&Setting| SET_BY_UP.contains(setting) || args.tls && SET_BY_UP_TLS.contains(setting);
    let given = args.flags.iter().filter(|(setting, _)| is_set(setting));
    given
        .map(|(setting, _)| Problem { origin: Origin::Flag { name: setting.flag.to_owned() }, fact: Fact::SetByUp { key: setting.key } })
        .collect()
}

fn lay_out(args: &UpArgs, number: u16) -> (Node, Flags) {
    let http = |number: u16| Address::new(HOST, args.http_port + 2 * (number - 1));
    let rpc = |number: u16| Address::new(HOST, http(number).port() + 1);
    let name = format!("node-{number}");
    let data = data_of(args).join(&name);
    let initial_nodes: Vec<String> = (1..=args.nodes).map(|number| rpc(number).to_string()).collect();

    let mut flags = args.flags.clone();
    flags.set(&settings::NODE_DATA, data.display().to_string());
    flags.set(&settings::NODE_NAME, name.clone());
    flags.set(&settings::WEB_LISTEN_ADDRESS, http(number).to_string());
    flags.set(&settings::RPC_LISTEN_ADDRESS, rpc(number).to_string());
    flags.set(&settings::RPC_ADVERTISE_ADDRESS, rpc(number).to_string());
    flags.set(&settings::CLUSTER_INITIAL_NODES, initial_nodes.join(","));
    flags.set(&settings::CLUSTER_BOOTSTRAP, (args.nodes == 1).to_string());
    if args.tls {
        set_tls(&mut flags, &tls_folder(args), &name);
    }

    if cluster::identity::exists(&data) && !cluster::floor::was_reached(&data) {
        allow_loopback_egress(&mut flags, &args.file);
    }

    let mut arguments = vec!["serve".to_owned()];
    arguments.extend(flags.to_arguments());
    arguments.extend(file_argument(&args.file));
    (Node { name, http: http(number), rpc: rpc(number), data, secure: None, arguments }, flags)
}

/// Version 0.5.0 let tenants reach this machine. The first start after it still does, so that workspaces keep the addresses that they use.
fn allow_loopback_egress(flags: &mut Flags, file: &FileArgs) {
    // `plan` reports a configuration that does not load.
    let Ok((config, _)) = Config::load(flags, file) else { return };
    let configured = config.egress.allow.iter().map(ToString::to_string);
    flags.set(&settings::EGRESS_ALLOW, configured.chain(["127.0.0.0/8,::1/128".to_owned()]).collect::<Vec<_>>().join(","));
}

/// The directory above the nodes' own.
pub(super) fn data_of(args: &UpArgs) -> PathBuf {
    PathBuf::from(args.flags.get(&settings::NODE_DATA).unwrap_or(settings::NODE_DATA.default))
}

/// Where the certificates of a local cluster are.
pub(super) fn tls_folder(args: &UpArgs) -> PathBuf {
    data_of(args).join("tls")
}

fn set_tls(flags: &mut Flags, folder: &Path, name: &str) {
    for mode in [&settings::WEB_TLS, &settings::RPC_TLS] {
        if flags.get(mode).is_none() {
            flags.set(mode, "required");
        }
    }
    let mut file = |setting: &'static Setting, name: String| flags.set(setting, folder.join(name).display().to_string());
    for setting in [&settings::WEB_TLS_CLIENT_CA_FILE, &settings::RPC_TLS_CA_FILE] {
        file(setting, "ca.crt".to_owned());
    }
    for setting in [&settings::WEB_TLS_CERT_FILE, &settings::RPC_TLS_CERT_FILE] {
        file(setting, format!("{name}.crt"));
    }
    for setting in [&settings::WEB_TLS_KEY_FILE, &settings::RPC_TLS_KEY_FILE] {
        file(setting, format!("{name}.key"));
    }
}

fn file_argument(file: &FileArgs) -> Option<String> {
    file.path.as_ref().map(|path| format!("--config.file={}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser;

    fn up(arguments: &[&str]) -> UpArgs {
        let typed = ["flotilla", "up"].iter().chain(arguments);
        let Command::Up(args) = Cli::try_parse_from(typed).unwrap().command else { panic!("not up") };
        args
    }

    fn flags_of(node: &Node) -> Flags {
        let typed = std::iter::once("flotilla").chain(node.arguments.iter().map(String::as_str));
        let Command::Serve(serve) = Cli::try_parse_from(typed).unwrap().command else { panic!("not serve") };
        serve.flags
    }

    #[test]
    fn nodes_take_ports_in_pairs_and_know_each_other() {
        let nodes = plan(&up(&["--nodes", "3", "--data", "/d", "--http-port", "9000", "--limits.late-window=24h"])).unwrap();
        let told: Vec<_> = nodes.iter().map(flags_of).collect();
        for (i, (node, flags)) in nodes.iter().zip(&told).enumerate() {
            let port = 9000 + 2 * u16::try_from(i).unwrap();
            assert_eq!(node.name, format!("node-{}", i + 1));
            assert_eq!((node.http.port(), node.rpc.port()), (port, port + 1));
            assert_eq!(flags.get(&settings::NODE_DATA), Some(format!("/d/node-{}", i + 1).as_str()));
            assert_eq!(flags.get(&settings::NODE_NAME), Some(node.name.as_str()));
            assert_eq!(flags.get(&settings::WEB_LISTEN_ADDRESS), Some(format!("127.0.0.1:{port}").as_str()));
            assert_eq!(flags.get(&settings::RPC_LISTEN_ADDRESS), Some(format!("127.0.0.1:{}", port + 1).as_str()));
            assert_eq!(flags.get(&settings::RPC_ADVERTISE_ADDRESS), flags.get(&settings::RPC_LISTEN_ADDRESS));
            assert_eq!(flags.get(&settings::CLUSTER_INITIAL_NODES), Some("127.0.0.1:9001,127.0.0.1:9003,127.0.0.1:9005"));
            assert_eq!(flags.get(&settings::CLUSTER_BOOTSTRAP), Some("false"));
            assert_eq!(flags.get(&settings::LIMITS_LATE_WINDOW), Some("24h"));
        }
    }

    #[test]
    fn single_node_bootstraps() {
        let nodes = plan(&up(&["--nodes", "1"])).unwrap();
        let flags = flags_of(&nodes[0]);
        assert_eq!(flags.get(&settings::CLUSTER_BOOTSTRAP), Some("true"));
        assert_eq!(flags.get(&settings::CLUSTER_INITIAL_NODES), Some("127.0.0.1:9481"));
        assert_eq!(nodes[0].data, PathBuf::from("data/node-1"));
    }

    #[test]
    fn two_nodes_run_only_on_an_existing_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let args = up(&["--nodes=2", &format!("--data={}", dir.path().display())]);
        assert!(matches!(plan(&args), Err(PlanError::TwoNodes)));
        std::fs::create_dir(dir.path().join("node-1")).unwrap();
        std::fs::write(dir.path().join("node-1/identity.json"), "").unwrap();
        assert_eq!(plan(&args).unwrap().len(), 2);
    }

    #[test]
    fn flags_that_up_sets_and_bad_ones_are_refused_together() {
        let error = plan(&up(&["--node-name", "x", "--bootstrap", "--query.timeout", "soon"])).unwrap_err();
        let PlanError::Config(error) = error else { panic!("{error}") };
        let text = error.to_string();
        assert_eq!(error.problems.len(), 3, "{text}");
        assert!(text.contains("flag --node-name: node.name is set by `flotilla up`"), "{text}");
        assert!(text.contains("flag --bootstrap: cluster.bootstrap is set by `flotilla up`"), "{text}");
        assert!(text.contains("flag --query.timeout: query.timeout: not a valid duration"), "{text}");
    }

    #[test]
    fn tls_is_required_everywhere_unless_told_otherwise() {
        let nodes = plan(&up(&["--tls", "--data", "/d", "--web.tls=optional"])).unwrap();
        let flags = flags_of(&nodes[1]);
        let told =
            [&settings::WEB_TLS, &settings::RPC_TLS, &settings::RPC_TLS_CERT_FILE, &settings::WEB_TLS_KEY_FILE, &settings::RPC_TLS_CA_FILE];
        let told = told.map(|setting| flags.get(setting).unwrap());
        assert_eq!(told, ["optional", "required", "/d/tls/node-2.crt", "/d/tls/node-2.key", "/d/tls/ca.crt"]);
        let error = plan(&up(&["--tls", "--rpc.tls-ca-file=x"])).unwrap_err();
        assert!(error.to_string().contains("rpc.tls_ca_file is set by `flotilla up`"), "{error}");
    }

    #[test]
    fn the_cold_store_is_not_in_the_directory_of_any_node() {
        let error = plan(&up(&["--data=/d", "--cold.url=file:///d/node-3/cold"])).unwrap_err();
        assert!(error.to_string().contains("cold.url and node.data must not contain each other"), "{error}");
        let nodes = plan(&up(&["--data=/d", "--cold.url=file:///d/cold"])).unwrap();
        assert_eq!(flags_of(&nodes[2]).get(&settings::COLD_URL), Some("file:///d/cold"));
    }

    #[test]
    fn ports_past_the_last_are_refused() {
        assert!(matches!(plan(&up(&["--http-port", "65531"])), Err(PlanError::Ports { last: 65536, .. })));
        assert!(plan(&up(&["--http-port", "65530"])).is_ok());
    }
}
