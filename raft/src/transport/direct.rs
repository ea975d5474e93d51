//! Connections that carry Protocol Buffers messages without gRPC. HTTP/2 costs more CPU than a heartbeat, a ping or a small append.
//!
//! ```text
//! client:  PREFACE | purpose u8
//! server:  ACCEPTED
//! both:    (length u32be | message)*
//! ```
//!
//! They share the port with gRPC, whose first byte differs.

use super::{Dialer, Wire};
use bytes::Bytes;
use model::StoreId;
use model::limits::RPC_MESSAGE_BYTES_MAX;
use prost::Message;
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};

/// Long enough and terminated, so that an HTTP server of any version rejects it at once.
const PREFACE: &[u8] = b"FLOTILLA NODE PROTOCOL 1\r\n\r\n";
const ACCEPTED: u8 = b'F';
/// The limit of a greeting or a ping, which arrive before their sender is checked.
pub(super) const SMALL_BYTES_MAX: usize = 4096;
/// How long a server waits for a preface, a greeting or the next ping.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
const READ_BUFFER_BYTES: usize = 16 << 10;

/// What a direct connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The frames of [`Lane::Control`](super::Lane::Control).
    Control = 1,
    /// The frames of [`Lane::Log`](super::Lane::Log).
    Log = 2,
    /// Pings and their replies.
    Ping = 3,
}

/// An open direct connection. Dropping the future of a method leaves it unusable.
pub struct Direct {
    pub(super) purpose: Purpose,
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

impl fmt::Debug for Direct {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Direct").field("purpose", &self.purpose).finish_non_exhaustive()
    }
}

impl Direct {
    /// The first byte that a client sends.
    pub const FIRST_BYTE: u8 = PREFACE[0];

    /// Connects to `host:port`. The caller sets the timeout.
    ///
    /// # Errors
    /// The server cannot be reached, or does not accept the connection.
    pub async fn open(dialer: &Dialer, address: &str, store: Option<StoreId>, purpose: Purpose) -> io::Result<Self> {
        let uri = format!("http://{address}").parse().map_err(io::Error::other)?;
        Self::start(dialer.connect(&uri, store).await?, purpose).await
    }

    pub(super) async fn start(mut wire: Box<dyn Wire>, purpose: Purpose) -> io::Result<Self> {
        wire.write_all(&[PREFACE, &[purpose as u8]].concat()).await?;
        wire.flush().await?;
        match wire.read_u8().await? {
            ACCEPTED => Ok(Self::new(wire, purpose)),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the port answers with another protocol; a proxy must pass it on as plain TCP",
            )),
        }
    }

    /// Accepts a connection whose first byte, still unread, is [`Direct::FIRST_BYTE`].
    ///
    /// # Errors
    /// The preface or the purpose is unknown or does not arrive.
    pub async fn accept(mut wire: Box<dyn Wire>) -> io::Result<Self> {
        let mut opening = [0; PREFACE.len() + 1];
        tokio::time::timeout(SERVER_TIMEOUT, wire.read_exact(&mut opening)).await??;
        let is_named = |purpose: &Purpose| opening.strip_prefix(PREFACE) == Some(&[*purpose as u8]);
        let purpose = [Purpose::Control, Purpose::Log, Purpose::Ping].into_iter().find(is_named).ok_or(io::ErrorKind::InvalidData)?;
        wire.write_u8(ACCEPTED).await?;
        wire.flush().await?;
        Ok(Self::new(wire, purpose))
    }

    fn new(wire: Box<dyn Wire>, purpose: Purpose) -> Self {
        let (reader, writer) = tokio::io::split(wire);
        Self { purpose, reader: Reader(BufReader::with_capacity(READ_BUFFER_BYTES, reader)), writer: Writer(writer) }
    }

    /// Returns what the connection carries.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Sends a small request and waits for its reply.
    ///
    /// # Errors
    /// The connection broke, or was silent for `timeout`.
    pub async fn call<R: Message + Default>(&mut self, request: &impl Message, timeout: Duration) -> io::Result<R> {
        self.writer.send(request).await?;
        self.reader.receive(RPC_MESSAGE_BYTES_MAX, timeout).await
    }

    /// Answers small requests in turn, until the connection ends or `answer` returns `None`.
    pub async fn serve<Q: Message + Default, R: Message>(mut self, answer: impl Fn(&Q) -> Option<R>) {
        while let Ok(request) = self.reader.receive(SMALL_BYTES_MAX, SERVER_TIMEOUT).await {
            let Some(reply) = answer(&request) else { return };
            if self.writer.send(&reply).await.is_err() {
                return;
            }
        }
    }
}

pub(super) struct Reader(BufReader<ReadHalf<Box<dyn Wire>>>);

impl Reader {
    /// Reads one message. `silence` limits each pause and not the whole message, so a slow link can carry a large one.
    pub(super) async fn receive<M: Message + Default>(&mut self, bytes_max: usize, silence: Duration) -> io::Result<M> {
        let mut length = [0; 4];
        self.fill(&mut length, silence).await?;
        // The payloads of entries keep this buffer alive, so it holds nothing else.
        let mut message = vec![0; check_length(u32::from_be_bytes(length) as usize, bytes_max)?];
        self.fill(&mut message, silence).await?;
        Ok(M::decode(Bytes::from(message))?)
    }

    async fn fill(&mut self, buffer: &mut [u8], silence: Duration) -> io::Result<()> {
        let mut filled = 0;
        while filled < buffer.len() {
            match tokio::time::timeout(silence, self.0.read(&mut buffer[filled..])).await?? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                read => filled += read,
            }
        }
        Ok(())
    }
}

pub(super) struct Writer(WriteHalf<Box<dyn Wire>>);

impl Writer {
    pub(super) async fn send(&mut self, message: &impl Message) -> io::Result<()> {
        let length = check_length(message.encoded_len(), RPC_MESSAGE_BYTES_MAX)?;
        let mut bytes = Vec::with_capacity(4 + length);
        bytes.extend_from_slice(&(length as u32).to_be_bytes());
        message.encode(&mut bytes)?;
        self.0.write_all(&bytes).await?;
        self.0.flush().await
    }
}

fn check_length(bytes: usize, bytes_max: usize) -> io::Result<usize> {
    if bytes > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a message of {bytes} bytes exceeds the limit of {bytes_max}")));
    }
    Ok(bytes)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proto::raft::{Block, block::Body};

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the client's and the server's end.
    pub(in crate::transport) async fn pair(purpose: Purpose) -> (Direct, Direct) {
        let (near, far) = tokio::io::duplex(1024);
        let (client, server) = tokio::join!(Direct::start(Box::new(near), purpose), Direct::accept(Box::new(far)));
        (client.unwrap(), server.unwrap())
    }

    fn block(bytes: usize) -> Block {
        Block { body: Some(Body::Data(vec![7; bytes].into())), crc32c: 0 }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_answered_in_turn_until_one_is_too_large() {
        let (mut client, server) = pair(Purpose::Ping).await;
        assert_eq!(server.purpose(), Purpose::Ping);
        tokio::spawn(server.serve(|request: &Block| Some(block(request.crc32c as usize))));
        for crc32c in [0, 5, 100_000] {
            assert_eq!(client.call::<Block>(&Block { body: None, crc32c }, SECOND).await.unwrap(), block(crc32c as usize));
        }
        assert!(client.call::<Block>(&block(SMALL_BYTES_MAX), SECOND).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_message_arrives_and_silence_is_an_error() {
        let (mut client, mut server) = pair(Purpose::Log).await;
        let sending = async {
            for byte in [&[0, 0, 0, 12], &block(10).encode_to_vec()[..]].concat() {
                tokio::time::sleep(SECOND / 2).await;
                client.writer.0.write_u8(byte).await.unwrap();
            }
        };
        assert_eq!(tokio::join!(server.reader.receive::<Block>(100, SECOND), sending).0.unwrap(), block(10));
        assert_eq!(server.reader.receive::<Block>(100, SECOND).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn an_unknown_preface_or_purpose_is_not_accepted() {
        for opening in [[PREFACE, &[9]].concat(), b"FLOTILLA NODE PROTOCOL 2\r\n\r\n\x01".to_vec()] {
            let (mut near, far) = tokio::io::duplex(64);
            near.write_all(&opening).await.unwrap();
            assert_eq!(Direct::accept(Box::new(far)).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert!(near.read_u8().await.is_err());
        }
    }
}
