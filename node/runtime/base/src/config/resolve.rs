//! From the texts of all layers to one [`Config`].

use std::fmt;

use super::issuers;
use super::layers::Layers;
use super::settings as s;
use super::tls::{read_rpc as read_rpc_tls, read_web as read_web_tls};
use super::value::{self, CorsOrigin, ValueError};
use super::{
    Address, AddressError, AuditConfig, AuthConfig, ClusterConfig, Config, ConfigError, Fact, LimitsConfig, LogConfig, LogFormat, LogLevel,
    Machine, NodeConfig, Origin, QueryConfig, QueryFeatures, RootKey, RpcConfig, SelfMetricsConfig, Setting, SharedSettings, StorageConfig,
    WebConfig, keys,
};

/// What each setting came to: what `--config.check` prints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effective {
    choices: Vec<Choice>,
    /// What the operator should know, although the node can start.
    pub warnings: Vec<String>,
}

/// A setting as it came out: the text that won and the layer that gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Choice {
    setting: &'static Setting,
    text: String,
    origin: Origin,
}

impl Effective {
    /// Whether no flag, variable or file gives the setting.
    #[must_use]
    pub fn is_default(&self, setting: &Setting) -> bool {
        self.choices.iter().all(|choice| choice.setting != setting || choice.origin == Origin::Default)
    }
}

impl fmt::Display for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "configuration is valid")?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\nwarning: {warning}"))?;
        self.choices.iter().try_for_each(|Choice { setting, text, origin }| {
            let text = if keys::SECRETS.contains(setting) && !text.is_empty() { "(not shown)" } else { text };
            write!(f, "\n{} = {text:?}  # {origin}", setting.key)
        })
    }
}

/// Reads every text of every layer, also those that another layer overrides, so that no mistake waits for its day.
pub(super) struct Reader<'a> {
    layers: &'a mut Layers,
    machine: &'a Machine,
    /// Set once the egress settings are read.
    pub(super) service_proxy: Option<super::ProxyConfig>,
    choices: Vec<Choice>,
}

impl Reader<'_> {
    pub(super) fn read<T>(&mut self, setting: &'static Setting, parse: fn(&str) -> Result<T, ValueError>) -> T {
        self.read_as(setting, parse, |key, error| Fact::Value { key, error })
    }

    fn address<T>(&mut self, setting: &'static Setting, parse: fn(&str) -> Result<T, AddressError>) -> T {
        self.read_as(setting, parse, |key, error| Fact::Address { key, error })
    }

    /// Returns the value of the highest layer, or of the default where that text is bad; then there is a problem as well.
    fn read_as<T, E: fmt::Debug>(
        &mut self,
        setting: &'static Setting,
        parse: fn(&str) -> Result<T, E>,
        fact: fn(&'static str, E) -> Fact,
    ) -> T {
        let default = default_text(setting, self.machine, &self.choices);
        let mut value = parse(&default).expect("the table's defaults parse, which a test holds");
        let mut choice = Choice { setting, text: default, origin: Origin::Default };
        for (origin, text) in self.layers.texts(setting).to_vec() {
            match parse(&text) {
                Ok(parsed) => {
                    value = parsed;
                    choice = Choice { setting, text, origin };
                }
                Err(error) => self.layers.problem(origin, fact(setting.key, error)),
            }
        }
        self.choices.push(choice);
        value
    }

    pub(super) fn problem(&mut self, origin: Origin, fact: Fact) {
        self.layers.problem(origin, fact);
    }

    /// Reports that `given` is of no use without `needed`.
    pub(super) fn needs(&mut self, given: &'static Setting, needed: &str) {
        self.problem(self.origin(given), Fact::Needs { key: given.key, needed: needed.to_owned() });
    }

    /// Reports each of `settings` that has another value than its default. They must have been read.
    pub(super) fn refuse_without(&mut self, settings: &[&'static Setting], needed: &str) {
        for &setting in settings {
            if self.choices.iter().any(|choice| choice.setting == setting && choice.text != setting.default) {
                self.needs(setting, needed);
            }
        }
    }

    pub(super) fn origin(&self, setting: &Setting) -> Origin {
        self.choices.iter().find(|choice| choice.setting == setting).map_or(Origin::Default, |choice| choice.origin.clone())
    }
}

/// Returns the default of a setting. It can depend on the `earlier` ones.
fn default_text(setting: &Setting, machine: &Machine, earlier: &[Choice]) -> String {
    match setting.key {
        "node.name" => machine.host_name.clone(),
        "storage.memory" => (machine.memory_bytes / 4).max(value::MEMORY_BYTES_MIN).to_string(),
        "query.memory" => {
            let storage = earlier.iter().find(|choice| *choice.setting == s::STORAGE_MEMORY);
            let storage_bytes = storage.and_then(|choice| value::memory(&choice.text).ok()).unwrap_or(value::MEMORY_BYTES_MIN);
            crate::memory::default_query_bytes(storage_bytes, machine.memory_bytes).to_string()
        }
        "backup.interval" => {
            let has_store = earlier.iter().any(|choice| *choice.setting == s::BACKUP_URL && !choice.text.is_empty());
            if has_store { "6h" } else { "0" }.to_owned()
        }
        _ => setting.default.to_owned(),
    }
}

/// Reads all settings and checks how they fit together.
pub(super) fn resolve(mut layers: Layers, machine: &Machine) -> Result<(Config, Effective), ConfigError> {
    let mut reader = Reader { layers: &mut layers, machine, service_proxy: None, choices: Vec::new() };
    let mut config = read(&mut reader);
    config.tracing.hides_details = config.storage.encryption_key_file.is_some();
    decide_auth(&mut reader, &config);
    derive_advertise_address(&mut reader, &mut config);
    admit_browsers(&mut reader, &mut config);
    super::tls::check_rpc_is_closed(&mut reader, &config);
    check_fit(&mut reader, &config);
    super::cold::check_location(&mut reader, &config);
    let mut choices = reader.choices;
    config.shared = SharedSettings::new(config.auth.root.as_ref(), |setting| {
        choices.iter().find(|choice| choice.setting.key == setting.key).map_or(setting.default, |choice| choice.text.as_str()).to_owned()
    });
    choices.sort_by_key(|choice| s::SETTINGS.iter().position(|setting| *setting == choice.setting));
    choices.iter().for_each(|choice| config.redacted.push(choice.setting, &choice.text, &choice.origin));
    if layers.problems.is_empty() {
        return Ok((config, Effective { choices, warnings: layers.warnings }));
    }
    layers.problems.sort_by(|a, b| a.origin.cmp(&b.origin));
    Err(ConfigError { problems: layers.problems })
}

/// Reads only the settings that `read` asks for.
pub(super) fn resolve_part<T>(mut layers: Layers, read: impl FnOnce(&mut Reader<'_>) -> T) -> Result<T, ConfigError> {
    let part = read(&mut Reader { layers: &mut layers, machine: &Machine::read(), service_proxy: None, choices: Vec::new() });
    if layers.problems.is_empty() { Ok(part) } else { Err(ConfigError { problems: layers.problems }) }
}

fn read(reader: &mut Reader<'_>) -> Config {
    let egress = super::egress::read(reader);
    let aws = super::aws::read(reader);
    Config {
        node: NodeConfig {
            data: reader.read(&s::NODE_DATA, value::path),
            name: reader.read(&s::NODE_NAME, value::name),
            zone: reader.read(&s::NODE_ZONE, value::optional_name),
        },
        web: WebConfig {
            listen_address: reader.address(&s::WEB_LISTEN_ADDRESS, Address::parse),
            cors_origin: reader.read(&s::WEB_CORS_ORIGIN, CorsOrigin::parse),
            allowed_hosts: reader.read(&s::WEB_ALLOWED_HOSTS, value::host_names),
            enable_admin_api: reader.read(&s::WEB_ENABLE_ADMIN_API, value::boolean),
            tls: read_web_tls(reader),
            external_url: reader.read(&s::WEB_EXTERNAL_URL, value::optional_url),
            shutdown_delay: reader.read(&s::WEB_SHUTDOWN_DELAY, value::duration),
        },
        rpc: read_rpc(reader),
        auth: read_auth(reader),
        audit: AuditConfig { retention: reader.read(&s::AUDIT_RETENTION, value::positive_duration) },
        cluster: ClusterConfig {
            name: reader.read(&s::CLUSTER_NAME, value::cluster_name),
            initial_nodes: reader.address(&s::CLUSTER_INITIAL_NODES, Address::parse_list),
            bootstrap: reader.read(&s::CLUSTER_BOOTSTRAP, value::boolean),
            replace_after: reader.read(&s::CLUSTER_REPLACE_AFTER, value::interval),
            transfer_rate: reader.read(&s::CLUSTER_TRANSFER_RATE, value::transfer_rate),
            heartbeat: reader.read(&s::CLUSTER_HEARTBEAT, value::heartbeat),
            hibernate_after: reader.read(&s::CLUSTER_HIBERNATE_AFTER, value::interval),
            initial_shards: reader.read(&s::CLUSTER_INITIAL_SHARDS, value::shards),
            create_on_write_max: reader.read(&s::CLUSTER_CREATE_ON_WRITE_MAX, value::number),
            scale_samples: reader.read(&s::CLUSTER_SCALE_SAMPLES, value::number),
            scale_series: reader.read(&s::CLUSTER_SCALE_SERIES, value::number),
            scale_series_ids: reader.read(&s::CLUSTER_SCALE_SERIES_IDS, value::number),
            scale_lead: reader.read(&s::CLUSTER_SCALE_LEAD, value::positive_duration),
        },
        storage: StorageConfig {
            retention: reader.read(&s::STORAGE_RETENTION, value::positive_duration),
            undo_window: reader.read(&s::STORAGE_UNDO_WINDOW, value::interval).unwrap_or_default(),
            memory_bytes: reader.read(&s::STORAGE_MEMORY, value::memory),
            encryption_key_file: reader.read(&s::STORAGE_ENCRYPTION_KEY_FILE, value::optional_path),
            min_free_bytes: reader.read(&s::STORAGE_MIN_FREE, value::bytes),
            scrub_period: reader.read(&s::STORAGE_SCRUB_PERIOD, value::interval),
            exemplars_max: reader.read(&s::STORAGE_MAX_EXEMPLARS, value::exemplars),
        },
        keys: keys::read(reader, &aws),
        limits: LimitsConfig {
            late_window: reader.read(&s::LIMITS_LATE_WINDOW, value::duration),
            out_of_order_window: reader.read(&s::LIMITS_OUT_OF_ORDER_WINDOW, value::duration),
        },
        ingest: super::IngestConfig { batch_wait: reader.read(&s::INGEST_BATCH_WAIT, value::boolean) },
        query: read_query(reader),
        rules: super::rules::read(reader),
        scrape: super::scrape::read(reader),
        dashboards: super::dashboards::read(reader),
        egress,
        emergency: super::egress::read_emergency(reader),
        self_metrics: SelfMetricsConfig {
            interval: reader.read(&s::SELF_METRICS_INTERVAL, value::interval),
            has_alerts: reader.read(&s::SELF_METRICS_ALERTS, value::boolean),
        },
        backup: super::backup::read(reader, &aws),
        cold: super::cold::read(reader, &aws),
        aws,
        memory: super::MemoryConfig {
            limit_bytes: reader.machine.memory_bytes,
            is_storage_set: reader.origin(&s::STORAGE_MEMORY) != Origin::Default,
            is_query_set: reader.origin(&s::QUERY_MEMORY) != Origin::Default,
        },
        replacement: None,
        log: LogConfig { level: reader.read(&s::LOG_LEVEL, LogLevel::parse), format: reader.read(&s::LOG_FORMAT, LogFormat::parse) },
        tracing: super::spans::read(reader),
        redacted: super::RedactedSettings::default(),
        shared: SharedSettings::default(),
    }
}

fn read_query(reader: &mut Reader<'_>) -> QueryConfig {
    QueryConfig {
        timeout: reader.read(&s::QUERY_TIMEOUT, value::positive_duration),
        lookback_delta: reader.read(&s::QUERY_LOOKBACK_DELTA, value::positive_duration),
        max_concurrency: reader.read(&s::QUERY_MAX_CONCURRENCY, value::count),
        max_samples: reader.read(&s::QUERY_MAX_SAMPLES, value::count),
        hedge_after: reader.read(&s::QUERY_HEDGE_AFTER, value::duration),
        memory_bytes: reader.read(&s::QUERY_MEMORY, value::query_memory),
        lengths: model::parser::Limits {
            query_bytes: reader.read(&s::QUERY_MAX_LENGTH, |text| value::length(text, model::limits::QUERY_BYTES_MAX)),
            regex_bytes: reader.read(&s::QUERY_MAX_REGEX_LENGTH, |text| value::length(text, model::limits::REGEX_BYTES_MAX)),
        },
        cache_bytes: reader.read(&s::QUERY_CACHE, value::bytes),
        cache_min_time: reader.read(&s::QUERY_CACHE_MIN_TIME, value::duration),
        allows_stale_reads: reader.read(&s::QUERY_STALE_READS, value::boolean),
        tracks_usage: reader.read(&s::QUERY_USAGE_TRACKING, value::boolean),
        usage_observation: reader.read(&s::QUERY_USAGE_OBSERVATION, value::positive_duration),
        features: reader.read(&s::QUERY_ENABLE_FEATURE, |text| QueryFeatures::parse(text).map_err(ValueError::Feature)),
    }
}

/// The advertised address is the one that listens until [`derive_advertise_address`] has looked at both.
fn read_rpc(reader: &mut Reader<'_>) -> RpcConfig {
    let listen_address = reader.address(&s::RPC_LISTEN_ADDRESS, Address::parse);
    let advertised = reader.address(&s::RPC_ADVERTISE_ADDRESS, |text| match text {
        "" => Ok(None),
        text => Address::parse_dialable(text).map(Some),
    });
    let tls = read_rpc_tls(reader);
    let is_network_trusted = reader.read(&s::RPC_TRUSTED_NETWORK, value::boolean);
    RpcConfig { advertise_address: advertised.unwrap_or_else(|| listen_address.clone()), listen_address, tls, is_network_trusted }
}

fn read_auth(reader: &mut Reader<'_>) -> AuthConfig {
    let decided = reader.read(&s::AUTH_ENABLED, value::decided);
    let access_key = reader.read(&s::AUTH_ROOT_ACCESS_KEY, value::optional_access_key);
    let access_key = access_key.or(reader.read(&s::AUTH_ROOT_ACCESS_KEY_FILE, value::access_key_file));
    let given = reader.read(&s::AUTH_ROOT_SECRET_KEY, value::optional_secret);
    let from_file = reader.read(&s::AUTH_ROOT_SECRET_KEY_FILE, value::secret_file);
    let may_root_write = reader.read(&s::AUTH_ROOT_MAY_WRITE, value::boolean);
    let root = match (access_key, given.or(from_file)) {
        (Some(access_key), Some(secret_key)) => Some(RootKey { access_key, secret_key }),
        (None, None) => None,
        _ => {
            let origin = reader.origin(&s::AUTH_ROOT_ACCESS_KEY).max(reader.origin(&s::AUTH_ROOT_SECRET_KEY));
            reader.layers.problem(origin, Fact::HalfAKey);
            None
        }
    };
    if decided == Some(true) && root.is_none() {
        let origin = reader.origin(&s::AUTH_ENABLED);
        reader.layers.problem(origin, Fact::NoRoot);
    }
    let is_on = decided.unwrap_or(root.is_some());
    let (issuers, sso) = issuers::read(reader);
    if sso.is_some() && !is_on {
        reader.needs(&s::AUTH_SSO_ISSUER, "access control");
    }
    let session_duration = reader.read(&s::AUTH_SESSION_DURATION, value::positive_duration);
    let max_staleness = reader.read(&s::AUTH_MAX_STALENESS, value::interval);
    let read_grace = reader.read(&s::AUTH_READ_GRACE, value::duration);
    let metrics_token = reader.read(&s::AUTH_METRICS_TOKEN_FILE, value::token_file);
    AuthConfig { is_on, root, may_root_write, metrics_token, issuers, sso, session_duration, max_staleness, read_grace }
}

/// Without a word about access a node serves its own machine only.
fn decide_auth(reader: &mut Reader<'_>, config: &Config) {
    let is_said = !reader.layers.texts(&s::AUTH_ENABLED).is_empty();
    let listen = &config.web.listen_address;
    if !is_said && !config.auth.is_on && !listen.is_loopback() {
        let origin = reader.origin(&s::WEB_LISTEN_ADDRESS);
        reader.layers.problem(origin, Fact::Undecided { listen: listen.to_string() });
    }
    if let Some(choice) = reader.choices.iter_mut().find(|choice| choice.setting == &s::AUTH_ENABLED) {
        choice.text = if config.auth.is_on { "on" } else { "off" }.to_owned();
    }
}

/// Adds the node's own names to those that browsers may use. Pages of other origins may read by default only if they need credentials.
fn admit_browsers(reader: &mut Reader<'_>, config: &mut Config) {
    let host_name = &reader.machine.host_name;
    let short_name = host_name.split('.').next().unwrap_or_default();
    let multicast_name = format!("{short_name}.local");
    let names =
        [host_name, short_name, &multicast_name, &config.node.name, config.web.listen_address.host(), config.rpc.advertise_address.host()];
    let own = names.into_iter().filter(|name| super::address::is_host_name(name)).map(|name| name.trim_end_matches('.').to_owned());
    config.web.allowed_hosts.extend(own);
    let is_default_origin = |choice: &&mut Choice| choice.setting == &s::WEB_CORS_ORIGIN && choice.origin == Origin::Default;
    if let Some(choice) = reader.choices.iter_mut().find(is_default_origin).filter(|_| config.auth.is_on) {
        CorsOrigin::READ_ONLY.clone_into(&mut choice.text);
        config.web.cors_origin = CorsOrigin::parse(&choice.text).expect("the keyword is a valid pattern");
    }
}

fn derive_advertise_address(reader: &mut Reader<'_>, config: &mut Config) {
    if !reader.layers.texts(&s::RPC_ADVERTISE_ADDRESS).is_empty() {
        return;
    }
    let listen = &config.rpc.listen_address;
    if !listen.is_dialable() {
        let origin = reader.origin(&s::RPC_LISTEN_ADDRESS);
        reader.layers.problem(origin, Fact::NotDialable { listen: listen.to_string() });
    }
    if let Some(choice) = reader.choices.iter_mut().find(|choice| choice.setting == &s::RPC_ADVERTISE_ADDRESS) {
        choice.text = listen.to_string();
    }
}

fn check_fit(reader: &mut Reader<'_>, config: &Config) {
    let windows =
        [(&s::LIMITS_LATE_WINDOW, config.limits.late_window), (&s::LIMITS_OUT_OF_ORDER_WINDOW, config.limits.out_of_order_window)];
    for (setting, window) in windows {
        if window > config.storage.retention {
            let origin = reader.origin(setting).max(reader.origin(&s::STORAGE_RETENTION));
            reader.layers.problem(origin, Fact::LongerThanRetention { key: setting.key });
        }
    }
    let (budget_mib, limit_mib) =
        (config.storage.memory_bytes.saturating_add(config.query.memory_bytes) >> 20, config.memory.limit_bytes >> 20);
    if budget_mib > limit_mib {
        let warning = format!("--storage.memory and --query.memory add up to {budget_mib} MiB, but the node has only {limit_mib} MiB");
        reader.layers.warnings.push(warning);
    }
    let (web, rpc) = (&config.web.listen_address, &config.rpc.listen_address);
    if web == rpc && web.port() != 0 {
        let origin = reader.origin(&s::WEB_LISTEN_ADDRESS).max(reader.origin(&s::RPC_LISTEN_ADDRESS));
        reader.layers.problem(origin, Fact::SameAddress { address: web.to_string() });
    }
    let nodes = config.cluster.initial_nodes.len();
    if config.cluster.bootstrap && nodes > 1 {
        let origin = reader.origin(&s::CLUSTER_BOOTSTRAP).max(reader.origin(&s::CLUSTER_INITIAL_NODES));
        reader.layers.problem(origin, Fact::BootstrapOfMany { nodes });
    }
}
