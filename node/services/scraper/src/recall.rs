//! What a node takes from the other nodes while it cannot discover it, as after a restart during an outage of the Kubernetes API.
//!
//! It includes secrets, so it stays in memory. It is lost only if all nodes restart during the outage.

use crate::ScraperHandle;
use crate::rpc::{Message, ask};
use futures::future::join_all;
use http_config::Secret;
use model::backoff::Backoff;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(30));
/// The longest pause while no other node has answered. They may be about to start.
const UNANSWERED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// What is discovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Topic {
    /// URLs, by the position of their entry, the digest of its discovery settings, and themselves.
    Alertmanagers,
    /// The routes and receivers of AlertmanagerConfig objects, by source, namespace and name.
    Routes,
}

pub(crate) type Items = BTreeMap<[String; 3], Secret>;

/// What one node uses of a topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Knowledge {
    items: Vec<([String; 3], Secret)>,
    /// Whether it has discovered all of it itself.
    is_complete: bool,
}

/// What this node tells the others, by topic and workspace.
#[derive(Debug, Default)]
pub(crate) struct Memories(Mutex<BTreeMap<(Topic, String), Knowledge>>);

impl Memories {
    pub(crate) fn get(&self, topic: Topic, workspace: &str) -> Knowledge {
        self.0.lock().get(&(topic, workspace.to_owned())).cloned().unwrap_or_default()
    }
}

/// Exchanges one topic of a workspace with the other nodes.
#[derive(Debug)]
pub(crate) struct Recall {
    topic: Topic,
    workspace: String,
    /// What the others know.
    pub(crate) items: Items,
    is_complete: bool,
    due: Instant,
    pause: Duration,
}

impl Recall {
    pub(crate) fn new(topic: Topic, workspace: &str) -> Self {
        Self {
            topic,
            workspace: workspace.to_owned(),
            items: Items::new(),
            is_complete: false,
            due: Instant::now(),
            pause: BACKOFF.first(),
        }
    }

    /// Offers what this node uses. Once that is complete, it needs nothing from the others.
    pub(crate) fn offer(&mut self, node: &ScraperHandle, items: Vec<([String; 3], Secret)>, is_complete: bool) {
        node.memories.0.lock().insert((self.topic, self.workspace.clone()), Knowledge { items, is_complete });
        self.is_complete = is_complete;
        if is_complete {
            (self.items, self.pause) = (Items::new(), BACKOFF.first());
        }
    }

    /// Completes when [`Self::items`] has changed. Cancel safe.
    pub(crate) async fn changed(&mut self, node: &ScraperHandle) {
        if self.is_complete {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.due).await;
            let message = Message::Recall(self.topic);
            let stores = node.peers.others().into_keys().filter(|store| node.peers.health().is_reachable(*store));
            let answers = join_all(stores.map(|store| ask::<Knowledge>(node, store, &self.workspace, &message))).await;
            let answers: Vec<Knowledge> = answers.into_iter().flatten().collect();
            self.pause = if answers.is_empty() { BACKOFF.after(self.pause).min(UNANSWERED_PAUSE_MAX) } else { BACKOFF.after(self.pause) };
            self.due = Instant::now() + self.pause;
            let items = merge(&self.items, answers);
            if std::mem::replace(&mut self.items, items) != self.items {
                return;
            }
        }
    }
}

/// A node that has discovered everything also knows what is gone. Without one, nothing is forgotten.
fn merge(known: &Items, answers: Vec<Knowledge>) -> Items {
    match answers.iter().find(|answer| answer.is_complete) {
        Some(complete) => complete.items.iter().cloned().collect(),
        None => known.clone().into_iter().chain(answers.into_iter().flat_map(|answer| answer.items)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_answer_removes_what_was_recalled() {
        let answer =
            |name: &str, is_complete| Knowledge { items: vec![([name; 3].map(str::to_owned), name.to_owned().into())], is_complete };
        let names = |items: &Items| items.values().map(|value| value.expose()).collect::<String>();
        let known = merge(&Items::new(), vec![answer("a", false), Knowledge::default()]);
        assert_eq!(names(&merge(&known, Vec::new())), "a");
        assert_eq!(names(&merge(&known, vec![answer("b", false)])), "ab");
        assert_eq!(names(&merge(&known, vec![answer("b", false), answer("c", true)])), "c");
    }
}
