use super::ledger::{QUEUE_BYTES_MIN, STALL, WAITER_BYTES};
use super::*;
use futures::FutureExt;
use futures::future::join_all;
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;
use std::future::pending;
use tokio::time::sleep;

const KIB: usize = 1 << 10;
const POOL: usize = 8 << 20;

fn pool() -> FairPool {
    FairPool::new("test", POOL as u64)
}

/// Returns a claim that has got `bytes` without waiting.
fn held(pool: &FairPool, workspace: &str, bytes: usize) -> Claim {
    let claim = pool.claim(workspace, Traffic::Writes);
    assert_eq!(claim.grow_to(bytes).now_or_never(), Some(Ok(())), "{bytes} bytes for {workspace}");
    claim
}

/// Takes a tenth of `bytes` for the body and then all of it, holds it for `time`, and returns how long it has waited.
async fn write(claim: Claim, bytes: usize, time: Duration) -> Result<Duration, ClaimRefused> {
    claim.grow_to(bytes / 10).await?;
    claim.grow_to(bytes).await?;
    sleep(time).await;
    Ok(claim.waited())
}

#[tokio::test(start_paused = true)]
async fn c16_a_lone_workspace_uses_the_whole_pool_and_one_request_of_any_size() {
    let pool = pool();
    let claims: Vec<Claim> = (0..8).map(|_| held(&pool, "lone", POOL / 8)).collect();
    let _beyond = held(&pool, "lone", 20 * POOL);
    let began = Instant::now();
    assert_eq!(pool.claim("lone", Traffic::Writes).grow_to(1).await, Err(ClaimRefused));
    assert_eq!(began.elapsed(), WAIT_MAX);
    drop(claims);
    held(&pool, "lone", POOL);
}

#[tokio::test(start_paused = true)]
async fn c16_writes_that_never_end_delay_no_small_sender_rule_or_scrape() {
    let pool = pool();
    let _stuck = [held(&pool, "stuck", POOL), held(&pool, "stuck", POOL)];
    let _other = held(&pool, "other", POOL / 8);
    for traffic in [Traffic::SmallWrites, Traffic::Rules, Traffic::Scrapes] {
        assert_eq!(pool.claim("stuck", traffic).grow_to(POOL / 8).now_or_never(), Some(Ok(())));
    }
}

#[tokio::test(start_paused = true)]
async fn c16_a_stalled_upload_is_cancelled_only_for_a_waiting_claim_and_a_steady_one_is_not() {
    let pool = pool();
    let _beyond = held(&pool, "w", 2 * POOL);
    let stalled = held(&pool, "w", POOL / 2);
    let steady = held(&pool, "w", POOL / 2);
    let began = Instant::now();
    let stall = async move { stalled.receive(0, pending::<()>()).await.map_err(|_| began.elapsed()) };
    let upload = async {
        for second in 0..20 {
            steady.receive(second * 64 * KIB, sleep(Duration::from_secs(1))).await?;
        }
        Ok::<(), ClaimRefused>(())
    };
    let newcomer = async {
        sleep(5 * STALL).await;
        write(pool.claim("w", Traffic::Writes), KIB, Duration::ZERO).await
    };
    assert_eq!(tokio::join!(stall, upload, newcomer), (Err(5 * STALL + RECLAIM_INTERVAL), Ok(()), Ok(RECLAIM_INTERVAL)));
}

#[tokio::test(start_paused = true)]
async fn c16_the_newest_uploads_of_the_workspace_that_holds_most_are_cancelled_for_another() {
    let pool = pool();
    let _beyond = held(&pool, "third", 2 * POOL);
    let upload = |workspace: &str| {
        let claim = held(&pool, workspace, POOL / 8);
        async move { claim.receive(0, sleep(STALL / 2)).await.is_ok() }
    };
    let uploads = join_all(["most", "most", "most", "most", "most", "most", "less", "less"].map(upload));
    let (survived, waited) = tokio::join!(uploads, write(pool.claim("new", Traffic::Writes), POOL / 4, Duration::ZERO));
    assert_eq!(survived, [true, true, true, true, false, false, true, true]);
    assert_eq!(waited, Ok(RECLAIM_INTERVAL));
}

#[tokio::test(start_paused = true)]
async fn c16_equal_workspaces_take_turns_with_large_requests_and_imports() {
    for (traffic, bytes) in [(Traffic::LargeWrites, 20 * POOL), (Traffic::Imports, POOL)] {
        let pool = pool();
        let time = Duration::from_millis(100);
        let large = async |workspace| {
            let claim = pool.claim(workspace, traffic);
            claim.grow_to(bytes).await.unwrap();
            sleep(time).await;
            claim.waited()
        };
        let waits = join_all(["many"; 12].into_iter().chain(["one"]).map(large)).await;
        assert!(waits[12] <= 2 * time, "{traffic:?}: {waits:?}");
    }
}

#[test]
fn c16_a_full_queue_refuses_the_newest_claim_of_the_longest_queue() {
    let mut ledger = Ledger::new(POOL);
    let mut ask = |workspace_hash, bytes| {
        let id = ledger.open(Account { workspace_hash, traffic: Traffic::Writes }, Arc::default());
        ledger.request(id, bytes, 0);
        id
    };
    let backlog: Vec<u64> = (0..2 + QUEUE_BYTES_MIN / WAITER_BYTES).map(|_| ask(1, POOL)).collect();
    let other = ask(2, POOL);
    let refused: Vec<u64> = backlog.iter().copied().filter(|id| ledger.standing(*id) == Standing::Refused).collect();
    assert_eq!((refused.last(), refused.len(), ledger.standing(other)), (backlog.last(), 1, Standing::Waiting));
}

/// What the holder of a claim knows of it.
#[derive(Debug)]
struct ModelClaim {
    id: u64,
    bytes: usize,
    /// The total that it waits for.
    wanted: Option<usize>,
}

proptest! {
    #[test]
    fn c16_any_sequence_of_claims_stays_within_the_bound_and_never_deadlocks(
        steps in vec((0..6u8, 0..4u64, any::<prop::sample::Index>(), prop_oneof![0..POOL / 4, 0..2 * POOL]), 0..200),
    ) {
        let mut ledger = Ledger::new(POOL);
        let mut claims: Vec<ModelClaim> = Vec::new();
        let mut now = Instant::now();
        for (action, workspace_hash, index, bytes) in steps {
            if action == 0 || claims.is_empty() {
                let id = ledger.open(Account { workspace_hash, traffic: Traffic::Writes }, Arc::default());
                claims.push(ModelClaim { id, bytes: 0, wanted: None });
            }
            let at = index.index(claims.len());
            let claim = &mut claims[at];
            now += RECLAIM_INTERVAL;
            match action {
                _ if claim.wanted.is_some() && action < 5 => ledger.reclaim(claim.id, now),
                0..=2 => {
                    ledger.request(claim.id, bytes, 0);
                    claim.wanted = Some(bytes.max(claim.bytes));
                }
                3 => {
                    ledger.shrink(claim.id, bytes);
                    claim.bytes = claim.bytes.min(bytes);
                }
                4 => ledger.note_upload(claim.id, bytes, now),
                _ => ledger.close(claims.remove(at).id),
            }
            for claim in claims.iter_mut().filter(|claim| ledger.standing(claim.id) == Standing::Granted) {
                claim.bytes = claim.wanted.take().unwrap_or(claim.bytes);
            }
            let sizes = || claims.iter().map(|claim| claim.bytes);
            prop_assert!(sizes().sum::<usize>() - sizes().max().unwrap_or(0) <= POOL + POOL / 4);
        }
        // Once the claims that do not wait have ended, another one always goes on.
        while !claims.is_empty() {
            let running = claims.iter().position(|claim| ledger.standing(claim.id) != Standing::Waiting);
            prop_assert!(running.is_some(), "{ledger:?}");
            ledger.close(claims.remove(running.unwrap()).id);
        }
        prop_assert!(ledger.is_empty(), "{ledger:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn c16_a_backlog_of_any_shape_never_refuses_a_smaller_sender(
        connections in 100..700usize,
        backlog_bytes in prop_oneof![64 * KIB..POOL / 4, POOL / 4..4 * POOL],
        commit_ms in 20..400u64,
        own_bytes in 1..POOL / 4,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let pool = pool();
        let commit = Duration::from_millis(commit_ms);
        let delivered = Cell::new(0);
        let connection = async || {
            loop {
                match write(pool.claim("backlog", Traffic::Writes), backlog_bytes, commit).await {
                    Ok(_) => delivered.set(delivered.get() + 1),
                    Err(ClaimRefused) => sleep(Duration::from_secs(1)).await,
                }
            }
        };
        let sender = async {
            let mut waits = Vec::new();
            for _ in 0..8 {
                sleep(Duration::from_millis(700)).await;
                waits.push(write(pool.claim("small", Traffic::Writes), own_bytes, commit).await);
            }
            waits
        };
        let waits = runtime.block_on(async {
            let mut backlog: futures::stream::FuturesUnordered<_> = (0..connections).map(|_| connection()).collect();
            tokio::select! {
                waits = sender => waits,
                _ = futures::StreamExt::next(&mut backlog) => Vec::new(),
            }
        });
        let bound = if own_bytes <= POOL / 8 { Duration::ZERO } else { RECLAIM_INTERVAL + 2 * commit };
        prop_assert!(waits.len() == 8 && waits.iter().all(|wait| wait.is_ok_and(|wait| wait <= bound)), "{waits:?}");
        prop_assert!(delivered.get() >= 8, "the backlog goes on too");
    }
}
