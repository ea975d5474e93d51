//! Certificates and cipher suites that rustls does not take by itself.

use super::servers::{Server, response};
use super::{PRIVATE, local_notifier, message};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// Returns a self-signed certificate with only the common name `receiver.test`: marked as a CA, as `openssl req -x509` does, or of version 1.
fn certificate(key: &KeyPair, is_version_1: bool) -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "receiver.test");
    params.is_ca = if is_version_1 { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
    let der = params.self_signed(key).unwrap().der().to_vec();
    if !is_version_1 {
        return der;
    }
    // Removes the five bytes of the version. Nothing verifies the signature of a certificate that is trusted as it is.
    let [0x30, 0x82, high, low, 0x30, 0x81, length, 0xa0, 3, 2, 1, 2, rest @ ..] = &der[..] else { panic!("{der:x?}") };
    [&[0x30, 0x82][..], &(u16::from_be_bytes([*high, *low]) - 5).to_be_bytes(), &[0x30, 0x81, length - 5], rest].concat()
}

fn acceptor(der: &[u8], key: &KeyPair) -> TlsAcceptor {
    let provider = base::tls::provider();
    let key = provider.key_provider.load_private_key(PrivatePkcs8KeyDer::from(key.serialize_der()).into()).unwrap();
    let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![der.to_vec().into()], key));
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_no_client_auth().with_cert_resolver(Arc::new(resolver))).into()
}

fn ca(der: &[u8]) -> String {
    format!("ca: {:?}", format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(der)))
}

/// Returns the results of a webhook, of mail with implicit TLS, and of mail with STARTTLS.
async fn send(acceptor: &TlsAcceptor, tls: &str) -> Vec<Result<(), String>> {
    let https = Server::http("127.0.0.1", Some(acceptor.clone()), |_| response(200, "", "")).await;
    let (implicit, upgrading) =
        (Server::smtp(Some(acceptor.clone()), None, "").await, Server::smtp(None, Some(acceptor.clone()), "").await);
    let mail = format!("to: a@b.test, from: a@b.test, tls_config: {{{tls}}}");
    let mut results = Vec::new();
    for message in [
        message("webhook", &format!("url: 'https://{}/', http_config: {{tls_config: {{{tls}}}}}", https.address)),
        message("email", &format!("{mail}, smarthost: '{}', force_implicit_tls: true", implicit.address)),
        message("email", &format!("{mail}, smarthost: '{}'", upgrading.address)),
    ] {
        results.push(local_notifier().send("w", &PRIVATE, &message).await.map(drop).map_err(|error| error.to_string()));
    }
    results
}

#[tokio::test]
async fn a_self_signed_certificate_is_accepted_as_its_own_ca_or_without_verification() {
    for (is_version_1, version) in [(false, "TLS12"), (false, "TLS13"), (true, "TLS12"), (true, "TLS13")] {
        let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let der = certificate(&key, is_version_1);
        let (server, trust) = (acceptor(&der, &key), format!("{}, max_version: {version}", ca(&der)));
        let named = format!("{trust}, server_name: receiver.test");
        for tls in [&named, &format!("insecure_skip_verify: true, max_version: {version}")] {
            assert_eq!(send(&server, tls).await, [Ok(()), Ok(()), Ok(())], "{is_version_1} {tls}");
        }
        let hint = if is_version_1 { "must itself be in tls_config.ca" } else { "another certificate of the same name" };
        let refused = [
            (server, &trust, "the certificate is not valid for the server name"),
            (acceptor(&certificate(&other_key, is_version_1), &other_key), &named, hint),
            (acceptor(&der, &other_key), &named, "BadSignature"),
        ];
        for (server, tls, want) in refused {
            for result in send(&server, tls).await {
                assert!(result.as_ref().is_err_and(|error| error.contains(want)), "{is_version_1} {version}: {result:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_server_without_a_common_cipher_suite_gets_an_error_that_lists_ours() {
    // The alerts `handshake_failure` and `protocol_version`, and no alert.
    for reply in [&b"\x15\x03\x03\x00\x02\x02\x28"[..], b"\x15\x03\x01\x00\x02\x02\x46", b""] {
        let server = Server::raw(reply).await;
        let mail = format!("to: a@b.test, from: a@b.test, smarthost: '{}', force_implicit_tls: true", server.address);
        for message in [message("webhook", &format!("url: 'https://{}/'", server.address)), message("email", &mail)] {
            let error = local_notifier().send("w", &PRIVATE, &message).await.unwrap_err().to_string();
            assert!(error.starts_with("TLS handshake failed") && error.ends_with("AES-GCM or ChaCha20-Poly1305"), "{error}");
        }
    }
}
