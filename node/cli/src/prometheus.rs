//! `flotilla prometheus`: translates the command line of Prometheus into the settings of one node.

mod files;
mod listen;
mod reserve;
mod size_limit;
#[cfg(test)]
mod tests;
pub mod trial;

use crate::args::ServeArgs;
use crate::help::is_listed;
use base::config::settings::{self as s, Setting};
use base::config::{Address, AlertRestore, Changes, Machine, QueryFeatures, Replacement, SizeLimit};
use clap::{Args, FromArgMatches};
use meta::retention::{DAY_MS, RETENTION_DAYS_MAX};
use reserve::{reduced_reserve_bytes, volume_bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The flags without a value. Each also has a form with `no-`.
const SWITCHES: &str = "web.enable-admin-api web.enable-lifecycle web.enable-remote-write-receiver web.enable-otlp-receiver agent \
    config.auto-reload auto-gomaxprocs auto-gomemlimit storage.tsdb.no-lockfile storage.tsdb.allow-overlapping-blocks \
    storage.tsdb.allow-overlapping-compaction storage.tsdb.wal-compression storage.agent.wal-compression storage.agent.no-lockfile \
    alertmanager.drain-notification-queue-on-shutdown scrape.adjust-timestamps confirm-retention-size web.enable-quit \
    alertmanager.label-metrics";
/// The flags with a value that are translated here. The others with a meaning are settings of `serve` too.
const TRANSLATED: &str = "config.file storage.tsdb.path storage.tsdb.retention storage.tsdb.retention.time web.config.file \
    storage.tsdb.retention.size web.external-url web.route-prefix rules.alert.for-outage-tolerance rules.alert.for-grace-period";
/// How the names of the flags without an effect begin.
const WITHOUT_EFFECT: &str = "alertmanager. auto-gomemlimit. config.auto-reload- rules.max-concurrent-evals \
    scrape.discovery-reload-interval scrape.name-escaping-scheme scrape.timestamp-tolerance storage.agent. storage.remote. storage.tsdb. \
    web.console. web.local-assets web.max- web.page-title web.read-timeout web.remote-write-receiver. web.search. web.user-assets";
/// The features of Prometheus that are always on.
const ALWAYS_ON: &str = "exemplar-storage expand-external-labels auto-reload-config utf8-names no-default-scrape-port";
const RETENTION_MS_DEFAULT: i64 = 15 * DAY_MS;
/// The node's data directory within `--storage.tsdb.path`.
const DATA: &str = "flotilla";

const FLAGS_HELP: &str = "\
The flags of Prometheus, and those of `flotilla serve --help`. A warning names those of Prometheus that have no effect.

--config.file=FILE                     The configuration of Prometheus [default: prometheus.yml]
--storage.tsdb.path=DIR                Its data, which is imported. The node uses the subdirectory flotilla [default: data]
--storage.tsdb.retention.time=TIME     How long samples are kept, in whole days [default: 15d, or no limit if a size is set]
--storage.tsdb.retention.size=SIZE     The size above which the oldest days are deleted
--web.listen-address=HOST:PORT         Can be repeated [default: :9090]
--web.config.file=FILE                 TLS, users, headers and the rate limit
--web.external-url=URL                 Where users reach the node
--web.route-prefix=PATH                Also serve the routes below this path [default: the path of the external URL]
--web.enable-remote-write-receiver     Accept remote write
--web.enable-otlp-receiver             Accept OTLP
--web.enable-lifecycle                 Allow /-/reload
--web.enable-admin-api                 Allow deletes and snapshots
--rules.alert.for-outage-tolerance=TIME, --rules.alert.for-grace-period=TIME
                                       How the alerts of Prometheus are continued [default: 1h, 10m]
--enable-feature=A,B,C                 Experimental features

Only in Flotilla:
--trial[=PORT]                         Run beside the Prometheus on port 9480 and in ./flotilla-trial, and send nothing but scrapes
--auth=off                             Allow all changes to anyone
--web.enable-quit                      Allow /-/quit
--alertmanager.label-metrics           Count notifications by Alertmanager, as the Prometheus mixin expects
--confirm-retention-size               Apply the size limit to a data directory of version 0.3.0";

/// Arguments of `flotilla prometheus`.
#[derive(Debug, Args)]
pub struct PrometheusArgs {
    /// The flags of Prometheus, such as --config.file and --storage.tsdb.path, and those of `flotilla serve`.
    #[arg(value_name = "FLAG", trailing_var_arg = true, allow_hyphen_values = true, long_help = FLAGS_HELP)]
    pub flags: Vec<String>,
}

/// Why a command line of Prometheus cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    /// It has an argument that neither Prometheus nor `serve` has, or asks for the version.
    #[error(transparent)]
    Usage(#[from] clap::Error),
    /// A flag lacks its value, or has one that it cannot have.
    #[error("--{flag}: expected {expected}")]
    Value {
        /// The flag.
        flag: String,
        /// What it takes.
        expected: &'static str,
    },
    /// It selects the agent mode.
    #[error(
        "the agent mode of Prometheus is not supported; without it, remote_write works too, and samples are kept for the retention time"
    )]
    Agent,
    /// With this setting, a trial would send something or share its data.
    #[error("a trial sends nothing but scrapes, and is a single node; remove --{flag}")]
    NotInTrial {
        /// The flag of the setting.
        flag: &'static str,
    },
    /// The file of `--web.config.file` is invalid.
    #[error("--web.config.file {}: {source}", path.display())]
    WebConfig {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: base::config::WebFileError,
    },
}

/// The node that a command line of Prometheus stands for.
#[derive(Debug)]
pub struct Translation {
    /// Its settings.
    pub serve: ServeArgs,
    /// What it does beyond them.
    pub replacement: Replacement,
    /// What has no effect.
    pub warnings: Vec<String>,
}

/// A command line, sorted by who reads it.
#[derive(Debug, Default)]
struct Sorted {
    values: BTreeMap<String, String>,
    switches: BTreeSet<String>,
    features: BTreeSet<String>,
    listen_addresses: Vec<Address>,
    without_effect: BTreeSet<String>,
    /// The arguments for `serve`.
    others: Vec<String>,
}

impl Sorted {
    fn of(arguments: &[String]) -> Result<Self, FlagError> {
        let (mut sorted, mut arguments) = (Self::default(), arguments.iter());
        while let Some(argument) = arguments.next() {
            let flag = argument.strip_prefix("--").unwrap_or_default();
            let (name, given) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            let invalid = |expected| FlagError::Value { flag: name.to_owned(), expected };
            let negated = name.strip_prefix("no-").filter(|name| is_listed(SWITCHES, name));
            let mut value = || given.or_else(|| arguments.next().map(String::as_str)).ok_or_else(|| invalid("a value"));
            if negated.is_some() || is_listed(SWITCHES, name) {
                let is_on = given.map_or(Ok(true), str::parse).map_err(|_| invalid("no value, true or false"))? && negated.is_none();
                sorted.switches.remove(negated.unwrap_or(name));
                sorted.switches.extend(is_on.then(|| name.to_owned()));
            } else if name == "enable-feature" {
                sorted.features.extend(value()?.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned));
            } else if name == listen::FLAG {
                sorted.listen_addresses.push(listen::parse(value()?)?);
            } else if name == trial::FLAG {
                sorted.values.insert(name.to_owned(), given.unwrap_or_default().to_owned());
            } else if is_listed(TRANSLATED, name) {
                sorted.values.insert(name.to_owned(), value()?.to_owned());
            } else if WITHOUT_EFFECT.split_whitespace().any(|start| name.starts_with(start)) {
                value()?;
                sorted.without_effect.insert(format!("--{name}"));
            } else {
                sorted.others.push(argument.clone());
            }
        }
        Ok(sorted)
    }

    fn value(&self, flag: &str) -> Option<&str> {
        self.values.get(flag).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the configured retention in whole days. As in Prometheus, the file takes precedence, and 0 stands for the default.
    fn retention_ms(&self, config_file: &Path) -> Result<Option<i64>, FlagError> {
        let flag = || self.value("storage.tsdb.retention.time").or_else(|| self.value("storage.tsdb.retention")).map(str::to_owned);
        let invalid = |_| FlagError::Value { flag: "storage.tsdb.retention.time".to_owned(), expected: "a duration, such as 15d" };
        let ms = files::retention(config_file).or_else(flag).map(|text| model::time::parse_duration(&text)).transpose().map_err(invalid)?;
        Ok(ms.filter(|ms| *ms > 0).map(|ms| ((ms - 1) / DAY_MS + 1).min(RETENTION_DAYS_MAX) * DAY_MS))
    }

    fn alert_restore(&self) -> Result<AlertRestore, FlagError> {
        let duration_ms = |flag: &str, default_ms| {
            let invalid = |_| FlagError::Value { flag: flag.to_owned(), expected: "a duration, such as 10m" };
            self.value(flag).map_or(Ok(default_ms), model::time::parse_duration).map_err(invalid)
        };
        let default = AlertRestore::default();
        Ok(AlertRestore {
            outage_tolerance_ms: duration_ms("rules.alert.for-outage-tolerance", default.outage_tolerance_ms)?,
            grace_period_ms: duration_ms("rules.alert.for-grace-period", default.grace_period_ms)?,
        })
    }

    fn external_path(&self) -> String {
        let url = self.value("web.external-url").unwrap_or_default();
        as_prefix(url.split_once("://").map_or(url, |parts| parts.1.split_once('/').unwrap_or_default().1))
    }

    /// As in Prometheus, the default is the path of the external URL.
    fn route_prefix(&self) -> String {
        self.value("web.route-prefix").map_or_else(|| self.external_path(), as_prefix)
    }

    /// Returns the warning about the flags that are left, and about `unknown` features.
    fn warning(&self, unknown: &[&str]) -> Option<String> {
        let unknown = unknown.iter().filter(|name| !is_listed(ALWAYS_ON, name)).map(|name| format!("--enable-feature={name}"));
        let switches = self.switches.iter().filter(|name| *name != "config.auto-reload").map(|name| format!("--{name}"));
        let unused: Vec<String> = self.without_effect.iter().cloned().chain(switches).chain(unknown).collect();
        (!unused.is_empty()).then(|| format!("these flags have no effect: {}", unused.join(", ")))
    }
}

fn as_prefix(path: &str) -> String {
    Some(path.trim_matches('/')).filter(|path| !path.is_empty()).map_or_else(String::new, |path| format!("/{path}"))
}

/// Translates a command line. `is_set` tells whether an environment variable is set, which then takes precedence over a default.
///
/// # Errors
/// See [`FlagError`].
pub fn translate(args: &PrometheusArgs, is_set: impl Fn(&str) -> bool) -> Result<Translation, FlagError> {
    let mut sorted = Sorted::of(&args.flags)?;
    let command =
        ServeArgs::augment_args(clap::Command::new("flotilla prometheus").version(env!("CARGO_PKG_VERSION")).no_binary_name(true));
    let mut serve = ServeArgs::from_arg_matches(&command.try_get_matches_from(&sorted.others)?)?;
    let mut take = |switch: &str, feature: &str| sorted.switches.remove(switch) | sorted.features.remove(feature);
    if take("agent", "agent") {
        return Err(FlagError::Agent);
    }
    let (remote_write, otlp) =
        (take("web.enable-remote-write-receiver", "remote-write-receiver"), take("web.enable-otlp-receiver", "otlp-write-receiver"));
    let (changes, has_admin_api) =
        (Changes { remote_write, otlp, reload: take("web.enable-lifecycle", "") }, take("web.enable-admin-api", ""));

    let is_size_confirmed = take("confirm-retention-size", "");
    let may_quit = take("web.enable-quit", "");
    let labels_alertmanagers = take("alertmanager.label-metrics", "");

    let flags = &mut serve.flags;
    let is_given = |flags: &base::config::Flags, setting: &Setting| flags.get(setting).is_some() || is_set(&setting.env_name());
    let has_auth = [&s::AUTH_ENABLED, &s::AUTH_ROOT_ACCESS_KEY, &s::AUTH_ROOT_ACCESS_KEY_FILE].iter().any(|one| is_given(flags, one));
    let joins = is_given(flags, &s::CLUSTER_INITIAL_NODES);
    let config_file = PathBuf::from(sorted.value("config.file").unwrap_or("prometheus.yml"));
    let (tsdb_path, retention_ms) =
        (PathBuf::from(sorted.value("storage.tsdb.path").unwrap_or("data")), sorted.retention_ms(&config_file)?);
    let trial_port = sorted.values.get(trial::FLAG);
    let default_data = if trial_port.is_some() { PathBuf::from(trial::DATA) } else { tsdb_path.join(DATA) };
    let data = flags.get(&s::NODE_DATA).map_or(default_data, PathBuf::from);
    let default_address = [Address::new("::", 9090)];
    let taken = if sorted.listen_addresses.is_empty() { &default_address[..] } else { &sorted.listen_addresses };
    let trial = trial_port.map(|port| trial::plan(port, taken, &data, |setting| is_given(flags, setting))).transpose()?;
    let listen_addresses = trial.as_ref().map_or(&sorted.listen_addresses, |trial| &trial.listen_addresses).clone();
    if let Some(address) = listen::main_address(&listen_addresses) {
        flags.set(&s::WEB_LISTEN_ADDRESS, address.to_string());
    }
    let mut warnings = Vec::new();
    let size_bytes = size_limit::read(sorted.value(size_limit::FLAG), &config_file, &data, &mut warnings)?;
    let reserve_bytes = volume_bytes(&data).and_then(|volume| reduced_reserve_bytes(volume, size_bytes));
    let has_rpc_address = joins || is_given(flags, &s::RPC_LISTEN_ADDRESS) || is_given(flags, &s::RPC_ADVERTISE_ADDRESS);
    let is_only_limit = size_bytes.is_some() && retention_ms.is_none() && !is_given(flags, &s::STORAGE_RETENTION);
    // With a limit of size alone, the node lifts the retention of its workspace. The limit does not cover the other workspaces.
    let initial_ms = retention_ms.or(size_bytes.is_none().then_some(RETENTION_MS_DEFAULT));
    let (features, unknown): (Vec<&str>, Vec<&str>) =
        sorted.features.iter().map(String::as_str).partition(|name| QueryFeatures::parse(name).is_ok());
    let external_url = sorted.value("web.external-url").filter(|url| url.contains("://") && trial.is_none());
    let settings: [(&Setting, Option<String>); 13] = [
        (&s::SCRAPE_CONFIG_FILE, Some(config_file.display().to_string())),
        (&s::NODE_DATA, Some(tsdb_path.join(DATA).display().to_string())),
        // The host name of a container changes with its image.
        (&s::NODE_NAME, (!joins).then(|| "prometheus".to_owned())),
        (&s::CLUSTER_BOOTSTRAP, (!joins).then(|| "true".to_owned())),
        (&s::AUTH_ENABLED, (!has_auth).then(|| "off".to_owned())),
        // The import runs as root.
        (&s::AUTH_ROOT_MAY_WRITE, has_auth.then(|| "true".to_owned())),
        (&s::WEB_LISTEN_ADDRESS, Some(":9090".to_owned())),
        (&s::WEB_CORS_ORIGIN, Some(base::config::CorsOrigin::READ_ONLY.to_owned())),
        (&s::WEB_EXTERNAL_URL, external_url.map(str::to_owned)),
        (&s::WEB_ENABLE_ADMIN_API, has_admin_api.then(|| "true".to_owned())),
        (&s::STORAGE_RETENTION, initial_ms.map(model::time::format_duration)),
        (&s::STORAGE_MIN_FREE, reserve_bytes.map(|bytes| bytes.to_string())),
        (&s::QUERY_ENABLE_FEATURE, Some(features.join(","))),
    ];
    let web_file = sorted.value("web.config.file").map(PathBuf::from);
    let of_web = web_file.as_deref().map(|path| files::web_settings(path, &mut warnings)).transpose()?.unwrap_or_default();
    let of_trial = trial.iter().flat_map(|trial| trial.defaults.clone());
    for (setting, text) in of_trial.chain(settings.into_iter().filter_map(|pair| Some((pair.0, pair.1?)))).chain(of_web) {
        if !is_given(flags, setting) {
            flags.set(setting, text);
        }
    }

    warnings.extend(sorted.warning(&unknown));
    let window_ms = files::out_of_order_window_ms(&config_file)?;
    if window_ms > Some(DAY_MS) {
        warnings.push("out_of_order_time_window is limited to 1d".to_owned());
    }
    let trial = trial.map(|trial| trial.bounds);
    let size_bytes = size_bytes.into_iter().chain(trial.map(|trial| trial.disk_bytes)).min();
    let replacement = Replacement {
        tsdb_path,
        retention_ms,
        out_of_order_window_ms: window_ms.map(|ms| ms.min(DAY_MS)),
        route_prefix: sorted.route_prefix(),
        external_path: if trial.is_some() { String::new() } else { sorted.external_path() },
        listen_addresses,
        changes: (!has_auth).then_some(changes),
        host_name: Machine::read().host_name,
        alert_restore: sorted.alert_restore()?,
        size_limit: size_bytes.map(|bytes| SizeLimit { bytes, is_confirmed: is_size_confirmed, is_only_limit }),
        web_file,
        may_quit,
        labels_alertmanagers,
        default_rpc_address: Address::parse(s::RPC_LISTEN_ADDRESS.default).ok().filter(|_| !has_rpc_address),
        trial,
    };
    Ok(Translation { serve, replacement, warnings })
}
