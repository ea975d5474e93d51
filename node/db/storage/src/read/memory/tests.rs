use super::*;
use futures::FutureExt;
use futures::future::join_all;
use promql::Budget;

const MIB: u64 = 1 << 20;

fn admit(memory: &QueryMemory) -> Admission {
    memory.admit(memory.ticket(0, 1, false))
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(600)
}

fn used(memory: &QueryMemory) -> u64 {
    memory.0.state.lock().ledger.used_bytes()
}

#[tokio::test]
async fn c16_readers_that_do_not_fit_together_finish_in_turn() {
    let (memory, attempts) = (&QueryMemory::new(&NodeMemory::with_limits(90 * MIB)), &AtomicU64::new(0));
    let read = move |claim: Claim| async move {
        attempts.fetch_add(1, Ordering::Relaxed);
        for _ in 0..50 {
            claim.hold(MIB)?;
            assert!(used(memory) <= 90 * MIB);
            tokio::task::yield_now().await;
        }
        Ok::<_, ReadError>(())
    };
    let results = join_all((0..20).map(|_| admit(memory).run(later(), read).map(|result| result.map(drop)))).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert!((21..200).contains(&attempts.load(Ordering::Relaxed)), "{attempts:?}");
    assert_eq!(used(memory), 0);
}

#[tokio::test]
async fn a_reader_that_cannot_fit_alone_fails_once_and_names_the_setting() {
    let (memory, mut attempts) = (QueryMemory::new(&NodeMemory::with_limits(9 * MIB)), 0);
    let read = |claim: Claim| {
        attempts += 1;
        async move { claim.hold(8 * MIB).and_then(|()| claim.hold(1)) }
    };
    let error = admit(&memory).run(later(), read).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "query needs more than 8388608 bytes of memory, the most that --query.memory allows one query beside the series of the node"
    );
    assert_eq!((attempts, used(&memory)), (1, 0));
}

#[tokio::test]
async fn a_preempted_evaluation_stops_and_its_memory_is_granted_only_after_its_threads_have_ended() {
    let memory = QueryMemory::new(&NodeMemory::with_limits(9 * MIB));
    let (older, younger) = (admit(&memory), admit(&memory));
    let budget = Budget::default().with_shared_memory(younger.claim(later()).await.unwrap().shared());
    let held = budget.reserve(0, 6 * MIB).unwrap();
    assert!(older.claim(later()).await.unwrap().hold(6 * MIB).is_err() && older.is_large());
    let mut waiting = Box::pin(older.claim(later()));
    assert!((&mut waiting).now_or_never().is_none());
    assert_eq!(budget.check(), Err(EvalError::Cancelled));
    drop(budget);
    assert!((&mut waiting).now_or_never().is_none());
    drop(held);
    waiting.await.unwrap().hold(6 * MIB).unwrap();
}

#[tokio::test]
async fn a_waiter_that_times_out_leaves_the_queue() {
    let memory = QueryMemory::new(&NodeMemory::with_limits(9 * MIB));
    let (_response, reader) = (admit(&memory).pinned(8 * MIB), admit(&memory));
    assert!(reader.claim(later()).await.unwrap().hold(MIB).is_err());
    assert_eq!(reader.claim(Instant::now()).await.unwrap_err(), ReadError::MemoryBusy);
    assert_eq!(memory.0.state.lock().ledger.waiting(), 0);
}
