//! Copies a list from one node to another: first its outline, then the pieces that the receiver lacks.

use super::{List, ListedPool, Origin, Page, Shared, Spec, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A reply ends with the piece that reaches this size.
const REPLY_BYTES: usize = 1 << 20;

/// A list with digests in place of its pieces.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outline {
    pub(crate) version: Version,
    pub(crate) pools: BTreeMap<String, PoolOutline>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolOutline {
    origin: Origin,
    spec: u64,
    pages: Vec<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Piece {
    Spec(Shared<Spec>),
    Page(Shared<Page>),
}

impl Piece {
    fn digest(&self) -> u64 {
        match self {
            Self::Spec(spec) => spec.digest,
            Self::Page(page) => page.digest,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Spec(spec) => spec.bytes,
            Self::Page(page) => page.entries.iter().map(|entry| entry.bytes).sum(),
        }
    }
}

impl List {
    pub(crate) fn outline(&self) -> Outline {
        let outline = |pool: &ListedPool| PoolOutline {
            origin: pool.origin,
            spec: pool.spec.digest,
            pages: pool.pages.iter().map(|page| page.digest).collect(),
        };
        Outline { version: self.version, pools: self.pools.iter().map(|(name, pool)| (name.clone(), outline(pool))).collect() }
    }

    fn pieces(&self) -> impl Iterator<Item = Piece> {
        self.pools.values().flat_map(|pool| pool.pages.iter().cloned().map(Piece::Page).chain([Piece::Spec(pool.spec.clone())]))
    }

    /// Returns as many of the wanted pieces as fit into one reply. It is empty if the list has none of them.
    pub(crate) fn reply(&self, mut wanted: BTreeSet<u64>) -> Vec<Piece> {
        let mut bytes = 0;
        let fits = |piece: &Piece| {
            let has_room = bytes < REPLY_BYTES;
            bytes += piece.bytes();
            has_room
        };
        self.pieces().filter(|piece| wanted.remove(&piece.digest())).take_while(fits).collect()
    }
}

/// The pieces that a receiver has.
#[derive(Debug, Default)]
pub(crate) struct Pieces(HashMap<u64, Piece>);

impl Pieces {
    pub(crate) fn of(list: Option<&List>) -> Self {
        let mut pieces = Self::default();
        pieces.add(list.into_iter().flat_map(List::pieces));
        pieces
    }

    pub(crate) fn add(&mut self, pieces: impl IntoIterator<Item = Piece>) {
        self.0.extend(pieces.into_iter().map(|piece| (piece.digest(), piece)));
    }

    /// Returns the list, or the digests of the missing pieces.
    pub(crate) fn assemble(&self, outline: &Outline) -> Result<List, BTreeSet<u64>> {
        let (mut list, mut missing) = (List { version: outline.version, pools: BTreeMap::new() }, BTreeSet::new());
        for (name, pool) in &outline.pools {
            let mut pages = Vec::new();
            for digest in &pool.pages {
                match self.0.get(digest) {
                    Some(Piece::Page(page)) => pages.push(page.clone()),
                    _ => missing.extend([*digest]),
                }
            }
            match self.0.get(&pool.spec) {
                Some(Piece::Spec(spec)) => {
                    list.pools.extend([(name.clone(), ListedPool { origin: pool.origin, spec: spec.clone(), pages })])
                }
                _ => missing.extend([pool.spec]),
            }
        }
        if missing.is_empty() { Ok(list) } else { Err(missing) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::testing::{entries, pool};
    use db_client::state::{decode, encode};

    /// Returns the copy, and the size of each reply.
    fn copy(source: &List, held: Option<&List>) -> (List, Vec<usize>) {
        let outline: Outline = decode(&encode(&source.outline()).unwrap()).unwrap();
        let (mut pieces, mut sizes) = (Pieces::of(held), Vec::new());
        loop {
            match pieces.assemble(&outline) {
                Ok(list) => return (list, sizes),
                Err(missing) => {
                    let reply = encode(&source.reply(missing)).unwrap();
                    sizes.push(reply.len());
                    pieces.add(decode::<Vec<Piece>>(&reply).unwrap());
                    assert!(sizes.len() < 100);
                }
            }
        }
    }

    #[test]
    fn a_large_list_arrives_in_small_messages_and_a_change_costs_one_page() {
        let list =
            |targets| List { version: Version::default(), pools: [("p".to_owned(), pool(Origin::File, entries(0, 0..targets)))].into() };
        let (first, sizes) = copy(&list(30_000), None);
        assert_eq!(first.pools["p"].entries().count(), 30_000);
        assert!(sizes.len() > 1 && sizes.iter().all(|bytes| *bytes < 3 << 20), "{sizes:?}");

        let grown = list(30_001);
        let (second, sizes) = copy(&grown, Some(&first));
        assert_eq!(second.outline().pools, grown.outline().pools);
        assert!(matches!(sizes[..], [bytes] if bytes < 200_000), "{sizes:?}");
        assert!(first.reply([7].into()).is_empty());
    }

    #[test]
    fn the_encoding_of_an_outline_is_stable() {
        let json = r#"{"version":{"created_ms":1,"term":2,"sequence":3},"pools":{"p":{"origin":"File","spec":4,"pages":[5]}}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Outline>(json).unwrap()).unwrap(), json);
    }
}
