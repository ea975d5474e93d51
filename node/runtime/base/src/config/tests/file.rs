//! Values in the configuration file are read as they are written.

use super::*;

#[test]
fn scalars_keep_their_text() {
    let yaml = "web: {tls: off}\naws: {account_id: 000000000000}\nnode: {zone: no, name: 007}\n\
                auth: {root_access_key: 0123, root_secret_key: 00123456789012345678901234}";
    let flags = [
        "--web.tls=off",
        "--aws.account-id=000000000000",
        "--zone=no",
        "--node-name=007",
        "--root-access-key=0123",
        "--root-secret-key=00123456789012345678901234",
    ];
    let from_file = Given { yaml, flags: &["--auth=on"], ..Given::default() }.config();
    assert_eq!((from_file.node.zone.as_str(), from_file.node.name.as_str()), ("no", "007"));
    assert_eq!(from_file.auth.root, Given { flags: &flags, ..Given::default() }.config().auth.root);
}

#[test]
fn booleans_numbers_and_words_have_several_spellings() {
    let yaml = "cluster: {bootstrap: Yes, scale_series: 1e6, scale_samples: 200_000}\nstorage: {min_free: 1e9}\nlog.level: WARN\n";
    let config = Given { yaml, ..Given::default() }.config();
    assert!(config.cluster.bootstrap);
    assert_eq!((config.cluster.scale_series, config.cluster.scale_samples), (1_000_000, 200_000));
    assert_eq!((config.storage.min_free_bytes, config.log.level), (1_000_000_000, LogLevel::Warn));
    assert_eq!(Given { yaml: "cluster: {scale_series: 1.5}", ..Given::default() }.problems().len(), 1);
}

#[test]
fn a_further_document_is_ignored_with_a_warning() {
    let resolve = |yaml| Given { yaml, ..Given::default() }.resolve().unwrap();
    assert!(resolve("\u{FEFF}node: {zone: a}\r\n---\r\n").1.warnings.is_empty());
    let (config, effective) = resolve("node: {zone: a}\n---\nnode: {zone: b}\n");
    assert_eq!(config.node.zone, "a");
    assert!(effective.to_string().contains("\nwarning: f.yml: line 3: only the first YAML document is read"), "{effective}");
}

#[test]
fn an_empty_value_does_not_turn_access_control_off() {
    let mut layers = Layers::default();
    layers.add_yaml("f.yml", b"auth:\n  enabled:\n");
    let error = resolve::resolve(layers, &Machine { host_name: "host".to_owned(), memory_bytes: GIB }).unwrap_err();
    assert!(matches!(error.problems[..], [Problem { fact: Fact::Undecided { .. }, .. }]), "{error}");
}
