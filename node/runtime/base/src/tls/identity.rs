//! What a certificate says of its holder: one URI, `spiffe://CLUSTER/KIND/NAME`.

use model::StoreId;
use std::fmt;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

const SCHEME: &str = "spiffe://";

/// Who holds a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A node, whichever store it is.
    Node(String),
    /// A node as long as it is this store.
    Store(StoreId),
    /// Someone who asks the API; never a node.
    Client(String),
}

/// Who holds a certificate, and of which cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateId {
    /// The cluster's name.
    pub cluster: String,
    /// Who in it.
    pub holder: Holder,
}

/// Why a certificate is not one of a cluster's node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The bytes are no certificate.
    #[error("the certificate cannot be read")]
    Malformed,
    /// There is no URI of ours in it, or several.
    #[error("the certificate has {found} names of the form spiffe://CLUSTER/node/NAME, not one")]
    Names {
        /// How many.
        found: usize,
    },
    /// The URI is not of a form that we know.
    #[error("the certificate's name {uri:?} is not understood")]
    Unknown {
        /// The URI.
        uri: String,
    },
    /// It is another cluster's.
    #[error("the certificate is of cluster {theirs:?}, not {ours:?}")]
    Cluster {
        /// Our cluster's name.
        ours: String,
        /// What the certificate says.
        theirs: String,
    },
    /// It is not a node's.
    #[error("the certificate is a client's, {name:?}, not a node's")]
    Client {
        /// The client.
        name: String,
    },
    /// It is another store's.
    #[error("the certificate is of store {certified}, not {expected}")]
    Store {
        /// The store meant.
        expected: StoreId,
        /// The store certified.
        certified: StoreId,
    },
}

impl fmt::Display for CertificateId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = &self.cluster;
        match &self.holder {
            Holder::Node(name) => write!(f, "{SCHEME}{cluster}/node/{name}"),
            Holder::Store(store) => write!(f, "{SCHEME}{cluster}/store/{store}"),
            Holder::Client(name) => write!(f, "{SCHEME}{cluster}/client/{name}"),
        }
    }
}

impl CertificateId {
    /// Reads a URI.
    ///
    /// # Errors
    /// It is not of the form.
    pub fn parse(uri: &str) -> Result<Self, IdentityError> {
        let unknown = || IdentityError::Unknown { uri: uri.to_owned() };
        let mut parts = uri.strip_prefix(SCHEME).ok_or_else(unknown)?.split('/');
        let (Some(cluster), Some(kind), Some(name), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
            return Err(unknown());
        };
        if cluster.is_empty() || name.is_empty() {
            return Err(unknown());
        }
        let holder = match kind {
            "node" => Holder::Node(name.to_owned()),
            "store" => Holder::Store(StoreId(name.parse().map_err(|_| unknown())?)),
            "client" => Holder::Client(name.to_owned()),
            _ => return Err(unknown()),
        };
        Ok(Self { cluster: cluster.to_owned(), holder })
    }

    /// Reads a certificate.
    ///
    /// # Errors
    /// It is none, or has not exactly one name of ours.
    pub fn of(der: &[u8]) -> Result<Self, IdentityError> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::Malformed)?;
        let names = certificate.subject_alternative_name().map_err(|_| IdentityError::Malformed)?;
        let names = names.map(|names| names.value.general_names.as_slice()).unwrap_or_default();
        let uris: Vec<&str> = names
            .iter()
            .filter_map(|name| match name {
                GeneralName::URI(uri) if uri.starts_with(SCHEME) => Some(*uri),
                _ => None,
            })
            .collect();
        match uris[..] {
            [uri] => Self::parse(uri),
            _ => Err(IdentityError::Names { found: uris.len() }),
        }
    }

    /// Checks that a certificate is a node's of `cluster`; answers which store it must be, if it says so.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub fn of_node(der: &[u8], cluster: &str) -> Result<Option<StoreId>, IdentityError> {
        let id = Self::of(der)?;
        if id.cluster != cluster {
            return Err(IdentityError::Cluster { ours: cluster.to_owned(), theirs: id.cluster });
        }
        match id.holder {
            Holder::Node(_) => Ok(None),
            Holder::Store(store) => Ok(Some(store)),
            Holder::Client(name) => Err(IdentityError::Client { name }),
        }
    }
}

/// Checks a store against the one that a certificate may name.
///
/// # Errors
/// They differ.
pub fn check_store(certified: Option<StoreId>, expected: StoreId) -> Result<(), IdentityError> {
    match certified {
        Some(certified) if certified != expected => Err(IdentityError::Store { expected, certified }),
        _ => Ok(()),
    }
}
