//! Before something is refused that its sender would then drop, this node hears what the meta group knows by now: another node may have
//! made the workspace, or allowed the write, a moment ago.
//!
//! One question at a time is under way, and it answers all requests that waited when it began. What was refused after it is refused for a
//! while without another one. So neither a flood of made-up names nor a sender that goes on after its workspace is gone costs the meta
//! group more than a few entries a second.

use crate::meta_client::MetaError;
use meta::MetaState;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// From the beginning of one question to that of the next, at least.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a request waits for what the meta group knows.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long something stays refused without another question.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// Refusals that are remembered; when there are more, all are forgotten.
const REFUSED_MAX: usize = 4096;

/// What a node asked the meta group because of requests that it would have refused.
#[derive(Debug, Default)]
pub struct SecondLook {
    hasher: RandomState,
    /// Hashes of what was refused on the newest state, and as of when.
    refused: Mutex<HashMap<u64, Instant>>,
    questions: tokio::sync::Mutex<Questions>,
}

#[derive(Debug, Default)]
struct Questions {
    /// When the last one began.
    last: Option<Instant>,
    /// When the last one began that was answered.
    answered: Option<Instant>,
}

impl SecondLook {
    /// Whether it is worth to look again before a request is refused because of `subject`: waits until this node knows everything that
    /// was decided before the call. `newest` asks the meta group, see [`newest`](crate::meta_client::newest); it is dropped where another
    /// request's question does. False if the same was refused a moment ago.
    ///
    /// # Errors
    /// The meta group cannot be asked now, so that the request must be neither served nor refused for good.
    pub async fn is_due(
        &self,
        subject: impl Hash,
        newest: impl Future<Output = Result<Arc<MetaState>, MetaError>>,
    ) -> Result<bool, MetaError> {
        let (subject, arrived) = (self.hasher.hash_one(subject), Instant::now());
        if self.refused.lock().get(&subject).is_some_and(|since| arrived.saturating_duration_since(*since) < REFUSED_FOR) {
            return Ok(false);
        }
        let heard = tokio::time::timeout(PATIENCE, self.hear(arrived, newest)).await;
        let as_of = heard.unwrap_or_else(|_| Err(MetaError::Unavailable { reason: "it did not respond in time".to_owned() }))?;
        let mut refused = self.refused.lock();
        if refused.len() >= REFUSED_MAX {
            refused.clear();
        }
        refused.insert(subject, as_of);
        Ok(true)
    }

    /// Asks, unless a question that began later than `arrived` was answered meanwhile; tells when the question began.
    async fn hear(&self, arrived: Instant, newest: impl Future<Output = Result<Arc<MetaState>, MetaError>>) -> Result<Instant, MetaError> {
        let mut questions = self.questions.lock().await;
        if let Some(began) = questions.answered.filter(|began| *began >= arrived) {
            return Ok(began);
        }
        if let Some(last) = questions.last {
            tokio::time::sleep_until(last + PAUSE).await;
        }
        let began = Instant::now();
        questions.last = Some(began);
        newest.await?;
        questions.answered = Some(began);
        Ok(began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// The meta group, which takes a moment to answer.
    async fn answer(asked: &AtomicUsize) -> Result<Arc<MetaState>, MetaError> {
        asked.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(5)).await;
        Ok(Arc::default())
    }

    #[tokio::test]
    async fn a_flood_of_unknown_names_is_answered_by_two_questions() {
        let (look, asked, arrived) = (SecondLook::default(), AtomicUsize::new(0), AtomicUsize::new(0));
        // However long it takes them to come, the first question is answered after that.
        let newest = || async {
            while arrived.load(Ordering::Relaxed) < 1000 {
                tokio::task::yield_now().await;
            }
            answer(&asked).await
        };
        let one = |name: usize| {
            let (look, arrived, newest) = (&look, &arrived, newest());
            async move {
                arrived.fetch_add(1, Ordering::Relaxed);
                look.is_due(name, newest).await
            }
        };
        let flood = join_all((0..1000).map(one)).await;
        assert!(flood.into_iter().all(|due| due == Ok(true)));
        // The first one had begun when the others came, so it may not tell what they must know.
        assert_eq!(asked.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn what_was_refused_is_refused_again_without_a_question_and_anything_else_is_asked_for() {
        let (look, asked) = (SecondLook::default(), AtomicUsize::new(0));
        let began = Instant::now();
        for (subject, due, questions) in [("a", true, 1), ("a", false, 1), ("b", true, 2), ("b", false, 2), ("a", false, 2)] {
            assert_eq!(look.is_due(subject, answer(&asked)).await, Ok(due), "{subject}");
            assert_eq!(asked.load(Ordering::Relaxed), questions, "{subject}");
        }
        assert!(began.elapsed() >= PAUSE, "questions keep their distance");
    }

    #[tokio::test]
    async fn without_an_answer_nothing_is_refused_for_good() {
        let (look, asked) = (SecondLook::default(), AtomicUsize::new(0));
        let unavailable = MetaError::Unavailable { reason: "no leader".to_owned() };
        assert_eq!(look.is_due("a", std::future::ready(Err(unavailable.clone()))).await, Err(unavailable));
        assert_eq!(look.is_due("a", answer(&asked)).await, Ok(true), "the next request asks again");
    }
}
