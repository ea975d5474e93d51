//! Checks that the ports and the data directories of a local cluster are free. Otherwise some of its nodes could join another cluster.

use super::plan::Node;
use base::config::Address;
use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

/// The nodes of a supervisor that was just killed get this many pauses to end.
const PAUSES_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(100);

/// What a local cluster needs, and cannot have.
#[derive(Debug, thiserror::Error)]
pub enum OccupiedError {
    /// A port.
    #[error("cannot listen on {address}: {source}; each node needs two ports from --http-port on (HTTP_PORT= for make)")]
    Port {
        /// Its address.
        address: Address,
        /// Why.
        source: io::Error,
    },
    /// A data directory.
    #[error("another process is running on {}; stop it, or choose another --data (DATA= for make)", .0.display())]
    Directory(PathBuf),
}

/// Blocks for a few seconds before it fails.
pub(super) fn wait(nodes: &[Node]) -> Result<(), OccupiedError> {
    for _ in 0..PAUSES_MAX {
        if nodes.iter().try_for_each(check).is_ok() {
            return Ok(());
        }
        std::thread::sleep(PAUSE);
    }
    nodes.iter().try_for_each(check)
}

fn check(node: &Node) -> Result<(), OccupiedError> {
    if cluster::identity::is_in_use(&node.data) {
        return Err(OccupiedError::Directory(node.data.clone()));
    }
    for address in [&node.http, &node.rpc] {
        TcpListener::bind((address.host(), address.port())).map_err(|source| OccupiedError::Port { address: address.clone(), source })?;
    }
    Ok(())
}
