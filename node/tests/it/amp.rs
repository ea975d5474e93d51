//! AMP's own clients, unmodified, against a local cluster.

use crate::support::Up;
use crate::support::peers::run_script;

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_does_every_operation_of_the_control_plane_and_reads_it_back_through_other_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    run_script("amp_control.py", &up, &[("AWS_ACCESS_KEY_ID", "AK"), ("AWS_SECRET_ACCESS_KEY", "SK")]);
}
