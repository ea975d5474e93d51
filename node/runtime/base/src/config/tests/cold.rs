//! The settings of the cold tier.

use super::*;

fn problems(flags: &str) -> String {
    Given { flags: &flags.split(' ').collect::<Vec<_>>(), ..Given::default() }
        .resolve()
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

#[test]
fn the_tier_needs_a_store_and_can_be_turned_off() {
    let cold = Given::default().config().cold;
    assert_eq!((cold.store.location, cold.after, cold.settle), (None, Some(minutes(7 * 24 * 60)), minutes(10)));
    for off in ["off", "0", "0s"] {
        assert_eq!(Given { yaml: &format!("cold: {{after: {off}}}"), ..Given::default() }.config().cold.after, None);
    }
    assert!(problems("--cold.after=on").contains("cold.after: not a valid duration"));
    assert!(problems("--cold.cache=0").contains("too small"));
}

#[test]
fn the_store_has_its_own_credentials_which_are_not_shown() {
    assert!(problems("--cold.url=s3://b --backup.credentials-file=/f").contains("cold.url needs cold.access_key, cold.credentials_file"));
    assert!(problems("--cold.access-key=key").contains("cold.access_key needs cold.secret_key"));
    let flags = ["--cold.access-key=key", "--cold.secret-key=hunter2hunter2", "--cold.azure-account=a", "--cold.azure-key=hunter2hunter2"];
    let (config, effective) = Given { flags: &flags, ..Given::default() }.resolve().unwrap();
    assert!(
        config.cold.store.s3.credentials.is_some() && config.cold.store.azure.is_some() && config.backup.store.s3.credentials.is_none()
    );
    assert!(!format!("{config:?} {effective}").contains("hunter2"));
}

#[test]
fn the_store_lies_apart_from_the_backups_and_the_data() {
    for (cold, backup, overlaps) in [
        ("s3://b", "s3://b/backup", true),
        ("s3://b/p/cold", "s3://b/p/", true),
        ("s3://b/p", "s3://b/p", true),
        ("s3://b/p", "s3://b/p2", false),
        ("s3://b", "s3://c", false),
        ("file:///m/x/../backup/cold", "file:///m/backup", true),
        ("file:///m/cold", "file:///m/cold-backup", false),
    ] {
        let found = problems(&format!("--cold.url={cold} --backup.url={backup} --cold.credentials-file=/f --backup.credentials-file=/f"));
        assert_eq!(found.contains("cold.url and backup.url must not contain each other"), overlaps, "{cold} {backup}: {found}");
        assert_eq!(found.is_empty(), !overlaps, "{found}");
    }
    let here = std::env::current_dir().unwrap();
    assert!(problems(&format!("--cold.url=file://{}/data/cold", here.display())).contains("cold.url and node.data"));

    let dir = tempfile::tempdir().unwrap();
    let (data, link) = (dir.path().join("data"), dir.path().join("link"));
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, &link).unwrap();
    assert!(problems(&format!("--cold.url=file://{}/cold --data={}", link.display(), data.display())).contains("cold.url and node.data"));
}
