//! Sends the small parts that concurrent requests have for one shard in one RPC, which costs more than their samples.
//!
//! Parts of different shards are never merged, so a shard that is stuck delays no other.

use model::StoreId;
use parking_lot::Mutex;
use proto::node::{WritePart, WritePartReply};
use std::collections::BTreeMap;
use storage::shard::runner::Outcome;
use tokio::sync::oneshot;

const PART_BYTES_MAX: usize = 8 << 10;
const FOLLOWERS_MAX: usize = 63;

/// One reply for each part, or the outcome of all.
type Replies = Result<Vec<WritePartReply>, Outcome>;
/// A part that travels in the RPC of another request.
type Follower = (WritePart, oneshot::Sender<Replies>);
/// The receiving store, and the shard.
type Key = (StoreId, u64);

/// The RPCs that are about to be sent.
#[derive(Debug, Default)]
pub(crate) struct Merger(Mutex<BTreeMap<Key, Vec<Follower>>>);

enum Turn<'a> {
    First(Vec<WritePart>, OpenCall<'a>),
    Follower(oneshot::Receiver<Replies>),
    Alone(Vec<WritePart>),
}

/// Accepts followers until it is closed or dropped.
struct OpenCall<'a>(&'a Merger, Option<Key>);

impl OpenCall<'_> {
    fn close(&mut self) -> Vec<Follower> {
        self.1.take().and_then(|key| self.0.0.lock().remove(&key)).unwrap_or_default()
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

impl Merger {
    /// Sends `parts` by `call`, or by the call of another request. If that request is cancelled, the outcome is unknown.
    pub(super) async fn send<F: Future<Output = Replies>>(
        &self,
        store: StoreId,
        parts: Vec<WritePart>,
        call: impl FnOnce(Vec<WritePart>) -> F,
    ) -> Replies {
        let (mut parts, mut open) = match self.join(store, parts) {
            Turn::First(parts, open) => (parts, open),
            Turn::Follower(replies) => return replies.await.unwrap_or(Err(Outcome::Unknown)),
            Turn::Alone(parts) => return call(parts).await,
        };
        // The other requests that are ready run first. No timer is involved.
        tokio::task::yield_now().await;
        let (others, waiting): (Vec<_>, Vec<_>) = open.close().into_iter().unzip();
        parts.extend(others);
        let mut replies = call(parts).await.map(Vec::into_iter);
        let mut next = || -> Replies { Ok(vec![replies.as_mut().map_err(|outcome| outcome.clone())?.next().ok_or(Outcome::Unknown)?]) };
        let own = next();
        for follower in waiting {
            let _ = follower.send(next());
        }
        own
    }

    fn join(&self, store: StoreId, mut parts: Vec<WritePart>) -> Turn<'_> {
        let key = match parts.as_slice() {
            [part] if !part.is_import && part.rows.len() <= PART_BYTES_MAX => (store, part.shard),
            _ => return Turn::Alone(parts),
        };
        let mut calls = self.0.lock();
        let Some(followers) = calls.get_mut(&key) else {
            calls.insert(key, Vec::new());
            return Turn::First(parts, OpenCall(self, Some(key)));
        };
        if followers.len() >= FOLLOWERS_MAX {
            return Turn::Alone(parts);
        }
        let (sender, replies) = oneshot::channel();
        followers.push((parts.remove(0), sender));
        Turn::Follower(replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of the part that the reply is for, and how many parts its RPC had.
    async fn send(merger: &Merger, shard: u64, number: u64) -> Result<Vec<u32>, Outcome> {
        let call = |parts: Vec<WritePart>| async move {
            let count = parts.len() as u32;
            let reply = |part: WritePart| WritePartReply { series_ids: vec![part.generation as u32, count], ..WritePartReply::default() };
            Ok(parts.into_iter().map(reply).collect())
        };
        let part = WritePart { shard, generation: number, ..WritePart::default() };
        Ok(merger.send(StoreId(1), vec![part], call).await?.remove(0).series_ids)
    }

    #[tokio::test]
    async fn c7_parts_of_one_shard_share_an_rpc_and_get_their_own_replies() {
        let merger = Merger::default();
        let replies = futures::join!(send(&merger, 7, 10), send(&merger, 8, 11), send(&merger, 7, 12), send(&merger, 7, 13));
        assert_eq!(replies, (Ok(vec![10, 3]), Ok(vec![11, 1]), Ok(vec![12, 3]), Ok(vec![13, 3])));
    }

    #[tokio::test]
    async fn c7_the_followers_of_a_cancelled_request_can_retry() {
        let merger = Merger::default();
        let (mut first, mut second) = (Box::pin(send(&merger, 7, 10)), Box::pin(send(&merger, 7, 11)));
        assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
        drop(first);
        assert_eq!(second.await, Err(Outcome::Unknown));
        assert_eq!(send(&merger, 7, 11).await, Ok(vec![11, 1]));
    }
}
