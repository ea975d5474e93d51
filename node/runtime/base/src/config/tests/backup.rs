//! The schedule of backups.

use super::*;

#[test]
fn a_store_has_a_schedule_unless_it_is_turned_off() {
    let interval = |flags: &[&str]| Given { flags, ..Given::default() }.config().backup.interval;
    assert_eq!(interval(&[]), None);
    assert_eq!(interval(&["--backup.url=file:///b"]), Some(Duration::from_hours(6)));
    assert_eq!(interval(&["--backup.url=file:///b", "--backup.interval=0"]), None);
}
