//! A cluster's own certificate authority: it signs certificates of nodes and of clients.

use super::identity::{CertificateId, Holder};
use model::StoreId;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType, date_time_ymd,
};
use std::net::IpAddr;
use std::time::Duration;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Certificates begin this much before they are made: clocks differ.
const BACKDATED: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
const NAME_BYTES_MAX: usize = 64;

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// What it should say cannot be said.
    #[error("{0}")]
    Make(#[from] rcgen::Error),
    /// The authority's certificate is not one of a cluster.
    #[error("not the CA certificate of a cluster")]
    NotOurs,
    /// A name that cannot stand in a certificate.
    #[error("{name:?} is not a valid name: 1 to 64 letters, digits and .-_")]
    Name {
        /// The name.
        name: String,
    },
    /// Too long a life.
    #[error("{days} days are too many: at most {DAYS_MAX}")]
    Days {
        /// How many.
        days: u32,
    },
}

/// Longest life of a certificate.
pub const DAYS_MAX: u32 = 36_500;

/// A certificate and its private key, PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key: a secret.
    pub key: String,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// From when to when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    /// Its first second since 1970.
    pub from_s: u64,
    /// Its last.
    pub to_s: u64,
}

impl Life {
    /// From a little before now on.
    ///
    /// # Errors
    /// Too many days.
    pub fn days(now_ms: i64, days: u32) -> Result<Self, AuthorityError> {
        if days > DAYS_MAX {
            return Err(AuthorityError::Days { days });
        }
        let now_s = now_ms.max(0).unsigned_abs() / 1000;
        Ok(Self { from_s: now_s.saturating_sub(BACKDATED.as_secs()), to_s: now_s + (DAY * days).as_secs() })
    }
}

/// An authority that can sign.
#[derive(Debug)]
pub struct Authority {
    cluster: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes the authority of a new cluster.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn create(cluster: &str, life: Life) -> Result<(Self, Issued), AuthorityError> {
        let mut params = params(&format!("{cluster} authority"), cluster, life)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![uri(&format!("spiffe://{cluster}"))?];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        let issued = Issued { certificate: certificate.pem(), key: key.serialize_pem() };
        Ok((Self { cluster: cluster.to_owned(), issuer: Issuer::new(params, key) }, issued))
    }

    /// Opens an authority that [`Authority::create`] made.
    ///
    /// # Errors
    /// It is another's, or key and certificate cannot be read.
    pub fn open(certificate: &str, key: &str) -> Result<Self, AuthorityError> {
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).map_err(|_| AuthorityError::NotOurs)?;
        let (_, parsed) = X509Certificate::from_der(&pem.contents).map_err(|_| AuthorityError::NotOurs)?;
        let names = parsed.subject_alternative_name().ok().flatten().ok_or(AuthorityError::NotOurs)?;
        let cluster = names.value.general_names.iter().find_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix("spiffe://").filter(|rest| !rest.contains('/')),
            _ => None,
        });
        let cluster = cluster.ok_or(AuthorityError::NotOurs)?.to_owned();
        let key = KeyPair::from_pem(key)?;
        if rcgen::PublicKeyData::subject_public_key_info(&key) != parsed.public_key().raw {
            return Err(AuthorityError::NotOurs);
        }
        Ok(Self { cluster, issuer: Issuer::from_ca_cert_pem(certificate, key)? })
    }

    /// The cluster's name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Signs a certificate of a node that is reached under `hosts` (names and IP addresses); with a store id, of no other store.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn node(&self, name: &str, store: Option<StoreId>, hosts: &[String], life: Life) -> Result<Issued, AuthorityError> {
        let holder = match store {
            Some(store) => Holder::Store(store),
            None => Holder::Node(checked(name)?.to_owned()),
        };
        let both = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(checked(name)?, holder, hosts, &both, life)
    }

    /// Signs a certificate of a client of the API.
    ///
    /// # Errors
    /// See [`AuthorityError`].
    pub fn client(&self, name: &str, life: Life) -> Result<Issued, AuthorityError> {
        let holder = Holder::Client(checked(name)?.to_owned());
        self.issue(name, holder, &[], &[ExtendedKeyUsagePurpose::ClientAuth], life)
    }

    fn issue(
        &self,
        name: &str,
        holder: Holder,
        hosts: &[String],
        purposes: &[ExtendedKeyUsagePurpose],
        life: Life,
    ) -> Result<Issued, AuthorityError> {
        let mut params = params(name, &self.cluster, life)?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes.to_vec();
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names = vec![uri(&CertificateId { cluster: self.cluster.clone(), holder }.to_string())?];
        for host in hosts {
            params.subject_alt_names.push(match host.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(Ia5String::try_from(host.clone())?),
            });
        }
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

fn params(common_name: &str, cluster: &str, life: Life) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, format!("Flotilla {cluster}"));
    params.distinguished_name.push(DnType::CommonName, common_name);
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(life.from_s);
    params.not_after = epoch + Duration::from_secs(life.to_s);
    Ok(params)
}

fn uri(text: &str) -> Result<SanType, AuthorityError> {
    Ok(SanType::URI(Ia5String::try_from(text)?))
}

fn checked(name: &str) -> Result<&str, AuthorityError> {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b".-_".contains(&b);
    let fits = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain) && !name.starts_with('.');
    if fits { Ok(name) } else { Err(AuthorityError::Name { name: name.to_owned() }) }
}
