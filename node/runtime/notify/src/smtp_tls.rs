//! SMTP over the TLS client of `egress`. lettre's own client takes neither a certificate verifier nor an open connection.

use crate::SendError;
use egress::{ConnectError, Handshake};
use http_config::TlsConfig;
use lettre::transport::smtp::client::AsyncTokioStream;
use rustls::pki_types::ServerName;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Prepares the handshake with `host`. Blocks.
pub(crate) fn handshake(config: &TlsConfig, host: &str) -> Result<Handshake, SendError> {
    let name = if config.server_name.is_empty() { host.trim_matches(['[', ']']) } else { &config.server_name };
    let name = ServerName::try_from(name.to_owned()).map_err(|_| SendError::Invalid { setting: "smarthost or tls_config.server_name" })?;
    Ok(Handshake::new(config, name)?)
}

/// An encrypted connection as a transport for lettre.
#[derive(Debug)]
pub(crate) struct Encrypted {
    /// What lettre reads before the server's first byte.
    prefix: &'static [u8],
    stream: TlsStream<TcpStream>,
}

impl Encrypted {
    /// Starts TLS on a new connection.
    pub(crate) async fn implicit(stream: TcpStream, tls: Handshake) -> Result<Self, SendError> {
        Ok(Self { prefix: b"", stream: tls.run(stream).await? })
    }

    /// Starts TLS after the reply to `STARTTLS`. lettre expects a greeting on every transport, which the server does not repeat.
    pub(crate) async fn upgraded(stream: std::net::TcpStream, tls: Handshake) -> Result<Self, SendError> {
        let stream = TcpStream::from_std(stream).map_err(|error| ConnectError::Connect(error.kind()))?;
        Ok(Self { prefix: b"220 ready\r\n", stream: tls.run(stream).await? })
    }
}

/// Returns two handles of a connection, because lettre does not give its transport back. What it has buffered is dropped with the first,
/// so no plain text can pass as encrypted.
pub(crate) fn duplicate(stream: TcpStream) -> Result<(TcpStream, std::net::TcpStream), SendError> {
    let both = stream.into_std().and_then(|stream| Ok((TcpStream::from_std(stream.try_clone()?)?, stream)));
    both.map_err(|error| ConnectError::Connect(error.kind()).into())
}

impl AsyncTokioStream for Encrypted {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.stream.get_ref().0.peer_addr()
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            Pin::new(&mut self.prefix).poll_read(context, buffer)
        }
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
