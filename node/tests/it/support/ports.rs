//! Ports of 127.0.0.1 that belong to one test, also while its node is down.

use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

/// The ports of a block. A process owns a block by listening on its first port.
const BLOCK_PORTS: u16 = 32;
/// The blocks are below Linux's ephemeral ports, so no connection takes a port before its node has started.
const PORTS: Range<u16> = 10_016..32_768;
const BLOCKS: u16 = (PORTS.end - PORTS.start) / BLOCK_PORTS;

/// Hands out ports from the blocks that it owns, and takes another block when the last one is used up.
pub(super) struct Ports {
    owned: Vec<TcpListener>,
    unused: Range<u16>,
}

impl Ports {
    pub(super) const fn new() -> Self {
        Self { owned: Vec::new(), unused: 0..0 }
    }

    pub(super) fn take(&mut self, count: u16) -> u16 {
        assert!(count < BLOCK_PORTS, "{count} ports do not fit into a block");
        loop {
            if self.unused.len() < usize::from(count) {
                self.take_block();
            }
            let first = self.unused.start;
            self.unused.start += count;
            if (first..first + count).all(|port| listen(port).is_some()) {
                return first;
            }
        }
    }

    fn take_block(&mut self) {
        // Processes begin at different blocks, so a block is rarely used again while the nodes of its last owner are ending.
        let offset = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap();
        let mut starts = (0..BLOCKS).map(|block| PORTS.start + (offset + block) % BLOCKS * BLOCK_PORTS);
        let (start, listener) = starts.find_map(|start| Some((start, listen(start)?))).expect("a free block of ports");
        self.owned.push(listener);
        self.unused = start + 1..start + BLOCK_PORTS;
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}

/// Returns the first of `count` consecutive free ports. No other test of any process gets them before this process ends.
pub(crate) fn free_ports(count: u16) -> u16 {
    static OWN: Mutex<Ports> = Mutex::new(Ports::new());
    OWN.lock().unwrap().take(count)
}
