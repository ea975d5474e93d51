//! How the first nodes become exactly one cluster (`invariants.md` C12).
//!
//! A node with an empty disk asks every node of `--initial-nodes`, itself included. [`decide`] is the whole rule:
//! it founds only if all of them answer with the same list and each is either empty or a founder that counted this very disk among
//! the founders. A node whose disk was lost meets founders that counted another disk, and joins under a new store id.

use super::identity::{Identity, Membership};
use crate::floor::{self, OldNodes};
use crate::meta_client::store_report;
use crate::peers::{Peers, header, request};
use base::config::Config;
use meta::{MetaCommand, MetaResponse};
use proto::node::{ProbeReply, ProposeMetaRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);
/// Before it bootstraps, a node listens for this long, so that the members of a running cluster can ping it.
const LISTEN_FOR: Duration = crate::watch::PING.saturating_mul(2);
const CALLERS_MAX: usize = 16;
const ADDRESS_BYTES_MAX: usize = 300;

/// Why two nodes do not bootstrap a cluster.
pub const TWO_NODES: &str = "refusing to bootstrap with two nodes: they would keep one copy of the data, and stop when either fails; start \
                             with three nodes, or with one and add two later";

/// The RPC addresses of the nodes that have pinged this one while it is empty.
#[derive(Debug, Default)]
pub struct Callers(parking_lot::Mutex<BTreeSet<String>>);

impl Callers {
    /// Remembers the address of a ping's sender.
    pub fn note(&self, address: String) {
        let mut callers = self.0.lock();
        if callers.len() < CALLERS_MAX && (1..=ADDRESS_BYTES_MAX).contains(&address.len()) {
            callers.insert(address);
        }
    }
}

/// What one of the initial nodes answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The address that it advertises.
    pub address: String,
    /// Its `--cluster.name`.
    pub cluster_name: String,
    /// The IDs of its keys, separated by commas, and empty without a key file.
    pub key_id: String,
    /// Its own `--initial-nodes`, sorted.
    pub initial_nodes: Vec<String>,
    /// Names its disk.
    pub incarnation: String,
    /// Whether it has founded or joined.
    pub initialised: bool,
    /// Address and incarnation of the founders it counted; empty if it joined later.
    pub founders: BTreeMap<String, String>,
}

/// What a node with an empty disk does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Found the cluster as this store, remembering these founders.
    Found {
        /// Place in the sorted list, from 1.
        store_id: u64,
        /// Address and incarnation of all.
        founders: BTreeMap<String, String>,
    },
    /// The cluster exists without this disk: ask it for a new store id.
    Join,
    /// Two empty nodes would bootstrap. Ask again later, because a node that joined after them may still hold their cluster.
    RefuseTwo,
    /// Ask again later.
    Wait {
        /// Who has not answered, or what does not fit.
        reason: String,
    },
}

/// Decides from the answers of one round; `answers` holds none for a node that could not be reached.
#[must_use]
pub fn decide(own_address: &str, own_incarnation: &str, initial_nodes: &[String], answers: &BTreeMap<String, Option<Answer>>) -> Decision {
    let counts_us = |a: &Answer| a.founders.get(own_address).is_some_and(|i| i == own_incarnation);
    if answers.values().flatten().any(|a| a.initialised && !counts_us(a)) {
        return Decision::Join;
    }
    let Some(place) = initial_nodes.iter().position(|a| a == own_address) else {
        return Decision::Wait { reason: format!("{own_address} is not among the initial nodes and none of them has a cluster to join") };
    };
    let missing: Vec<&str> = initial_nodes.iter().filter(|a| !matches!(answers.get(*a), Some(Some(_)))).map(String::as_str).collect();
    if !missing.is_empty() {
        return Decision::Wait { reason: format!("waiting for {}", missing.join(", ")) };
    }
    let own_key = answers.get(own_address).and_then(Option::as_ref).map_or("", |own| &own.key_id);
    for (address, answer) in answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref()?))) {
        // An outdated DNS record can lead to another initial member, whose disk must not be recorded under this address.
        if answer.address != *address {
            return Decision::Wait { reason: format!("{address} is answered by the node that advertises {}", answer.address) };
        }
        if let Some(reason) = key_difference(own_key, address, &answer.key_id) {
            return Decision::Wait { reason: format!("refusing to bootstrap: {reason}") };
        }
        if answer.initial_nodes != initial_nodes {
            let reason =
                format!("{address} has other initial nodes: {} instead of {}", answer.initial_nodes.join(","), initial_nodes.join(","));
            return Decision::Wait { reason };
        }
    }
    // If the other has bootstrapped, with a release that allowed it, the cluster exists and needs this node.
    if initial_nodes.len() == 2 && !answers.values().flatten().any(|answer| answer.initialised) {
        return Decision::RefuseTwo;
    }
    let founders = answers.iter().filter_map(|(address, answer)| Some((address.clone(), answer.as_ref()?.incarnation.clone()))).collect();
    Decision::Found { store_id: place as u64 + 1, founders }
}

/// Explains to the node with the key `own` that `other` has the key `theirs`, if these differ. An ID is empty without a key file.
#[must_use]
pub fn key_difference(own: &str, other: &str, theirs: &str) -> Option<String> {
    let describe = |id: &str| match id {
        "" => "no key file".to_owned(),
        ids if ids.contains(',') => format!("the keys {}", ids.replace(',', " and ")),
        id => format!("the key {id}"),
    };
    let remedy = "give all nodes the same --storage.encryption-key-file, or none";
    (own != theirs).then(|| format!("{other} has {}, and this node has {}; {remedy}", describe(theirs), describe(own)))
}

/// Treats the members of a cluster with another name as unreachable, and describes the first of them. The node keeps asking, because the
/// cause may be an outdated DNS record.
fn ignore_other_clusters(name: &str, own: &str, incarnation: &str, answers: &mut BTreeMap<String, Option<Answer>>) -> Option<String> {
    let is_foreign = |answer: &mut Answer| {
        let counts_us = answer.founders.get(own).is_some_and(|counted| counted == incarnation);
        answer.initialised && !counts_us && answer.cluster_name != name
    };
    let mut first = None;
    for (address, answer) in answers {
        if let Some(Answer { cluster_name, .. }) = answer.take_if(is_foreign) {
            first.get_or_insert(format!(
                "refusing to join through {address}: it belongs to the cluster {cluster_name}, and this node to the cluster {name}; correct \
                 --initial-nodes or --cluster.name"
            ));
        }
    }
    first
}

/// The founders' addresses, sorted; with `--bootstrap` and no list, this node alone.
#[must_use]
pub fn initial_nodes(config: &Config) -> Vec<String> {
    let mut nodes: Vec<String> = config.cluster.initial_nodes.iter().map(ToString::to_string).collect();
    if nodes.is_empty() && config.cluster.bootstrap {
        nodes.push(config.rpc.advertise_address.to_string());
    }
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// RPC addresses of other nodes that are known before any has answered: the configured ones, and those remembered from before the start, since
/// all that were configured may be gone.
#[must_use]
pub fn known_nodes(config: &Config, identity: &Identity) -> BTreeSet<String> {
    let own = config.rpc.advertise_address.to_string();
    identity.membership.iter().flat_map(remembered_nodes).chain(initial_nodes(config)).filter(|address| *address != own).collect()
}

/// RPC addresses of the members at the last stop. Those of the founders count only until others are remembered: after a move, they may
/// lead to a copy of this cluster.
pub(crate) fn remembered_nodes(Membership { founders, peers, .. }: &Membership) -> BTreeSet<String> {
    founders.keys().filter(|_| peers.is_empty() && founders.len() > 1).chain(peers).cloned().collect()
}

/// Asks around until this node may found or has joined; `tell` hears what it waits for. `key_id` is empty without a key file.
///
/// # Errors
/// The cluster that it would found or join is below the floor, and has older binaries.
pub async fn find_place(
    config: &Config,
    identity: &Identity,
    key_id: &str,
    peers: &Peers,
    callers: &Callers,
    tell: impl Fn(&str),
) -> Result<Membership, OldNodes> {
    let own = config.rpc.advertise_address.to_string();
    let nodes = initial_nodes(config);
    let others: BTreeSet<String> = nodes.iter().filter(|address| **address != own).cloned().collect();
    let mut logged = None::<String>;
    let began = Instant::now();
    loop {
        let has_listened = began.elapsed() >= LISTEN_FOR;
        let mut replies = peers.probe_all(&others, PROBE_TIMEOUT).await;
        // Every initial node may have lost its disk, while nodes that joined later still hold data.
        if !replies.iter().any(|(_, reply)| reply.initialised) {
            let heard: BTreeSet<String> = callers.0.lock().iter().filter(|address| !nodes.contains(address)).cloned().collect();
            let found = peers.probe_all(&heard, PROBE_TIMEOUT).await;
            replies.extend(found.into_iter().filter(|(_, reply)| reply.initialised && reply.initial_nodes == nodes));
        }
        if nodes.contains(&own) {
            replies.push((own.clone(), probe_reply(config, identity, key_id.to_owned())));
        }
        let mut answers = replies.iter().map(|(address, reply)| (address.clone(), Some(reply.clone().into()))).collect();
        let foreign = ignore_other_clusters(&config.cluster.name, &own, &identity.incarnation, &mut answers);
        foreign.iter().for_each(|reason| log_refusal(&mut logged, reason));
        replies.retain(|(address, _)| answers.get(address).is_some_and(Option::is_some));
        match decide(&own, &identity.incarnation, &nodes, &answers) {
            Decision::Found { .. } | Decision::RefuseTwo if !has_listened => {}
            Decision::RefuseTwo => {
                log_refusal(&mut logged, TWO_NODES);
                tell(TWO_NODES);
            }
            Decision::Found { store_id, founders } => {
                floor::running_level(peers, &replies).await?;
                return Ok(Membership { store_id, cluster_id: None, founders, peers: BTreeSet::new() });
            }
            Decision::Join => match floor::running_level(peers, &replies).await {
                Err(OldNodes { level: 0, .. }) => tell("joining: no member knows the feature level of the cluster yet"),
                Err(old) => return Err(old),
                Ok(_) => match join(config, identity, key_id, &answers, peers).await {
                    Ok(membership) => return Ok(membership),
                    Err(JoinError::Refused(reason)) => {
                        log_refusal(&mut logged, &reason);
                        tell(&reason);
                    }
                    Err(JoinError::Failed(reason)) => tell(&format!("joining: {reason}")),
                },
            },
            Decision::Wait { reason } if nodes.is_empty() => tell(&format!("no --initial-nodes and no --bootstrap: {reason}")),
            Decision::Wait { reason } => tell(&foreign.unwrap_or(reason)),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Logs a reason unless it is the last one again.
fn log_refusal(logged: &mut Option<String>, reason: &str) {
    if logged.replace(reason.to_owned()).is_none_or(|last| last != reason) {
        tracing::error!("{reason}");
    }
}

/// What this node tells one that starts, founds or joins.
#[must_use]
pub fn probe_reply(config: &Config, identity: &Identity, key_id: String) -> ProbeReply {
    let membership = identity.membership.as_ref();
    ProbeReply {
        address: config.rpc.advertise_address.to_string(),
        cluster_name: config.cluster.name.clone(),
        key_id: Some(key_id),
        initial_nodes: initial_nodes(config),
        incarnation: identity.incarnation.clone(),
        initialised: membership.is_some(),
        cluster_id: membership.and_then(|m| m.cluster_id.clone()).unwrap_or_default(),
        founders: membership.map(|m| m.founders.clone().into_iter().collect()).unwrap_or_default(),
        feature_level: meta::LEVEL,
    }
}

impl From<ProbeReply> for Answer {
    fn from(reply: ProbeReply) -> Self {
        Self {
            address: reply.address,
            cluster_name: reply.cluster_name,
            key_id: reply.key_id.unwrap_or_default(),
            initial_nodes: reply.initial_nodes,
            incarnation: reply.incarnation,
            initialised: reply.initialised,
            founders: reply.founders.into_iter().collect(),
        }
    }
}

/// Why a node has not joined.
enum JoinError {
    /// The operator must change its settings.
    Refused(String),
    /// Another attempt may succeed.
    Failed(String),
}

/// Asks the nodes that are part of a cluster for a new store id.
async fn join(
    config: &Config,
    identity: &Identity,
    key_id: &str,
    answers: &BTreeMap<String, Option<Answer>>,
    peers: &Peers,
) -> Result<Membership, JoinError> {
    let command = MetaCommand::RegisterStore { store_id: None, report: store_report(config, &identity.incarnation) };
    let mut last = "no member responds".to_owned();
    for (address, _) in answers.iter().filter(|(_, a)| a.as_ref().is_some_and(|a| a.initialised)) {
        let mut client = peers.client(address).map_err(|e| JoinError::Failed(e.to_string()))?;
        let Some(probe) = peers.probe(address, PROBE_TIMEOUT).await else { continue };
        // The address may lead to another node by now.
        if probe.cluster_id.is_empty() || probe.cluster_name != config.cluster.name {
            continue;
        }
        let message = ProposeMetaRequest {
            header: Some(header(&probe.cluster_id, 0, JOIN_TIMEOUT)),
            command: command.encode(),
            key_id: Some(key_id.to_owned()),
        };
        match client.propose_meta(request(message, JOIN_TIMEOUT)).await {
            Ok(reply) => match MetaResponse::decode(&reply.into_inner().response) {
                Ok(MetaResponse::Store { store }) => {
                    // This member may be the only node of the cluster that it knows.
                    let (cluster_id, founders, peers) = (Some(probe.cluster_id), BTreeMap::new(), BTreeSet::from([address.clone()]));
                    return Ok(Membership { store_id: store.store_id, cluster_id, founders, peers });
                }
                Ok(other) => last = format!("{address}: {other}"),
                Err(error) => last = format!("{address}: {error}"),
            },
            Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                return Err(JoinError::Refused(format!("refused by {address}: {}", status.message())));
            }
            Err(status) => last = format!("{address}: {}", status.message()),
        }
    }
    Err(JoinError::Failed(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [&str; 3] = ["a", "b", "c"];

    fn nodes() -> Vec<String> {
        NODES.map(str::to_owned).to_vec()
    }

    fn empty(incarnation: &str) -> Option<Answer> {
        let (address, incarnation) = (String::new(), incarnation.into());
        Some(Answer {
            address,
            cluster_name: String::new(),
            key_id: String::new(),
            initial_nodes: nodes(),
            incarnation,
            initialised: false,
            founders: BTreeMap::new(),
        })
    }

    fn founder(incarnation: &str, founders: [&str; 3]) -> Option<Answer> {
        let founders = NODES.iter().zip(founders).map(|(a, i)| ((*a).to_owned(), i.to_owned())).collect();
        Some(Answer { initialised: true, founders, ..empty(incarnation).unwrap() })
    }

    fn round(answers: [Option<Answer>; 3]) -> BTreeMap<String, Option<Answer>> {
        let advertising =
            |address: &str, answer: Answer| if answer.address.is_empty() { Answer { address: address.into(), ..answer } } else { answer };
        NODES.into_iter().zip(answers).map(|(address, answer)| (address.to_owned(), answer.map(|one| advertising(address, one)))).collect()
    }

    #[test]
    fn c12_founds_only_when_all_answer_empty_with_the_same_list() {
        let all = round([empty("ia"), empty("ib"), empty("ic")]);
        let Decision::Found { store_id, founders } = decide("b", "ib", &nodes(), &all) else { panic!() };
        assert_eq!((store_id, founders.len()), (2, 3));
        let Decision::Wait { reason } = decide("b", "ib", &nodes(), &round([empty("ia"), empty("ib"), None])) else { panic!() };
        assert!(reason.contains('c'));
        let mut other = empty("ic").unwrap();
        other.initial_nodes.push("d".into());
        assert!(matches!(decide("b", "ib", &nodes(), &round([empty("ia"), empty("ib"), Some(other)])), Decision::Wait { .. }));
    }

    #[test]
    fn c12_waits_while_an_address_leads_to_another_member() {
        let at = |address: &str, incarnation| Some(Answer { address: address.into(), ..empty(incarnation).unwrap() });
        let swapped = round([at("b", "ib"), at("a", "ia"), at("c", "ic")]);
        let reason = "a is answered by the node that advertises b".to_owned();
        assert_eq!(decide("c", "ic", &nodes(), &swapped), Decision::Wait { reason });
        let right = round([at("a", "ia"), at("b", "ib"), at("c", "ic")]);
        assert!(matches!(decide("c", "ic", &nodes(), &right), Decision::Found { store_id: 3, .. }));
    }

    #[test]
    fn c11_initial_members_bootstrap_only_if_all_have_the_same_key() {
        let keys = ["", "k1", "k2"];
        let with = |key: &str| Some(Answer { key_id: key.to_owned(), ..empty("i").unwrap() });
        for own in keys {
            for (b, c) in keys.into_iter().flat_map(|b| keys.map(|c| (b, c))) {
                let agree = b == own && c == own;
                match decide("a", "i", &nodes(), &round([with(own), with(b), with(c)])) {
                    Decision::Wait { reason } => assert!(!agree && reason.contains("--storage.encryption-key-file"), "{reason}"),
                    decision => assert!(agree && matches!(decision, Decision::Found { .. }), "{own:?} {b:?} {c:?}"),
                }
            }
        }
    }

    #[test]
    fn c12_a_slower_founder_still_founds_after_the_first_has() {
        let all = round([founder("ia", ["ia", "ib", "ic"]), empty("ib"), empty("ic")]);
        assert!(matches!(decide("b", "ib", &nodes(), &all), Decision::Found { store_id: 2, .. }));
    }

    #[test]
    fn c12_a_lost_disk_joins_and_cannot_found_a_second_cluster() {
        let all = round([founder("ia", ["ia", "ib", "ic"]), empty("new"), founder("ic", ["ia", "ib", "ic"])]);
        assert_eq!(decide("b", "new", &nodes(), &all), Decision::Join);
        let alone = round([None, empty("new"), None]);
        assert!(matches!(decide("b", "new", &nodes(), &alone), Decision::Wait { .. }));
    }

    #[test]
    fn c12_a_disk_lost_between_two_founders_answers_is_not_taken_for_either() {
        // a counted the lost disk, c counted the new one: as replica 2 it could vote twice in one term.
        let all = round([founder("ia", ["ia", "ib", "ic"]), empty("new"), founder("ic", ["ia", "new", "ic"])]);
        assert_eq!(decide("b", "new", &nodes(), &all), Decision::Join);
        let first_is_down = round([None, empty("new"), founder("ic", ["ia", "new", "ic"])]);
        assert!(matches!(decide("b", "new", &nodes(), &first_is_down), Decision::Wait { .. }));
    }

    #[test]
    fn c12_members_of_a_cluster_with_another_name_are_not_joined() {
        let named = |name: &str, answer: Option<Answer>| Some(Answer { cluster_name: name.into(), ..answer.unwrap() });
        let decided = |mut answers| {
            let refusal = ignore_other_clusters("staging", "b", "ib", &mut answers);
            (refusal.is_some(), decide("b", "ib", &nodes(), &answers))
        };
        let member = |name| named(name, founder("ia", ["ia", "old", "ic"]));
        assert!(matches!(decided(round([member("prod"), empty("ib"), empty("ic")])), (true, Decision::Wait { .. })));
        assert_eq!(decided(round([member("prod"), empty("ib"), member("staging")])), (true, Decision::Join));
        let counts_us = named("prod", founder("ia", ["ia", "ib", "ic"]));
        assert!(matches!(decided(round([counts_us, empty("ib"), empty("ic")])), (false, Decision::Found { .. })));
    }

    #[test]
    fn c12_two_empty_nodes_do_not_bootstrap_but_one_of_two_joins_or_completes_a_bootstrap() {
        let decided = |other: Option<Answer>| {
            let mut answers = round([other, empty("ib"), None]);
            answers.remove("c");
            answers.values_mut().flatten().for_each(|answer| answer.initial_nodes.truncate(2));
            decide("b", "ib", &nodes()[..2], &answers)
        };
        assert_eq!(decided(empty("ia")), Decision::RefuseTwo);
        assert!(matches!(decided(None), Decision::Wait { .. }));
        assert_eq!(decided(founder("ia", ["ia", "lost", ""])), Decision::Join);
        assert!(matches!(decided(founder("ia", ["ia", "ib", ""])), Decision::Found { store_id: 2, .. }));
    }

    #[test]
    fn a_node_outside_the_list_joins_or_waits() {
        let founded = round([founder("ia", ["ia", "ib", "ic"]), founder("ib", ["ia", "ib", "ic"]), None]);
        assert_eq!(decide("x", "ix", &nodes(), &founded), Decision::Join);
        let unfounded = round([empty("ia"), empty("ib"), empty("ic")]);
        assert!(matches!(decide("x", "ix", &nodes(), &unfounded), Decision::Wait { .. }));
    }
}
