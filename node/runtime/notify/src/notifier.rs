//! Delivers messages, one attempt at a time.

use crate::http::{Response, Session, parse_url};
use crate::server::{ServerAddress, ServerKind};
use crate::slots::Slots;
use crate::topics::Topics;
use crate::{SendError, aws, smtp};
use alerting::receivers::{AwsSigning, Content, HttpMessage, Message, Protocol, Receiver};
use base::config::{ProxyConfig, SnsConfig};
use base::reach::Reach;
use egress::{Connector, Denial, Lookups, Policy, Pools, RpcAddresses, Tokens};
use futures::future::BoxFuture;
use http_config::{Authentication, Request};
use model::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// The time limit of an attempt, unless the integration sets one.
const TIMEOUT: Duration = Duration::from_secs(30);

type Interceptor = Box<dyn Fn(&str, &Message) -> BoxFuture<'static, Result<Sent, SendError>> + Send + Sync>;
type ProbeInterceptor = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// What a [`Notifier`] is built from.
pub struct Parts {
    /// The egress policy.
    pub policy: Policy,
    /// The proxy for HTTP requests.
    pub proxy: Option<ProxyConfig>,
    /// The clock for signatures.
    pub clock: Arc<dyn Clock>,
    /// Returns the current addresses of the RPC listeners of all nodes.
    pub rpc_addresses: RpcAddresses,
    /// The SNS topics to which workspaces may publish with the node's credentials.
    pub sns: Option<SnsConfig>,
}

/// The result of a delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// If not empty, the next notification of the group to the same integration is rendered with it.
    pub receiver_data: BTreeMap<String, String>,
}

/// The one connector for addresses that workspaces choose.
pub struct Notifier {
    connector: Arc<Connector>,
    /// For checks without a connection.
    lookups: Arc<Lookups>,
    pools: Pools,
    operator_pools: Pools,
    /// The last failure of the operator's webhook that named a wait, and the end of that wait.
    operator_pause: Mutex<Option<(Instant, SendError)>>,
    slots: Slots,
    tokens: Tokens,
    topics: Topics,
    clock: Arc<dyn Clock>,
    interceptor: OnceLock<Interceptor>,
    probe_interceptor: OnceLock<ProbeInterceptor>,
}

impl Notifier {
    /// Creates a notifier. Does no I/O.
    #[must_use]
    pub fn new(Parts { policy, proxy, clock, rpc_addresses, sns }: Parts) -> Self {
        let connector = Arc::new(Connector::Checked { policy, reach: Reach::default(), rpc_addresses });
        let proxy = proxy.map(Arc::new);
        Self {
            pools: Pools::new(Arc::clone(&connector), proxy.clone()),
            operator_pools: Pools::new(Arc::new(Connector::Unchecked), proxy),
            operator_pause: Mutex::default(),
            connector,
            lookups: Arc::default(),
            slots: Slots::default(),
            tokens: Tokens::default(),
            topics: Topics(sns),
            clock,
            interceptor: OnceLock::new(),
            probe_interceptor: OnceLock::new(),
        }
    }

    /// Passes every later message and its workspace to `deliver` instead of the network, as a simulation needs.
    /// Only the first call has an effect.
    pub fn intercept(&self, deliver: impl Fn(&str, &Message) -> BoxFuture<'static, Result<Sent, SendError>> + Send + Sync + 'static) {
        self.interceptor.get_or_init(|| Box::new(deliver));
    }

    /// Lets `connects` answer the probes of an [intercepted](Self::intercept) notifier, which otherwise all succeed.
    pub fn intercept_probes(&self, connects: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static) {
        self.probe_interceptor.get_or_init(|| Box::new(connects));
    }

    /// Returns whether a new connection to a server opens within `timeout`. Sends nothing.
    pub fn probe<'a>(&'a self, server: &'a ServerAddress, timeout: Duration) -> BoxFuture<'a, bool> {
        let connect = async move {
            if let Some(connects) = self.probe_interceptor.get() {
                return connects().await;
            }
            match server.kind {
                _ if self.interceptor.get().is_some() => true,
                ServerKind::Http => self.pools.probe(&server.host, server.port, server.zone).await.is_ok(),
                ServerKind::Smtp => self.connector.with_reach(server.zone.into()).connect(&server.host, server.port).await.is_ok(),
                ServerKind::OfOperator => Connector::Unchecked.connect(&server.host, server.port).await.is_ok(),
            }
        };
        Box::pin(async move { tokio::time::timeout(timeout, connect).await.unwrap_or(false) })
    }

    /// Returns why the egress policy would deny a connection, if that is known now. Opens none.
    pub async fn denial(&self, reach: &Reach, host: &str, port: u16) -> Option<Denial> {
        self.connector.with_reach(reach.zone_of(host, port).into()).denial(&self.lookups, host, port).await
    }

    /// Returns whether a server may have an address that is not public, and that was allowed before feature level 13. Opens no connection.
    pub async fn was_allowed_inside(&self, host: &str, port: u16) -> bool {
        self.connector.may_go_inside(host, port).await
    }

    /// Returns a warning for each integration that relies on the node's AWS credentials and may not use them.
    #[must_use]
    pub fn warnings(&self, workspace: &str, receivers: &[Receiver]) -> Vec<String> {
        let mut warnings = Vec::new();
        for receiver in receivers {
            let errors =
                receiver.integrations.iter().filter_map(|integration| self.topics.check(workspace, integration.node_topic()?).err());
            warnings.extend(errors.map(|error| format!("line {}: notifications to SNS will fail: {error}", receiver.line)));
        }
        warnings
    }

    /// Makes one attempt to deliver a message. Its time limit starts when the workspace has a free slot.
    ///
    /// Dropping the future ends the attempt; the message may have arrived.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send<'a>(&'a self, workspace: &'a str, reach: &'a Reach, message: &'a Message) -> BoxFuture<'a, Result<Sent, SendError>> {
        Box::pin(async move { self.attempt(&self.pools, workspace, reach, message).await })
    }

    /// Posts JSON for a workspace. A user name and password in the URL are sent as basic authentication.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn post_json<'a>(
        &'a self,
        workspace: &'a str,
        reach: &'a Reach,
        url: &'a str,
        body: Vec<u8>,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            let body = String::from_utf8(body).map_err(|_| SendError::Invalid { setting: "the body" })?;
            self.send(workspace, reach, &json_message(url, body)).await.map(drop)
        })
    }

    /// Posts JSON to a URL from the node's own configuration. The egress policy does not apply, and the workspace is empty.
    ///
    /// During a wait that the server has asked for, this returns the same error without a request.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn post_json_for_operator<'a>(&'a self, url: &'a str, body: String) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            if let Some((_, error)) = self.operator_pause.lock().clone().filter(|(end, _)| Instant::now() < *end) {
                return Err(error);
            }
            let result = self.attempt(&self.operator_pools, "", &Reach::default(), &json_message(url, body)).await;
            *self.operator_pause.lock() =
                result.as_ref().err().and_then(|error| Some((Instant::now() + error.retry_after()?, error.clone())));
            result.map(drop)
        })
    }

    async fn attempt(&self, pools: &Pools, workspace: &str, reach: &Reach, message: &Message) -> Result<Sent, SendError> {
        if let Some(deliver) = self.interceptor.get() {
            return deliver(workspace, message).await;
        }
        let server = server(&message.content)?;
        let _slot = self.slots.acquire(workspace, &server).await;
        let delivery = Box::pin(async {
            match &message.content {
                Content::Http(http) => {
                    let session = Session { pools, clock: &*self.clock, workspace, reach, config: &http.client };
                    self.send_requests(session, &message.id, http).await
                }
                Content::Mail(mail) => smtp::send(&self.connector.with_reach(reach.clone()), mail).await.map(|()| Sent::default()),
            }
        });
        let timeout = message.timeout.unwrap_or(TIMEOUT);
        tokio::time::timeout(timeout, delivery).await.map_err(|_| SendError::Timeout(timeout))?
    }

    async fn send_requests(&self, session: Session<'_>, id: &str, message: &HttpMessage) -> Result<Sent, SendError> {
        let mut sent = Sent::default();
        for request in &message.requests {
            let response = match message.aws.as_deref() {
                Some(AwsSigning::Workspace(own)) => Box::pin(aws::publish(session, request, own, self.clock.now_ms())).await?,
                Some(AwsSigning::Node { topic_arn }) => {
                    let destination = self.topics.destination(session.workspace, topic_arn)?;
                    Box::pin(aws::publish_as_node(&self.operator_pools, request, destination, &*self.clock)).await?
                }
                None => {
                    let response = Box::pin(self.send_request(session, id, request)).await?;
                    match message.without_markup(request, &response.body) {
                        Some(plain) => Box::pin(self.send_request(session, id, &plain)).await?,
                        None => response,
                    }
                }
            };
            sent.receiver_data =
                response.check(message.protocol).map_err(|rejection| response.error(message.explain(rejection, &response.body)))?;
        }
        Ok(sent)
    }

    async fn send_request(&self, session: Session<'_>, id: &str, request: &Request) -> Result<Response, SendError> {
        let mut request = request.clone();
        request.authorization = match (request.authorization.take(), &session.config.authentication) {
            (None, Authentication::Header(header)) => Some(header.clone()),
            (None, Authentication::OAuth2(client)) => Some(session.authorization(&self.tokens, client).await?),
            (own, _) => own,
        };
        let headers = (!id.is_empty()).then(|| ("x-notification-id", id.into()));
        let response = session.send(&request, headers.as_slice()).await?;
        if let (401, Authentication::OAuth2(client)) = (response.status, &session.config.authentication) {
            self.tokens.forget(session.workspace, client);
        }
        Ok(response)
    }
}

fn json_message(url: &str, body: String) -> Message {
    Message {
        id: String::new(),
        timeout: None,
        warnings: Vec::new(),
        content: Content::http(&Arc::default(), Protocol::Plain, Request::json(url.into(), body)),
    }
}

/// Returns the host and port that a message goes to.
fn server(content: &Content) -> Result<String, SendError> {
    match content {
        Content::Http(http) => {
            let url = parse_url(http.requests.first().map_or("", |request| request.url.expose()))?;
            Ok(url.origin().ascii_serialization())
        }
        Content::Mail(mail) => Ok(format!("{}:{}", mail.server.host, mail.server.port)),
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl fmt::Debug for Notifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notifier").finish_non_exhaustive()
    }
}
