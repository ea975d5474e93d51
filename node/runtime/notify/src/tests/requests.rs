//! Deliveries over HTTP.

use super::servers::{Certificate, Server, header, response};
use super::{PRIVATE, local_notifier, message, notifier};
use crate::slots::SERVER_SLOTS;
use crate::{SendError, Sent};
use alerting::receivers::{Content, Message};
use egress::{ConnectError, Denial};
use std::sync::Arc;
use std::time::Duration;

const LOOPBACK: SendError = SendError::Connection(ConnectError::Denied(Denial::Default("loopback")));

fn ok(_: &str) -> String {
    response(200, "", "")
}

fn webhook(server: &Server, path: &str, client: &str) -> Message {
    message("webhook", &format!("url: 'http://{}{path}', http_config: {{{client}}}", server.address))
}

#[tokio::test]
async fn loopback_gets_no_connection_in_any_spelling_unless_it_is_allowed() {
    let server = Server::http("127.0.0.1", None, ok).await;
    let port = server.address.port();
    let url = |host| format!("http://{host}:{port}/");
    let hosts = ["127.0.0.1", "[::ffff:127.0.0.1]", "2130706433", "0x7f.1", "localhost"];
    let (default, allowing) = (notifier(&[], 1), notifier(&["127.0.0.1/32"], 1));
    for host in hosts {
        assert_eq!(default.post_json("w", &PRIVATE, &url(host), Vec::new()).await, Err(LOOPBACK), "{host}");
    }
    for tls in ["require_tls: false", "force_implicit_tls: true, tls_config: {insecure_skip_verify: true}"] {
        let mail = message("email", &format!("to: a@b.test, from: a@b.test, smarthost: '{}', {tls}", server.address));
        assert_eq!(default.send("w", &PRIVATE, &mail).await, Err(LOOPBACK));
    }
    let with_rpc = notifier(&["127.0.0.0/8"], port);
    assert_eq!(with_rpc.post_json("w", &PRIVATE, &url("127.0.0.1"), Vec::new()).await, Err(ConnectError::Denied(Denial::RpcPort).into()));
    assert!(server.connections() == 0 && !LOOPBACK.is_retriable());
    for host in hosts {
        assert_eq!(allowing.post_json("w", &PRIVATE, &url(host), Vec::new()).await, Ok(()), "{host}");
    }
    assert_eq!(default.post_json_for_operator(&url("127.0.0.1"), String::new()).await, Ok(()));
    assert_eq!(
        default.post_json("", &PRIVATE, &url("127.0.0.1"), Vec::new()).await,
        Err(LOOPBACK),
        "the operator's connection is not shared"
    );
}

#[tokio::test]
async fn redirects_and_token_requests_pass_the_policy_and_take_no_credentials_along() {
    let other = Server::http("127.0.0.2", None, ok).await;
    let elsewhere = format!("location: http://{}/\r\n", other.address);
    let first = Server::http("127.0.0.1", None, move |request| match request.split(' ').nth(1).unwrap() {
        "/away" => response(307, &elsewhere, ""),
        "/loop" => response(308, "location: /loop\r\n", ""),
        "/moved" => response(307, "location: /here\r\n", ""),
        "/file" => response(302, "location: file:///nothing\r\n", ""),
        _ => ok(request),
    })
    .await;
    let credentials = "bearer_token: t, http_headers: {X-Key: {secrets: [k]}}";
    let (narrow, away) = (notifier(&["127.0.0.1/32"], 1), webhook(&first, "/away", credentials));
    assert_eq!(narrow.send("w", &PRIVATE, &away).await, Err(LOOPBACK));
    let oauth2 = webhook(&first, "/", &format!("oauth2: {{client_id: c, token_url: 'http://{}/'}}", other.address));
    assert!(matches!(narrow.send("w", &PRIVATE, &oauth2).await, Err(SendError::Credentials { cause, .. }) if *cause == LOOPBACK));
    assert_eq!(other.connections(), 0);

    assert_eq!(local_notifier().send("w", &PRIVATE, &away).await, Ok(Sent::default()));
    let forwarded = other.log().remove(0);
    assert!(forwarded.starts_with("POST / ") && forwarded.contains("\"version\":\"4\""), "{forwarded}");
    assert_eq!((header(&forwarded, "authorization"), header(&forwarded, "x-key")), (None, None));
    narrow.send("w", &PRIVATE, &webhook(&first, "/moved", credentials)).await.unwrap();
    let moved = first.log().pop().unwrap();
    assert!(moved.starts_with("POST /here ") && header(&moved, "authorization") == Some("Bearer t"), "{moved}");
    assert_eq!(narrow.send("w", &PRIVATE, &webhook(&first, "/loop", "")).await, Err(SendError::Redirects(10)));
    assert!(matches!(narrow.send("w", &PRIVATE, &webhook(&first, "/file", "")).await, Err(SendError::Invalid { .. })));
    let unfollowed = narrow.send("w", &PRIVATE, &webhook(&first, "/moved", "follow_redirects: false")).await;
    assert_eq!(unfollowed.unwrap_err().to_string(), "unexpected status code 307");
}

#[tokio::test]
async fn a_redirect_that_would_drop_the_body_is_a_failure() {
    let server = Server::http("127.0.0.1", None, |request| match request.split(' ').nth(1).unwrap() {
        "/301" => response(301, "location: https://127.0.0.1/hunter2\r\n", ""),
        "/302" => response(302, "location: /302/\r\n", ""),
        "/303" => response(303, "location: /hunter2\r\n", ""),
        _ => ok(request),
    })
    .await;
    for (status, hint) in [(301, "with https"), (302, "with a trailing slash"), (303, "login page")] {
        let error = local_notifier().send("w", &PRIVATE, &webhook(&server, &format!("/{status}"), "")).await.unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with(&format!("the server redirects with status code {status}")) && text.ends_with(hint), "{text}");
        assert!(!error.is_retriable() && !text.contains("hunter2"));
    }
    assert_eq!(server.log().len(), 3);
}

#[tokio::test]
async fn every_service_can_ask_to_wait() {
    let server = Server::http("127.0.0.1", None, |request| match request.split(['/', ' ']).nth(2).unwrap() {
        "body" => response(429, "content-type: application/json\r\n", r#"{"ok":false,"parameters":{"retry_after":60}}"#),
        status => response(status.parse().unwrap(), "retry-after: 60\r\n", "rate_limited"),
    })
    .await;
    let table = [
        ("webhook", "url", "429"),
        ("webhook", "url", "503"),
        ("slack", "api_url", "429"),
        ("discord", "webhook_url", "429"),
        ("msteamsv2", "webhook_url", "429"),
        ("pagerduty", "routing_key: k, url", "429"),
        ("opsgenie", "api_key: k, api_url", "429"),
        ("mattermost", "webhook_url", "429"),
        ("rocketchat", "token: t, token_id: i, api_url", "429"),
        ("webex", "room_id: r, http_config: {bearer_token: t}, api_url", "429"),
        ("victorops", "api_key: k, routing_key: r, api_url", "429"),
        ("incidentio", "url", "429"),
        ("telegram", "bot_token: t, chat_id: 1, api_url", "body"),
        ("sns", "topic_arn: t, sigv4: {region: r, access_key: a, secret_key: s}, api_url", "429"),
    ];
    let (notifier, url) = (local_notifier(), |path| format!("http://{}/{path}", server.address));
    for (kind, key, path) in table {
        let error = notifier.send("w", &PRIVATE, &message(kind, &format!("{key}: '{}'", url(path)))).await.unwrap_err();
        let want = (true, Some(Duration::from_secs(60)), if path == "503" { "serverError" } else { "rateLimited" });
        assert_eq!((error.is_retriable(), error.retry_after(), error.reason()), want, "{kind}: {error}");
    }
    let permanent = notifier.post_json("w", &PRIVATE, &url("400"), Vec::new()).await.unwrap_err();
    assert_eq!((permanent.is_retriable(), permanent.retry_after()), (false, None));
    let before = server.log().len();
    for _ in 0..2 {
        let error = notifier.post_json_for_operator(&url("429"), String::new()).await.unwrap_err();
        assert_eq!(error.to_string(), "unexpected status code 429; the server asks to wait 60s");
    }
    assert_eq!(server.log().len(), before + 1);
}

#[tokio::test]
async fn an_empty_body_has_a_length() {
    let server = Server::http("127.0.0.1", None, ok).await;
    local_notifier().post_json("w", &PRIVATE, &format!("http://{}/", server.address), Vec::new()).await.unwrap();
    assert_eq!(header(&server.log()[0], "content-length"), Some("0"));
}

#[tokio::test]
async fn failures_are_classified_and_quote_neither_url_nor_body() {
    let server = Server::http("127.0.0.1", None, |request| match request.split(['/', ' ']).nth(2).unwrap() {
        "hang" => String::new(),
        "garbage" => "hunter2\r\n\r\n".to_owned(),
        "endless" => format!("HTTP/1.1 400 X\r\ncontent-length: 9999999999\r\n\r\n{}", "hunter2 ".repeat(40_000)),
        "slack" => response(200, "content-type: application/json\r\n", r#"{"ok":false,"error":"is_archived"}"#),
        status => response(status.parse().unwrap(), "", request),
    })
    .await;
    let table = [
        ("webhook", "url", "500", "unexpected status code 500", true, "serverError"),
        ("webhook", "url", "401", "unexpected status code 401", false, "authError"),
        ("webhook", "url", "429", "unexpected status code 429", true, "rateLimited"),
        ("webhook", "url", "408", "unexpected status code 408", true, "clientError"),
        ("pagerduty", "routing_key: hunter2, url", "429", "unexpected status code 429", true, "rateLimited"),
        ("slack", "api_url", "slack", "error response with status code 200: is_archived", false, "clientError"),
        ("webhook", "url", "endless", "unexpected status code 400", false, "clientError"),
        ("webhook", "url", "garbage", "the connection ended without a valid response", true, "other"),
        ("webhook", "timeout: 50ms, url", "hang", "no response within 50ms", true, "contextDeadlineExceeded"),
    ];
    for (kind, key, path, text, is_retriable, reason) in table {
        let message = message(kind, &format!("{key}: 'http://{}/{path}/hunter2'", server.address));
        let error = local_notifier().send("w", &PRIVATE, &message).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.is_retriable(), error.reason()), (text, is_retriable, reason));
        assert!(!format!("{error:?}").contains("hunter2"));
    }
}

#[tokio::test]
async fn a_server_that_hangs_delays_no_other_server_and_no_other_workspace() {
    let slow = Server::http("127.0.0.1", None, |request| if request.contains(" /hang ") { String::new() } else { ok(request) }).await;
    let (fast, notifier) = (Server::http("127.0.0.1", None, ok).await, Arc::new(local_notifier()));
    let hanging = Message { timeout: Some(Duration::from_secs(600)), ..webhook(&slow, "/hang", "") };
    for _ in 0..5 * SERVER_SLOTS {
        let (notifier, hanging) = (Arc::clone(&notifier), hanging.clone());
        tokio::spawn(async move { notifier.send("a", &PRIVATE, &hanging).await });
    }
    while slow.log().len() < SERVER_SLOTS {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    notifier.send("a", &PRIVATE, &webhook(&fast, "/", "")).await.unwrap();
    notifier.send("b", &PRIVATE, &webhook(&slow, "/", "")).await.unwrap();
    assert_eq!(slow.log().len(), SERVER_SLOTS + 1);
}

#[tokio::test]
async fn an_oauth2_token_is_reused_within_a_workspace_until_it_is_rejected() {
    let server = Server::http("127.0.0.1", None, |request| match request.split(' ').nth(1).unwrap() {
        "/token" if request.ends_with("client_id=c&client_secret=s%261") => response(200, "", r#"{"access_token":"t","expires_in":3600}"#),
        "/token" | "/rejects" => response(401, "", ""),
        _ => ok(request),
    })
    .await;
    let client = format!("oauth2: {{client_id: c, client_secret: 's&1', scopes: [a, b], token_url: 'http://{}/token'}}", server.address);
    let (notifier, mut token_requests) = (local_notifier(), Vec::new());
    for (workspace, path) in [("a", "/"), ("a", "/"), ("b", "/"), ("a", "/rejects"), ("a", "/")] {
        assert_eq!(notifier.send(workspace, &PRIVATE, &webhook(&server, path, &client)).await.is_ok(), path == "/");
        token_requests.push(server.log().iter().filter(|request| request.contains(" /token ")).count());
    }
    assert_eq!(token_requests, [2, 2, 4, 4, 6]);
    let log = server.log();
    assert!(
        log[0].ends_with("\r\ngrant_type=client_credentials&scope=a+b") && header(&log[0], "authorization") == Some("Basic YzpzJTI2MQ==")
    );
    assert_eq!((header(&log[2], "authorization"), header(&log[2], "x-notification-id")), (Some("Bearer t"), Some("n1")));
}

#[tokio::test]
async fn https_uses_the_inline_certificates() {
    let certificate = Certificate::new();
    let server = Server::http("127.0.0.1", Some(certificate.acceptor.clone()), ok).await;
    let notifier = local_notifier();
    let send = async |tls: String| {
        notifier
            .send(
                "w",
                &PRIVATE,
                &message("webhook", &format!("url: 'https://u:p%40@{}/', http_config: {{tls_config: {{{tls}}}}}", server.address)),
            )
            .await
    };
    let Certificate { identity, ca, .. } = &certificate;
    send(format!("{identity}, {ca}, server_name: receiver.test, max_version: TLS12")).await.unwrap();
    send(format!("{identity}, insecure_skip_verify: true")).await.unwrap();
    assert_eq!(header(&server.log()[0], "authorization"), Some("Basic dTpwQA=="));
    let wrong_name = send(format!("{identity}, {ca}")).await.unwrap_err();
    assert_eq!(
        wrong_name.to_string(),
        "TLS handshake failed: the certificate is not valid for the server name, which must be among its subject alternative names"
    );
    assert!(matches!(send(format!("{identity}, server_name: receiver.test")).await, Err(SendError::Connection(ConnectError::Tls { .. }))));
    assert!(send(format!("{ca}, server_name: receiver.test")).await.is_err());
    assert_eq!(server.log().len(), 2);
}

#[tokio::test]
async fn sns_is_signed_with_the_credentials_of_the_assumed_role() {
    let credentials = "<AccessKeyId>TEMP</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>token</SessionToken>";
    let server = Server::http("127.0.0.1", None, |_| response(200, "", credentials)).await;
    let url = format!("http://{}/", server.address);
    let mut message =
        message("sns", &format!("api_url: '{url}', topic_arn: t, sigv4: {{region: r, access_key: OWN, secret_key: s, role_arn: role}}"));
    let Content::Http(http) = &mut message.content else { panic!("not HTTP") };
    let Some(alerting::receivers::AwsSigning::Workspace(own)) = http.aws.as_deref_mut() else { panic!("not the key of the workspace") };
    own.role.as_mut().unwrap().sts_url = url;
    local_notifier().send("w", &PRIVATE, &message).await.unwrap();
    let [assume, publish] = &server.log()[..] else { panic!("{:?}", server.log()) };
    assert!(assume.contains("Credential=OWN/") && assume.contains("/r/sts/") && assume.contains("RoleArn=role"), "{assume}");
    assert!(publish.contains("Credential=TEMP/") && publish.contains("/r/sns/") && publish.contains("Action=Publish"), "{publish}");
    assert_eq!(header(publish, "x-amz-security-token"), Some("token"));
}

#[tokio::test]
async fn an_interceptor_replaces_the_network() {
    let (server, notifier) = (Server::http("127.0.0.1", None, ok).await, local_notifier());
    notifier.intercept(|workspace, message| {
        Box::pin(std::future::ready(Ok(Sent { receiver_data: [(workspace.to_owned(), message.id.clone())].into() })))
    });
    let sent = notifier.send("w", &PRIVATE, &webhook(&server, "/", "")).await.unwrap();
    assert_eq!((sent.receiver_data["w"].as_str(), server.connections()), ("n1", 0));
}

#[tokio::test]
async fn a_text_that_telegram_cannot_parse_is_sent_without_a_parse_mode() {
    let server = Server::http("127.0.0.1", None, |request| {
        let refusal = r#"{"ok":false,"description":"Bad Request: can't parse entities: Character '.' is reserved"}"#;
        if request.contains("parse_mode") { response(400, "", refusal) } else { response(200, "", r#"{"ok":true}"#) }
    })
    .await;
    let settings = format!("api_url: 'http://{}', bot_token: t, chat_id: 1, parse_mode: MarkdownV2, message: a.b", server.address);
    local_notifier().send("w", &PRIVATE, &message("telegram", &settings)).await.unwrap();
    let log = server.log();
    assert!(log.len() == 2 && log[1].contains(r#""text":"a.b""#), "{log:?}");
}
