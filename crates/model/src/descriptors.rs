//! The division of a process's file descriptor limit between storage and connections.

/// Most descriptors that are kept from the listeners.
const RESERVE_MAX: u64 = 2048;
const RPC_CONNECTIONS_MAX: u64 = 1024;
const HTTP_CONNECTIONS_MAX: u64 = 16_384;

/// How many descriptors each user may hold.
///
/// Half of the limit, at most 2,048, is never given to the listeners. The table files of both databases take five eighths of that
/// reserve. The rest is for write-ahead logs, manifests, files being written and outgoing connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// Open table files of the chunk database.
    pub chunk_files: u16,
    /// Open table files of the Raft log.
    pub log_files: u16,
    /// Accepted connections on the RPC port.
    pub rpc_connections: u16,
    /// Accepted connections on the HTTP port.
    pub http_connections: u16,
}

impl DescriptorBudget {
    /// The smallest limit at which every user gets its maximum.
    pub const FULL_LIMIT: u64 = RESERVE_MAX + RPC_CONNECTIONS_MAX + HTTP_CONNECTIONS_MAX;

    /// Divides a soft limit; `None` means unlimited.
    #[must_use]
    pub fn of(limit: Option<u64>) -> Self {
        let limit = limit.unwrap_or(u64::MAX).min(Self::FULL_LIMIT);
        let reserve = (limit / 2).min(RESERVE_MAX);
        let rpc = (limit / 8).min(RPC_CONNECTIONS_MAX);
        let count = |descriptors: u64| u16::try_from(descriptors.max(1)).unwrap_or(u16::MAX);
        Self {
            chunk_files: count(reserve / 2),
            log_files: count(reserve / 8),
            rpc_connections: count(rpc),
            http_connections: count(limit - reserve - rpc),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(limit: Option<u64>) -> [u16; 4] {
        let budget = DescriptorBudget::of(limit);
        [budget.chunk_files, budget.log_files, budget.rpc_connections, budget.http_connections]
    }

    #[test]
    fn common_limits_are_divided_as_documented() {
        assert_eq!(parts(Some(256)), [64, 16, 32, 96]);
        assert_eq!(parts(Some(1024)), [256, 64, 128, 384]);
        assert_eq!(parts(Some(4096)), [1024, 256, 512, 1536]);
        assert_eq!(parts(Some(524_288)), [1024, 256, 1024, 16_384]);
        assert_eq!(parts(None), parts(Some(DescriptorBudget::FULL_LIMIT)));
    }

    #[test]
    fn every_limit_leaves_descriptors_for_other_files() {
        for limit in 64..30_000 {
            let given: u64 = parts(Some(limit)).into_iter().map(u64::from).sum();
            assert!(limit - given >= (limit / 6).min(768), "{given} of {limit}");
        }
    }
}
