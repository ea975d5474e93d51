//! Deliveries over SMTP.

use super::servers::{Certificate, Server};
use super::{PRIVATE, local_notifier, message};
use crate::SendError;
use egress::ConnectError;

async fn send(server: &Server, settings: &str) -> Result<(), SendError> {
    let settings = format!("from: 'Älerts <from@a.test>', smarthost: '{}', {settings}", server.address);
    local_notifier().send("w", &PRIVATE, &message("email", &settings)).await.map(drop)
}

#[tokio::test]
async fn a_label_value_adds_no_header_and_no_recipient() {
    let server = Server::smtp(None, None, "PLAIN").await;
    send(&server, "to: 'a@b.test, \"C, D\" <c@d.test>', require_tls: false, text: '{{ .CommonLabels.text }}'").await.unwrap();
    let log = server.log();
    assert_eq!(log[..5], ["EHLO localhost", "MAIL FROM:<from@a.test>", "RCPT TO:<a@b.test>", "RCPT TO:<c@d.test>", "DATA"]);
    assert_eq!(log[6..], ["QUIT"]);
    let head = log[5].split("\r\n\r\n").next().unwrap();
    let mut names: Vec<&str> = head.lines().filter(|line| !line.starts_with(' ')).map(|line| line.split(':').next().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["Content-Type", "Date", "From", "MIME-Version", "Message-Id", "Subject", "To", "X-Notification-Id"], "{head}");
    assert!(head.contains("Message-Id: <n1@flotilla>") && head.contains("?= <from@a.test>") && log[5].is_ascii(), "{head}");
}

#[tokio::test]
async fn comments_groups_and_unusual_addresses_reach_the_envelope() {
    let server = Server::smtp(None, None, "PLAIN").await;
    let addresses = r#"from: 'Alerts (prod) <a@a.test>', to: 'Team: b@b.test (B), "c d"@[192.0.2.1];, , Ü <e@bücher.test>'"#;
    let settings = format!("smarthost: '{}', require_tls: false, {addresses}", server.address);
    local_notifier().send("w", &PRIVATE, &message("email", &settings)).await.unwrap();
    let log = server.log();
    assert_eq!(
        log[1..5],
        ["MAIL FROM:<a@a.test>", "RCPT TO:<b@b.test>", "RCPT TO:<\"c d\"@[192.0.2.1]>", "RCPT TO:<e@xn--bcher-kva.test>"]
    );
    assert!(log[6].contains("From: Alerts (prod) <a@a.test>\r\n") && log[6].contains("<e@xn--bcher-kva.test>"), "{}", log[6]);
}

#[tokio::test]
async fn a_temporary_refusal_of_a_mail_server_is_retried() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mail = message("email", &format!("to: a@b.test, from: a@b.test, smarthost: '{}'", listener.local_addr().unwrap()));
    tokio::spawn(async move { tokio::io::AsyncWriteExt::write_all(&mut listener.accept().await.unwrap().0, b"421 busy\r\n").await });
    let error = local_notifier().send("w", &PRIVATE, &mail).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("421"), "{error}");
}

#[tokio::test]
async fn tls_starts_at_once_or_with_starttls_and_is_required_by_default() {
    let Certificate { acceptor, identity, ca } = Certificate::new();
    let tls = format!("to: a@b.test, tls_config: {{{identity}, {ca}, server_name: receiver.test}}");
    let (implicit, upgrading) = (Server::smtp(Some(acceptor.clone()), None, "").await, Server::smtp(None, Some(acceptor), "").await);
    send(&implicit, &format!("{tls}, force_implicit_tls: true")).await.unwrap();
    send(&upgrading, &tls).await.unwrap();
    assert_eq!(upgrading.log()[..4], ["EHLO localhost", "STARTTLS", "EHLO localhost", "MAIL FROM:<from@a.test>"]);
    let wrong_name = send(&upgrading, &format!("to: a@b.test, tls_config: {{{identity}, {ca}}}")).await;
    assert!(matches!(wrong_name, Err(SendError::Connection(ConnectError::Tls { .. }))), "{wrong_name:?}");
    let plain = Server::smtp(None, None, "PLAIN").await;
    assert!(matches!(send(&plain, "to: a@b.test, auth_username: u, auth_password: p").await, Err(SendError::SmtpFeature { .. })));
    assert_eq!(plain.log(), ["EHLO localhost"]);
}

#[tokio::test]
async fn the_first_mechanism_with_credentials_is_used() {
    let table: [(&str, &str, &[&str]); 3] = [
        ("GSSAPI CRAM-MD5 PLAIN", "auth_password: p, auth_identity: i", &["AUTH PLAIN aQB0aW0AcA=="]),
        ("LOGIN PLAIN", "auth_password: p", &["AUTH LOGIN", "dGlt", "cA=="]),
        // The example of RFC 2195.
        ("PLAIN CRAM-MD5", "auth_secret: tanstaaftanstaaf", &["AUTH CRAM-MD5", "dGltIGI5MTNhNjAyYzdlZGE3YTQ5NWI0ZTZlNzMzNGQzODkw"]),
    ];
    for (mechanisms, credentials, want) in table {
        let server = Server::smtp(None, None, mechanisms).await;
        send(&server, &format!("to: a@b.test, require_tls: false, auth_username: tim, {credentials}")).await.unwrap();
        assert_eq!(server.log()[2..2 + want.len()], *want);
    }
    let server = Server::smtp(None, None, "PLAIN").await;
    let error = send(&server, "to: a@b.test, require_tls: false, auth_username: wrong, auth_password: hunter2").await.unwrap_err();
    let want = "the SMTP server answered AUTH with code 535 5.7.139 <secret> is not the password";
    assert_eq!((error.to_string().as_str(), error.reason()), (want, "authError"));
}

#[tokio::test]
async fn a_refused_recipient_is_named_and_the_others_get_the_mail() {
    let gone = "the SMTP server answered RCPT for gone@b.test with code 550 5.1.1 no such user";
    let others = "; the other recipients got the mail";
    for (to, want, mails, is_retriable) in [
        ("gone@b.test, ok@b.test", format!("{gone}{others}"), 1, false),
        ("ok@b.test, gone@b.test, later@b.test", format!("{gone}; RCPT for later@b.test with code 450 4.2.0 greylisted{others}"), 1, true),
        ("gone@b.test", gone.to_owned(), 0, true),
    ] {
        let server = Server::smtp(None, None, "PLAIN").await;
        let error = send(&server, &format!("to: '{to}', require_tls: false")).await.unwrap_err();
        assert_eq!((error.to_string(), error.is_retriable()), (want, is_retriable));
        assert_eq!(server.log().iter().filter(|line| *line == "DATA").count(), mails);
    }
}
