//! Generates the Secrets of a release. They are created once and never read or replaced, so they survive upgrades and uninstalling.

use super::api::Api;
use crate::ctl::session::Progress;
use crate::ctl::{CertsError, CtlError};
use base::tls::authority::{Authority, Life};
use clap::Args;
use model::Clock;
use model::clock::SystemClock;
use rand::RngExt;
use serde_json::{Value, json};

const CERTIFICATE_DAYS: u32 = 3650;

#[derive(Debug, Args)]
pub(super) struct SecretsArgs {
    /// Secret to create with a root key, as `access-key` and `secret-key`.
    #[arg(long, value_name = "NAME")]
    root_secret: Option<String>,
    /// Secret to create with a key for encryption at rest, as `key`.
    #[arg(long, value_name = "NAME")]
    encryption_secret: Option<String>,
    /// Secret to create with a token for /metrics, as `token`.
    #[arg(long, value_name = "NAME")]
    metrics_secret: Option<String>,
    /// Secret to create with a certificate for all nodes, as `ca.crt`, `tls.crt` and `tls.key`.
    #[arg(long, value_name = "NAME")]
    tls_secret: Option<String>,
    /// Cluster name in the certificate.
    #[arg(long, value_name = "NAME", default_value = "flotilla", value_parser = base::config::cluster_name)]
    cluster_name: String,
    /// Host names and IP addresses in the certificate.
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    hosts: Vec<String>,
}

pub(super) async fn create(api: &Api, args: &SecretsArgs) -> Result<(), CtlError> {
    let secrets = [
        (&args.root_secret, "Opaque", json!({"access-key": "ROOT", "secret-key": random_key()})),
        (&args.encryption_secret, "Opaque", json!({"key": random_key()})),
        (&args.metrics_secret, "Opaque", json!({"token": random_key()})),
        (&args.tls_secret, "kubernetes.io/tls", certificate(args)?),
    ];
    for (name, kind, data) in secrets {
        let Some(name) = name else { continue };
        let metadata = json!({"name": name, "labels": {"app.kubernetes.io/name": "flotilla"}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": kind, "stringData": data});
        let outcome = if api.create("secrets", &secret).await? { "created" } else { "kept" };
        Progress::default().report(format_args!("{outcome} the Secret {name}"));
    }
    Ok(())
}

/// 256 random bits as hexadecimal digits.
fn random_key() -> String {
    let [high, low]: [u128; 2] = rand::rng().random();
    format!("{high:032x}{low:032x}")
}

/// The key of the CA is discarded, so nobody can issue another certificate that the nodes accept.
fn certificate(args: &SecretsArgs) -> Result<Value, CertsError> {
    let life = || Life::days(SystemClock::default().now_ms(), CERTIFICATE_DAYS);
    let (authority, ca) = Authority::create(&args.cluster_name, life()?)?;
    let node = authority.node("node", None, &args.hosts, life()?)?;
    Ok(json!({"ca.crt": ca.certificate, "tls.crt": node.certificate, "tls.key": node.key}))
}
