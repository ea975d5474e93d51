//! Tests of the checks on certificate files. Handshakes are tested in the crate `node`.

use super::material::Source;
use super::pem::{certificates, certified_key};
use super::validity::now_ms;
use super::watched::Watched;
use crate::config::{ClientAuth, RpcTls, TlsMode, WebTls};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth as Client, ServerAuth as Server};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::{ServerName, UnixTime};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const P521_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIB+zCCAVygAwIBAgIUPlJGPlfCD2o2tDkSraa87M/5ERAwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEcDUyMTAeFw0yNjEyMjgwOTM3NDRaFw0yNjEyMjkwOTM3NDRa
MA8xDTALBgNVBAMMBHA1MjEwgZswEAYHKoZIzj0CAQYFK4EEACMDgYYABACMQhz7
8AaQPRTEXDUVvpoPeYe3kVEN44UMTaKhj7PZ/ZgHAqsaSPZt8h+RR1gY6vAzWigV
dKbRsvcM35Asr6PVRgH61mdF+5FJd3adef4vzt0VuzAPDqsVxh00M7lpPnBfCQT2
SA76D8KOKlFEeVkAGwlE5uqMd+ydt+Sf2jF/D7aXCaNTMFEwHQYDVR0OBBYEFEeD
qIFQ5oHMrBGjrmHTarrT6nJ5MB8GA1UdIwQYMBaAFEeDqIFQ5oHMrBGjrmHTarrT
6nJ5MA8GA1UdEwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDgYwAMIGIAkIA5KQaSIu1
v5aNI+XEbLqHLKHxA6EN0vKUCBz+tSgzWkLPFyqh6taLoKsOsKCu977EVvZXU/SV
oPuxUhwIHYyJczgCQgDHGjPQ60UuTZthzMZsfUwGSnuB6DWH7Yw8CMUPQbmtSkI7
cBp1dFLRRL77hux9Mu11hYFw0146qhPYQCliL9I7HQ==
-----END CERTIFICATE-----
";
const DAY_MS: i64 = 86_400_000;
/// A validity period in days from now.
type Days = (i64, i64);
const VALID: Days = (-1, 300);

fn params(name: &str, days: Days) -> CertificateParams {
    let at = |days: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis((now_ms() + days * DAY_MS).unsigned_abs());
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (at(days.0), at(days.1));
    params
}

struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

fn ca(name: &str, days: Days, parent: Option<&Ca>) -> Ca {
    let (mut params, key) = (params(name, days), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = parent.map_or_else(|| params.self_signed(&key), |parent| params.signed_by(&key, &parent.issuer)).unwrap();
    Ca { pem: certificate.pem(), issuer: Issuer::new(params, key) }
}

struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.path("new"), bytes).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// Writes a node's key and its certificate, followed by `rest`.
    fn issue(&self, ca: &Ca, days: Days, usages: &[ExtendedKeyUsagePurpose], rest: &str) {
        let (mut params, key) = (params("n1", days), KeyPair::generate().unwrap());
        params.extended_key_usages = usages.to_vec();
        params.subject_alt_names = vec![SanType::URI("spiffe://one/node/n1".try_into().unwrap())];
        self.put("crt", params.signed_by(&key, &ca.issuer).unwrap().pem() + rest);
        self.put("key", key.serialize_pem());
    }

    fn web(&self) -> Watched {
        let (cert_file, key_file) = (Some(self.path("crt")), Some(self.path("key")));
        let files = WebTls { mode: TlsMode::Required, cert_file, key_file, client_ca_file: None, client_auth: ClientAuth::Off };
        Watched::open("web", Source::Web(files)).unwrap()
    }

    fn rpc(&self) -> Watched {
        let (cert_file, key_file, ca_file) = (Some(self.path("crt")), Some(self.path("key")), Some(self.path("ca")));
        let files = RpcTls { mode: TlsMode::Required, cert_file, key_file, ca_file };
        Watched::open("rpc", Source::Rpc { files, cluster: "one".to_owned() }).unwrap()
    }
}

#[track_caller]
fn assert_refused(watched: &Watched, reason: &str) {
    let before = watched.current();
    watched.look();
    assert!(Arc::ptr_eq(&before, &watched.current()), "{reason}");
    let faults = watched.report().faults;
    assert!(matches!(&faults[..], [fault] if fault.contains(reason) && fault.contains("previous")), "{faults:?}");
}

#[test]
fn a_renewal_that_peers_would_reject_is_refused_and_reported() {
    let (files, root) = (Files::new(), ca("root", VALID, None));
    files.put("ca", &root.pem);
    files.issue(&root, VALID, &[Server, Client], "");
    let (web, rpc) = (files.web(), files.rpc());
    files.issue(&root, (-9, -1), &[Server, Client], "");
    assert_refused(&web, "\"CN=n1\" expired at");
    assert_refused(&rpc, "expired");
    files.issue(&root, (1, 9), &[Server, Client], "");
    assert_refused(&web, "is not valid before");
    files.issue(&root, VALID, &[Client], "");
    assert_refused(&web, "serverAuth");
    files.issue(&root, VALID, &[Server], "");
    assert_refused(&rpc, "clientAuth");
    let expired = ca("middle", (-9, -1), Some(&root));
    files.issue(&expired, VALID, &[], &expired.pem);
    assert_refused(&web, "intermediate certificate \"CN=middle\" expired");
    files.issue(&root, VALID, &[], "");
    files.put("key", KeyPair::generate().unwrap().serialize_pem());
    assert_refused(&web, "is not the key of the certificate");
    // A certificate that is no part of the chain does not count.
    files.issue(&root, VALID, &[], &expired.pem);
    for watched in [web, rpc] {
        let before = watched.current();
        watched.look();
        assert!(!Arc::ptr_eq(&before, &watched.current()) && watched.report().faults.is_empty());
    }
}

#[test]
fn a_node_starts_with_an_expired_https_certificate_and_reports_it() {
    let files = Files::new();
    files.issue(&ca("root", VALID, None), (-9, -1), &[], "");
    let faults = files.web().report().faults;
    assert!(matches!(&faults[..], [fault] if fault.contains("expired at")), "{faults:?}");
}

#[test]
fn the_first_expiry_of_the_chain_and_its_own_ca_counts() {
    for (root_days, middle_days, leaf_days, expiring) in [
        ((-300, 5), VALID, VALID, Some("CA certificate")),
        (VALID, (-300, 5), VALID, Some("intermediate")),
        (VALID, VALID, (-300, 5), Some("CN=n1")),
        (VALID, VALID, (-1, 5), None),
    ] {
        let (files, root) = (Files::new(), ca("root", root_days, None));
        let middle = ca("middle", middle_days, Some(&root));
        files.put("ca", [ca("root", (-9, -1), None).pem, root.pem, ca("root", (-1, 900), None).pem].concat());
        files.issue(&middle, leaf_days, &[], &middle.pem);
        let watched = files.rpc();
        let report = watched.report();
        assert_eq!((report.faults.len(), report.expiring.len()), (0, usize::from(expiring.is_some())), "{report:?}");
        assert!(expiring.is_none_or(|part| report.expiring[0].contains(part)), "{report:?}");
        assert_eq!((watched.current().expires_ms() - now_ms() + DAY_MS / 2) / DAY_MS, 5);
    }
}

#[test]
fn byte_order_marks_are_ignored_and_unusable_keys_are_named() {
    let (files, root) = (Files::new(), ca("root", VALID, None));
    files.put("ca", format!("\u{feff}{0}\u{feff}{0}", root.pem));
    assert_eq!(certificates(&files.path("ca")).unwrap().len(), 2);
    files.issue(&root, VALID, &[], "");
    let key = format!("\u{feff}{}", std::fs::read_to_string(files.path("key")).unwrap());
    files.put("key", key.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    let read = || certified_key(&files.path("crt"), &files.path("key"));
    read().unwrap();
    files.put("crt", P521_CERTIFICATE);
    for (label, expected) in [("PRIVATE KEY", "ECDSA P-521"), ("ENCRYPTED PRIVATE KEY", "passphrase")] {
        files.put("key", format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n"));
        let error = read().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_self_signed_ca_certificate_is_accepted_from_its_server_while_it_is_valid() {
    let files = Files::new();
    let load = |ca: Ca| {
        files.put("ca", ca.pem);
        certificates(&files.path("ca")).unwrap().remove(0)
    };
    let [valid, expired, stranger] = [VALID, (-9, -1), VALID].map(|days| load(ca("localhost", days, None)));
    let verifier = super::trust::verifier(vec![valid.clone(), expired.clone()]).unwrap();
    for (leaf, name, is_accepted) in
        [(&valid, "localhost", true), (&valid, "other", false), (&expired, "localhost", false), (&stranger, "localhost", false)]
    {
        let verified = verifier.verify_server_cert(leaf, &[], &ServerName::try_from(name).unwrap(), &[], UnixTime::now());
        assert_eq!(verified.is_ok(), is_accepted, "{name}: {verified:?}");
    }
}

#[test]
fn the_error_names_the_certificate_of_a_chain_that_is_outside_its_period() {
    let files = Files::new();
    for (position, name) in ["root", "middle", "n1"].into_iter().enumerate() {
        for outside in [(-9, -1), (1, 9)] {
            let days = |at| if at == position { outside } else { VALID };
            let root = ca("root", days(0), None);
            let middle = ca("middle", days(1), Some(&root));
            files.put("ca", root.pem);
            files.issue(&middle, days(2), &[Server], &middle.pem);
            let verifier = super::trust::verifier(certificates(&files.path("ca")).unwrap()).unwrap();
            let chain = certificates(&files.path("crt")).unwrap();
            let error = verifier.verify_server_cert(&chain[0], &chain[1..], &"n1".try_into().unwrap(), &[], UnixTime::now()).unwrap_err();
            assert_eq!(super::explain::for_client(&error, ""), format!("the certificate of \"CN={name}\" has expired or is not valid yet"));
        }
    }
}
