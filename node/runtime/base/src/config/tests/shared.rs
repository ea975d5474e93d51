//! The hashes that nodes compare.

use super::*;
use std::collections::BTreeMap;

fn fingerprints(flags: &[&str]) -> Fingerprints {
    Given { flags, ..Given::default() }.config().shared.fingerprints(b"key", &BTreeMap::new())
}

/// Returns the keys of the settings whose hashes differ.
fn differing(one: &[&str], other: &[&str]) -> Vec<String> {
    let one = fingerprints(one);
    let other = fingerprints(other);
    assert_eq!(one.digest == other.digest, one.hashes == other.hashes);
    one.hashes.into_iter().filter(|(key, hash)| other.hashes[key] != *hash).map(|(key, _)| key).collect()
}

#[test]
fn another_value_changes_the_hash_of_its_setting_unless_that_may_differ() {
    for &(key, text) in GIVEN {
        let setting = settings::by_key(key).unwrap();
        let derived = (key == "backup.url").then_some("backup.interval");
        let expected: Vec<_> = derived.into_iter().chain((setting.agreement != Agreement::May).then_some(key)).collect();
        assert_eq!(differing(&[], &[&format!("--{}={text}", setting.flag)]), expected);
    }
}

#[test]
fn spellings_and_sources_of_one_value_have_one_hash() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    std::fs::write(&file, "a-long-secret\n").unwrap();
    let from_file = format!("--root-secret-key-file={}", file.display());
    let root = ["--root-access-key=root", "--root-secret-key=a-long-secret"];
    assert!(differing(&root, &[root[0], &from_file, "--auth=true"]).is_empty());
    assert_eq!(differing(&root, &[root[0], "--root-secret-key=another-secret"]), ["auth.root_secret_key"]);
    assert_eq!(differing(&root, &[root[0], root[1], "--auth=off"]), ["auth.enabled", "web.cors_origin"]);
    for [one, other] in [
        ["--storage.retention=1d", "--storage.retention=24h"],
        ["--cold.after=off", "--cold.after=0"],
        ["--query.max-length=1MiB", "--query.max-length=1048576"],
        ["--scrape.add-external-labels", "--scrape.add-external-labels=on"],
        ["--backup.url=file:///b", "--backup.url=file:///b/"],
        ["--egress.deny=10.0.0.0/8,192.0.2.0/24", "--egress.deny=192.0.2.0/24,10.0.0.0/8"],
        ["--scrape.config-file=/a.yml", "--scrape.config-file=/b.yml"],
    ] {
        assert!(differing(&[one], &[other]).is_empty(), "{one}");
    }
}

#[test]
fn a_hash_depends_on_the_key_and_on_the_content_of_a_file() {
    let shared = Given::default().config().shared;
    let plain = fingerprints(&[]);
    let other_key = shared.fingerprints(b"other", &BTreeMap::new());
    assert!(plain.key_check != other_key.key_check && plain.hashes.iter().all(|(key, hash)| other_key.hashes[key] != *hash));
    let with_content = shared.fingerprints(b"key", &BTreeMap::from([("scrape.config_file", "1".to_owned())]));
    assert_ne!(with_content.hashes["scrape.config_file"], plain.hashes["scrape.config_file"]);
}

#[test]
fn the_help_of_a_setting_fits_its_agreement() {
    for setting in settings::SETTINGS {
        assert!(!setting.help.contains("Must be the same") || setting.agreement == Agreement::Must, "{}", setting.key);
        assert!(!setting.help.contains("Should be the same") || setting.agreement == Agreement::Should, "{}", setting.key);
    }
}
