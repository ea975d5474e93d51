//! What is shipped holds nothing that is only for tests.

use crate::support::{FLOTILLA, contains};
use model::planted;

#[test]
fn shipped_binary_has_no_planted_bugs() {
    let binary = std::fs::read(FLOTILLA).unwrap();
    assert!(contains(&binary, "FLOTILLA_"), "the search finds what is there");
    assert!(!contains(&binary, planted::VARIABLE));
    for (name, ..) in planted::BUGS.iter().filter(|(name, ..)| name.len() > 12) {
        assert!(!contains(&binary, name), "{name}");
    }
}
