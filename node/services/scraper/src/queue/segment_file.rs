//! The files of the spool. Each is written once, and is named by its number. The functions that take a path block.
//!
//! ```text
//! file      frame(header), frame(sealed(scrape)) ...
//! frame     length (varint), payload, XXH3 of the payload (8 bytes, little-endian)
//! header    version byte, JSON
//! scrape    length (varint), JSON, encoded batch
//! ```
//!
//! A reader skips a damaged frame, and stops at one that is cut off.

use bytes::Bytes;
use db_client::scrape::ReportSeries;
use db_client::state;
use model::seal::{Seal, SealClass, SealContext};
use model::{ShardId, WorkspaceId, varint};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

const HEADER_BYTES_MAX: u64 = 4096;

/// What is known of a segment without the key of its workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHeader {
    pub(super) workspace: String,
    /// When the workspace was created.
    pub(super) created_ms: i64,
    /// When the outage began.
    pub(super) since_ms: i64,
    /// The oldest slot.
    pub(super) oldest_ms: i64,
    pub(super) samples: u64,
}

/// One slot of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SpooledScrape {
    pub(super) target: u64,
    pub(super) slot_ms: i64,
    pub(super) samples: u64,
    pub(super) report: Option<ReportSeries>,
    #[serde(skip)]
    pub(super) batch: Bytes,
}

fn context(workspace: &WorkspaceId) -> SealContext<'_> {
    SealContext { column_family: "scrape spool", shard: ShardId::META, key: &[], class: SealClass::Workspace(workspace) }
}

fn put_frame(out: &mut Vec<u8>, payload: &[u8]) {
    varint::put_bytes(out, payload);
    out.extend_from_slice(&xxh3_64(payload).to_le_bytes());
}

/// Returns the payload of each frame, or `None` for a damaged one.
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let payload = varint::take_bytes(&mut bytes)?;
        let checksum = bytes.split_off(..8)?;
        Some((checksum == xxh3_64(payload).to_le_bytes()).then_some(payload))
    })
}

pub(super) fn encode(header: &SegmentHeader, scrapes: &[SpooledScrape], seal: &Seal) -> io::Result<Vec<u8>> {
    let workspace = WorkspaceId::new(&header.workspace);
    let mut file = Vec::new();
    put_frame(&mut file, &state::encode(header)?);
    for scrape in scrapes {
        let mut plain = Vec::new();
        varint::put_bytes(&mut plain, &serde_json::to_vec(scrape)?);
        plain.extend_from_slice(&scrape.batch);
        let mut sealed = Vec::new();
        seal.seal(context(&workspace), &plain, &mut sealed).map_err(io::Error::other)?;
        put_frame(&mut file, &sealed);
    }
    Ok(file)
}

/// Returns the scrapes of a file that are intact.
pub(super) fn decode(file: &[u8], workspace: &str, seal: &Seal) -> Vec<SpooledScrape> {
    let workspace = WorkspaceId::new(workspace);
    let open = |sealed: &[u8]| {
        let plain = seal.open(context(&workspace), sealed).ok()?;
        let mut rest = &*plain;
        let scrape: SpooledScrape = serde_json::from_slice(varint::take_bytes(&mut rest)?).ok()?;
        Some(SpooledScrape { batch: Bytes::copy_from_slice(rest), ..scrape })
    };
    frames(file).skip(1).flatten().filter_map(open).collect()
}

/// Creates a file, which is durable when this returns. A failure leaves none.
pub(super) fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::create_dir_all(folder)?;
    let mut file = File::create_new(path)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| File::open(folder)?.sync_all()).inspect_err(|_| remove(path))
}

pub(super) fn read_header(path: &Path) -> io::Result<SegmentHeader> {
    let mut start = Vec::new();
    File::open(path)?.take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
    let header = frames(&start).next().flatten().and_then(|payload| state::decode(payload).ok());
    header.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the header is damaged or of an unknown version"))
}

pub(super) fn remove(path: &Path) {
    if let Some(error) = fs::remove_file(path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(path = %path.display(), %error, "cannot remove a file of spooled scrapes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::StoreId;
    use model::seal::{DataKey, StoreKeys};

    fn header() -> SegmentHeader {
        SegmentHeader { workspace: "w".to_owned(), created_ms: 1, since_ms: 2, oldest_ms: 3, samples: 4 }
    }

    fn scrape(slot_ms: i64) -> SpooledScrape {
        let report = ReportSeries { labels: [("a".to_owned(), "b".to_owned())].into(), duration_bits: Some(7) };
        SpooledScrape { target: 5, slot_ms, samples: 4, report: Some(report), batch: "batch".into() }
    }

    #[test]
    fn the_first_format_is_unchanged() {
        let file = encode(&header(), &[scrape(3)], &Seal::identity()).unwrap();
        let header = r"H\x01{'workspace':'w','created_ms':1,'since_ms':2,'oldest_ms':3,'samples':4}\xe21\xaf%\xf0\x80\xf6G";
        let scrape =
            r"[\x00T{'target':5,'slot_ms':3,'samples':4,'report':{'labels':{'a':'b'},'duration_bits':7}}batch\xaf\xfb\xd2v3\xb5\x9b\x1d";
        assert_eq!(file.escape_ascii().to_string().replace("\\\"", "'"), [header, scrape].concat());
    }

    #[test]
    fn c11_scrapes_are_readable_only_with_the_key_of_their_workspace_also_after_a_restart() {
        let seal = |boot, key| {
            let seal = Seal::encrypting(StoreKeys { store: StoreId(1), boot, boots: [].into() });
            seal.add_workspace(WorkspaceId::new("w"), [DataKey::new([key; 32])]);
            seal
        };
        let file = encode(&header(), &[scrape(3)], &seal(1, 1)).unwrap();
        assert!(["batch", "labels"].iter().all(|text| !String::from_utf8_lossy(&file).contains(text)));
        assert_eq!(decode(&file, "w", &seal(2, 1)), [scrape(3)]);
        assert_eq!(decode(&file, "w", &seal(2, 2)), []);
    }

    #[test]
    fn a_file_that_is_cut_off_or_damaged_anywhere_gives_the_scrapes_before_that_and_no_wrong_one() {
        let seal = Seal::identity();
        let scrapes = [3, 4, 5].map(scrape);
        let file = encode(&header(), &scrapes, &seal).unwrap();
        assert_eq!(decode(&file, "w", &seal), scrapes);
        let ends = [1, 2, 3].map(|count| encode(&header(), &scrapes[..count], &seal).unwrap().len());
        for at in 0..file.len() {
            let intact = &scrapes[..ends.partition_point(|end| *end <= at)];
            assert_eq!(decode(&file[..at], "w", &seal), intact);
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            let found = decode(&damaged, "w", &seal);
            assert!(found.starts_with(intact) && found.iter().all(|scrape| scrapes.contains(scrape)), "{at}");
        }
    }
}
