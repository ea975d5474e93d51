//! The rates of a workspace over all nodes, of samples (`invariants.md` C9) and of queries: the leader of the meta group holds a bucket for each, and
//! nodes lease from it what they need for a second.
//!
//! ```text
//! node: enough leased? --yes--> let in
//!              `-no-> ask the leader: what the request needs, and as much again as the node lets in in a second
//!                        `-nobody leads, or answers: the node's own part of the rate, for a second, then ask again
//! ```
//!
//! What is left of a lease goes back with the next question. A new leader begins with what the nodes heard that the one before had left.
//! A node's part is what it let in of late, and no less than an equal one: who is within the rate is not refused because a leader died,
//! for most senders drop what is answered with 429. All parts together are less than twice the rate.
//!
//! Rules and small scrape jobs may borrow up to one burst from the future. Other requests are refused until that is repaid, so they cannot
//! crowd those out.

use crate::LimitsHandle;
use cluster::peers::{header, request};
use futures::future::BoxFuture;
use meta::quotas::Quotas;
use meta::state::{ShardRecord, WorkspaceRecord};
use model::bucket::{Bucket, Rate};
use model::planted::{self, Bug};
use model::{ShardId, StoreId};
use parking_lot::Mutex;
use proto::node::{LeaseReply, LeaseRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a lease holds, and how long a node that reached no leader asks none.
const LEASE: Duration = Duration::from_secs(1);
/// How long a request waits for the leader's answer.
const PATIENCE: Duration = Duration::from_millis(300);
/// Seconds of the rate that may come at once where nothing else is set.
const BURST_S: f64 = 10.0;
/// After how long a node that does not ask has no part in a rate.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// What a workspace has a rate of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metered {
    /// Samples that are written.
    Samples,
    /// PromQL queries.
    Queries,
}

impl Metered {
    /// The rate that quotas set, if any.
    #[must_use]
    pub fn rate(self, quotas: &Quotas) -> Option<Rate> {
        let (per_second, burst) = match self {
            Self::Samples => (quotas.ingestion_rate, quotas.ingestion_burst_size),
            Self::Queries => (quotas.query_rate, quotas.query_burst_size),
        };
        let per_second = per_second?;
        Some(Rate { per_second, burst: burst.map_or(per_second * BURST_S, |burst| burst as f64) })
    }
}

/// What the leader of the meta group has lent, by workspace. It lives in memory, for one term.
#[derive(Debug, Default)]
struct Lender {
    term: u64,
    lent: BTreeMap<String, Lent>,
}

#[derive(Debug)]
struct Lent {
    bucket: Bucket,
    /// When each store asked last.
    users: BTreeMap<u64, Duration>,
}

/// A node's question.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Asked {
    store: u64,
    /// What the request at hand needs.
    wanted: f64,
    /// What is left of the lease before. Negative if rules have borrowed.
    left: f64,
    /// How many a second were let in since the question before.
    used: f64,
    /// What the leader had left when it answered last, and how long ago that was.
    known: Option<(f64, Duration)>,
}

/// The leader's answer.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Answer {
    /// Tokens for a second; 0 if there are too few for the request.
    granted: f64,
    /// What the leader has left.
    level: f64,
    /// The node's part of the rate while nobody leads.
    part: f64,
}

impl Lender {
    fn lend(&mut self, term: u64, workspace: &str, rate: Rate, asked: Asked, now: Duration) -> Answer {
        if self.term != term {
            *self = Self { term, lent: BTreeMap::new() };
        }
        let Asked { store, wanted, left, used, known } = asked;
        let lent = self.lent.entry(workspace.to_owned()).or_insert_with(|| {
            let level = known.map_or(rate.burst, |(level, age)| (level + age.as_secs_f64() * rate.per_second).min(rate.burst));
            Lent { bucket: Bucket::new(level, now), users: BTreeMap::new() }
        });
        lent.users.retain(|_, at| now.saturating_sub(*at) < FORGOTTEN_AFTER);
        lent.users.insert(store, now);
        let equal = 1.0 / lent.users.len() as f64;
        lent.bucket = adjusted(lent.bucket, rate, left, now);
        let mut granted = 0.0;
        if lent.bucket.take(rate, wanted, now).is_ok() {
            // Others may need theirs.
            let more = used.min(lent.bucket.level(rate, now) * equal).max(0.0);
            granted = if lent.bucket.take(rate, more, now).is_ok() { wanted + more } else { wanted };
        }
        Answer { granted, level: lent.bucket.level(rate, now), part: (used / rate.per_second).clamp(equal, 1.0) }
    }
}

/// What a node has leased for one workspace.
#[derive(Debug, Default)]
struct Lease {
    tokens: f64,
    until: Duration,
    /// What was let in since the last question, and when that was.
    used: (f64, Duration),
    /// What the leader had left when it answered last.
    known: Option<(f64, Duration)>,
    part: Option<f64>,
    /// The node's own bucket while nobody leads, and until when it asks nobody.
    alone: Option<(Bucket, Duration)>,
}

/// Whether something may come in.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    LetIn,
    /// Too many; when to come again.
    Refuse(Duration),
    /// The leader must be asked.
    Ask,
}

impl Lease {
    /// Decides without the leader, if that can be.
    fn take(&mut self, rate: Rate, wanted: f64, now: Duration) -> Verdict {
        if let Some((bucket, until)) = &mut self.alone
            && now < *until
        {
            if let Err(after) = bucket.take(rate.share(self.part.unwrap_or(1.0)), wanted, now) {
                return Verdict::Refuse(after);
            }
            self.used.0 += wanted;
            return Verdict::LetIn;
        }
        if now < self.until && self.tokens >= wanted {
            self.tokens -= wanted;
            self.used.0 += wanted;
            return Verdict::LetIn;
        }
        // The leader cannot have more than what it had and what has come since, so that a flood of requests is no flood of questions.
        let fresh = self.known.filter(|(_, at)| now.saturating_sub(*at) < LEASE);
        let most = fresh.map(|(level, at)| level + now.saturating_sub(at).as_secs_f64() * rate.per_second + self.tokens);
        let missing = most.map_or(0.0, |most| wanted.min(rate.burst) - most);
        if missing > 0.0 { Verdict::Refuse(wait(missing, rate)) } else { Verdict::Ask }
    }

    /// What to ask the leader. What is left of the lease is the leader's from now on, whether it answers or not.
    fn ask(&mut self, store: u64, wanted: f64, now: Duration) -> Asked {
        let (used, since) = self.used;
        let used = used / now.saturating_sub(since).max(LEASE).as_secs_f64();
        let left = std::mem::take(&mut self.tokens);
        Asked { store, wanted, left, used, known: self.known.map(|(level, at)| (level, now.saturating_sub(at))) }
    }

    fn heard(&mut self, answer: Answer, rate: Rate, wanted: f64, now: Duration) -> Verdict {
        let Answer { granted, level, part } = answer;
        let is_granted = granted >= wanted;
        *self = Self {
            tokens: if is_granted { granted - wanted } else { 0.0 },
            until: now + LEASE,
            used: (if is_granted { wanted } else { 0.0 }, now),
            known: Some((level, now)),
            part: Some(part),
            alone: None,
        };
        if is_granted { Verdict::LetIn } else { Verdict::Refuse(wait(wanted.min(rate.burst) - level, rate)) }
    }

    /// Nobody answered: the node lets in its part of the rate alone, and of what the leader had left.
    fn unheard(&mut self, rate: Rate, left: f64, stores: usize, now: Duration) {
        let part = *self.part.get_or_insert(1.0 / stores.max(1) as f64);
        let had = self.known.map_or(rate.burst, |(level, at)| level + now.saturating_sub(at).as_secs_f64() * rate.per_second);
        let bucket = self.alone.map_or_else(|| Bucket::new(left + had * part, now), |(bucket, _)| bucket);
        self.alone = Some((bucket, now + LEASE));
    }

    /// Admits a request that was refused, unless the workspace would then owe more than a burst. The next question reports the debt.
    fn borrow(&mut self, rate: Rate, wanted: f64, now: Duration) -> bool {
        let own_rate = if self.alone.is_some() { rate.share(self.part.unwrap_or(1.0)) } else { rate };
        let known = self.known.map_or(0.0, |(level, at)| level + now.saturating_sub(at).as_secs_f64() * rate.per_second);
        let level = self.alone.map_or(known + self.tokens, |(mut bucket, _)| bucket.level(own_rate, now));
        if level - wanted.min(own_rate.burst) < -own_rate.burst && !planted::is(Bug::BorrowingUnbounded) {
            return false;
        }
        match &mut self.alone {
            Some((bucket, _)) => *bucket = adjusted(*bucket, own_rate, -wanted, now),
            None => self.tokens -= wanted,
        }
        self.used.0 += wanted;
        true
    }

    /// Takes back what was let in and not used.
    fn put_back(&mut self, number: f64) {
        match &mut self.alone {
            Some((bucket, _)) => bucket.put_back(number),
            None => self.tokens += number,
        }
        self.used.0 = (self.used.0 - number).max(0.0);
    }
}

/// Adds `tokens`, which may be negative.
fn adjusted(mut bucket: Bucket, rate: Rate, tokens: f64, now: Duration) -> Bucket {
    Bucket::new(bucket.level(rate, now) + tokens, now)
}

fn wait(missing: f64, rate: Rate) -> Duration {
    Duration::try_from_secs_f64(missing.max(0.0) / rate.per_second).unwrap_or(Duration::MAX)
}

/// The lease of one workspace on this node.
#[derive(Debug, Default)]
struct Own {
    /// Held while the leader is asked: others of the workspace wait for the same answer.
    lease: tokio::sync::Mutex<Lease>,
    /// What goes back to the lease.
    returned: Mutex<f64>,
}

/// What a node has leased, and, while it leads the meta group, what it has lent.
#[derive(Debug, Default)]
pub struct Leases {
    samples: Book,
    queries: Book,
}

/// The same, of one kind.
#[derive(Debug, Default)]
struct Book {
    own: Mutex<BTreeMap<String, Arc<Own>>>,
    lender: Mutex<Lender>,
}

impl Book {
    fn of(&self, workspace: &str, exists: impl Fn(&str) -> bool) -> Arc<Own> {
        let mut leases = self.own.lock();
        if let Some(known) = leases.get(workspace) {
            return Arc::clone(known);
        }
        leases.retain(|workspace, _| exists(workspace));
        Arc::clone(leases.entry(workspace.to_owned()).or_default())
    }
}

impl Leases {
    fn book(&self, of: Metered) -> &Book {
        match of {
            Metered::Samples => &self.samples,
            Metered::Queries => &self.queries,
        }
    }

    /// Gives back what was taken and not used. Samples that were not stored: because another sender of the same series is followed (`invariants.md`
    /// C10), so that a pair takes no more of the rate than one, or because a shard gave no answer and the sender has to repeat them.
    pub fn put_back(&self, of: Metered, workspace: &str, number: u64) {
        if number > 0
            && let Some(own) = self.book(of).own.lock().get(workspace)
        {
            *own.returned.lock() += number as f64;
        }
    }
}

/// Takes the samples of one request, or queries, from the workspace's rate, all or none.
///
/// # Errors
/// They are too many now: when to come again.
pub fn take<'a>(node: &'a LimitsHandle, workspace: &'a WorkspaceRecord, of: Metered, number: u32) -> BoxFuture<'a, Result<(), Duration>> {
    Box::pin(async move {
        let Some(rate) = of.rate(&workspace.quotas).filter(|_| number > 0) else { return Ok(()) };
        let wanted = f64::from(number);
        let own = node.leases().book(of).of(&workspace.id, |id| node.cluster().meta().workspace(id).is_some());
        let mut lease = own.lease.lock().await;
        lease.put_back(std::mem::take(&mut *own.returned.lock()));
        let mut verdict = lease.take(rate, wanted, node.cluster().clock().monotonic());
        if verdict == Verdict::Ask {
            let asked = lease.ask(node.cluster().store_id().0, wanted, node.cluster().clock().monotonic());
            let answer = tokio::time::timeout(PATIENCE, ask(node, &workspace.id, of, rate, asked)).await.ok().flatten();
            let now = node.cluster().clock().monotonic();
            verdict = match answer {
                Some(answer) => lease.heard(answer, rate, wanted, now),
                None => {
                    lease.unheard(rate, asked.left, node.cluster().others().len() + 1, now);
                    lease.take(rate, wanted, now)
                }
            };
        }
        match verdict {
            Verdict::Refuse(after) => Err(after),
            Verdict::LetIn | Verdict::Ask => Ok(()),
        }
    })
}

/// As [`take`], for the query or the results of a rule, and the scrapes of a small job. They may borrow.
///
/// # Errors
/// Rules alone exceed the rate: when to come again.
pub fn take_for_rule<'a>(
    node: &'a LimitsHandle,
    workspace: &'a WorkspaceRecord,
    of: Metered,
    number: u32,
) -> BoxFuture<'a, Result<(), Duration>> {
    Box::pin(async move {
        let Err(after) = take(node, workspace, of, number).await else { return Ok(()) };
        let Some(rate) = of.rate(&workspace.quotas) else { return Ok(()) };
        let own = node.leases().book(of).of(&workspace.id, |id| node.cluster().meta().workspace(id).is_some());
        let has_borrowed = own.lease.lock().await.borrow(rate, f64::from(number), node.cluster().clock().monotonic());
        if has_borrowed { Ok(()) } else { Err(after) }
    })
}

/// Asks whoever leads the meta group.
async fn ask(node: &LimitsHandle, workspace: &str, of: Metered, rate: Rate, asked: Asked) -> Option<Answer> {
    let others = node.cluster().others();
    for store in leaders(node) {
        if store == node.cluster().store_id() {
            if let Some(answer) = lend_here(node, workspace, of, rate, asked) {
                return Some(answer);
            }
            continue;
        }
        let Some(mut client) = others.get(&store).and_then(|address| node.cluster().peers().client(address).ok()) else { continue };
        let message = LeaseRequest {
            header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, PATIENCE)),
            workspace: workspace.to_owned(),
            wanted: asked.wanted,
            left: asked.left,
            used: asked.used,
            known_level: asked.known.map(|(level, _)| level),
            is_of_queries: of == Metered::Queries,
            known_age_ms: asked.known.map_or(0, |(_, age)| u32::try_from(age.as_millis()).unwrap_or(u32::MAX)),
        };
        if let Ok(reply) = client.lease(request(message, PATIENCE)).await {
            node.storage().leaders().note(ShardId::META, Some(store));
            let LeaseReply { granted, level, part } = reply.into_inner();
            return Some(Answer { granted, level, part });
        }
    }
    None
}

/// Stores that may lead the meta group, the likeliest first.
fn leaders(node: &LimitsHandle) -> Vec<StoreId> {
    if let Some((_, store)) = node.cluster().groups().group(ShardId::META).and_then(|group| group.status().leader) {
        return vec![store];
    }
    let meta = node.cluster().meta().get();
    let hinted = node.storage().leaders().leader(node.storage(), &meta, ShardId::META, 0);
    let members = meta.group.iter().flat_map(ShardRecord::voting_stores).filter(|store| Some(*store) != hinted);
    hinted.into_iter().chain(members).collect()
}

/// Lends from here; none unless this node leads the meta group.
fn lend_here(node: &LimitsHandle, workspace: &str, of: Metered, rate: Rate, asked: Asked) -> Option<Answer> {
    let term = node.cluster().meta_leader_term()?;
    let mut lender = node.leases().book(of).lender.lock();
    if !lender.lent.contains_key(workspace) {
        lender.lent.retain(|id, _| node.cluster().meta().workspace(id).is_some());
    }
    Some(lender.lend(term, workspace, rate, asked, node.cluster().clock().monotonic()))
}

/// Answers another node; none unless this node leads the meta group.
#[must_use]
pub fn serve(node: &LimitsHandle, request: &LeaseRequest) -> Option<LeaseReply> {
    let store = request.header.as_ref().map_or(0, |header| header.from_store);
    let LeaseRequest { workspace, wanted, left, used, known_level, known_age_ms, is_of_queries, .. } = request;
    let of = if *is_of_queries { Metered::Queries } else { Metered::Samples };
    let known = known_level.map(|level| (level, Duration::from_millis(u64::from(*known_age_ms))));
    let asked = Asked { store, wanted: *wanted, left: *left, used: *used, known };
    let answer = match node.cluster().meta().workspace(workspace).and_then(|workspace| of.rate(&workspace.record.quotas)) {
        Some(rate) => lend_here(node, workspace, of, rate, asked)?,
        // The other node has yet to hear that there is no limit any more.
        None => Answer { granted: *wanted, level: *wanted, part: 1.0 },
    };
    Some(LeaseReply { granted: answer.granted, level: answer.level, part: answer.part })
}

#[cfg(test)]
mod tests;
