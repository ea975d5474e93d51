//! `flotilla ctl kubernetes`: the steps that the Helm chart runs in its jobs and init containers.

mod api;
mod resize;
mod secrets;

use super::apply::{self, ApplyArgs};
use super::rules::in_file;
use super::session::{Session, duration, text};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use api::Api;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `flotilla ctl kubernetes`.
#[derive(Debug, Args)]
pub struct KubernetesArgs {
    /// Host of the Kubernetes API server.
    #[arg(long, value_name = "HOST", env = "KUBERNETES_SERVICE_HOST")]
    api_host: String,
    /// Port of the Kubernetes API server.
    #[arg(long, value_name = "PORT", env = "KUBERNETES_SERVICE_PORT")]
    api_port: u16,
    #[command(subcommand)]
    command: KubernetesCommand,
}

#[derive(Debug, Subcommand)]
enum KubernetesCommand {
    /// Before an installation or upgrade: create missing Secrets, and drain the nodes that it would remove.
    Prepare {
        #[command(flatten)]
        size: resize::Size,
        #[command(flatten)]
        secrets: secrets::SecretsArgs,
        /// Fail unless service account tokens have this issuer.
        #[arg(long, value_name = "URL")]
        issuer: Option<String>,
        /// How long to wait for nodes to drain.
        #[arg(long, value_name = "DURATION", default_value = "4m", value_parser = duration)]
        drain_timeout: Duration,
    },
    /// After an installation or upgrade: remove the drained nodes, apply a file, and publish the workspace IDs.
    SetUp {
        #[command(flatten)]
        size: resize::Size,
        #[command(flatten)]
        apply: ApplyArgs,
        /// Existing ConfigMap that receives the ID of each workspace.
        #[arg(long, value_name = "NAME")]
        config_map: String,
    },
    /// Write a configuration file that sets node.zone to a label of a Kubernetes node.
    Zone {
        /// Name of the Kubernetes node.
        #[arg(long, value_name = "NAME")]
        node: String,
        /// The label. Without it on the node, the zone is empty.
        #[arg(long, value_name = "KEY")]
        label: String,
        /// File to write.
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
    },
}

/// Why an installation or upgrade must not go on.
#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    /// The API server refused a request, or did not respond.
    #[error("Kubernetes API, /{path}: {source}")]
    Api {
        /// The path of the request.
        path: String,
        /// The cause.
        source: Box<CtlError>,
    },
    /// No service account could assume a role.
    #[error("service account tokens have the issuer {actual}, not {configured}; set the value issuer.url to it")]
    Issuer {
        /// The issuer that the nodes would trust.
        configured: String,
        /// The API server's issuer.
        actual: String,
    },
    /// The cluster would lose its redundancy.
    #[error(
        "with {replicas} instead of {current} nodes, the cluster would not survive the failure of one; keep replicas at 3 or more, \
         or restore a backup into a new release"
    )]
    TooFewNodes {
        /// The number of pods now.
        current: u32,
        /// The requested number.
        replicas: u32,
    },
    /// The nodes to remove still hold replicas.
    #[error(
        "these nodes are still draining: {}; follow them with `flotilla ctl nodes` and then repeat the upgrade, \
         or keep them with `flotilla ctl drain NODE --cancel`", .nodes.join(", ")
    )]
    StillDraining {
        /// Their names.
        nodes: Vec<String>,
    },
    /// Pods that would not run may hold data.
    #[error(
        "with replicas={replicas}, the volume claims {} would have no pod, but their nodes were not drained; use replicas={needed}, \
         and then lower it with an upgrade, which drains them. Delete the claims only if their nodes were removed", .claims.join(", ")
    )]
    UndrainedVolumes {
        /// The requested number of pods.
        replicas: u32,
        /// The number of pods that includes all of these claims.
        needed: u32,
        /// The names of the PersistentVolumeClaims.
        claims: Vec<String>,
    },
    /// A new pod would start on the data of a removed node.
    #[error(
        "the volume claim {claim} belongs to a removed node, which cannot rejoin; run `kubectl delete pvc {claim}` and repeat the upgrade"
    )]
    RemovedVolume {
        /// The name of the PersistentVolumeClaim.
        claim: String,
    },
}

/// Runs a step, and returns what it did as text.
pub(super) async fn run(args: &CtlArgs, kubernetes: &KubernetesArgs) -> Result<Value, CtlError> {
    let api = Api::of_this_pod(&kubernetes.api_host, kubernetes.api_port)?;
    let done = match &kubernetes.command {
        KubernetesCommand::Prepare { size, secrets, issuer, drain_timeout } => {
            if let Some(configured) = issuer {
                let discovery = api.get(".well-known/openid-configuration").await?;
                if discovery["issuer"] != *configured {
                    let actual = text(&discovery["issuer"]).to_owned();
                    return Err(KubernetesError::Issuer { configured: configured.clone(), actual }.into());
                }
            }
            secrets::create(&api, secrets).await?;
            // The cluster's CA file does not exist at the first installation.
            let connect = || Ok(Session { caller: Caller::new(args)?, retry_for: Duration::from_secs(30) });
            resize::prepare(&api, connect, size, *drain_timeout).await?;
            "prepared".to_owned()
        }
        KubernetesCommand::SetUp { size, apply, config_map } => {
            resize::remove_drained(&api, &Session { caller: Caller::new(args)?, retry_for: apply.retry_for }, size).await?;
            let ids = apply::run(args, apply).await?;
            api.replace_data(config_map, &ids).await?;
            apply::show(&ids)
        }
        KubernetesCommand::Zone { node, label, output } => {
            let found = api.get(&format!("api/v1/nodes/{}", base::client::escape(node))).await?;
            let zone = text(&found["metadata"]["labels"][label]);
            std::fs::write(output, json!({"node": {"zone": zone}}).to_string()).map_err(|error| in_file(output, error))?;
            if zone.is_empty() { format!("{node} has no label {label}, so the zone is empty") } else { format!("the zone is {zone}") }
        }
    };
    Ok(done.into())
}
