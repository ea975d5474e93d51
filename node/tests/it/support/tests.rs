//! Tests of the support code.

use super::Server;
use super::ports::Ports;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
#[should_panic(expected = "a node logged a panic")]
fn a_logged_panic_fails_the_test() {
    let mut server = Server::spawn(Command::new("sh").args(["-c", "echo \"thread 'example' panicked at example.rs:1:1:\" >&2"]));
    assert!(server.wait().unwrap().success());
}

#[test]
fn many_owners_get_different_ports_also_beyond_their_first_block() {
    let mut owners: Vec<Ports> = (0..40).map(|_| Ports::new()).collect();
    let firsts: Vec<u16> = owners.iter_mut().flat_map(|owner| [10; 4].map(|count| owner.take(count))).collect();
    assert_eq!(firsts.iter().flat_map(|first| *first..first + 10).collect::<BTreeSet<_>>().len(), 40 * 4 * 10);
}
