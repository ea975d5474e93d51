//! Submits a mail to an SMTP server over a connection from the connector.

use crate::smtp_tls::{self, Encrypted};
use crate::{RefusedRecipient, SendError, mime};
use alerting::receivers::{Mail, SmtpServer, without_secrets};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use egress::{ConnectError, Connector, Handshake};
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Data, Ehlo, Mail as MailFrom, Rcpt, Starttls};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use md5::{Digest, Md5};
use std::error::Error as _;
use std::time::Duration;

/// The mail is accepted before `QUIT`, so its reply is not worth a long wait.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn send(connector: &Connector, mail: &Mail) -> Result<(), SendError> {
    submit(connector, mail).await.map_err(|error| match error {
        SendError::Smtp { step, code, text } => SendError::Smtp { step, code, text: without_secrets(&text, &secrets(&mail.server)) },
        SendError::Recipients { mut refused, accepted } => {
            refused.iter_mut().for_each(|recipient| recipient.text = without_secrets(&recipient.text, &secrets(&mail.server)));
            SendError::Recipients { refused, accepted }
        }
        other => other,
    })
}

/// Returns the credentials in each form in which a server can repeat them.
fn secrets(server: &SmtpServer) -> [String; 4] {
    let password = server.password.expose();
    [password.to_owned(), server.secret.expose().to_owned(), BASE64_STANDARD.encode(password), plain_response(server)]
}

fn plain_response(server: &SmtpServer) -> String {
    BASE64_STANDARD.encode(format!("{}\0{}\0{}", server.identity, server.username, server.password.expose()))
}

/// The text of a reply in the error may contain secrets.
async fn submit(connector: &Connector, mail: &Mail) -> Result<(), SendError> {
    let server = &mail.server;
    let owned = mail.clone();
    let prepare = move || {
        let SmtpServer { is_tls_implicit, is_tls_required, tls, host, .. } = &owned.server;
        let tls = (*is_tls_implicit || *is_tls_required).then(|| smtp_tls::handshake(tls, host)).transpose()?;
        mime::encode(&owned).map(|encoded| (encoded, tls))
    };
    let ((envelope, message), tls) = base::task::blocking(prepare).await.map_err(|_| ConnectError::Interrupted)??;
    let hello = ClientId::Domain(server.hello.clone());
    let (mut connection, is_private) = Box::pin(open(connector, server, &hello, tls)).await?;
    if !server.username.is_empty() {
        Box::pin(authenticate(&mut connection, server, hello, is_private)).await?;
    }
    let (accepted, refused) = Box::pin(send_envelope(&mut connection, &envelope, message.is_ascii())).await?;
    if !accepted.is_empty() {
        expect("DATA", 3, connection.command(Data).await)?;
        expect("the mail", 2, connection.message(&message).await)?;
    }
    let _ = tokio::time::timeout(QUIT_TIMEOUT, connection.quit()).await;
    if refused.is_empty() { Ok(()) } else { Err(SendError::Recipients { refused, accepted }) }
}

/// Returns the accepted and the refused recipients. lettre's own `send` gives up at the first refusal, and does not name the recipient.
async fn send_envelope(
    connection: &mut AsyncSmtpConnection,
    envelope: &Envelope,
    is_message_ascii: bool,
) -> Result<(Vec<String>, Vec<RefusedRecipient>), SendError> {
    let are_addresses_ascii = envelope.to().iter().chain(envelope.from()).all(|address| address.to_string().is_ascii());
    let mut options = Vec::new();
    for (is_ascii, extension, option, feature) in [
        (are_addresses_ascii, Extension::SmtpUtfEight, MailParameter::SmtpUtfEight, "SMTPUTF8, which a non-ASCII address needs"),
        (
            is_message_ascii,
            Extension::EightBitMime,
            MailParameter::Body(MailBodyParameter::EightBitMime),
            "8BITMIME, which a non-ASCII header needs",
        ),
    ] {
        if !is_ascii && !connection.server_info().supports_feature(extension) {
            return Err(SendError::SmtpFeature { feature });
        }
        options.extend((!is_ascii).then_some(option));
    }
    expect("MAIL FROM", 2, connection.command(MailFrom::new(envelope.from().cloned(), options)).await)?;
    let (mut accepted, mut refused) = (Vec::new(), Vec::new());
    for address in envelope.to() {
        match expect("RCPT", 2, connection.command(Rcpt::new(address.clone(), Vec::new())).await) {
            Ok(()) => accepted.push(address.to_string()),
            // With 421 the server closes the connection.
            Err(SendError::Smtp { code, text, .. }) if code != 421 => {
                refused.push(RefusedRecipient { address: address.to_string(), code, text })
            }
            Err(error) => return Err(error),
        }
    }
    Ok((accepted, refused))
}

/// Fails unless the code of the reply starts with the digit `class`.
fn expect(step: &'static str, class: u16, reply: Result<Response, lettre::transport::smtp::Error>) -> Result<(), SendError> {
    let code = u16::from(reply.map_err(failed(step))?.code());
    if code / 100 == class { Ok(()) } else { Err(SendError::Smtp { step, code, text: String::new() }) }
}

/// Returns the connection, and whether it is encrypted or stays on this machine.
async fn open(
    connector: &Connector,
    server: &SmtpServer,
    hello: &ClientId,
    tls: Option<Handshake>,
) -> Result<(AsyncSmtpConnection, bool), SendError> {
    let greet = async |stream: Box<dyn AsyncTokioStream>| {
        AsyncSmtpConnection::connect_with_transport(stream, hello).await.map_err(failed("the connection"))
    };
    let stream = connector.connect(&server.host, server.port).await?;
    let Some(tls) = tls else {
        let is_local = stream.peer_addr().is_ok_and(|peer| peer.ip().is_loopback());
        return Ok((greet(Box::new(stream)).await?, is_local));
    };
    let encrypted = if server.is_tls_implicit {
        Encrypted::implicit(stream, tls).await?
    } else {
        let (plain, stream) = smtp_tls::duplicate(stream)?;
        let mut connection = greet(Box::new(plain)).await?;
        if !connection.can_starttls() {
            return Err(SendError::SmtpFeature { feature: "STARTTLS, and require_tls is true (the default)" });
        }
        connection.command(Starttls).await.map_err(failed("STARTTLS"))?;
        drop(connection);
        Encrypted::upgraded(stream, tls).await?
    };
    Ok((greet(Box::new(encrypted)).await?, true))
}

/// Uses the first of the server's mechanisms for which there are credentials. Does nothing if the server offers no authentication.
async fn authenticate(
    connection: &mut AsyncSmtpConnection,
    server: &SmtpServer,
    hello: ClientId,
    is_private: bool,
) -> Result<(), SendError> {
    // lettre keeps only the mechanisms that it implements, and not their order.
    let extensions = connection.command(Ehlo::new(hello)).await.map_err(failed("EHLO"))?;
    let Some(offered) = extensions.message().skip(1).find_map(|line| line.to_ascii_uppercase().strip_prefix("AUTH ").map(str::to_owned))
    else {
        return Ok(());
    };
    let is_usable = |mechanism: &&str| match *mechanism {
        "CRAM-MD5" => !server.secret.is_empty(),
        "PLAIN" => !server.password.is_empty() && is_private,
        "LOGIN" => !server.password.is_empty(),
        _ => false,
    };
    let (user, password) = (&server.username, server.password.expose());
    let reply = match offered.split_whitespace().find(is_usable) {
        Some("CRAM-MD5") => {
            let challenge = connection.command("AUTH CRAM-MD5\r\n").await.map_err(failed("AUTH"))?;
            let challenge = BASE64_STANDARD.decode(challenge.first_word().unwrap_or_default()).map_err(|_| ConnectError::Interrupted)?;
            let digest = hex::encode(hmac_md5(server.secret.expose().as_bytes(), &challenge));
            connection.command(format!("{}\r\n", BASE64_STANDARD.encode(format!("{user} {digest}")))).await
        }
        Some("PLAIN") => connection.command(format!("AUTH PLAIN {}\r\n", plain_response(server))).await,
        Some(_) => connection.auth(&[Mechanism::Login], &Credentials::new(user.clone(), password.to_owned())).await,
        None => return Err(SendError::SmtpFeature { feature: "an authentication mechanism that fits the credentials and the connection" }),
    };
    let reply: Response = reply.map_err(failed("AUTH"))?;
    if reply.has_code(235) { Ok(()) } else { Err(SendError::Smtp { step: "AUTH", code: reply.code().into(), text: String::new() }) }
}

fn failed(step: &'static str) -> impl Fn(lettre::transport::smtp::Error) -> SendError {
    move |error| match error.status() {
        Some(code) => SendError::Smtp { step, code: code.into(), text: error.source().map(ToString::to_string).unwrap_or_default() },
        None => ConnectError::from_chain(&error).into(),
    }
}

/// RFC 2104.
fn hmac_md5(secret: &[u8], message: &[u8]) -> Vec<u8> {
    const BLOCK_BYTES: usize = 64;
    let mut key = if secret.len() > BLOCK_BYTES { Md5::digest(secret).to_vec() } else { secret.to_vec() };
    key.resize(BLOCK_BYTES, 0);
    let hash =
        |pad: u8, text: &[u8]| Md5::digest(key.iter().map(|byte| byte ^ pad).chain(text.iter().copied()).collect::<Vec<u8>>()).to_vec();
    hash(0x5c, &hash(0x36, message))
}
