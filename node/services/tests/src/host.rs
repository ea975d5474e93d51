//! A machine without sockets, whose clocks are tokio's and whose Raft log is in memory.

use base::config::Address;
use base::host::Host;
use model::{Clock, Timestamp};
use raft::transport::Dialer;
use raft::{FatalHandler, LogEngine, MemoryEngine, OpenError, RocksOptions};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// 2027-01-15T08:00:00Z.
const START_MS: Timestamp = 1_800_000_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryHost {
    pub(crate) started: Instant,
}

impl Clock for MemoryHost {
    fn now_ms(&self) -> Timestamp {
        START_MS + model::time::millis(self.monotonic())
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Host for MemoryHost {
    type Listener = TcpListener;

    async fn bind(&self, _: &Address) -> io::Result<TcpListener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn dialer(&self) -> Dialer {
        Dialer::default()
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(*self)
    }

    fn open_log(&self, _: &Path, _: RocksOptions) -> Result<Arc<dyn LogEngine>, OpenError> {
        Ok(MemoryEngine::new())
    }

    fn fatal(&self) -> FatalHandler {
        FatalHandler::new(|error| panic!("{error}"))
    }
}
