//! Settings of encrypted connections.

use super::settings as s;
use super::value::{self, ValueError};
use super::{Config, Fact, Setting, resolve::Reader};
use std::path::PathBuf;

/// Which connections a listener takes, and how a node dials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// In the clear.
    Off,
    /// Both on one port; a node dials encrypted where the other side can, else in the clear.
    Optional,
    /// Encrypted.
    Required,
}

impl TlsMode {
    pub(super) fn parse(text: &str) -> Result<Self, ValueError> {
        match text {
            "off" => Ok(Self::Off),
            "optional" => Ok(Self::Optional),
            "required" => Ok(Self::Required),
            _ => Err(ValueError::Word { text: text.to_owned(), expected: "off, optional, required" }),
        }
    }
}

/// Whether clients show certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// They are not asked.
    Off,
    /// One that is shown must be good.
    Optional,
    /// A good one must be shown.
    Required,
}

impl ClientAuth {
    pub(super) fn parse(text: &str) -> Result<Self, ValueError> {
        match TlsMode::parse(text)? {
            TlsMode::Off => Ok(Self::Off),
            TlsMode::Optional => Ok(Self::Optional),
            TlsMode::Required => Ok(Self::Required),
        }
    }
}

/// TLS of the HTTP side.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebTls {
    /// Which connections are taken.
    pub mode: TlsMode,
    /// The certificate and what leads from it to its authority, PEM; there unless the mode is off.
    pub cert_file: Option<PathBuf>,
    /// Its private key, PEM; there unless the mode is off.
    pub key_file: Option<PathBuf>,
    /// Authorities of clients' certificates; there if they are asked for.
    pub client_ca_file: Option<PathBuf>,
    /// Whether clients show certificates.
    pub client_auth: ClientAuth,
}

/// TLS between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcTls {
    /// Which connections are taken and made.
    pub mode: TlsMode,
    /// This node's certificate, PEM; there unless the mode is off.
    pub cert_file: Option<PathBuf>,
    /// Its private key, PEM; there unless the mode is off.
    pub key_file: Option<PathBuf>,
    /// Authorities of the cluster's nodes; there unless the mode is off.
    pub ca_file: Option<PathBuf>,
}

pub(super) fn read_web(reader: &mut Reader<'_>) -> WebTls {
    let tls = WebTls {
        mode: reader.read(&s::WEB_TLS, TlsMode::parse),
        cert_file: reader.read(&s::WEB_TLS_CERT_FILE, value::optional_path),
        key_file: reader.read(&s::WEB_TLS_KEY_FILE, value::optional_path),
        client_ca_file: reader.read(&s::WEB_TLS_CLIENT_CA_FILE, value::optional_path),
        client_auth: reader.read(&s::WEB_TLS_CLIENT_AUTH, ClientAuth::parse),
    };
    if tls.mode != TlsMode::Off {
        need(reader, &s::WEB_TLS, &[(&s::WEB_TLS_CERT_FILE, &tls.cert_file), (&s::WEB_TLS_KEY_FILE, &tls.key_file)]);
    }
    if tls.client_auth != ClientAuth::Off {
        need(reader, &s::WEB_TLS_CLIENT_AUTH, &[(&s::WEB_TLS_CLIENT_CA_FILE, &tls.client_ca_file)]);
    }
    // Whoever may come in the clear shows nothing.
    if tls.client_auth == ClientAuth::Required && tls.mode != TlsMode::Required {
        let origin = reader.origin(&s::WEB_TLS_CLIENT_AUTH).max(reader.origin(&s::WEB_TLS));
        reader.problem(origin, Fact::ClientsInTheClear);
    }
    tls
}

pub(super) fn read_rpc(reader: &mut Reader<'_>) -> RpcTls {
    let tls = RpcTls {
        mode: reader.read(&s::RPC_TLS, TlsMode::parse),
        cert_file: reader.read(&s::RPC_TLS_CERT_FILE, value::optional_path),
        key_file: reader.read(&s::RPC_TLS_KEY_FILE, value::optional_path),
        ca_file: reader.read(&s::RPC_TLS_CA_FILE, value::optional_path),
    };
    if tls.mode != TlsMode::Off {
        let files = [(&s::RPC_TLS_CERT_FILE, &tls.cert_file), (&s::RPC_TLS_KEY_FILE, &tls.key_file), (&s::RPC_TLS_CA_FILE, &tls.ca_file)];
        need(reader, &s::RPC_TLS, &files);
    }
    tls
}

/// Whoever reaches the RPC port can join the cluster and gets all its data, so access control is void while that port is open.
pub(super) fn check_rpc_is_closed(reader: &mut Reader<'_>, config: &Config) {
    let rpc = &config.rpc;
    if config.auth.is_on && rpc.tls.mode != TlsMode::Required && !rpc.listen_address.is_loopback() && !rpc.is_network_trusted {
        let (listen, cluster, node) = (rpc.listen_address.to_string(), config.cluster.name.clone(), config.node.name.clone());
        reader.problem(reader.origin(&s::RPC_LISTEN_ADDRESS), Fact::OpenRpcPort { listen, cluster, node });
    }
}

fn need(reader: &mut Reader<'_>, setting: &'static Setting, files: &[(&'static Setting, &Option<PathBuf>)]) {
    for (file, _) in files.iter().filter(|(_, path)| path.is_none()) {
        let origin = reader.origin(setting).max(reader.origin(file));
        reader.problem(origin, Fact::Needs { key: setting.key, needed: file.key.to_owned() });
    }
}
