//! A mail server that refuses some recipients.

use super::Node;
use crate::support::Up;
use reqwest::Method;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

/// Refuses `gone` always and `later` once. Reports the recipients of each mail.
fn relay(listener: &TcpListener, mails: &mpsc::Sender<String>) -> Option<()> {
    for (connection, stream) in listener.incoming().enumerate() {
        let (mut stream, mut recipients) = (stream.ok()?, Vec::new());
        let mut lines = BufReader::new(stream.try_clone().ok()?).lines().map_while(Result::ok);
        stream.write_all(b"220 ready\r\n").ok()?;
        while let Some(line) = lines.next() {
            let reply = match line.strip_prefix("RCPT TO:<").and_then(|address| address.split('@').next()) {
                Some("gone") => "550 no such user",
                Some("later") if connection == 0 => "450 greylisted",
                Some(name) => {
                    recipients.push(name.to_owned());
                    "250 ok"
                }
                None if line == "DATA" => {
                    stream.write_all(b"354 go on\r\n").ok()?;
                    lines.find(|line| line == ".")?;
                    mails.send(recipients.join(" ")).ok()?;
                    "250 queued"
                }
                None => "250 ok",
            };
            stream.write_all(format!("{reply}\r\n").as_bytes()).ok()?;
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_recipients_get_a_mail_once_and_refused_ones_are_named() {
    let (dir, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let ((sender, mails), address) = (mpsc::channel(), listener.local_addr().unwrap());
    std::thread::spawn(move || relay(&listener, &sender));
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0"]);
    let node = Node::of(&up, 0);
    let mail = format!("from: a@a.test, to: 'ok@b.test, gone@b.test, later@b.test', smarthost: '{address}', require_tls: false");
    let route = "route: {receiver: r, group_by: [alertname], group_wait: 0s, group_interval: 1s}";
    node.load(&format!("{route}\nreceivers: [{{name: r, email_configs: [{{{mail}}}]}}]\n")).await;
    node.fire(json!({"alertname": "Mailed"})).await;
    let failed = node.recorded("Mailed", "failed").await.to_string();
    assert!(failed.contains("RCPT for gone@b.test with code 550 no such user; the other recipients got the mail"), "{failed}");
    node.recorded("Mailed", "delivered").await;
    assert_eq!(mails.try_iter().collect::<Vec<_>>(), ["ok", "later"]);
    assert_eq!(mails.recv_timeout(Duration::from_secs(3)).ok(), None, "later flushes send nothing");
    let tested = node.send(Method::POST, "/alertmanager/api/v2/receivers/test?receiver=r", "").await.json().to_string();
    assert!(tested.contains("RCPT for gone@b.test"), "{tested}");
}
