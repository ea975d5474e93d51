#![allow(clippy::disallowed_methods, reason = "real sockets")]

use api::server::serve::{Drained, ServeLimits, serve};
use axum::Router;
use axum::http::Method;
use axum::routing::get;
use base::client::{ClientError, Credentials, HttpClient, Trust};
use base::config::{ClientAuth, RpcTls, TlsMode, WebTls};
use base::tls::accept::Acceptor;
use base::tls::authority::{Authority, Life};
use base::tls::identity::{CertificateId, Holder, IdentityError};
use base::tls::material::Source;
use base::tls::pem::{authorities, certificates, private_key};
use base::tls::refusal::Reason;
use base::tls::watched::Watched;
use base::tls::{MaybeTls, NodeConnector, accept, provider};
use cli::ctl::write_certificate;
use model::Clock;
use model::StoreId;
use model::clock::SystemClock;
use raft::transport::Target;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

/// Time in which anything happens that has to.
const PATIENCE: Duration = Duration::from_secs(20);

/// A folder with an authority, `ca`, and what it has signed.
struct Site {
    dir: tempfile::TempDir,
    authority: Authority,
}

fn life() -> Life {
    Life::days(SystemClock::default().now_ms(), 1).unwrap()
}

fn over() -> Life {
    let now_s = SystemClock::default().now_ms().unsigned_abs() / 1000;
    Life { from_s: now_s - 7200, to_s: now_s - 3600 }
}

impl Site {
    fn of(cluster: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (authority, issued) = Authority::create(cluster, life()).unwrap();
        write_certificate(dir.path(), "ca", &issued, true).unwrap();
        Self { dir, authority }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn node(&self, name: &str, store: Option<u64>, life: Life) {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        write_certificate(self.dir.path(), name, &self.authority.node(name, store.map(StoreId), &hosts, life).unwrap(), true).unwrap();
    }

    fn client(&self, name: &str, life: Life) {
        write_certificate(self.dir.path(), name, &self.authority.client(name, life).unwrap(), true).unwrap();
    }

    fn pair(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.file(&format!("{name}.crt")), self.file(&format!("{name}.key")))
    }

    fn web(&self, name: &str, mode: TlsMode, client_auth: ClientAuth) -> Source {
        let (cert, key) = self.pair(name);
        let client_ca_file = (client_auth != ClientAuth::Off).then(|| self.file("ca.crt"));
        Source::Web(WebTls { mode, cert_file: Some(cert), key_file: Some(key), client_ca_file, client_auth })
    }

    fn rpc(&self, name: &str, mode: TlsMode) -> Arc<Watched> {
        let (cert, key) = self.pair(name);
        let files = RpcTls { mode, cert_file: Some(cert), key_file: Some(key), ca_file: Some(self.file("ca.crt")) };
        Arc::new(Watched::open("rpc", Source::Rpc { files, cluster: "one".to_owned() }).unwrap())
    }

    fn trust(&self, client: Option<&str>) -> Trust {
        Trust { ca_file: Some(self.file("ca.crt")), certificate: client.map(|name| self.pair(name)) }
    }

    /// A client of our own making, with or without a certificate, that trusts whom this site trusts.
    fn raw(&self, client: Option<&str>, versions: &[&'static rustls::SupportedProtocolVersion]) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(versions).unwrap();
        let builder = builder.with_root_certificates(authorities(&self.file("ca.crt")).unwrap());
        match client.map(|name| self.pair(name)) {
            Some((cert, key)) => builder.with_client_auth_cert(certificates(&cert).unwrap(), private_key(&key).unwrap()).unwrap(),
            None => builder.with_no_client_auth(),
        }
    }
}

/// Replaces a file by a copy of another one at once. Written into, it could look as before: as long, and changed within the same tick of the clock.
fn replace(by: &Path, file: &Path) {
    let copy = file.with_extension("copy");
    std::fs::copy(by, &copy).unwrap();
    std::fs::rename(copy, file).unwrap();
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// An HTTP server that says whether a request came encrypted.
async fn web(acceptor: Acceptor) -> (SocketAddr, JoinHandle<Drained>) {
    let (listener, address) = listen().await;
    let said = |parts: axum::http::request::Parts| async move {
        if parts.extensions.get::<api::http::asker::OverTls>().is_some() { "encrypted" } else { "clear" }
    };
    let router = Router::new().route("/", get(said));
    let served = serve(listener, Some(Arc::new(acceptor)), router, ServeLimits::default(), std::future::pending());
    (address, tokio::spawn(served))
}

async fn ask(url: &str, trust: &Trust) -> Result<String, ClientError> {
    let client = HttpClient::new(trust, PATIENCE, 1 << 20).unwrap();
    let answer = client.ask(Method::GET, url, &[], &Credentials::None).await?;
    Ok(String::from_utf8(answer.body().to_vec()).unwrap())
}

/// What the acceptor says of the one connection that `client` makes to [`ADDRESS`].
async fn one(acceptor: &Acceptor, client: impl Future<Output = ()>) -> Result<MaybeTls<TcpStream>, Reason> {
    let (listener, address) = listen().await;
    ADDRESS
        .scope(address, async {
            let accepted = async {
                let (stream, _) = listener.accept().await.unwrap();
                let mut secured = acceptor.secure(stream).await?;
                // What a client that is let in waits for.
                secured.write_all(b"e").await.map_err(|_| Reason::Broken)?;
                secured.flush().await.map_err(|_| Reason::Broken)?;
                Ok(secured)
            };
            tokio::join!(accepted, client).0
        })
        .await
}

tokio::task_local! {
    static ADDRESS: SocketAddr;
}

async fn hands(config: ClientConfig) {
    let stream = TcpStream::connect(ADDRESS.get()).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    if let Ok(mut stream) = TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        // In 1.3 the client is done before the server has looked at its certificate.
        let _ = stream.read(&mut [0; 16]).await;
    }
}

async fn says(bytes: &[u8]) {
    let mut stream = TcpStream::connect(ADDRESS.get()).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let _ = stream.read(&mut [0; 64]).await;
}

/// The first message of a client that knows nothing newer than TLS 1.1.
fn hello_of_tls11() -> Vec<u8> {
    let mut hello = vec![3, 2];
    hello.extend([7; 32]);
    hello.extend([0, 0, 2, 0xc0, 0x13, 1, 0]);
    let mut message = vec![1, 0, 0, u8::try_from(hello.len()).unwrap()];
    message.extend(hello);
    let mut record = vec![0x16, 3, 1, 0, u8::try_from(message.len()).unwrap()];
    record.extend(message);
    record
}

#[test]
fn a_certificate_names_its_holder_once() {
    let site = Site::of("one");
    site.node("n1", None, life());
    site.node("n2", Some(7), life());
    site.client("agent", life());
    let leaf = |name: &str| certificates(&site.pair(name).0).unwrap().remove(0);
    assert_eq!(CertificateId::of(&leaf("n1")).unwrap().holder, Holder::Node("n1".to_owned()));
    assert_eq!(CertificateId::of_node(&leaf("n1"), "one"), Ok(None));
    assert_eq!(CertificateId::of_node(&leaf("n2"), "one"), Ok(Some(StoreId(7))));
    assert!(matches!(CertificateId::of_node(&leaf("n2"), "two"), Err(IdentityError::Cluster { .. })));
    assert!(matches!(CertificateId::of_node(&leaf("agent"), "one"), Err(IdentityError::Client { .. })));
    assert!(matches!(CertificateId::of(&leaf("ca")), Err(IdentityError::Unknown { .. })));
    assert_eq!(CertificateId::of(b"nothing"), Err(IdentityError::Malformed));
    for uri in ["spiffe://one/node/n1", "spiffe://one/store/7", "spiffe://a.b-c/client/x"] {
        assert_eq!(CertificateId::parse(uri).unwrap().to_string(), uri);
    }
    for bad in [
        "http://one/node/n1",
        "spiffe://one/node",
        "spiffe:///node/n1",
        "spiffe://one/store/x",
        "spiffe://one/node/n1/x",
        "spiffe://one/pod/n",
    ] {
        assert!(CertificateId::parse(bad).is_err(), "{bad}");
    }
}

#[tokio::test]
async fn nodes_refuse_who_is_not_one_of_their_cluster() {
    let site = Site::of("one");
    let (stranger, other_name) = (Site::of("one"), Site::of("two"));
    for name in ["n1", "n2"] {
        site.node(name, None, life());
        stranger.node(name, None, life());
        other_name.node(name, None, life());
    }
    site.node("over", None, over());
    site.client("agent", life());
    let acceptor = Acceptor::for_rpc(site.rpc("n1", TlsMode::Required), TlsMode::Required);
    // Whoever it is trusts the node that it dials.
    let with = |of: &Site, name: &str| {
        let (cert, key) = of.pair(name);
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&rustls::version::TLS13]).unwrap();
        let builder = builder.with_root_certificates(authorities(&site.file("ca.crt")).unwrap());
        builder.with_client_auth_cert(certificates(&cert).unwrap(), private_key(&key).unwrap()).unwrap()
    };
    let tls13 = [&rustls::version::TLS13];
    assert!(one(&acceptor, hands(site.raw(Some("n2"), &tls13))).await.unwrap().is_tls());
    let table = [
        ("no certificate", site.raw(None, &tls13), Reason::NoCertificate),
        ("another authority of the same name", with(&stranger, "n2"), Reason::UnknownAuthority),
        ("another cluster", with(&other_name, "n2"), Reason::UnknownAuthority),
        ("a certificate that is over", with(&site, "over"), Reason::Expired),
        ("a client", with(&site, "agent"), Reason::Identity),
        ("TLS 1.2", site.raw(Some("n2"), &[&rustls::version::TLS12]), Reason::Version),
    ];
    for (name, config, expected) in table {
        assert_eq!(one(&acceptor, hands(config)).await.unwrap_err(), expected, "{name}");
    }
    assert_eq!(one(&acceptor, says(&hello_of_tls11())).await.unwrap_err(), Reason::Version);
    assert_eq!(one(&acceptor, says(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")).await.unwrap_err(), Reason::Plaintext);
    assert_eq!(one(&acceptor, says(b"\x16\x03\x01\x00\x05hello")).await.unwrap_err(), Reason::Broken);
    // An authority that both clusters trust does not make one of them.
    let both = [std::fs::read(site.file("ca.crt")).unwrap(), std::fs::read(other_name.file("ca.crt")).unwrap()].concat();
    std::fs::write(site.file("both.crt"), both).unwrap();
    let (cert, key) = site.pair("n1");
    let files = RpcTls { mode: TlsMode::Required, cert_file: Some(cert), key_file: Some(key), ca_file: Some(site.file("both.crt")) };
    let files = Arc::new(Watched::open("rpc", Source::Rpc { files, cluster: "one".to_owned() }).unwrap());
    let acceptor = Acceptor::for_rpc(files, TlsMode::Required);
    assert_eq!(one(&acceptor, hands(with(&other_name, "n2"))).await.unwrap_err(), Reason::Identity);
}

/// Serves one connection after another as a node; answers each with one byte.
async fn node(acceptor: Acceptor) -> SocketAddr {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        let mut incoming = accept::incoming(Arc::new(listener), Some(Arc::new(acceptor)));
        while let Some(Ok(mut stream)) = futures::StreamExt::next(&mut incoming).await {
            tokio::spawn(async move {
                let kind = if stream.is_tls() { b'e' } else { b'c' };
                let _ = stream.write_all(&[kind]).await;
                let _ = stream.flush().await;
                let _ = stream.read(&mut [0; 16]).await;
            });
        }
    });
    address
}

/// What a node answers to another one: `e` if they speak encrypted.
async fn dial(connector: &NodeConnector, address: SocketAddr, store: Option<u64>) -> std::io::Result<u8> {
    let target = Target { host: "127.0.0.1".to_owned(), port: address.port(), store: store.map(StoreId) };
    let mut stream = connector.connect(&target).await?;
    let mut answer = [0];
    stream.read_exact(&mut answer).await?;
    Ok(answer[0])
}

#[tokio::test]
async fn a_node_speaks_to_no_one_but_the_node_that_it_means() {
    let (site, stranger) = (Site::of("one"), Site::of("one"));
    for site in [&site, &stranger] {
        site.node("n1", None, life());
        site.node("s7", Some(7), life());
    }
    let connector = NodeConnector::new(site.rpc("n1", TlsMode::Required), TlsMode::Required);
    let acceptor = |site: &Site, name: &str| Acceptor::for_rpc(site.rpc(name, TlsMode::Required), TlsMode::Required);
    let any = node(acceptor(&site, "n1")).await;
    assert_eq!(dial(&connector, any, None).await.unwrap(), b'e');
    assert_eq!(dial(&connector, any, Some(3)).await.unwrap(), b'e');
    let seventh = node(acceptor(&site, "s7")).await;
    assert_eq!(dial(&connector, seventh, Some(7)).await.unwrap(), b'e');
    assert_eq!(dial(&connector, seventh, None).await.unwrap(), b'e');
    assert_eq!(Reason::of(&dial(&connector, seventh, Some(3)).await.unwrap_err()), Reason::Identity);
    let strange = node(acceptor(&stranger, "n1")).await;
    assert_eq!(Reason::of(&dial(&connector, strange, None).await.unwrap_err()), Reason::UnknownAuthority);
    // Optional is about who cannot, not about who is someone else.
    let optional = NodeConnector::new(site.rpc("n1", TlsMode::Optional), TlsMode::Optional);
    assert_eq!(Reason::of(&dial(&optional, strange, None).await.unwrap_err()), Reason::UnknownAuthority);
    assert!(dial(&optional, seventh, Some(3)).await.is_err());
    // What a certificate proves comes along with the connection.
    let server = acceptor(&site, "n1");
    let proven = one(&server, hands(site.raw(Some("s7"), &[&rustls::version::TLS13]))).await.unwrap().proven();
    assert_eq!(proven.store, Some(StoreId(7)));
}

#[tokio::test]
async fn every_step_from_clear_to_encrypted_reaches_the_one_before_and_after() {
    let site = Site::of("one");
    site.node("n1", None, life());
    let acceptor = |mode| Acceptor::for_rpc(site.rpc("n1", mode), mode);
    let connector = |mode| NodeConnector::new(site.rpc("n1", mode), mode);
    // A node that is off: HTTP/2 in the clear, as tonic speaks it.
    let (listener, off) = listen().await;
    tokio::spawn(async move {
        let metered = |stream| raft::transport::Traffic::default().accepted(stream, raft::transport::Proven::default());
        let incoming = futures::TryStreamExt::map_ok(accept::incoming(Arc::new(listener), None), metered);
        let service = tower::service_fn(|_: axum::http::Request<tonic::body::Body>| async {
            Ok::<_, std::convert::Infallible>(axum::http::Response::new(tonic::body::Body::empty()))
        });
        tonic::transport::Server::builder().serve_with_incoming(service, incoming).await
    });
    let (optional, required) = (node(acceptor(TlsMode::Optional)).await, node(acceptor(TlsMode::Required)).await);
    let clear = |address: SocketAddr| async move {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut answer = [0];
        stream.read_exact(&mut answer).await.map(|_| answer[0])
    };
    assert_eq!(clear(optional).await.unwrap(), b'c');
    assert!(clear(required).await.is_err());
    for from in [TlsMode::Optional, TlsMode::Required] {
        assert_eq!(dial(&connector(from), optional, None).await.unwrap(), b'e');
        assert_eq!(dial(&connector(from), required, None).await.unwrap(), b'e');
    }
    // The first frame of HTTP/2 that comes back begins with its length.
    let target = Target { host: "127.0.0.1".to_owned(), port: off.port(), store: None };
    let mut stream = connector(TlsMode::Optional).connect(&target).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut answer = [0; 9];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer[3], 4, "settings");
    assert!(connector(TlsMode::Required).connect(&target).await.is_err());
}

#[tokio::test]
async fn https_is_served_beside_http_or_alone() {
    let site = Site::of("one");
    site.node("n1", None, life());
    let trust = site.trust(None);
    for mode in [TlsMode::Optional, TlsMode::Required] {
        let files = Arc::new(Watched::open("web", site.web("n1", mode, ClientAuth::Off)).unwrap());
        let (address, _server) = web(Acceptor::for_web(files, mode)).await;
        assert_eq!(ask(&format!("https://{address}/"), &trust).await.unwrap(), "encrypted");
        assert!(ask(&format!("https://{address}/"), &Site::of("one").trust(None)).await.is_err());
        let clear = ask(&format!("http://{address}/"), &trust).await.unwrap();
        assert_eq!(clear, if mode == TlsMode::Optional { "clear" } else { "this port requires HTTPS\n" });
        // Both protocols, both versions. A client that offers both, as curl does, gets the one in which a query need not be escaped.
        for (versions, protocol) in [([&rustls::version::TLS12], "h2"), ([&rustls::version::TLS13], "http/1.1")] {
            let mut config = site.raw(None, &versions);
            config.alpn_protocols = vec![b"h2".to_vec(), protocol.as_bytes().to_vec()];
            let stream = TcpStream::connect(address).await.unwrap();
            let name = ServerName::try_from("localhost").unwrap();
            let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap();
            assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol.as_bytes()));
        }
    }
}

#[tokio::test]
async fn clients_show_certificates_as_they_are_told_to() {
    let (site, stranger) = (Site::of("one"), Site::of("one"));
    site.node("n1", None, life());
    site.client("agent", life());
    site.client("over", over());
    stranger.client("agent", life());
    let foreign = Trust { certificate: Some(stranger.pair("agent")), ..site.trust(None) };
    // Whether each of them is let in: without a certificate, with a good one, one that is over, one of another authority.
    for (auth, expected) in [
        (ClientAuth::Off, [true, true, true, true]),
        (ClientAuth::Optional, [true, true, false, false]),
        (ClientAuth::Required, [false, true, false, false]),
    ] {
        let files = Arc::new(Watched::open("web", site.web("n1", TlsMode::Required, auth)).unwrap());
        let (address, _server) = web(Acceptor::for_web(files, TlsMode::Required)).await;
        let url = format!("https://{address}/");
        let who = [site.trust(None), site.trust(Some("agent")), site.trust(Some("over")), foreign.clone()];
        for (trust, expected) in who.iter().zip(expected) {
            assert_eq!(ask(&url, trust).await.is_ok(), expected, "{auth:?} {trust:?}");
        }
    }
}

#[tokio::test]
async fn changed_files_are_taken_up_whole_and_open_connections_go_on() {
    let (old, new) = (Site::of("one"), Site::of("one"));
    old.node("n1", None, life());
    new.node("n1", None, life());
    let files = Arc::new(Watched::open("web", old.web("n1", TlsMode::Required, ClientAuth::Off)).unwrap());
    let (address, _server) = web(Acceptor::for_web(Arc::clone(&files), TlsMode::Required)).await;
    let url = format!("https://{address}/");
    let open = HttpClient::new(&old.trust(None), PATIENCE, 1 << 20).unwrap();
    let again = || async { open.ask(Method::GET, &url, &[], &Credentials::None).await.map(|answer| answer.status().as_u16()) };
    assert_eq!(again().await.unwrap(), 200);
    // Only one of both files is there yet: what is in use stays.
    replace(&new.pair("n1").0, &old.pair("n1").0);
    files.look();
    assert!(ask(&url, &old.trust(None)).await.is_ok() && ask(&url, &new.trust(None)).await.is_err());
    replace(&new.pair("n1").1, &old.pair("n1").1);
    files.look();
    assert!(ask(&url, &old.trust(None)).await.is_err() && ask(&url, &new.trust(None)).await.is_ok());
    assert_eq!(again().await.unwrap(), 200, "the connection from before");
    // Nonsense, or nothing, changes nothing.
    std::fs::write(old.pair("n1").0, "nonsense").unwrap();
    files.look();
    std::fs::remove_file(old.pair("n1").1).unwrap();
    files.look();
    assert!(ask(&url, &new.trust(None)).await.is_ok());
}

#[tokio::test]
async fn an_authority_that_is_taken_away_takes_its_nodes_along() {
    let (old, new) = (Site::of("one"), Site::of("one"));
    for site in [&old, &new] {
        site.node("n1", None, life());
        site.node("n2", None, life());
    }
    let files = old.rpc("n1", TlsMode::Required);
    let acceptor = Acceptor::for_rpc(Arc::clone(&files), TlsMode::Required);
    let tls13 = [&rustls::version::TLS13];
    let both = [std::fs::read(old.file("ca.crt")).unwrap(), std::fs::read(new.file("ca.crt")).unwrap()].concat();
    // Trusts everybody, and is the node's second for all of the old authority's life.
    let second = || {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in certificates(&new.file("ca.crt")).unwrap().into_iter().chain(certificates(&new.file("old.crt")).unwrap()) {
            roots.add(certificate).unwrap();
        }
        let (cert, key) = old.pair("n2");
        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&tls13).unwrap();
        builder.with_root_certificates(roots).with_client_auth_cert(certificates(&cert).unwrap(), private_key(&key).unwrap()).unwrap()
    };
    std::fs::copy(old.file("ca.crt"), new.file("old.crt")).unwrap();
    assert!(one(&acceptor, hands(second())).await.is_ok());
    std::fs::write(old.file("ca.crt"), both).unwrap();
    files.look();
    assert!(one(&acceptor, hands(second())).await.is_ok(), "both authorities");
    for part in ["crt", "key"] {
        replace(&new.file(&format!("n1.{part}")), &old.file(&format!("n1.{part}")));
    }
    files.look();
    assert!(one(&acceptor, hands(second())).await.is_ok(), "a node of the new one still takes nodes of the old one");
    std::fs::copy(new.file("ca.crt"), old.file("ca.crt")).unwrap();
    files.look();
    assert_eq!(one(&acceptor, hands(second())).await.unwrap_err(), Reason::UnknownAuthority);
    assert!(one(&acceptor, hands(new.raw(Some("n2"), &tls13))).await.is_ok());
}

#[tokio::test]
async fn a_node_takes_up_no_certificate_that_others_would_refuse() {
    let (site, stranger) = (Site::of("one"), Site::of("one"));
    site.node("s7", Some(7), life());
    stranger.node("s7", Some(7), life());
    let files = site.rpc("s7", TlsMode::Required);
    assert!(files.set_store(StoreId(8)).is_err());
    files.set_store(StoreId(7)).unwrap();
    let first = files.current();
    let refused = |why: &str| {
        files.look();
        assert!(Arc::ptr_eq(&first, &files.current()), "{why}");
    };
    site.node("s7", Some(8), life());
    refused("another store's");
    site.node("s7", None, over());
    refused("over");
    let (cert, key) = stranger.pair("s7");
    std::fs::copy(cert, site.file("s7.crt")).unwrap();
    std::fs::copy(key, site.file("s7.key")).unwrap();
    refused("another authority's");
    site.client("s7", life());
    refused("a client's");
    site.node("s7", None, life());
    files.look();
    assert!(!Arc::ptr_eq(&first, &files.current()));
}

#[tokio::test]
async fn slow_handshakes_hold_nobody_up_and_end() {
    let site = Site::of("one");
    site.node("n1", None, life());
    let files = Arc::new(Watched::open("web", site.web("n1", TlsMode::Required, ClientAuth::Off)).unwrap());
    let (address, _server) = web(Acceptor::for_web(files, TlsMode::Required).within(Duration::from_secs(2))).await;
    let rpc = node(Acceptor::for_rpc(site.rpc("n1", TlsMode::Required), TlsMode::Required).within(Duration::from_secs(2))).await;
    let mut slow = Vec::new();
    for bytes in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01\x00"] {
        for address in [address, rpc] {
            for _ in 0..20 {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.write_all(bytes).await.unwrap();
                slow.push(stream);
            }
        }
    }
    assert_eq!(ask(&format!("https://{address}/"), &site.trust(None)).await.unwrap(), "encrypted");
    let connector = NodeConnector::new(site.rpc("n1", TlsMode::Required), TlsMode::Required);
    assert_eq!(dial(&connector, rpc, None).await.unwrap(), b'e');
    for mut stream in slow {
        let mut rest = Vec::new();
        let ended = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await;
        assert!(ended.is_ok() && rest.len() < 64, "{ended:?}");
    }
}
