use super::inbox::EXPIRED;
use super::*;
use crate::config::RaftConfig;
use crate::testing::{TestCluster, fast_config};
use model::ReplicaId;
use proto::raft::entry::Payload;
use proto::raft::frame::Body;
use proto::raft::{Append, IdleGroup, LogId, Member, Membership, Vote, VoteRequest, Voters};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

const PATIENCE: Duration = Duration::from_secs(60);

/// A connection to a store's inbox, driven by hand.
struct Wire {
    to_inbox: mpsc::Sender<Arrived>,
    answers: mpsc::Receiver<Frame>,
}

impl Wire {
    fn to(cluster: &TestCluster, store: StoreId) -> Self {
        let inbox = cluster.nodes[&store].groups.as_ref().unwrap().inbox();
        let (to_inbox, incoming) = mpsc::channel(8);
        let (outgoing, answers) = mpsc::channel(8);
        tokio::spawn(async move { inbox.serve(Connection { outgoing, incoming }).await });
        Self { to_inbox, answers }
    }

    async fn ask(&mut self, stream: u64, sequence: u64, body: Body, deadline: Option<Instant>) -> Body {
        self.send(stream, sequence, body, deadline).await;
        self.answer(stream, sequence).await
    }

    async fn send(&self, stream: u64, sequence: u64, body: Body, deadline: Option<Instant>) {
        let frame = Frame { to_replica: 1, from_replica: 9, stream, sequence, body: Some(body), ..Frame::default() };
        self.to_inbox.send(Arrived { frame, deadline }).await.unwrap();
    }

    async fn answer(&mut self, stream: u64, sequence: u64) -> Body {
        let answer = tokio::time::timeout(PATIENCE, self.answers.recv()).await.unwrap().unwrap();
        assert_eq!((answer.stream, answer.sequence), (stream, sequence));
        answer.body.unwrap()
    }
}

fn past() -> Option<Instant> {
    Instant::now().checked_sub(Duration::from_millis(1))
}

fn soon() -> Option<Instant> {
    Some(Instant::now() + PATIENCE)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_past_its_deadline_is_dropped_before_any_work() {
    let cluster = TestCluster::start(1, fast_config()).await.unwrap();
    let mut wire = Wire::to(&cluster, StoreId(1));
    let vote = |term| Body::Vote(VoteRequest { vote: Some(Vote { term, leader: 9, committed: false }), ..VoteRequest::default() });
    assert_eq!(wire.ask(1, 0, vote(7), past()).await, Body::Rejected(EXPIRED.to_owned()));
    assert_eq!(cluster.group(StoreId(1)).status().term, 0, "the vote was not looked at");
    assert!(matches!(wire.ask(2, 0, vote(8), soon()).await, Body::VoteAnswer(answer) if answer.granted));
    assert!(matches!(wire.ask(3, 0, vote(9), None).await, Body::VoteAnswer(answer) if answer.granted));
}

/// An append of one entry by the leader of term 3.
fn append(index: u64, prev: Option<u64>, payload: Payload) -> Body {
    let id = |index| LogId { term: 3, leader: 9, index };
    let entries = vec![proto::raft::Entry { log_id: Some(id(index)), payload: Some(payload) }];
    Body::Append(Append { vote: Some(Vote { term: 3, leader: 9, committed: true }), prev: prev.map(id), entries, commit: None })
}

/// Where the log of store 1 ends once it has reached `least`: the status may be told a moment after the answer.
async fn last_index(cluster: &TestCluster, least: u64) -> Option<u64> {
    let mut status = cluster.group(StoreId(1)).watch();
    let reached = status.wait_for(|status| status.last_log_index >= Some(least));
    tokio::time::timeout(PATIENCE, reached).await.unwrap().unwrap().last_log_index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn append_past_its_deadline_ends_its_exchange() {
    let cluster = TestCluster::start(1, fast_config()).await.unwrap();
    let mut wire = Wire::to(&cluster, StoreId(1));
    let entry = |index, prev| append(index, prev, Payload::Blank(true));
    assert!(matches!(wire.ask(1, 0, entry(0, None), soon()).await, Body::AppendAnswer(_)));
    assert_eq!(wire.ask(1, 1, entry(1, Some(0)), past()).await, Body::Rejected(EXPIRED.to_owned()));
    // Taken for what was dropped, this one's answer would acknowledge an entry that is not here.
    assert!(matches!(wire.ask(1, 2, entry(2, Some(1)), soon()).await, Body::Rejected(_)));
    assert_eq!(last_index(&cluster, 0).await, Some(0));
    assert!(matches!(wire.ask(2, 0, entry(1, Some(0)), soon()).await, Body::AppendAnswer(_)));
    assert_eq!(last_index(&cluster, 1).await, Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_of_a_full_disk_overtakes_no_answer() {
    let cluster = TestCluster::start(1, fast_config()).await.unwrap();
    let node = &cluster.nodes[&StoreId(1)];
    node.disk_full.store(true, Ordering::SeqCst);
    node.engine.set_sync_delay(Duration::from_millis(100));
    let mut wire = Wire::to(&cluster, StoreId(1));
    let written = || Payload::Normal("a=1".into());
    wire.send(1, 0, append(0, None, Payload::Blank(true)), soon()).await;
    wire.send(1, 1, append(1, Some(0), written()), soon()).await;
    wire.send(1, 2, append(2, Some(1), written()), soon()).await;
    assert!(matches!(wire.answer(1, 0).await, Body::AppendAnswer(_)));
    assert!(matches!(wire.answer(1, 1).await, Body::Rejected(_)));
    // What followed in that exchange has no answer, and an exchange that begins with a refusal has one.
    assert!(matches!(wire.ask(2, 0, append(1, Some(0), written()), soon()).await, Body::Rejected(_)));
    assert_eq!(cluster.group(StoreId(1)).status().last_log_index, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c17_a_heartbeat_that_the_request_to_sleep_overtook_wakes_nobody() {
    // No interval ends, however slow the machine is.
    let config = RaftConfig { heartbeat: PATIENCE, election_min: PATIENCE * 4, election_max: PATIENCE * 8, ..fast_config() };
    let cluster = TestCluster::start(1, config).await.unwrap();
    let (group, mut wire) = (cluster.group(StoreId(1)), Wire::to(&cluster, StoreId(1)));
    let members = [1, 9].map(|id| Member { replica_id: id, store_id: id }).to_vec();
    let membership = Membership { configs: vec![Voters { replica_ids: vec![1, 9] }], members };
    wire.ask(1, 0, append(0, None, Payload::Membership(membership)), soon()).await;
    let (vote, last) = (Some(Vote { term: 3, leader: 9, committed: true }), Some(LogId { term: 3, leader: 9, index: 0 }));
    let heartbeat = || Body::Append(Append { vote, prev: last, entries: Vec::new(), commit: last });
    wire.ask(2, 0, heartbeat(), soon()).await;
    tokio::time::timeout(PATIENCE, group.watch().wait_for(|status| status.commit_index == Some(0))).await.unwrap().unwrap();
    assert!(group.agree(&IdleGroup { to_replica: 1, from_replica: 9, term: 3, last_index: 0 }, Duration::ZERO, &BTreeSet::new()));

    assert!(matches!(wire.ask(3, 0, heartbeat(), soon()).await, Body::AppendAnswer(_)));
    assert!(group.is_asleep());
    wire.ask(1, 1, append(1, Some(0), Payload::Blank(true)), soon()).await;
    assert!(!group.is_asleep());
}

#[test]
fn arrival_starts_the_deadline() {
    let frame = Frame { deadline_ms: 500, ..Frame::default() };
    let (before, patience) = (Instant::now(), Duration::from_millis(500));
    let deadline = Arrived::from(frame).deadline.unwrap();
    assert!(deadline >= before + patience && deadline <= Instant::now() + patience, "{deadline:?}");
    assert_eq!(Arrived::from(Frame::default()).deadline, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answer_waits_a_quarter_of_what_its_request_could() {
    let cluster = TestCluster::start(1, fast_config()).await.unwrap();
    let mut wire = Wire::to(&cluster, StoreId(1));
    let body = Some(Body::Vote(VoteRequest { vote: Some(Vote { term: 1, leader: 9, committed: false }), ..VoteRequest::default() }));
    let frame = Frame { to_replica: ReplicaId(1).0, stream: 1, patience_ms: 8, body, ..Frame::default() };
    wire.to_inbox.send(frame.into()).await.unwrap();
    assert_eq!(wire.answers.recv().await.unwrap().patience_ms, 2);
}
