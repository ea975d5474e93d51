//! Serves HTTPS as the `tls_server_config` of Prometheus says.

use super::clients::ClientVerifier;
use super::material::{Material, without_resumption};
use super::{TlsError, client_key, client_provider, pem, validity};
use crate::config::{ClientAuth, ClientPolicy, PemSource, WebFile, WebFileTls, WebTls};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{NamedGroup, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The cipher suites that Prometheus accepts in its file. Those with CBC are not implemented, and those of TLS 1.3 are always on.
const CIPHER_SUITES: &str = "TLS_AES_128_GCM_SHA256 TLS_AES_256_GCM_SHA384 TLS_CHACHA20_POLY1305_SHA256 \
    TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA \
    TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 \
    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 \
    TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 TLS_RSA_WITH_AES_128_CBC_SHA TLS_RSA_WITH_AES_256_CBC_SHA \
    TLS_RSA_WITH_AES_128_GCM_SHA256 TLS_RSA_WITH_AES_256_GCM_SHA384";

/// A web configuration, and the settings of the node that take precedence over it.
#[derive(Clone, Debug)]
pub struct WebFileSource {
    pub(super) path: PathBuf,
    pub(super) settings: WebTls,
}

impl WebFileSource {
    fn invalid(&self, cause: impl ToString) -> TlsError {
        TlsError::WebFile { path: self.path.clone(), cause: cause.to_string() }
    }

    fn read(&self) -> Result<WebFileTls, TlsError> {
        let file = WebFile::read(&self.path).map_err(|error| self.invalid(error))?;
        let mut tls = file.tls.ok_or_else(|| self.invalid("it no longer turns on TLS; restart the node to serve plain HTTP"))?;
        let given = |path: &Option<PathBuf>| path.clone().filter(|path| *path != self.path).map(PemSource::File);
        tls.cert = given(&self.settings.cert_file).or(tls.cert);
        tls.key = given(&self.settings.key_file).or(tls.key);
        tls.client_ca = given(&self.settings.client_ca_file).or(tls.client_ca);
        if self.settings.client_auth != ClientAuth::Off {
            tls.clients = Some(ClientPolicy { is_required: self.settings.client_auth == ClientAuth::Required, is_verified: true });
        }
        Ok(tls)
    }

    /// Returns the two files that decide who may connect, and then the two that identify the server.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let sources = self.read().map(|tls| [tls.client_ca, tls.cert, tls.key]).unwrap_or_default();
        [self.path.clone()].into_iter().chain(sources.iter().map(|source| self.path_of(source.as_ref()).to_owned())).collect()
    }

    fn path_of<'a>(&'a self, source: Option<&'a PemSource>) -> &'a Path {
        if let Some(PemSource::File(path)) = source { path } else { &self.path }
    }

    fn text(&self, source: Option<&PemSource>, name: &str) -> Result<String, TlsError> {
        match source {
            Some(PemSource::File(path)) => pem::read(path),
            Some(PemSource::Inline(text)) => Ok(text.clone()),
            None => Err(self.invalid(format_args!("tls_server_config needs {name} or {name}_file"))),
        }
    }

    fn certificates(&self, source: Option<&PemSource>, name: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        pem::parse_certificates(&self.text(source, name)?, self.path_of(source))
    }

    pub(super) fn load(&self) -> Result<Material, TlsError> {
        let tls = self.read()?;
        let chain = self.certificates(tls.cert.as_ref(), "cert")?;
        let leaf = validity::parse(&chain[0])?;
        let key_path = self.path_of(tls.key.as_ref());
        let key = client_key(pem::parse_private_key(&self.text(tls.key.as_ref(), "key")?, key_path)?);
        let key = key.ok_or_else(|| TlsError::KeyType { path: key_path.to_owned(), certified: pem::key_type(&chain[0]) })?;
        // rustls cannot make this check for a certificate of version 1.
        if key.public_key().is_some_and(|public| *public != *leaf.public_key().raw) {
            return Err(TlsError::KeyMismatch { path: key_path.to_owned(), cert_file: self.path_of(tls.cert.as_ref()).to_owned() });
        }
        let mut periods = validity::of_chain(&leaf, chain[1..].iter().filter_map(|der| validity::parse(der).ok()).collect());
        let missing_usage = (!validity::may_serve(&leaf)).then_some("serverAuth");

        let provider = self.provider(&tls)?;
        let has_tls12 = tls.has_tls12 && provider.cipher_suites.iter().any(|suite| suite.version() == &TLS12);
        let versions: Vec<_> = [tls.has_tls13.then_some(&TLS13), has_tls12.then_some(&TLS12)].into_iter().flatten().collect();
        let no_version = |_| self.invalid("no cipher suite is supported; add one with ECDHE and GCM or CHACHA20, or allow TLS13");
        let builder = ServerConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&versions).map_err(no_version)?;
        let builder = match tls.clients {
            None if tls.client_ca.is_some() => return Err(self.invalid("a client CA needs client_auth_type; set it, or remove the CA")),
            None => builder.with_no_client_auth(),
            Some(policy) => {
                // Without a CA, Prometheus would admit every certificate of a public one.
                let has_cas = policy.is_verified || tls.client_ca.is_some();
                let cas = if has_cas { self.certificates(tls.client_ca.as_ref(), "client_ca")? } else { Vec::new() };
                periods.extend(validity::of_last_ca(cas.iter().map(|ca| &ca[..])).filter(|_| policy.is_verified));
                builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(policy, cas, tls.client_allowed_sans)))
            }
        };
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key))));
        server.alpn_protocols = [b"http/1.1".to_vec()].into_iter().chain(tls.has_http2.then(|| b"h2".to_vec())).collect();
        if tls.clients.is_some() {
            without_resumption(&mut server);
        }
        Ok(Material { server: Arc::new(server), client: None, cluster: None, store: None, periods, missing_usage })
    }

    fn provider(&self, tls: &WebFileTls) -> Result<CryptoProvider, TlsError> {
        let mut provider = CryptoProvider::clone(&client_provider());
        if let Some(name) = tls.cipher_suites.iter().find(|name| CIPHER_SUITES.split_whitespace().all(|known| known != *name)) {
            return Err(self.invalid(format_args!("cipher_suites: {name:?} is unknown or insecure; remove it")));
        }
        let is_listed = |name: Option<&str>| tls.cipher_suites.is_empty() || tls.cipher_suites.iter().any(|own| Some(own.as_str()) == name);
        provider.cipher_suites.retain(|suite| suite.version() == &TLS13 || is_listed(suite.suite().as_str()));
        let group = |name: &String| match name.as_str() {
            "X25519" => Ok(NamedGroup::X25519),
            "CurveP256" => Ok(NamedGroup::secp256r1),
            "CurveP384" => Ok(NamedGroup::secp384r1),
            "CurveP521" => Ok(NamedGroup::secp521r1),
            _ => Err(self.invalid(format_args!("curve_preferences: {name:?} is not X25519, CurveP256, CurveP384 or CurveP521"))),
        };
        let groups: Vec<NamedGroup> = tls.curves.iter().map(group).collect::<Result<_, _>>()?;
        provider.kx_groups.retain(|group| groups.is_empty() || groups.contains(&group.name()));
        Ok(provider)
    }
}
