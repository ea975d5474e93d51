//! Many small workspaces: their creation, their cost while idle and under load, the death of a node, and a rolling restart.

use super::idle::{Plan, measured, mib, percent, until_led};
use crate::check::workload::write_request;
use crate::client::sender::Senders;
use crate::client::{Client, QueryAnswer};
use crate::cluster::Cluster;
use crate::run::{self, RunError};
use model::clock::{Clock, SystemClock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(60);
/// Series in each request. A busy workspace gets one request a second.
const SERIES: u64 = 100;
/// One in so many workspaces is busy.
const BUSY_SHARE: usize = 5;
/// Idle workspaces that are written to right after the death of a node.
const WOKEN: usize = 30;
/// Workspaces that are created at the same time.
const CREATORS: usize = 4;

/// Runs all phases; returns the figures, and whether they are within their bounds.
///
/// # Errors
/// The cluster does not come up, refuses a workspace or a write, or does not return what it acknowledged.
pub async fn workspaces(plan: &Plan) -> Result<(String, bool), RunError> {
    let cluster = run::local(plan.setup.clone()).await?;
    let client = Client::new(&cluster.addresses())?;
    let began = Instant::now();
    let (all, first_writes) = create_all(&client, plan.workspaces as usize).await?;
    let created = began.elapsed().as_secs_f64();
    sleep(plan.time).await;
    let (idle_cpu, idle_mib) = cost(&cluster, plan.time / 4).await?;

    let (phase, phases) = watch::channel(Some(0));
    let (busy, idle) = all.split_at(all.len().div_ceil(BUSY_SHARE));
    let woken = &idle[..idle.len().min(WOKEN)];
    let offset = |at: usize| SECOND.mul_f64(at as f64 / busy.len() as f64);
    let load: JoinSet<_> = busy.iter().enumerate().map(|(at, client)| send(client.clone(), offset(at), phases.clone())).collect();
    sleep(SECOND * 3).await;
    let (busy_cpu, busy_mib) = cost(&cluster, plan.time / 4).await?;
    phase.send_replace(Some(1));
    cluster.kill(0).await;
    let waking: JoinSet<_> = woken.iter().cloned().map(|client| async move { write(&Senders::new(client)).await }).collect();
    sleep(SECOND * 10).await;
    let idle_failover = waking.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().max().unwrap_or_default();
    phase.send_replace(Some(2));
    restart(&cluster, &client, 0).await?;
    let rolled = roll(&cluster, &client).await?;
    phase.send_replace(None);
    let mut slowest = [Duration::ZERO; 3];
    for (client, sent) in load.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()? {
        check(&client, 0, sent.requests + 1).await?;
        slowest.iter_mut().zip(sent.slowest).for_each(|(all, own)| *all = own.max(*all));
    }
    for (at, client) in idle.iter().enumerate() {
        check(client, at % client.nodes(), if at < woken.len() { 2 } else { 1 }).await?;
    }
    cluster.stop_all().await;
    // A request that was under way at the node's death began in the first phase.
    let (failover, restarting) = (slowest[0].max(slowest[1]), slowest[2]);
    let passed = created <= 300.0 && idle_cpu <= 10.0 && idle_mib <= 512.0 && busy_cpu < 50.0 && failover.max(idle_failover) <= SECOND * 5;
    let [median, p99] = [50, 99].map(|percent| first_writes.get(first_writes.len() * percent / 100).copied().unwrap_or_default());
    let text = format!(
        "{} workspaces created, written and read in {created:.1} s; first write: median {median:.0?}, p99 {p99:.0?}\n\
         idle: {idle_cpu:.1} % of a core, {idle_mib:.0} MiB\n{} busy: {busy_cpu:.1} % of a core, {busy_mib:.0} MiB\n\
         slowest write after a node's death: {failover:.1?} to a busy workspace, {idle_failover:.1?} to an idle one\n\
         rolling restart: {rolled}; slowest write {restarting:.1?}\n{}",
        all.len(),
        busy.len(),
        if passed { "OK" } else { "FAILED" }
    );
    Ok((text, passed))
}

/// Restarts one node after another, and returns how long the slowest stop and start took.
async fn roll(cluster: &Cluster, client: &Client) -> Result<String, RunError> {
    let (mut stop, mut start) = (Duration::ZERO, Duration::ZERO);
    for node in 0..client.nodes() {
        let ended = cluster.stop(node).await.filter(|ended| ended.code == Some(0));
        let ended = ended.ok_or_else(|| RunError::Harness(format!("node-{} did not stop cleanly in time", node + 1)))?;
        let began = Instant::now();
        restart(cluster, client, node).await?;
        (stop, start) = (stop.max(ended.took), start.max(began.elapsed()));
    }
    Ok(format!("slowest stop {stop:.1?}, slowest start {start:.1?}"))
}

/// Creates, writes to and reads each workspace. Returns their clients and the sorted times of their first writes.
async fn create_all(client: &Client, count: usize) -> Result<(Vec<Client>, Vec<Duration>), RunError> {
    let creator = |first: usize| {
        let client = client.clone();
        async move {
            let mut created = Vec::new();
            for number in (first..count).step_by(CREATORS) {
                let own = client.of_workspace(&client.create_workspace(number, &format!("jepsen-{number}")).await?);
                let took = write(&Senders::new(own.clone())).await?;
                check(&own, number % own.nodes(), 1).await?;
                created.push((own, took));
            }
            Ok::<_, RunError>(created)
        }
    };
    let creators: JoinSet<_> = (0..CREATORS).map(creator).collect();
    let created = creators.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (clients, mut times): (Vec<_>, Vec<_>) = created.into_iter().flatten().unzip();
    times.sort_unstable();
    Ok((clients, times))
}

/// Writes one sample to each series, and returns how long that took with all retries.
async fn write(senders: &Senders) -> Result<Duration, RunError> {
    let now_ms = SystemClock::default().now_ms();
    let row = |series: u64| (vec![("__name__", "small".to_owned()), ("series", series.to_string())], vec![(now_ms, 1.0_f64.to_bits())]);
    let delivery = senders.deliver(write_request((0..SERIES).map(row)), PATIENCE).await;
    if delivery.is_acked { Ok(delivery.took) } else { Err(RunError::Harness(format!("a write failed: {:?}", delivery.error))) }
}

/// Checks that a workspace holds exactly the samples of so many requests.
async fn check(client: &Client, node: usize, requests: u64) -> Result<(), RunError> {
    let time = (SystemClock::default().now_ms() / 1000 + 1).to_string();
    let expected = (requests * SERIES).to_string();
    match client.query(node, "sum(count_over_time(small[1h]))", &time).await {
        QueryAnswer::Rows { rows, .. } if rows.iter().flat_map(|row| &row.points).any(|(_, value)| *value == expected) => Ok(()),
        other => Err(RunError::Harness(format!("expected {expected} samples, got {other:?}"))),
    }
}

/// What one busy workspace was sent.
#[derive(Default)]
struct Sent {
    requests: u64,
    /// The slowest request that began in each phase.
    slowest: [Duration; 3],
}

/// Writes once a second until there is no phase any more.
async fn send(client: Client, offset: Duration, phases: watch::Receiver<Option<usize>>) -> Result<(Client, Sent), RunError> {
    let (senders, mut sent) = (Senders::new(client.clone()), Sent::default());
    sleep(offset).await;
    loop {
        let Some(phase) = *phases.borrow() else { return Ok((client, sent)) };
        let took = write(&senders).await?;
        sent.requests += 1;
        sent.slowest[phase] = sent.slowest[phase].max(took);
        // The next request needs another timestamp.
        sleep(SECOND.saturating_sub(took)).await;
    }
}

/// The highest CPU use in percent of a core, and the highest resident memory in MiB, of any node.
async fn cost(cluster: &Cluster, time: Duration) -> Result<(f64, f64), RunError> {
    let (before, began) = (measured(cluster).await?, Instant::now());
    sleep(time).await;
    let after = measured(cluster).await?;
    let cpu = before.iter().zip(&after).map(|(before, after)| percent(before, after, began.elapsed())).fold(0.0, f64::max);
    Ok((cpu, mib(after.iter().map(|usage| usage.resident).max().unwrap_or(0))))
}

/// Starts a node, and waits until every group has its replicas and a leader.
async fn restart(cluster: &Cluster, client: &Client, node: usize) -> Result<(), RunError> {
    cluster.start(node).await?;
    until_led(client).await.map(drop)
}
