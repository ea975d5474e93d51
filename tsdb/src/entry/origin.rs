//! Who wrote the samples of a part, and what its leader left out of it because of that.
//!
//! ```text
//! origin:   who u8 | twin | left out                        (a bit of `who` announces each)
//! twin:     cluster | replica
//! left out: samples n | histograms n | exemplars n | seen_rev n
//! ```

use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint};

/// The bits of `who`. Written from feature level 3 on.
const TWIN: u8 = 0x80;
const LEFT_OUT: u8 = 0x40;
/// Written from feature level 13 on. See [`EntryPart::is_backlog`](super::EntryPart::is_backlog). The bit 0x20 is not free: it
/// begins the optional records before the origin.
const BACKLOG: u8 = 0x10;

/// Who wrote the samples of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin<'a> {
    /// A remote-write request.
    RemoteWrite,
    /// The cluster's own metrics.
    SelfMetrics,
    /// A recording or alerting rule.
    Rule,
    /// A scrape, whose slot another node may have written. Written from feature level 9 on.
    Scrape,
    /// A remote-write request of a sender that is not the only one to send these series: the shard follows one of them at a time.
    Twin(Twin<'a>),
}

/// One of the senders that write the same series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Twin<'a> {
    /// What they have in common.
    pub cluster: &'a str,
    /// What tells this one from the others.
    pub replica: &'a str,
}

/// Samples that are not in an entry, because the shard follows another sender of their series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LeftOut {
    /// Floats and histograms.
    pub(crate) samples: u32,
    /// How many of them were histograms.
    pub(crate) histograms: u32,
    pub(crate) exemplars: u32,
    /// Revision of the shard map by which all of them are this shard's own.
    pub(crate) seen_rev: u64,
}

/// What is stored with the origin of a part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handling {
    pub(super) left_out: Option<LeftOut>,
    pub(super) is_backlog: bool,
}

impl<'a> Origin<'a> {
    pub(super) fn write(self, Handling { left_out, is_backlog }: Handling, out: &mut Vec<u8>) {
        let who = match self {
            Self::RemoteWrite => 0,
            Self::SelfMetrics => 1,
            Self::Rule => 2,
            Self::Scrape => 3,
            Self::Twin(_) => TWIN,
        };
        out.push(who | if left_out.is_some() { LEFT_OUT } else { 0 } | if is_backlog { BACKLOG } else { 0 });
        if let Self::Twin(Twin { cluster, replica }) = self {
            put_bytes(out, cluster.as_bytes());
            put_bytes(out, replica.as_bytes());
        }
        if let Some(LeftOut { samples, histograms, exemplars, seen_rev }) = left_out {
            for n in [samples, histograms, exemplars].map(u64::from).into_iter().chain([seen_rev]) {
                put_varint(out, n);
            }
        }
    }

    pub(super) fn read(r: &mut Reader<'a>) -> Result<(Self, Handling), Corruption> {
        let who = r.u8()?;
        let origin = match who & !(LEFT_OUT | BACKLOG) {
            0 => Self::RemoteWrite,
            1 => Self::SelfMetrics,
            2 => Self::Rule,
            3 => Self::Scrape,
            TWIN => Self::Twin(Twin { cluster: r.text()?, replica: r.text()? }),
            _ => return Err(Corruption::new("origin")),
        };
        let is_backlog = who & BACKLOG != 0;
        if who & LEFT_OUT == 0 {
            return Ok((origin, Handling { left_out: None, is_backlog }));
        }
        let (samples, histograms, exemplars) = (r.varint_u32()?, r.varint_u32()?, r.varint_u32()?);
        Ok((origin, Handling { left_out: Some(LeftOut { samples, histograms, exemplars, seen_rev: r.varint()? }), is_backlog }))
    }
}
