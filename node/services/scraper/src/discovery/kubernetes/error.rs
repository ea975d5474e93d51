//! Why the Kubernetes API gives no current list.

use egress::ConnectError;
use kube::core::Status;
use kube::runtime::watcher;
use std::error::Error;
use std::io;

const MESSAGE_CHARS_MAX: usize = 500;

/// Why the Kubernetes API gives no current list. Tenants read these messages, so none contains a credential or an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KubernetesError {
    /// The API server does not know the resource, as with a CRD that is not installed.
    #[error("the API server does not serve {resource}")]
    NotServed {
        /// The plural name of the resource.
        resource: String,
    },
    /// The API server no longer has the changes since the last event.
    #[error("the watch of {resource} has expired, and they are being listed again")]
    Expired {
        /// The plural name of the resource.
        resource: String,
    },
    /// The API server answered with an error.
    #[error("the API server answered the request for {resource} with status code {status}{}{message}", if message.is_empty() { "" } else { ": " })]
    Refused {
        /// The plural name of the resource.
        resource: String,
        /// The HTTP status.
        status: u16,
        /// The message of the API server, or empty.
        message: String,
    },
    /// The connection failed.
    #[error("cannot read {resource} from the API server: {cause}")]
    Unreachable {
        /// The plural name of the resource.
        resource: String,
        /// The failure.
        cause: ConnectError,
    },
    /// The response is not a list or an event of the resource.
    #[error("the API server's response for {resource} is not valid")]
    InvalidResponse {
        /// The plural name of the resource.
        resource: String,
    },
    /// The kubeconfig, the service account or a credential cannot be used.
    #[error("cannot create a Kubernetes client: {reason}")]
    Client {
        /// What is wrong.
        reason: String,
    },
    /// The client cannot apply a setting.
    #[error("{setting} is not supported for a Kubernetes API server")]
    Unsupported {
        /// The setting.
        setting: &'static str,
    },
    /// The name cannot be that of a namespace.
    #[error("{name:?} is not a valid name of a namespace")]
    InvalidNamespace {
        /// The name.
        name: String,
    },
    /// A tenant has named an API server.
    #[error("api_server and kubeconfig_file are not allowed: discovery uses the Kubernetes API of the source")]
    ApiOfTenant,
    /// The source is not in this node's sources file.
    #[error("the source {name:?} is not defined")]
    UnknownSource {
        /// The name of the source.
        name: String,
    },
    /// The source has no Kubernetes cluster.
    #[error("the source {name:?} has no Kubernetes API")]
    SourceWithoutApi {
        /// The name of the source.
        name: String,
    },
    /// A limit for tenants is reached.
    #[error("the limit of {max} {what} is reached; use fewer namespaces or fewer different selectors")]
    Limit {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

impl KubernetesError {
    pub(super) fn client(reason: impl ToString) -> Self {
        Self::Client { reason: reason.to_string() }
    }

    pub(super) fn from_auth(error: &kube::client::AuthError) -> Self {
        use kube::client::AuthError;
        match error {
            AuthError::ReadTokenFile(..) | AuthError::AuthExecStart(_) => Self::client(error),
            // The library's messages for plugins contain their environment and output.
            AuthError::AuthExecRun { out, .. } => Self::client(format!("the credential plugin ended with {}", out.status)),
            _ => Self::client("the credentials, or the output of the credential plugin, are not valid"),
        }
    }

    pub(super) fn from_watcher(resource: &str, error: &watcher::Error) -> Self {
        use watcher::Error as E;
        match error {
            E::WatchError(status) => Self::from_status(resource.to_owned(), status),
            E::NoResourceVersion => Self::InvalidResponse { resource: resource.to_owned() },
            E::InitialListFailed(error) | E::WatchStartFailed(error) | E::WatchFailed(error) => Self::from_request(resource, error),
        }
    }

    /// Describes a failed request for the resource with this plural name. The library's own messages may contain credentials.
    #[must_use]
    pub fn from_request(resource: &str, error: &kube::Error) -> Self {
        let resource = resource.to_owned();
        match error {
            kube::Error::Api(status) => Self::from_status(resource, status),
            kube::Error::SerdeError(_) | kube::Error::FromUtf8(_) => Self::InvalidResponse { resource },
            kube::Error::Auth(error) => Self::from_auth(error),
            kube::Error::BuildRequest(error) => Self::client(error),
            _ => Self::Unreachable { resource, cause: connection_failure(error) },
        }
    }

    fn from_status(resource: String, status: &Status) -> Self {
        // The library puts a body that is no `Status` into the message, with this reason.
        let message = if status.reason == "Failed to parse error data" { "" } else { &status.message };
        match status.code {
            404 => Self::NotServed { resource },
            410 => Self::Expired { resource },
            status => Self::Refused { resource, status, message: message.chars().take(MESSAGE_CHARS_MAX).collect() },
        }
    }
}

fn connection_failure(error: &(dyn Error + 'static)) -> ConnectError {
    let chain = || std::iter::successors(Some(error), |error| (*error).source());
    let kind = chain().filter_map(|error| error.downcast_ref::<io::Error>()).map(io::Error::kind).last();
    match (ConnectError::from_chain(error), kind) {
        // hyper has no type for this error.
        (ConnectError::Interrupted, _) if chain().any(|error| error.to_string() == "dns error") => ConnectError::Resolve,
        (ConnectError::Interrupted, Some(kind)) if kind != io::ErrorKind::Other => ConnectError::Connect(kind),
        (cause, _) => cause,
    }
}
