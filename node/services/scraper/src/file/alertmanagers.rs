//! Discovers the Alertmanagers of the file, and hands them to the rule evaluator.
//!
//! Every node that has the file does so. A new leader therefore knows them at once, even while their discovery fails. A node that
//! starts meanwhile takes them from the others.

mod signed;

use super::OWNER;
use crate::ScraperHandle;
use crate::definitions::Problem;
use crate::discovery::{GroupStream, discover, unread_origin};
use crate::list::digest;
use crate::owned_rules::problem;
use crate::recall::{Items, Recall, Topic};
use futures::{FutureExt, StreamExt};
use relabel::{Relabel, RulesError};
use rule_definitions::destination::{Alertmanager, Post, Route};
use scrape_config::alertmanager::{Alerting, Entry};
use scrape_config::discovery::{Discovery, TargetGroup};
use scrape_config::source::Access;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The least time between two lists.
const PAUSE: Duration = Duration::from_millis(100);
const NO_ANSWER: &str = "service discovery has not answered yet";

/// What discovery has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Found {
    /// The URLs, by entry.
    active: Vec<BTreeSet<String>>,
    pub(super) dropped: BTreeSet<String>,
    pub(super) problems: Vec<Problem>,
    /// The first entry that has no Alertmanager because its discovery is incomplete.
    pub(super) undiscovered: Option<String>,
}

/// The results of one mechanism.
#[derive(Clone)]
struct Answer {
    settings: Discovery,
    /// The latest list, which an error leaves as it is.
    groups: Option<Vec<Arc<TargetGroup>>>,
    error: Option<String>,
}

impl Answer {
    fn is_complete(&self) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.iter().all(|group| unread_origin(group).is_none()))
    }
}

/// The running mechanisms. Entries that have the same one share it.
#[derive(Default)]
struct Mechanisms(Vec<(Answer, GroupStream)>);

impl Mechanisms {
    /// Keeps those whose settings are unchanged, with their lists.
    fn define(&mut self, alerting: &Alerting, start: impl Fn(&Discovery) -> GroupStream) {
        let wanted = || alerting.entries.iter().flat_map(|entry| &entry.discovery);
        self.0.retain(|(answer, _)| wanted().any(|settings| *settings == answer.settings));
        for settings in wanted() {
            if self.0.iter().all(|(answer, _)| answer.settings != *settings) {
                self.0.push((Answer { settings: settings.clone(), groups: None, error: None }, start(settings)));
            }
        }
    }

    /// Waits for a result, and records all that are ready.
    async fn changed(&mut self) {
        std::future::poll_fn(|context| {
            let mut outcome = Poll::Pending;
            for (answer, results) in &mut self.0 {
                while let Poll::Ready(Some(result)) = results.poll_next_unpin(context) {
                    match result {
                        Ok(groups) => (answer.groups, answer.error) = (Some(groups), None),
                        Err(error) => answer.error = Some(error.to_string()),
                    }
                    outcome = Poll::Ready(());
                }
            }
            outcome
        })
        .await;
    }
}

/// Runs until dropped, unless this node has no configuration file.
pub(super) async fn follow(node: &Arc<ScraperHandle>) {
    let (files, mut mechanisms, mut applied) = (node.files(), Mechanisms::default(), Arc::<Alerting>::default());
    let mut states = files.state.subscribe();
    let mut recall = Recall::new(Topic::Alertmanagers, &node.local.config().scrape.workspace);
    loop {
        let Some(alerting) = states.borrow_and_update().config.as_ref().map(|config| Arc::clone(&config.alerting)) else { return };
        mechanisms.define(&alerting, |settings| discover(node, &Access::Operator, settings));
        // Static addresses are part of the first list.
        mechanisms.changed().now_or_never();
        let (began, answers) = (Instant::now(), mechanisms.0.iter().map(|(answer, _)| answer.clone()).collect::<Vec<_>>());
        let (own, section) = (Arc::clone(node), Arc::clone(&alerting));
        let recalled = recall.items.clone();
        let build = move || {
            let mut found = relabel(&section, &answers, &recalled);
            let destinations = destinations(&own, &section, &found.active);
            found.problems.extend(destinations.as_ref().err().map(|error| problem(OWNER, format_args!("alert_relabel_configs: {error}"))));
            (found, destinations)
        };
        if let Ok((found, destinations)) = base::task::blocking(build).await {
            let before = files.alertmanagers.borrow().clone();
            let of_entries = alerting.entries.iter().zip(&found.active).enumerate();
            let offered = of_entries.flat_map(|(index, (entry, urls))| {
                let [position, settings] = entry_key(index, entry);
                urls.iter().map(move |url| ([position.clone(), settings.clone(), url.clone()], url.clone().into()))
            });
            recall.offer(node, offered.collect(), mechanisms.0.iter().all(|(answer, _)| answer.is_complete()));
            // Each new list makes the evaluator send all alerts again.
            if let Ok(destinations) = destinations
                && (alerting != applied || found.active != before.active)
            {
                node.rule_definitions.set_operator_alertmanagers(destinations);
                applied = alerting;
            }
            for new in found.problems.iter().filter(|new| new.message != NO_ANSWER && !before.problems.contains(new)) {
                tracing::warn!(subject = new.subject, "{}", new.message);
            }
            if found != before {
                files.alertmanagers.send_replace(found);
            }
        }
        // Addresses that change all the time take at most half of a core.
        tokio::time::sleep(began.elapsed().max(PAUSE)).await;
        tokio::select! {
            biased;
            _ = states.changed() => {}
            () = mechanisms.changed() => {}
            () = recall.changed(node) => {}
        }
    }
}

/// Identifies an entry among the nodes, which may have different versions of the file.
fn entry_key(index: usize, entry: &Entry) -> [String; 2] {
    [index.to_string(), digest(&entry.discovery).0.to_string()]
}

/// An entry whose discovery is incomplete also gets the URLs that other nodes know for it.
fn relabel(alerting: &Alerting, answers: &[Answer], recalled: &Items) -> Found {
    let mut found = Found::default();
    for (index, (name, entry)) in alerting.named().enumerate() {
        let answers = || answers.iter().filter(|answer| entry.discovery.contains(&answer.settings));
        let groups = answers().flat_map(|answer| answer.groups.iter().flatten()).map(|group| &**group);
        let mut own = scrape_config::target::alertmanagers(entry, groups);
        if !answers().all(Answer::is_complete) {
            let key = entry_key(index, entry);
            own.active.extend(recalled.keys().filter(|recalled| recalled[..2] == key).map(|[.., url]| url.clone()));
            found.undiscovered = found.undiscovered.or_else(|| own.active.is_empty().then(|| name.clone()));
        }
        let failures = answers().filter_map(|answer| answer.error.as_deref().or_else(|| answer.groups.is_none().then_some(NO_ANSWER)));
        found.problems.extend(failures.chain(own.errors.iter().map(String::as_str)).map(|message| problem(&name, message)));
        found.active.push(own.active);
        found.dropped.extend(own.dropped);
    }
    found
}

fn destinations(node: &ScraperHandle, alerting: &Alerting, urls: &[BTreeSet<String>]) -> Result<Vec<Arc<Alertmanager>>, RulesError> {
    let (shared, mut all) = (Arc::new(Relabel::of_job(&alerting.alert_relabel)?), Vec::new());
    for (index, (entry, urls)) in alerting.entries.iter().zip(urls).enumerate() {
        let (relabel, post) = ([Arc::clone(&shared), Arc::new(Relabel::of_job(&entry.alert_relabel)?)], client(node, entry));
        let timeout = Duration::from_millis(entry.timeout_ms.unsigned_abs());
        for url in urls {
            let route = Route::Operator { entry: index, post: Arc::clone(&post) };
            all.push(Arc::new(Alertmanager { url: url.clone(), timeout, relabel: relabel.clone(), route }));
        }
    }
    Ok(all)
}

fn client(node: &ScraperHandle, entry: &Entry) -> Post {
    let unsigned = unsigned_client(node, entry);
    match &entry.sigv4 {
        Some(identity) => signed::client(node, identity, entry, unsigned),
        None => unsigned,
    }
}

fn unsigned_client(node: &ScraperHandle, entry: &Entry) -> Post {
    let parts = Arc::new((node.fetcher().clone(), node.caller(&Access::Operator), entry.http.clone()));
    Arc::new(move |url, body| {
        let parts = Arc::clone(&parts);
        Box::pin(async move {
            let (fetcher, caller, http) = &*parts;
            fetcher.post_json(caller, &url, http, body.into()).await.map_err(|error| error.to_string())
        })
    })
}
