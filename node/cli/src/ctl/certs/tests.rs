use super::*;
use crate::args::{Cli, Command, CtlCommand};
use clap::Parser;
use std::os::unix::fs::PermissionsExt;

fn certs(dir: &Path, arguments: &[&str]) -> Result<String, CertsError> {
    let dir = dir.display().to_string();
    let typed = ["flotilla", "ctl", "certs"].iter().chain(arguments).copied().chain(["--dir", &dir]);
    let Command::Ctl(args) = Cli::try_parse_from(typed).unwrap().command else { panic!("not ctl") };
    let CtlCommand::Certs { command } = args.command else { panic!("not certs") };
    run(&command).map(|told| told.to_string())
}

fn shown(path: &Path) -> String {
    run(&CertsCommand::Show { files: vec![path.to_owned()] }).unwrap().to_string()
}

#[test]
fn certificates_are_made_with_keys_for_their_owner_only() {
    let dir = tempfile::tempdir().unwrap();
    let dir = &dir.path().join("certs");
    let text = certs(dir, &["ca", "--cluster-name", "prod"]).unwrap();
    assert_eq!(text, format!("{}/ca.crt\n{}/ca.key", dir.display(), dir.display()));
    certs(dir, &["node", "n1", "--host", "n1.example,10.0.0.1,fd00::1"]).unwrap();
    certs(dir, &["node", "n2", "--store-id", "1024"]).unwrap();
    certs(dir, &["client", "agent", "--days", "7"]).unwrap();
    for name in ["ca", "n1", "n2", "agent"] {
        let mode = fs::metadata(dir.join(format!("{name}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    assert!(shown(&dir.join("ca.crt")).contains("names    spiffe://prod\n"));
    assert!(shown(&dir.join("n1.crt")).contains("names    spiffe://prod/node/n1, n1.example, 10.0.0.1, fd00::1\n"));
    assert!(shown(&dir.join("n2.crt")).contains("names    spiffe://prod/store/1024, localhost, 127.0.0.1, ::1\n"));
    assert!(shown(&dir.join("agent.crt")).contains("names    spiffe://prod/client/agent\n"));
    assert_eq!(fs::read_dir(dir).unwrap().count(), 8, "nothing else is left");
}

#[test]
fn certificates_are_told_as_json_too() {
    let dir = tempfile::tempdir().unwrap();
    certs(dir.path(), &["ca"]).unwrap();
    let shown = run(&CertsCommand::Show { files: vec![dir.path().join("ca.crt")] }).unwrap();
    let json = serde_json::to_value(&shown).unwrap();
    assert!(json[0]["names"][0] == "spiffe://flotilla" && json[0]["isOver"] == false, "{json}");
}

#[test]
fn nothing_is_replaced_without_force() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    certs(dir, &["ca"]).unwrap();
    certs(dir, &["node", "n1"]).unwrap();
    let read = |name: &str| fs::read(dir.join(name)).unwrap();
    let before = ["ca.crt", "ca.key", "n1.crt", "n1.key"].map(read);
    assert!(matches!(certs(dir, &["ca"]), Err(CertsError::Exists { .. })));
    assert!(matches!(certs(dir, &["node", "n1"]), Err(CertsError::Exists { .. })));
    assert!(matches!(certs(dir, &["client", "n1"]), Err(CertsError::Exists { .. })));
    // One of both files is enough.
    fs::remove_file(dir.join("n1.crt")).unwrap();
    assert!(matches!(certs(dir, &["node", "n1"]), Err(CertsError::Exists { .. })));
    fs::write(dir.join("n1.crt"), &before[2]).unwrap();
    assert_eq!(["ca.crt", "ca.key", "n1.crt", "n1.key"].map(read), before);
    certs(dir, &["node", "n1", "--force"]).unwrap();
    assert_ne!(read("n1.key"), before[3]);
    assert!(matches!(certs(dir, &["node", "ca", "--force"]), Err(CertsError::Reserved)));
    for bad in ["../n1", "a b", ""] {
        assert!(certs(dir, &["node", bad]).is_err(), "{bad:?}");
    }
    assert_eq!(["ca.crt", "ca.key"].map(read), before[..2]);
}

#[test]
fn an_authority_whose_key_is_another_s_signs_nothing() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    certs(one.path(), &["ca"]).unwrap();
    certs(two.path(), &["ca"]).unwrap();
    fs::copy(two.path().join("ca.key"), one.path().join("ca.key")).unwrap();
    assert!(matches!(certs(one.path(), &["node", "n1"]), Err(CertsError::Authority { source: AuthorityError::NotOurs, .. })));
}
