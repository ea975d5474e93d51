//! The encodings of forwarding. Times are zigzag varints, and other numbers are varints.
//!
//! ```text
//! entry:    0 | version | n, (id | seeks | from)*          Destinations
//!           1 | round | to                                 Begin
//!           2 | round | position | position | totals       Progress
//!           3 | as 2 | message | n, (sid | time)*          Progress that holds series back, from feature level 11 on
//!           4 | round                                      Retry, from feature level 11 on
//! record:   0 | version
//!           1 | id | seeks | number | from | cursor | 0 or 1, next | 0 or 1, (after | to | position) | totals
//!           2 + is_in_order | sid | time                   behind the cursor of the previous destination
//!           4 + is_in_order | sid | time                   the same, in its open round
//!           6 | retried_to | is_retrying u8 | message      what the previous destination holds back, if anything
//!           7 | sid | time                                 one of those series
//! round:    destination | number
//! position: is_in_order u8 | sid
//! totals:   sent | refused | dropped | n, (cause u8 | first | last | at | samples | message)*
//! ```

use super::held::HeldSeries;
use super::state::{Behind, Destination, Forwarding, Round};
use super::{Cause, ForwardEntry, Hold, Loss, Position, RoundId, Start, Totals};
use crate::error::Corruption;
use crate::view::TimeRange;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use std::sync::Arc;

impl ForwardEntry {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Destinations { version, starts } => {
                put_numbers(out, &[0, *version, starts.len() as u64]);
                for Start { id, seeks, from_ms } in starts {
                    put_numbers(out, &[*id, *seeks]);
                    put_zigzag(out, *from_ms);
                }
            }
            Self::Begin { round, to_ms } => {
                put_numbers(out, &[1, round.destination, round.number]);
                put_zigzag(out, *to_ms);
            }
            Self::Progress { round, from, to, totals, hold } => {
                put_numbers(out, &[if hold.series.is_empty() { 2 } else { 3 }, round.destination, round.number]);
                put_position(out, *from);
                put_position(out, *to);
                put_totals(out, totals);
                if !hold.series.is_empty() {
                    put_hold(out, hold);
                }
            }
            Self::Retry { round } => put_numbers(out, &[4, round.destination, round.number]),
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let read_round = |r: &mut Reader<'_>| Ok::<_, Corruption>(RoundId { destination: r.varint()?, number: r.varint()? });
        match r.u8()? {
            0 => {
                let (version, count) = (r.varint()?, r.count(3)?);
                let starts = (0..count).map(|_| Ok(Start { id: r.varint()?, seeks: r.varint()?, from_ms: r.zigzag()? }));
                Ok(Self::Destinations { version, starts: starts.collect::<Result<_, Corruption>>()? })
            }
            1 => Ok(Self::Begin { round: read_round(r)?, to_ms: r.zigzag()? }),
            kind @ (2 | 3) => Ok(Self::Progress {
                round: read_round(r)?,
                from: read_position(r)?,
                to: read_position(r)?,
                totals: read_totals(r)?,
                hold: if kind == 3 { read_hold(r)? } else { Hold::default() },
            }),
            4 => Ok(Self::Retry { round: read_round(r)? }),
            _ => Err(Corruption::new("kind of a forwarding entry")),
        }
    }
}

impl Forwarding {
    /// Writes no record for a shard that has never had a destination.
    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        let mut out = Vec::new();
        if self.version > 0 {
            put_numbers(&mut out, &[0, self.version]);
            record(&out);
        }
        for (id, Destination { seeks, number, from_ms, cursor_ms, next_ms, behind, held, round, totals }) in &self.destinations {
            out.clear();
            put_numbers(&mut out, &[1, *id, *seeks, *number]);
            put_zigzag(&mut out, *from_ms);
            put_zigzag(&mut out, *cursor_ms);
            out.push(u8::from(next_ms.is_some()));
            next_ms.iter().for_each(|t| put_zigzag(&mut out, *t));
            out.push(u8::from(round.is_some()));
            if let Some(Round { range, position, behind: _ }) = round {
                put_zigzag(&mut out, range.after_ms);
                put_zigzag(&mut out, range.to_ms);
                put_position(&mut out, *position);
            }
            put_totals(&mut out, totals);
            record(&out);
            for (kind, behind) in [(2, behind)].into_iter().chain(round.iter().map(|round| (4, &round.behind))) {
                let Behind { late, inserted, oldest_ms: _ } = &**behind;
                for (kind, sid, t) in inserted.iter().map(|(sid, t)| (kind, sid, t)).chain(late.iter().map(|(sid, t)| (kind + 1, sid, t))) {
                    out.clear();
                    put_numbers(&mut out, &[kind, u64::from(*sid)]);
                    put_zigzag(&mut out, *t);
                    record(&out);
                }
            }
            write_held(held, &mut record);
        }
    }

    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        match r.u8()? {
            0 => self.version = r.varint()?,
            1 => {
                let (id, seeks, number, from_ms, cursor_ms) = (r.varint()?, r.varint()?, r.varint()?, r.zigzag()?, r.zigzag()?);
                let next_ms = (r.u8()? != 0).then(|| r.zigzag()).transpose()?;
                let round = (r.u8()? != 0).then(|| read_round(r)).transpose()?;
                let (behind, totals) = (Arc::default(), read_totals(r)?);
                let held = HeldSeries::default();
                self.destinations.insert(id, Destination { seeks, number, from_ms, cursor_ms, next_ms, behind, held, round, totals });
                self.update_watch();
            }
            kind @ 2..6 => {
                let last = self.destinations.values_mut().next_back();
                let behind = last.and_then(|one| if kind < 4 { Some(&mut one.behind) } else { Some(&mut one.round.as_mut()?.behind) });
                let behind = behind.ok_or(Corruption::new("unsent sample without a destination"))?;
                Arc::make_mut(behind).add(r.varint_u32()?, r.zigzag()?, kind % 2 == 1);
            }
            6 => {
                let held = self.last_held()?;
                held.retried_to_ms = r.zigzag()?;
                held.is_retrying = r.u8()? != 0;
                held.message = r.text()?.to_owned();
            }
            7 => self.last_held()?.add(r.varint_u32()?, r.zigzag()?),
            _ => return Err(Corruption::new("kind of a forwarding record")),
        }
        Ok(())
    }

    fn last_held(&mut self) -> Result<&mut HeldSeries, Corruption> {
        let last = self.destinations.values_mut().next_back().ok_or(Corruption::new("held series without a destination"))?;
        Ok(&mut last.held)
    }
}

fn write_held(held: &HeldSeries, record: &mut dyn FnMut(&[u8])) {
    if *held == HeldSeries::default() {
        return;
    }
    let HeldSeries { from_ms, retried_to_ms, is_retrying, message } = held;
    let mut out = vec![6];
    put_zigzag(&mut out, *retried_to_ms);
    out.push(u8::from(*is_retrying));
    put_bytes(&mut out, message.as_bytes());
    record(&out);
    for (sid, t) in from_ms.iter() {
        out.clear();
        put_numbers(&mut out, &[7, u64::from(*sid)]);
        put_zigzag(&mut out, *t);
        record(&out);
    }
}

fn put_hold(out: &mut Vec<u8>, Hold { series, message }: &Hold) {
    put_bytes(out, message.as_bytes());
    put_varint(out, series.len() as u64);
    for (sid, t) in series {
        put_varint(out, u64::from(*sid));
        put_zigzag(out, *t);
    }
}

fn read_hold(r: &mut Reader<'_>) -> Result<Hold, Corruption> {
    let mut hold = Hold { message: r.text()?.to_owned(), ..Hold::default() };
    for _ in 0..r.count(2)? {
        hold.series.insert(r.varint_u32()?, r.zigzag()?);
    }
    Ok(hold)
}

fn read_round(r: &mut Reader<'_>) -> Result<Round, Corruption> {
    Ok(Round { range: TimeRange { after_ms: r.zigzag()?, to_ms: r.zigzag()? }, position: read_position(r)?, behind: Arc::default() })
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put_varint(out, *number));
}

fn put_position(out: &mut Vec<u8>, Position { is_in_order, sid }: Position) {
    put_numbers(out, &[is_in_order.into(), sid.into()]);
}

fn read_position(r: &mut Reader<'_>) -> Result<Position, Corruption> {
    Ok(Position { is_in_order: r.u8()? != 0, sid: r.varint_u32()? })
}

fn put_totals(out: &mut Vec<u8>, Totals { sent, refused, dropped, losses }: &Totals) {
    put_numbers(out, &[*sent, *refused, *dropped, losses.len() as u64]);
    for Loss { cause, first_ms, last_ms, samples, at_ms, message } in losses {
        out.push(*cause as u8);
        [first_ms, last_ms, at_ms].into_iter().for_each(|t| put_zigzag(out, *t));
        put_varint(out, *samples);
        put_bytes(out, message.as_bytes());
    }
}

fn read_totals(r: &mut Reader<'_>) -> Result<Totals, Corruption> {
    let mut totals = Totals { sent: r.varint()?, refused: r.varint()?, dropped: r.varint()?, losses: Vec::new() };
    for _ in 0..r.count(6)? {
        let cause = *Cause::ALL.get(usize::from(r.u8()?)).ok_or(Corruption::new("cause of a loss"))?;
        let (first_ms, last_ms, at_ms) = (r.zigzag()?, r.zigzag()?, r.zigzag()?);
        totals.losses.push(Loss { cause, first_ms, last_ms, at_ms, samples: r.varint()?, message: r.text()?.to_owned() });
    }
    Ok(totals)
}
