//! Certificates of a local cluster: an authority of its own, a certificate for each node and one for whoever looks at it.

use super::plan::{Node, tls_folder};
use super::{UpError, say};
use crate::args::UpArgs;
use crate::ctl::{CertsError, ensure_authority, write_certificate};
use crate::probe::Secure;
use base::client::Trust;
use base::config::settings::{CLUSTER_NAME, WEB_TLS};
use base::tls::authority::Life;
use model::Clock;
use model::clock::SystemClock;
use std::path::Path;

/// The client that probes the nodes, and that the user can be.
const ADMIN: &str = "admin";
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const AUTHORITY_DAYS: u32 = 3650;
/// Certificates are made anew at each start.
const DAYS: u32 = 365;

/// Makes what is missing in `DIR/tls` and tells the nodes' probes whom to trust.
///
/// # Errors
/// A file cannot be written or read.
pub(super) fn make(args: &UpArgs, nodes: &mut [Node]) -> Result<(), UpError> {
    let folder = tls_folder(args);
    let cluster = args.flags.get(&CLUSTER_NAME).unwrap_or(CLUSTER_NAME.default);
    let authority = ensure_authority(&folder, cluster, AUTHORITY_DAYS)?;
    let life = Life::days(SystemClock::default().now_ms(), DAYS).map_err(CertsError::from)?;
    let hosts = HOSTS.map(str::to_owned);
    for node in nodes.iter() {
        let issued = authority.node(&node.name, None, &hosts, life).map_err(CertsError::from)?;
        write_certificate(&folder, &node.name, &issued, true)?;
    }
    let issued = authority.client(ADMIN, life).map_err(CertsError::from)?;
    write_certificate(&folder, ADMIN, &issued, true)?;
    let file = |name: &str| folder.join(name);
    say(format_args!("certificates: authority {}, client {}", file("ca.crt").display(), file("admin.crt").display()));
    if args.flags.get(&WEB_TLS).is_none_or(|mode| mode != "off") {
        let secure = Secure::new(&admin_trust(&folder))?;
        nodes.iter_mut().for_each(|node| node.secure = Some(secure.clone()));
    }
    Ok(())
}

/// Returns the files with which a client reaches the cluster whose certificates are in `folder`.
pub(super) fn admin_trust(folder: &Path) -> Trust {
    Trust { ca_file: Some(folder.join("ca.crt")), certificate: Some((folder.join("admin.crt"), folder.join("admin.key"))) }
}
