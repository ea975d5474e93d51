//! The state of a delete that can be undone.
//!
//! ```text
//! record: removal n | outcome u8 (0 pending, 1 final, 2 undone) | [log index n] | days n, (day u16le | log index n)*
//! ```

use crate::error::Corruption;
use crate::store::Day;
use crate::wire::{Reader, put_varint};
use std::collections::BTreeMap;

/// What has become of a delete, with the log index of the entry that decided it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Pending,
    Final(u64),
    Undone(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Undoable {
    /// The ID under which the meta group lists it.
    pub(crate) removal: u64,
    pub(crate) outcome: Outcome,
    /// A thaw writes hidden samples again. On these days, the delete therefore hides what was written before a later log index.
    pub(crate) thawed: BTreeMap<Day, u64>,
}

impl Undoable {
    pub(crate) fn pending(removal: u64) -> Self {
        Self { removal, outcome: Outcome::Pending, thawed: BTreeMap::new() }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Self { removal, outcome, thawed } = self;
        put_varint(out, *removal);
        match *outcome {
            Outcome::Pending => out.push(0),
            Outcome::Final(log_index) | Outcome::Undone(log_index) => {
                out.push(if matches!(outcome, Outcome::Final(_)) { 1 } else { 2 });
                put_varint(out, log_index);
            }
        }
        put_varint(out, thawed.len() as u64);
        for (day, log_index) in thawed {
            out.extend_from_slice(&day.0.to_le_bytes());
            put_varint(out, *log_index);
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let removal = r.varint()?;
        let outcome = match r.u8()? {
            0 => Outcome::Pending,
            1 => Outcome::Final(r.varint()?),
            2 => Outcome::Undone(r.varint()?),
            _ => return Err(Corruption::new("outcome of a delete")),
        };
        let days = r.count(3)?;
        let thawed = (0..days).map(|_| Ok((Day(u16::from_le_bytes(r.array()?)), r.varint()?))).collect::<Result<_, Corruption>>()?;
        Ok(Self { removal, outcome, thawed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_cut_bytes_are_refused() {
        for (outcome, encoded) in [(Outcome::Pending, &[0][..]), (Outcome::Final(5), &[1, 5]), (Outcome::Undone(6), &[2, 6])] {
            let written = Undoable { removal: 300, outcome, thawed: BTreeMap::from([(Day(258), 4)]) };
            let mut bytes = Vec::new();
            written.write(&mut bytes);
            assert_eq!(bytes, [&[172, 2], encoded, &[1, 2, 1, 4]].concat());
            assert_eq!(Undoable::read(&mut Reader::new(&bytes)).unwrap(), written);
            assert!((0..bytes.len()).all(|cut| Undoable::read(&mut Reader::new(&bytes[..cut])).is_err()));
        }
    }
}
