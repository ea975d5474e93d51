//! Publishing to SNS with the node's credentials.

use super::PRIVATE;
use super::message;
use super::servers::{Server, header, response};
use crate::{Notifier, Parts, SendError};
use base::config::{CredentialSource, EgressConfig, SecretText, SnsConfig, TopicGrant};
use egress::Policy;
use model::clock::SystemClock;
use std::sync::Arc;

const TOPICS: &str = "arn:aws:sns:eu-west-1:123456789012";

/// The workspace `w` may publish to the topics `team-*` at `server`. The egress policy denies loopback addresses.
fn notifier(server: &Server, credentials: CredentialSource) -> Notifier {
    let allow = vec![TopicGrant::parse(&format!("w={TOPICS}:team-*")).unwrap()];
    let sns = Some(SnsConfig { allow, endpoint: Some(format!("http://{}", server.address)), credentials });
    let (policy, clock) = (Policy::new(&EgressConfig::default()), Arc::new(SystemClock::default()));
    Notifier::new(Parts { policy, proxy: None, clock, rpc_addresses: Arc::new(Vec::new), sns })
}

fn keys() -> CredentialSource {
    CredentialSource::Keys("NODE".to_owned(), SecretText::new("secret".to_owned()))
}

#[tokio::test]
async fn the_nodes_credentials_sign_only_for_an_allowed_workspace_and_topic() {
    let server = Server::http("127.0.0.1", None, |_| response(200, "", "")).await;
    let notifier = notifier(&server, keys());
    let to = |topic: &str| message("sns", &format!("topic_arn: '{TOPICS}:{topic}', sigv4: {{region: eu-west-1}}"));
    for (workspace, topic) in [("other", "team-a"), ("w", "payroll"), ("w", "{{ .Receiver }}")] {
        let error = notifier.send(workspace, &PRIVATE, &to(topic)).await.unwrap_err();
        assert!(!error.is_retriable() && error.to_string().contains(&format!("--sns.allow={workspace}={TOPICS}:")), "{error}");
    }
    assert_eq!(notifier.send("w", &PRIVATE, &to("team-{{ .CommonLabels.text }}")).await, Err(SendError::Invalid { setting: "topic_arn" }));
    assert_eq!(server.connections(), 0);
    notifier.send("w", &PRIVATE, &to("team-{{ .Receiver }}")).await.unwrap();
    let [publish] = &server.log()[..] else { panic!("{:?}", server.log()) };
    assert!(["Credential=NODE/", "/eu-west-1/sns/", "%3Ateam-r"].iter().all(|part| publish.contains(part)), "{publish}");
}

#[tokio::test]
async fn the_client_settings_of_a_workspace_do_not_apply_to_the_nodes_credentials() {
    let server = Server::http("127.0.0.1", None, |_| response(307, "location: /elsewhere\r\n", "")).await;
    let client = "http_config: {follow_redirects: true, http_headers: {X-Own: {values: [a]}}}";
    notifier(&server, keys()).send("w", &PRIVATE, &message("sns", &format!("topic_arn: '{TOPICS}:team-a', {client}"))).await.unwrap_err();
    let [publish] = &server.log()[..] else { panic!("{:?}", server.log()) };
    assert_eq!(header(publish, "x-own"), None);
}

#[tokio::test]
async fn a_workspace_does_not_learn_why_the_node_has_no_credentials() {
    let server = Server::http("127.0.0.1", None, |_| response(200, "", "")).await;
    let notifier = notifier(&server, CredentialSource::Profile { file: "/does/not/exist".into(), name: "default".to_owned() });
    let error = notifier.send("w", &PRIVATE, &message("sns", &format!("topic_arn: '{TOPICS}:team-a'"))).await.unwrap_err();
    assert_eq!((error.is_retriable(), error, server.connections()), (true, SendError::NodeCredentials, 0));
}
