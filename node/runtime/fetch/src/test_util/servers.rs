//! Scripted HTTP servers.

use parking_lot::Mutex;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;

pub const TEXT: &str = "content-type: text/plain\r\n";

/// What a server does after a request.
pub enum Reply {
    /// Sends this and waits for the next request.
    Send(Vec<u8>),
    /// Sends this and closes the connection.
    Close(Vec<u8>),
    /// Sends the first once, and the second until the client closes the connection.
    Endless(Vec<u8>, Vec<u8>),
    /// Acts as a proxy that has opened a tunnel.
    Tunnel(SocketAddr),
}

/// `headers` is empty or ends with a line break.
pub fn reply(status: u16, headers: &str, body: impl AsRef<[u8]>) -> Reply {
    let head = format!("HTTP/1.1 {status} hunter2\r\n{headers}content-length: {}\r\n\r\n", body.as_ref().len());
    Reply::Send([head.as_bytes(), body.as_ref()].concat())
}

pub fn ok(_: &str) -> Reply {
    reply(200, TEXT, "m 1\n")
}

pub fn redirect(url: &str) -> Reply {
    reply(302, &format!("location: {url}\r\n"), "")
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn path(request: &str) -> &str {
    request.split(' ').nth(1).unwrap()
}

pub fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    request.lines().take_while(|line| !line.is_empty()).find_map(|line| {
        let (sent, value) = line.split_once(": ")?;
        sent.eq_ignore_ascii_case(name).then_some(value)
    })
}

/// Returns the acceptor and the PEM of a new certificate for 127.0.0.1 and `target.test`.
#[cfg(test)]
pub fn certificate() -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned(), "target.test".to_owned()]).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(base::tls::provider()).with_safe_default_protocol_versions().unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = builder.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key.into()).unwrap();
    (Arc::new(config).into(), made.cert.pem())
}

struct State {
    respond: Box<dyn Fn(&str) -> Reply + Send + Sync>,
    accepted: AtomicUsize,
    closed: AtomicUsize,
    log: Mutex<Vec<String>>,
}

/// A listener that lives as long as the test's runtime.
pub struct Server {
    pub address: SocketAddr,
    scheme: &'static str,
    state: Arc<State>,
}

impl Server {
    pub fn http(respond: impl Fn(&str) -> Reply + Send + Sync + 'static) -> Self {
        Self::start("127.0.0.1", None, respond)
    }

    pub fn start(ip: &str, tls: Option<TlsAcceptor>, respond: impl Fn(&str) -> Reply + Send + Sync + 'static) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(ip.parse().unwrap(), 0)).unwrap();
        let listener = socket.listen(1024).unwrap();
        let state = Arc::new(State { respond: Box::new(respond), accepted: 0.into(), closed: 0.into(), log: Mutex::default() });
        let scheme = if tls.is_some() { "https" } else { "http" };
        let server = Self { address: listener.local_addr().unwrap(), scheme, state: Arc::clone(&state) };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                state.accepted.fetch_add(1, Ordering::SeqCst);
                let (tls, state) = (tls.clone(), Arc::clone(&state));
                tokio::spawn(async move {
                    let _ = match tls {
                        Some(tls) => async { serve(tls.accept(stream).await.ok()?, &state).await }.await,
                        None => serve(stream, &state).await,
                    };
                    state.closed.fetch_add(1, Ordering::SeqCst);
                });
            }
        });
        server
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.address)
    }

    pub fn accepted(&self) -> usize {
        self.state.accepted.load(Ordering::SeqCst)
    }

    pub fn open(&self) -> usize {
        self.accepted() - self.state.closed.load(Ordering::SeqCst)
    }

    pub fn log(&self) -> Vec<String> {
        self.state.log.lock().clone()
    }

    /// The `Authorization` header of the latest request.
    pub fn authorization(&self) -> Option<String> {
        header(self.log().last().unwrap(), "authorization").map(str::to_owned)
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: &State) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            stream.read_line(&mut request).await.ok().filter(|bytes| *bytes > 0)?;
        }
        let mut body = vec![0; header(&request, "content-length").map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.ok()?;
        request.push_str(std::str::from_utf8(&body).unwrap());
        state.log.lock().push(request.clone());
        match (state.respond)(&request) {
            Reply::Send(bytes) => stream.write_all(&bytes).await.ok()?,
            Reply::Close(bytes) => return stream.write_all(&bytes).await.ok(),
            Reply::Endless(first, repeated) => {
                stream.write_all(&first).await.ok()?;
                loop {
                    stream.write_all(&repeated).await.ok()?;
                }
            }
            Reply::Tunnel(upstream) => {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok()?;
                return tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(upstream).await.ok()?).await.ok().map(drop);
            }
        }
        stream.flush().await.ok()?;
    }
}
