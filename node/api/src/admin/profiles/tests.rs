use super::*;
use futures::FutureExt;
use proptest::prelude::*;
use std::sync::Barrier;

const NAMES: [&str; 4] = ["prof_backtrace_impl", "tsdb::head::allocate", "_ZN7rocksdb5ArenaE", "[unknown]"];

/// After its wait, a CPU profile meets the test at the barrier.
#[derive(Debug)]
struct FakeSampler(Arc<Barrier>);

impl Sampler for FakeSampler {
    fn cpu(&self, wait: &dyn Fn()) -> Result<Vec<StackSample>, ProfileError> {
        wait();
        self.0.wait();
        Ok(Vec::new())
    }

    fn heap(&self) -> Result<String, ProfileError> {
        Ok("heap_v2/1\n".to_owned())
    }

    fn functions(&self, addresses: &[usize]) -> Vec<Option<String>> {
        addresses.iter().map(|address| NAMES[..3].get(address % 4).map(|name| (*name).to_owned())).collect()
    }
}

#[tokio::test]
async fn an_abandoned_profile_ends_early_and_excludes_others_until_it_has_ended() {
    let profiles = Profiles::default();
    assert!(matches!(profiles.take(ProfileKind::Heap, 0).await, Err(ProfileError::NotBuiltIn)));
    let barrier = Arc::new(Barrier::new(2));
    profiles.install(Some(Box::new(FakeSampler(Arc::clone(&barrier)))));
    assert!(profiles.take(ProfileKind::Cpu(Duration::from_secs(86_400)), 0).now_or_never().is_none());
    let meanwhile = profiles.take(ProfileKind::Heap, 0).await;
    barrier.wait();
    assert!(matches!(meanwhile, Err(ProfileError::Busy)));
    drop(profiles.0.get().unwrap().as_ref().unwrap().lock().await);
    assert!(profiles.take(ProfileKind::Heap, 0).await.unwrap().starts_with(&[0x1f, 0x8b]));
}

#[tokio::test]
async fn a_starting_node_does_not_claim_that_it_lacks_profilers() {
    let profiles = Profiles::default();
    assert!(matches!(profiles.take_until(ProfileKind::Heap, 0, || false).await, Err(ProfileError::NotRunning)));
    profiles.install(None);
    assert!(matches!(profiles.take_until(ProfileKind::Heap, 0, || false).await, Err(ProfileError::NotBuiltIn)));
}

#[tokio::test]
async fn a_running_profile_ends_when_the_node_stops() {
    let profiles = Profiles::default();
    profiles.install(Some(Box::new(FakeSampler(Arc::new(Barrier::new(1))))));
    let sampler = profiles.0.get().unwrap().as_ref().unwrap();
    let is_sampling = || sampler.try_lock().is_err();
    let result = profiles.take_until(ProfileKind::Cpu(Duration::from_secs(60)), 0, is_sampling).await;
    assert!(matches!(result, Err(ProfileError::NotRunning)));
}

#[test]
fn a_heap_sample_stands_for_the_period_or_for_its_own_size_and_a_malformed_dump_is_refused() {
    let dump = "heap_v2/1048576\n  t*: 9: 9 [0: 0]\n@ 0x1 0xa\n  t*: 2: 32 [0: 0]\n  t0: 2: 32 [0: 0]\n@ 0x2\n  t*: 0: 0 [0: 0]\n\
                @ 0x3\n  t*: 1: 1073741824 [0: 0]\n\nMAPPED_LIBRARIES:\n1-2 r-xp\n";
    let samples: Vec<_> = heap::parse(dump).unwrap().into_iter().map(|sample| (sample.addresses, sample.amount >> 10)).collect();
    assert_eq!(samples, [(vec![1, 10], 2 << 10), (vec![3], 1 << 20)]);
    for (from, to) in [("heap_v2", "heap_v3"), ("0xa", "0xz"), ("2: 32", "2:")] {
        assert!(matches!(heap::parse(&dump.replace(from, to)), Err(ProfileError::HeapDump { .. })), "{to}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_stack_is_read_back_by_name(stacks in prop::collection::vec(prop::collection::vec(0..20usize, 0..8), 0..8), is_heap: bool) {
        let samples: Vec<_> = stacks.iter().map(|stack| StackSample { addresses: stack.clone(), ..StackSample::default() }).collect();
        let kind = if is_heap { ProfileKind::Heap } else { ProfileKind::Cpu(Duration::ZERO) };
        let profile = encode::profile(kind, 0, &samples, &FakeSampler(Arc::new(Barrier::new(1))));
        let name = |id: &u64| {
            let location = profile.location.iter().find(|location| location.id == *id).unwrap();
            let function = profile.function.iter().find(|function| function.id == location.line[0].function_id).unwrap();
            profile.string_table[function.name as usize].as_str()
        };
        prop_assert_eq!(profile.sample.len(), stacks.len());
        for (sample, stack) in profile.sample.iter().zip(&stacks) {
            let expected = stack.iter().map(|address| NAMES[address % 4]).skip_while(|name| is_heap && *name == NAMES[0]);
            prop_assert!(sample.location_id.iter().map(name).eq(expected));
        }
    }
}
