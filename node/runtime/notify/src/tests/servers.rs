//! Scripted HTTP and SMTP servers.

use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
type Connection = BufReader<Box<dyn Stream>>;
type Log = Arc<Mutex<Vec<String>>>;

/// One certificate for the name `receiver.test`. The server presents it and requires it from the client.
pub(super) struct Certificate {
    pub(super) acceptor: TlsAcceptor,
    /// The members `cert` and `key` of a `tls_config`.
    pub(super) identity: String,
    /// The member `ca`.
    pub(super) ca: String,
}

impl Certificate {
    pub(super) fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["receiver.test".to_owned()]).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), base::tls::provider()).build().unwrap();
        let builder = ServerConfig::builder_with_provider(base::tls::provider()).with_safe_default_protocol_versions().unwrap();
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let config = builder.with_client_cert_verifier(clients).with_single_cert(vec![made.cert.der().clone()], key.into()).unwrap();
        let identity = format!("cert: {:?}, key: {:?}", made.cert.pem(), made.signing_key.serialize_pem());
        Self { acceptor: Arc::new(config).into(), identity, ca: format!("ca: {:?}", made.cert.pem()) }
    }
}

/// A listener that lives as long as the test's runtime.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    log: Log,
}

impl Server {
    async fn start<F>(ip: &str, tls: Option<TlsAcceptor>, serve: impl Fn(Connection, Log) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Option<()>> + Send + 'static,
    {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let server = Self { address: listener.local_addr().unwrap(), connections: Arc::default(), log: Arc::default() };
        let (connections, log) = (Arc::clone(&server.connections), Arc::clone(&server.log));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::SeqCst);
                let stream: Box<dyn Stream> = match &tls {
                    Some(tls) => match tls.accept(stream).await {
                        Ok(stream) => Box::new(stream),
                        Err(_) => continue,
                    },
                    None => Box::new(stream),
                };
                tokio::spawn(serve(BufReader::new(stream), Arc::clone(&log)));
            }
        });
        server
    }

    /// Logs each request, and answers with what `respond` returns for it. An empty answer means that the server hangs.
    pub(super) async fn http(ip: &str, tls: Option<TlsAcceptor>, respond: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        let respond = Arc::new(respond);
        Self::start(ip, tls, move |mut connection, log| {
            let respond = Arc::clone(&respond);
            async move {
                loop {
                    let head = read_until(&mut connection, "\r\n\r\n").await?;
                    let mut body = vec![0; header(&head, "content-length").map_or(0, |length| length.parse().unwrap())];
                    connection.read_exact(&mut body).await.ok()?;
                    let request = head + std::str::from_utf8(&body).unwrap();
                    log.lock().push(request.clone());
                    write(&mut connection, &respond(&request)).await?;
                }
            }
        })
        .await
    }

    /// Logs each command and each mail. Offers `mechanisms`, and accepts all credentials unless the user is `wrong`.
    pub(super) async fn smtp(implicit: Option<TlsAcceptor>, starttls: Option<TlsAcceptor>, mechanisms: &'static str) -> Self {
        Self::start("127.0.0.1", implicit, move |connection, log| serve_smtp(connection, log, starttls.clone(), mechanisms)).await
    }

    /// A proxy that logs the head of each request, and answers with `status`. After 200 it tunnels to `upstream`, whatever the target.
    pub(super) async fn proxy(status: u16, upstream: SocketAddr) -> Self {
        Self::start("127.0.0.1", None, move |mut connection, log| async move {
            let head = read_until(&mut connection, "\r\n\r\n").await?;
            log.lock().push(head);
            write(&mut connection, &format!("HTTP/1.1 {status} hunter2\r\nVia: test\r\n\r\n")).await.filter(|()| status == 200)?;
            tokio::io::copy_bidirectional(&mut connection, &mut tokio::net::TcpStream::connect(upstream).await.ok()?).await.ok().map(drop)
        })
        .await
    }

    /// Reads once from each connection, answers with `reply`, and closes it.
    pub(super) async fn raw(reply: &'static [u8]) -> Self {
        Self::start("127.0.0.1", None, move |mut connection, _| async move {
            connection.fill_buf().await.ok()?;
            connection.write_all(reply).await.ok()
        })
        .await
    }

    pub(super) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }
}

async fn serve_smtp(mut connection: Connection, log: Log, mut starttls: Option<TlsAcceptor>, mechanisms: &str) -> Option<()> {
    write(&mut connection, "220 ready\r\n").await?;
    let mut pending: Vec<&str> = Vec::new();
    loop {
        let end = if pending.last() == Some(&"250 queued") { "\r\n.\r\n" } else { "\r\n" };
        let line = read_until(&mut connection, end).await?;
        log.lock().push(line.trim_end().to_owned());
        let extensions = format!("250-test\r\n{}250 AUTH {mechanisms}", if starttls.is_some() { "250-STARTTLS\r\n" } else { "" });
        let (reply, later): (&str, &[&str]) = match line.trim_end() {
            _ if !pending.is_empty() => (pending.pop()?, &[]),
            "STARTTLS" => ("220 go on", &[]),
            "DATA" => ("354 go on", &["250 queued"]),
            "AUTH LOGIN" => ("334 VXNlcm5hbWU6", &["235 welcome", "334 UGFzc3dvcmQ6"]),
            // The challenge in the example of RFC 2195.
            "AUTH CRAM-MD5" => ("334 PDE4OTYuNjk3MTcwOTUyQHBvc3RvZmZpY2UucmVzdG9uLm1jaS5uZXQ+", &["235 welcome"]),
            line if line.starts_with("AUTH PLAIN AHdyb25n") => ("535 5.7.139 hunter2 is not the password", &[]),
            line if line.starts_with("AUTH PLAIN") => ("235 welcome", &[]),
            line if line.starts_with("RCPT TO:<gone@") => ("550 5.1.1 no such user", &[]),
            line if line.starts_with("RCPT TO:<later@") => ("450 4.2.0 greylisted", &[]),
            line if line.starts_with("EHLO") => (&extensions, &[]),
            _ => ("250 ok", &[]),
        };
        pending.extend(later);
        write(&mut connection, &format!("{reply}\r\n")).await?;
        if line == "STARTTLS\r\n" {
            connection = BufReader::new(Box::new(starttls.take()?.accept(connection.into_inner()).await.ok()?));
        }
    }
}

async fn read_until(connection: &mut Connection, end: &str) -> Option<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        connection.read_line(&mut text).await.ok().filter(|bytes| *bytes > 0)?;
    }
    Some(text)
}

async fn write(connection: &mut Connection, text: &str) -> Option<()> {
    connection.write_all(text.as_bytes()).await.ok()?;
    connection.flush().await.ok()
}

pub(super) fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    request.lines().take_while(|line| !line.is_empty()).find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// `headers` is empty or ends with a line break.
pub(super) fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}
