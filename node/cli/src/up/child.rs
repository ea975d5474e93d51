//! What a node does so that it can be supervised: its part of the contract of [`super`].

use std::io;

use rustix::process::{Signal, getppid, set_parent_process_death_signal};

/// Why a node does not follow its supervisor.
#[derive(Debug, thiserror::Error)]
pub enum SuperviseError {
    /// The supervisor died before this node had asked to die with it.
    #[error("the supervisor, process {pid}, is gone")]
    Gone {
        /// Its process id.
        pid: i32,
    },
    /// The system refuses.
    #[error("cannot ask to die with the supervisor: {0}")]
    System(#[from] io::Error),
}

/// Makes this process die, by SIGKILL, when its supervisor does.
///
/// SIGKILL, because the ports and the disk have to be free at once for the next `flotilla up`, and because nobody is left to
/// wait for a drain; what was acknowledged is on disk. The request belongs to the calling thread, so call it on the main thread,
/// before there are others.
///
/// # Errors
/// The supervisor is already gone, or the system refuses.
pub fn die_with_supervisor(pid: i32) -> Result<(), SuperviseError> {
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from)?;
    // A supervisor that died before the request was heard left this process to another parent.
    if getppid().is_some_and(|parent| parent.as_raw_nonzero().get() == pid) { Ok(()) } else { Err(SuperviseError::Gone { pid }) }
}
