use super::wrap::wrap_older;
use super::*;
use meta::keys::KeyHistory;
use meta::testing;
use model::ShardId;
use model::seal::{SealClass, SealContext};
use std::fs;

const STORE: StoreId = StoreId(1);

fn key_file(folder: &Path, name: &str, byte: &str) -> PathBuf {
    let path = folder.join(name);
    fs::write(&path, byte.repeat(32)).unwrap();
    path
}

fn context<'a>(class: SealClass<'a>) -> SealContext<'a> {
    SealContext { column_family: "log", shard: ShardId(1), key: b"k", class }
}

fn sealed(keys: &NodeKeys, class: SealClass<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    keys.seal.seal(context(class), b"value", &mut out).unwrap();
    out
}

/// A workspace's record with this wrapped key.
fn record(id: &str, wrapped: Option<&str>) -> WorkspaceRecord {
    let mut state = testing::founded(&[""]);
    testing::workspace(&mut state, id, 1);
    WorkspaceRecord { wrapped_key: wrapped.map(str::to_owned), ..state.workspaces.remove(id).unwrap() }
}

#[test]
fn c11_a_directory_without_a_key_file_stays_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let keys = NodeKeys::open(folder.path(), None, STORE).unwrap();
    assert!(!keys.seal.encrypts());
    assert_eq!(keys.new_workspace_key("a"), None);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    fs::create_dir(folder.path().join("raftdb")).unwrap();
    let outside = tempfile::tempdir().unwrap();
    let file = key_file(outside.path(), "key", "0f");
    assert!(matches!(NodeKeys::check(folder.path(), Some(&file)), Err(KeysError::NotEncrypted)));
}

#[test]
fn c11_a_wrong_or_missing_key_file_is_refused_and_nothing_is_touched() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (right, wrong) = (key_file(outside.path(), "right", "0f"), key_file(outside.path(), "wrong", "f0"));
    NodeKeys::open(folder.path(), Some(&right), STORE).unwrap();
    let before = fs::read(folder.path().join(FILE)).unwrap();
    assert!(matches!(NodeKeys::open(folder.path(), None, STORE), Err(KeysError::KeyFileMissing)));
    assert!(matches!(NodeKeys::open(folder.path(), Some(&wrong), STORE), Err(KeysError::WrongKey { .. })));
    assert!(matches!(NodeKeys::open(folder.path(), Some(&right), StoreId(2)), Err(KeysError::Wrapped { .. })));
    fs::write(&wrong, "short").unwrap();
    assert!(matches!(NodeKeys::open(folder.path(), Some(&wrong), STORE), Err(KeysError::KeyFile { .. })));
    assert!(matches!(NodeKeys::open(folder.path(), Some(&outside.path().join("none")), STORE), Err(KeysError::Io { .. })));
    assert_eq!(fs::read(folder.path().join(FILE)).unwrap(), before);
    assert!(!String::from_utf8(before).unwrap().contains("0f0f0f0f"));
}

#[test]
fn c11_each_boot_has_a_key_that_stays_until_its_log_is_gone() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = key_file(outside.path(), "key", "0f");
    let open = || NodeKeys::open(folder.path(), Some(&file), STORE).unwrap();
    let values: Vec<Vec<u8>> = (0..3).map(|_| sealed(&open(), SealClass::Store)).collect();
    let boots: Vec<u64> = values.iter().map(|value| model::seal::boot_of(value).unwrap()).collect();
    let fourth = open();
    for value in &values {
        assert_eq!(fourth.seal.open(context(SealClass::Store), value).unwrap().as_ref(), b"value");
    }
    assert_eq!(fourth.retire_boots(&BTreeSet::from([boots[1]])).unwrap(), 3, "the second, the third, and its own");
    let fifth = open();
    assert!(fifth.seal.open(context(SealClass::Store), &values[0]).is_err());
    assert!(fifth.seal.open(context(SealClass::Store), &values[1]).is_ok());
    assert!(fifth.seal.open(context(SealClass::Store), &values[2]).is_ok());
    assert_eq!(fifth.retire_boots(&BTreeSet::new()).unwrap(), 1);
}

#[test]
fn c11_nodes_with_the_same_key_file_share_a_workspaces_key() {
    let (one, two, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = key_file(outside.path(), "key", "0f");
    let one = NodeKeys::open(one.path(), Some(&file), StoreId(1)).unwrap();
    let two = NodeKeys::open(two.path(), Some(&file), StoreId(2)).unwrap();
    let id = WorkspaceId::new("a");
    let record = record("a", one.new_workspace_key("a").as_deref());
    assert_eq!([&one, &two].map(|keys| keys.take_workspace(&id, &record)), [Taken::Here; 2]);
    let value = sealed(&one, SealClass::Workspace(&id));
    assert_eq!(two.seal.open(context(SealClass::Workspace(&id)), &value).unwrap().as_ref(), b"value");
}

#[test]
fn c11_a_node_differs_from_every_cluster_that_a_node_with_another_key_file_has_bootstrapped() {
    let outside = tempfile::tempdir().unwrap();
    let nodes = [None, Some("0f"), Some("f0")].map(|byte| {
        let file = byte.map(|byte| key_file(outside.path(), byte, byte));
        NodeKeys::open(tempfile::tempdir().unwrap().path(), file.as_deref(), STORE).unwrap()
    });
    for founder in &nodes {
        let mut meta = testing::founded(&[""]);
        assert!(nodes.iter().all(|node| !node.differs_from_cluster(&meta)), "nothing is known yet");
        for id in [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM] {
            meta.workspaces.insert(id.to_owned(), record(id, founder.new_workspace_key(id).as_deref()));
        }
        for external in [None, founder.provider.as_ref().map(|_| "arn".to_owned())] {
            meta.workspaces.get_mut(WorkspaceId::DEFAULT).unwrap().service.kms_key_arn = external;
            for node in &nodes {
                assert_eq!(node.differs_from_cluster(&meta), node.id() != founder.id());
            }
        }
    }
}

#[test]
fn c11_a_workspace_whose_key_cannot_be_had_is_locked() {
    let (folder, plain, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = key_file(outside.path(), "key", "0f");
    let keys = NodeKeys::open(folder.path(), Some(&file), STORE).unwrap();
    let id = WorkspaceId::new("a");
    let foreign = record("a", keys.new_workspace_key("b").as_deref());
    assert_eq!(keys.take_workspace(&id, &foreign), Taken::Absent, "a key wrapped for another workspace");
    assert_eq!(keys.take_workspace(&id, &record("a", None)), Taken::Absent, "a workspace made without a key");
    let plain = NodeKeys::open(plain.path(), None, STORE).unwrap();
    assert_eq!(plain.take_workspace(&id, &foreign), Taken::Absent, "a node without a key file");
    for keys in [&keys, &plain] {
        assert!(keys.seal.seal(context(SealClass::Workspace(&id)), b"value", &mut Vec::new()).is_err());
        assert!(keys.is_absent(&id) && !keys.is_awaited(&id));
    }
    assert_eq!(keys.take_workspace(&id, &record("a", keys.new_workspace_key("a").as_deref())), Taken::Here, "once it comes, it is taken");
    assert!(!keys.is_absent(&id));
}

#[tokio::test]
async fn c11_after_a_rotation_the_newest_key_is_taken_and_brings_the_older_ones() {
    let (folder, other, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = key_file(outside.path(), "key", "0f");
    let open = |folder: &tempfile::TempDir, store| NodeKeys::open(folder.path(), Some(&file), StoreId(store)).unwrap();
    let (keys, id) = (open(&folder, 1), WorkspaceId::new("a"));
    let first = record("a", keys.new_workspace_key("a").as_deref());
    assert_eq!(keys.take_workspace(&id, &first), Taken::Here);
    let old = sealed(&keys, SealClass::Workspace(&id));

    let mut all = keys.open_keys(&first).await.unwrap();
    all.push(random_key());
    let wrapped = keys.wrap("a", None, all.last().unwrap()).await.unwrap();
    let rotated = WorkspaceRecord { keys: KeyHistory { older: wrap_older("a", &all), made_ms: 9 }, ..record("a", Some(&wrapped)) };
    assert_eq!(keys.take_workspace(&id, &rotated), Taken::Here);
    let new = sealed(&keys, SealClass::Workspace(&id));
    assert!(new[0] != old[0], "another version tells the key's number");
    let joined = open(&other, 2);
    assert_eq!(joined.take_workspace(&id, &rotated), Taken::Here);
    for value in [&old, &new] {
        assert_eq!(joined.seal.open(context(SealClass::Workspace(&id)), value).unwrap().as_ref(), b"value");
    }
    let foreign = WorkspaceRecord { keys: KeyHistory { older: wrap_older("b", &all), made_ms: 9 }, ..record("a", Some(&wrapped)) };
    assert!(keys.open_keys(&foreign).await.is_err(), "older keys are bound to their workspace too");
}

#[test]
fn c11_a_key_that_somebody_else_keeps_is_asked_for_once_and_forgotten_with_the_workspace() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let file = key_file(outside.path(), "key", "0f");
    let keys = NodeKeys::open(folder.path(), Some(&file), STORE).unwrap();
    let id = WorkspaceId::new("a");
    let mut record = record("a", Some("wrapped elsewhere"));
    record.service.kms_key_arn = Some("arn:aws:kms:us-east-1:000000000000:key/a".to_owned());
    assert_eq!(keys.take_workspace(&id, &record), Taken::Ask);
    assert!(keys.is_awaited(&id) && !keys.seal.serves_workspace(&id));
    assert_eq!(keys.take_workspace(&id, &record), Taken::Absent, "somebody asks already");
    keys.miss(&id, &"no answer");
    assert!(!keys.is_awaited(&id) && keys.is_absent(&id) && keys.is_out_of_reach(&id));
    keys.receive(&id, vec![random_key()]);
    assert_eq!(keys.take_workspace(&id, &record), Taken::Here);
    record.keys = KeyHistory { older: vec!["k".to_owned()], made_ms: 9 };
    assert_eq!(keys.take_workspace(&id, &record), Taken::Ask, "it has another key now");
    assert!(keys.seal.serves_workspace(&id) && !keys.is_awaited(&id), "the one before is in use meanwhile");
    keys.miss(&id, &"no answer");
    assert!(keys.is_absent(&id) && !keys.is_out_of_reach(&id), "and still is");
    keys.forget_workspace(&id);
    keys.receive(&id, vec![random_key()]);
    keys.miss(&id, &"no answer");
    assert!(!keys.seal.serves_workspace(&id) && !keys.is_absent(&id), "an answer that comes late changes nothing");
}

#[test]
fn c11_an_answer_from_before_a_rotation_takes_no_key_away() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let keys = NodeKeys::open(folder.path(), Some(&key_file(outside.path(), "key", "0f")), STORE).unwrap();
    let id = WorkspaceId::new("a");
    let mut record = record("a", Some("wrapped elsewhere"));
    record.service.kms_key_arn = Some("arn:aws:kms:us-east-1:000000000000:key/a".to_owned());
    record.keys = KeyHistory { older: vec!["k".to_owned()], made_ms: 9 };
    assert_eq!(keys.take_workspace(&id, &record), Taken::Ask);
    keys.receive(&id, vec![random_key(), random_key()]);
    let value = sealed(&keys, SealClass::Workspace(&id));
    record.keys.older.push("l".to_owned());
    assert_eq!(keys.take_workspace(&id, &record), Taken::Ask);
    keys.receive(&id, vec![random_key()]);
    assert!(keys.seal.open(context(SealClass::Workspace(&id)), &value).is_ok() && keys.is_absent(&id), "the newest is still asked for");
    keys.receive(&id, vec![random_key(), random_key(), random_key()]);
    assert_eq!((keys.take_workspace(&id, &record), keys.is_absent(&id)), (Taken::Here, false));
}

#[test]
fn c11_a_key_that_could_not_be_opened_here_is_asked_for_once_somebody_else_keeps_it() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let keys = NodeKeys::open(folder.path(), Some(&key_file(outside.path(), "key", "0f")), STORE).unwrap();
    let id = WorkspaceId::new("a");
    let mut record = record("a", Some("wrapped by another key file"));
    assert_eq!(keys.take_workspace(&id, &record), Taken::Absent);
    record.service.kms_key_arn = Some("arn:aws:kms:us-east-1:000000000000:key/a".to_owned());
    assert_eq!([(); 2].map(|()| keys.take_workspace(&id, &record)), [Taken::Ask, Taken::Absent]);
    keys.receive(&id, vec![random_key()]);
    assert_eq!(keys.take_workspace(&id, &record), Taken::Here);
}

#[test]
fn c11_a_workspace_never_uses_the_key_of_an_earlier_one_with_its_id() {
    let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let keys = NodeKeys::open(folder.path(), Some(&key_file(outside.path(), "key", "0f")), STORE).unwrap();
    let id = WorkspaceId::new("a");
    let [old, new] = [1, 2].map(|placement_key| WorkspaceRecord { placement_key, ..record("a", keys.new_workspace_key("a").as_deref()) });
    assert_eq!([&old, &new].map(|record| keys.take_workspace(&id, record)), [Taken::Here; 2]);
    let value = sealed(&keys, SealClass::Workspace(&id));
    keys.forget_workspace(&id);
    assert_eq!(keys.take_workspace(&id, &new), Taken::Here);
    assert!(keys.seal.open(context(SealClass::Workspace(&id)), &value).is_ok());
}

/// Opens a directory with a key file whose keys repeat these digits.
fn open_with(folder: &Path, keys: &[&str]) -> Result<NodeKeys, KeysError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, keys.iter().map(|digits| digits.repeat(32) + "\n").collect::<String>()).unwrap();
    NodeKeys::open(folder, Some(file.path()), STORE)
}

#[test]
fn c11_a_node_starts_exactly_with_the_key_files_that_have_all_keys_it_needs() {
    let files: [&[&str]; 5] = [&["0a"], &["0b"], &["0a", "0b"], &["0b", "0a"], &["0c", "0b"]];
    for (steps, needed) in [(0, &["0a"][..]), (1, &["0a", "0b"]), (2, &["0b"])] {
        let folder = tempfile::tempdir().unwrap();
        let entry = sealed(&open_with(folder.path(), &["0a"]).unwrap(), SealClass::Store);
        let keys = open_with(folder.path(), &["0a", "0b"]).unwrap();
        assert_eq!(keys.active_id(), keys.ids()[0], "a new key encrypts nothing before the cluster has switched");
        if steps > 0 {
            assert!(keys.follow(STORE, &keys.id(), &BTreeSet::new()).unwrap());
            assert!(!keys.follow(STORE, &keys.id(), &BTreeSet::new()).unwrap());
        }
        if steps > 1 {
            keys.release_previous(STORE).unwrap();
        }
        for file in files {
            match open_with(folder.path(), file) {
                Ok(opened) => {
                    assert!(needed.iter().all(|key| file.contains(key)), "{steps} {file:?}");
                    assert_eq!(opened.report().needs, keys.report().needs);
                    assert_eq!(opened.seal.open(context(SealClass::Store), &entry).unwrap().as_ref(), b"value");
                }
                Err(error) => {
                    assert!(matches!(error, KeysError::WrongKey { .. }) && !needed.iter().all(|key| file.contains(key)), "{error}")
                }
            }
        }
    }
}

#[test]
fn c11_the_old_key_opens_nothing_that_is_encrypted_after_the_switch() {
    let folder = tempfile::tempdir().unwrap();
    let old = open_with(folder.path(), &["0a"]).unwrap();
    let keys = open_with(folder.path(), &["0a", "0b"]).unwrap();
    keys.follow(STORE, &keys.id(), &BTreeSet::new()).unwrap();
    let owner = WorkspaceId::new(NO_WORKSPACE);
    let class = SealClass::Workspace(&owner);
    assert!(old.seal.open(context(class), &sealed(&keys, class)).is_err());
    assert_eq!(old.open_secret("p", &keys.seal_secret("p", b"secret")), None);
    assert_eq!(old.fits_workspace(&record("w", keys.new_workspace_key("w").as_deref())), Some(false));
    assert!(keys.seal.open(context(class), &sealed(&old, class)).is_ok());
    assert_eq!(keys.secret_key_id("p", &old.seal_secret("p", b"secret")), Some(old.id()));
}

#[test]
fn a_key_file_may_have_comments_and_a_mistake_is_named_by_its_line() {
    let key = |byte: usize| format!("{byte:02x}").repeat(32);
    let check = |text: String| {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("key"), text).unwrap();
        NodeKeys::check(folder.path(), Some(&folder.path().join("key"))).map_err(|error| error.to_string())
    };
    assert_eq!(check(format!("\u{feff}# old\r\n {} \r\n\r\n{}", key(1), key(2))), check(format!("{}\n{}\n", key(1), key(2))));
    for (text, cause) in [
        (key(1) + &key(2), "which line 1 does not have"),
        (format!("{}\n\nshort", key(1)), "which line 3 does not have"),
        ("# none\n".to_owned(), "64 hexadecimal digits"),
        ([1, 2, 1].map(key).join("\n"), "line 3 repeats"),
        ((0..17).map(key).collect::<Vec<_>>().join("\n"), "more than 16 keys"),
    ] {
        assert!(check(text).unwrap_err().contains(cause), "{cause}");
    }
}
