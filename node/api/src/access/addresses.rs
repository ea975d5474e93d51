//! The addresses in the Alertmanager definition, the rule settings and the destinations of a workspace. The author of each document
//! decides how far its connections go, so every route that stores one calls [`admit`].
//!
//! A document of an earlier release has no author. The leader of the meta group adopts it, after an upgrade and after a restore: with
//! access control it counts as that of a tenant, and its workspace keeps the servers inside the network that it names.

use super::Granted;
use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::routes::Endpoint;
use alerting::alertmanager::definition::Definition;
use alerting::receivers::Server;
use auth::Action;
use base::reach::{ANY_SERVER, server_name};
use cluster::contents;
use cluster::meta_client::{newest, propose};
use db_client::authors::reach_of;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use meta::egress::{Command, Outbound, Standing};
use meta::forwarding::DOCUMENT_ID;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use meta::{LEVEL_SAFE_DEFAULTS, MetaCommand, MetaState};
use rule_definitions::settings::{self, Settings};
use rules::alertmanager::Loaded;
use scrape_config::config::remote_write::parse_tenant;
use scrape_config::destination::Destination;
use scrape_config::http::Authentication;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time for the lookups of one upload. Names that take longer are only checked with each connection.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUPS_MAX: usize = 8;
const OPERATOR_HINT: &str = "; someone with flotilla:ChangeCluster can store private and loopback addresses";
const RETRY: Duration = Duration::from_secs(1);

/// Why a document is not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    /// It does not quote the address, which may be part of a secret.
    #[error("{place}: {denial}{}", if *is_of_tenant { OPERATOR_HINT } else { "" })]
    Denied { place: String, denial: String, is_of_tenant: bool },
    #[error("{reason}")]
    Unavailable { reason: String },
}

impl From<AddressError> for ApiError {
    fn from(error: AddressError) -> Self {
        match error {
            AddressError::Denied { .. } => Self::bad_data(error),
            AddressError::Unavailable { reason } => Self::new(ErrorType::Unavailable, reason),
        }
    }
}

fn unavailable(reason: impl Display) -> AddressError {
    AddressError::Unavailable { reason: reason.to_string() }
}

/// The servers of a document, each with the first place that names it.
#[derive(Debug)]
pub(crate) struct Servers {
    document: Outbound,
    places: BTreeMap<Server, String>,
}

impl Servers {
    fn new(document: Outbound) -> Self {
        Self { document, places: BTreeMap::new() }
    }

    fn add(&mut self, servers: impl IntoIterator<Item = Server>, place: impl Fn() -> String) {
        for server in servers {
            self.places.entry(server).or_insert_with(&place);
        }
    }

    pub(crate) fn of_definition(definition: &Definition) -> Self {
        let mut all = Self::new(Outbound::Alertmanager);
        for receiver in &definition.config.receivers {
            for one in &receiver.integrations {
                all.add(one.servers(), || {
                    format!("line {}: {}[{}] of receiver {:?}", receiver.line, one.kind(), one.index(), receiver.name)
                });
            }
        }
        all
    }

    pub(crate) fn of_settings(settings: &Settings) -> Self {
        let mut all = Self::new(Outbound::RuleSettings);
        settings.alertmanagers.iter().for_each(|one| all.add(Server::of_url(&one.url), || format!("Alertmanager {}", one.url)));
        all
    }

    pub(crate) fn of_destinations(node: &ApiHandle, destinations: &[Destination]) -> Self {
        let mut all = Self::new(Outbound::Forwarding);
        for one in destinations {
            let mut urls = vec![one.url.expose().to_owned()];
            if let Some(Authentication::OAuth2(client)) = &one.http.authentication {
                urls.push(client.token_url.expose().to_owned());
            }
            urls.extend(forward::sts_url(node.forward(), one));
            all.add(urls.iter().filter_map(|url| Server::of_url(url)), || format!("destination {:?}", one.name));
        }
        all
    }

    async fn of_stored(node: &ApiHandle, workspace: &WorkspaceRecord, document: Outbound) -> Result<Self, AddressError> {
        let (cluster, service) = (node.cluster(), &workspace.service);
        match document {
            Outbound::Alertmanager => {
                let stored = contents::fetch_optional(cluster, service.alert_manager.as_ref()).await.map_err(unavailable)?;
                cluster.compute(move || Self::of_definition(&Loaded::parse(stored.as_ref()).definition)).await.map_err(unavailable)
            }
            Outbound::RuleSettings => {
                Ok(Self::of_settings(&*settings::of_record(node.rule_definitions(), workspace).await.map_err(unavailable)?))
            }
            Outbound::Forwarding => {
                let keys = node.storage().keys().document_keys(workspace).await.map_err(unavailable)?;
                let sealed = service.forwarding.configuration.clone();
                let parse = move || Some(parse_tenant(&keys.open_scraper(DOCUMENT_ID, &sealed?)?).ok()?.0);
                Ok(Self::of_destinations(node, &cluster.compute(parse).await.map_err(unavailable)?.unwrap_or_default()))
            }
        }
    }
}

/// The author of a document whose addresses were admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signature {
    document: Outbound,
    /// `None` before feature level 13.
    standing: Option<Standing>,
}

impl Signature {
    /// Adds the author to the command that stores the document.
    pub(crate) fn sign(self, command: ServiceCommand) -> ServiceCommand {
        let Some(standing) = self.standing else { return command };
        ServiceCommand::Signed { command: Box::new(command), document: self.document, standing }
    }
}

/// Refuses a document for the workspace `id` if the caller may not reach one of its servers. Opens no connection.
pub(crate) fn admit<'a>(
    node: &'a ApiHandle,
    granted: &'a Granted,
    id: &'a str,
    servers: Servers,
) -> BoxFuture<'a, Result<Signature, AddressError>> {
    Box::pin(async move {
        let Servers { document, places } = servers;
        let meta = settled(node, id).await?;
        let verdict = granted.decide(node, Endpoint::ReloadConfiguration, Action::ChangeCluster, None);
        let standing = if verdict.is_none_or(|verdict| verdict.is_allowed()) { Standing::Operator } else { Standing::Tenant };
        let signature = Signature { document, standing: (meta.level >= LEVEL_SAFE_DEFAULTS).then_some(standing) };
        let Some(workspace) = meta.workspaces.get(id) else { return Ok(signature) };
        let reach = &reach_of(node.cluster().config(), &workspace.service, signature.standing);
        let check = |(server, place): (Server, String)| async move {
            let Server::Fixed { host, port } = server else { return None };
            let denial = node.rules().notifier().denial(reach, &host, port).await?.to_string();
            Some(AddressError::Denied { place, denial, is_of_tenant: standing == Standing::Tenant })
        };
        let mut denials = stream::iter(places).map(check).buffer_unordered(LOOKUPS_MAX).filter_map(std::future::ready);
        timeout(LOOKUPS_TIMEOUT, denials.next()).await.ok().flatten().map_or(Ok(signature), Err)
    })
}

/// Returns a state in which the documents of a workspace are adopted, unless some node is too old for that.
async fn settled(node: &ApiHandle, id: &str) -> Result<Arc<MetaState>, AddressError> {
    if !node.gate().is_on() {
        return Ok(node.cluster().meta().get());
    }
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let Some(workspace) = meta.workspaces.get(id).filter(|one| awaits_adoption(&meta, one)) else { return Ok(meta) };
    adopt(node, workspace).await?;
    newest(node.cluster()).await.map_err(unavailable)
}

fn awaits_adoption(meta: &MetaState, workspace: &WorkspaceRecord) -> bool {
    meta.level >= LEVEL_SAFE_DEFAULTS && workspace.service.authorless().next().is_some()
}

async fn adopt(node: &ApiHandle, workspace: &WorkspaceRecord) -> Result<(), AddressError> {
    let keep = |server: Server| async move {
        match server {
            Server::Fixed { host, port } => node.rules().notifier().was_allowed_inside(&host, port).await.then(|| server_name(&host, port)),
            Server::Templated => Some(ANY_SERVER.to_owned()),
        }
    };
    for document in Vec::from_iter(workspace.service.authorless()) {
        let command = if node.gate().is_on() {
            let named = Vec::from_iter(Servers::of_stored(node, workspace, document).await?.places.into_keys());
            let servers = stream::iter(named).map(keep).buffer_unordered(LOOKUPS_MAX).filter_map(std::future::ready).collect().await;
            Command::Adopt { document, standing: Standing::Tenant, servers }
        } else {
            Command::Adopt { document, standing: Standing::Operator, servers: BTreeSet::new() }
        };
        change(node, &workspace.id, ServiceCommand::Egress { command }).await?;
    }
    Ok(())
}

/// Commits a change that needs no undo and cannot conflict.
pub(super) async fn change(node: &ApiHandle, id: &str, command: ServiceCommand) -> Result<(), AddressError> {
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await.map(drop).map_err(unavailable)
}

/// Adopts the documents without an author while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.cluster().meta().watch();
        loop {
            let meta = changes.newest();
            let due: Vec<&WorkspaceRecord> = meta.workspaces.values().filter(|one| awaits_adoption(&meta, one)).collect();
            if due.is_empty() {
                if !changes.changed().await {
                    return;
                }
                continue;
            }
            for workspace in due {
                if node.cluster().leads_meta_group()
                    && let Err(error) = adopt(&node, workspace).await
                {
                    tracing::debug!(workspace = workspace.id, %error, "cannot record the addresses that a workspace uses");
                }
            }
            sleep(RETRY).await;
        }
    })
}
