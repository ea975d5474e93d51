//! The changes that a client asked for, with their answers. The check of the audit log compares them with its records.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The changes that clients asked for.
#[derive(Debug, Default)]
pub struct Requests(Mutex<Told>);

/// What the answers to those requests said.
#[derive(Debug, Default, Clone)]
pub struct Told {
    /// Status and text of each request that was answered, by its name.
    pub named: BTreeMap<String, (u16, String)>,
    /// Requests that got no answer.
    pub unanswered: u64,
    /// Changes that were made, by an answer that names no request.
    pub unnamed: Vec<String>,
}

impl Requests {
    /// Notes what became of a request for a change: the status and the name that its answer gave, none if there was no answer.
    pub fn note(&self, what: &str, answer: Option<(u16, Option<String>)>) {
        let mut told = self.0.lock();
        match answer {
            None => told.unanswered += 1,
            Some((code, Some(name))) => drop(told.named.insert(name, (code, what.to_string()))),
            Some((200..=299, None)) => told.unnamed.push(what.to_string()),
            Some((_, None)) => {}
        }
    }

    /// Returns a copy of what has been noted.
    #[must_use]
    pub fn told(&self) -> Told {
        self.0.lock().clone()
    }
}
