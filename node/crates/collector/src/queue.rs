//! Samples that wait to be written.

use crate::CollectorHandle;
use cluster::ClusterHandle;
use ingest::scrape::Batch;
use std::sync::Arc;

/// The batches of this node that are not written yet. Its memory is bounded: when it is full, the oldest batch is dropped and counted.
#[derive(Debug)]
pub struct WriteQueue {}

impl WriteQueue {
    pub(crate) fn new(_node: &Arc<ClusterHandle>) -> Self {
        Self {}
    }
}

/// Queues a batch and returns at once. The batches of one target are written in order, and are retried after 503 and 429.
pub fn push(_node: &Arc<CollectorHandle>, _workspace: &str, _target_hash: u64, _batch: Arc<Batch>) {
    unimplemented!("SKELETON spread")
}
