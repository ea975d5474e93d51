use super::file::UNIT_BYTES;
use super::*;
use model::seal::{DataKey, Seal, StoreKeys};
use model::{ShardId, WorkspaceId};

const OBJECT: ObjectId = [1; 32];

/// A cache with room for four small entries.
fn cache(dir: &tempfile::TempDir) -> BlockCache {
    let cache = BlockCache::in_folder(dir.path().join(FOLDER), 0);
    cache.trim(&HashSet::new(), 4 * UNIT_BYTES);
    cache
}

fn owner(seal: Seal) -> Owner {
    Owner { seal, workspace: WorkspaceId::new("w"), shard: ShardId(1) }
}

/// The bytes in two extracts, and between them an extract that [`read`] does not want.
fn contents(bytes: &[u8]) -> Vec<Extract> {
    let (first, second) = bytes.split_at(1);
    [(1, first), (2, &b"other"[..]), (3, second)].map(|(id, bytes)| Extract { ids: id..=id, bytes: bytes.to_vec() }).into()
}

fn read(cache: &BlockCache, owner: &Owner, key: Key, held: &Held) -> Option<Vec<u8>> {
    cache.read(owner, key, held, |ids| !ids.contains(&2), |all| all.concat())
}

fn files(cache: &BlockCache) -> Vec<PathBuf> {
    fs::read_dir(&cache.0.folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn cached(cache: &BlockCache) -> Vec<u32> {
    let mut numbers: Vec<u32> = cache.0.entries.lock().files.keys().map(|key| key.1).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn the_least_recently_used_entry_that_is_not_pinned_is_evicted() {
    let (dir, owner) = (tempfile::tempdir().unwrap(), owner(Seal::identity()));
    let cache = cache(&dir);
    let insert = |number: u32| cache.insert(&owner, (OBJECT, number), contents(&[number as u8; 100]));
    let pinned = insert(0);
    (1..4).for_each(|number| drop(insert(number)));
    cache.get((OBJECT, 1)).unwrap();
    insert(4);
    assert_eq!((cached(&cache), files(&cache).len()), (vec![0, 1, 3, 4], 4));

    let all = [pinned, insert(5), insert(6), insert(7)];
    let beyond = insert(8);
    assert!(matches!(beyond, Held::Memory(_)));
    assert_eq!(read(&cache, &owner, (OBJECT, 8), &beyond), Some(vec![8; 100]));

    cache.trim(&HashSet::new(), 4 * UNIT_BYTES);
    assert_eq!(read(&cache, &owner, (OBJECT, 5), &all[1]), Some(vec![5; 100]), "a held file outlives its entry");
    drop(all);
    assert_eq!((cache.used_bytes(), files(&cache).len()), (0, 0));
}

#[test]
fn a_lower_limit_shrinks_the_cache_and_reservations_leave_a_quarter() {
    let (dir, owner) = (tempfile::tempdir().unwrap(), owner(Seal::identity()));
    let cache = cache(&dir);
    (0..4).for_each(|number| drop(cache.insert(&owner, (OBJECT, number), contents(&[0; 100]))));
    let first = cache.reserve(UNIT_BYTES);
    assert_eq!(cache.reserve(u64::MAX).bytes, 2 * UNIT_BYTES);
    drop(first);
    assert_eq!(cache.reserve(u64::MAX).bytes, 3 * UNIT_BYTES);
    cache.trim(&HashSet::from([OBJECT]), UNIT_BYTES);
    assert_eq!((cached(&cache), files(&cache).len()), (vec![3], 1));
}

#[test]
fn a_file_is_encrypted_and_is_dropped_if_it_changes_or_its_key_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (cache, key) = (cache(&dir), (OBJECT, 0));
    let owner = owner(Seal::encrypting(StoreKeys { store: model::StoreId(1), boot: 1, boots: BTreeMap::new() }));
    owner.seal.add_workspace(owner.workspace.clone(), [DataKey::new([3; 32])]);
    let faults: [&dyn Fn(&PathBuf); 4] = [
        &|path| fs::write(path, fs::read(path).unwrap().iter().map(|byte| byte ^ 1).collect::<Vec<_>>()).unwrap(),
        &|path| fs::write(path, b"").unwrap(),
        &|path| fs::remove_dir_all(path.parent().unwrap()).unwrap(),
        &|_| owner.seal.forget_workspace(&owner.workspace),
    ];
    for fault in faults {
        let held = cache.insert(&owner, key, contents(b"secret"));
        let [path] = &files(&cache)[..] else { panic!("one file") };
        assert!(!fs::read(path).unwrap().windows(5).any(|text| text == b"ecret"));
        assert_eq!(read(&cache, &owner, key, &held).unwrap(), b"secret");
        fault(path);
        assert_eq!(read(&cache, &owner, key, &held), None);
        assert!(cache.get(key).is_none());
    }
}
