//! Every compression of the Collector, within a limit and with damaged bodies.

use super::*;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use std::io::Write;

/// The output of the `zstd` and `lz4` programs for [`content`] on standard input, so it does not state its size.
const ZSTD_STREAM: &str = "28b52ffd0458950000506162636465666768696a010003a77c4102beb5dae8";
const LZ4_STREAM: &str = "04224d186440a73b000000af6162636465666768696a0a00ffffffffffffffffffffffffffffffffffffffffffffffffffff\
                          ffffffffffffffffffffffffff1550666768696a000000009cbfdfe5";

fn content() -> Vec<u8> {
    b"abcdefghij".repeat(1000)
}

fn written<W: Write>(mut encoder: W) -> W {
    encoder.write_all(&content()).unwrap();
    encoder
}

/// The content under each name of a compression.
fn bodies() -> Vec<(Compression, Vec<u8>)> {
    let level = flate2::Compression::fast();
    let zlib = written(ZlibEncoder::new(Vec::new(), level)).finish().unwrap();
    let framed = written(snap::write::FrameEncoder::new(Vec::new())).into_inner().unwrap();
    let mut zstd = vec![0u8; 1000];
    let length = zstd_safe::compress(zstd.as_mut_slice(), &content(), 3).unwrap();
    let bodies = [
        ("gzip", written(GzEncoder::new(Vec::new(), level)).finish().unwrap()),
        ("zlib", zlib.clone()),
        ("deflate", zlib),
        ("deflate", written(DeflateEncoder::new(Vec::new(), level)).finish().unwrap()),
        ("zstd", zstd[..length].to_vec()),
        ("zstd", hex::decode(ZSTD_STREAM).unwrap()),
        ("snappy", snap::raw::Encoder::new().compress_vec(&content()).unwrap()),
        ("snappy", framed.clone()),
        ("x-snappy-framed", framed),
        ("lz4", hex::decode(LZ4_STREAM).unwrap()),
    ];
    bodies.into_iter().map(|(name, body)| (Compression::named(name.as_bytes()).unwrap(), body)).collect()
}

#[test]
fn every_compression_stops_at_the_limit_and_rejects_a_cut_body() {
    for (compression, body) in bodies() {
        assert_eq!(compression.decompress(&body, 10_000), Ok(content()), "{compression}");
        for limit in [0, 9_999] {
            assert_eq!(compression.decompress(&body, limit), Err(OtlpError::TooLarge { limit }), "{compression}");
        }
        for damaged in [&body[..body.len() - 1], &body[..body.len() - 6], &body[..body.len() / 2], b"not compressed at all"] {
            let error = compression.decompress(damaged, 20_000).map(|out| out.len()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("the request is not valid {compression}: ")), "{compression}: {error}");
        }
    }
}

#[test]
fn no_member_or_frame_after_the_first_is_lost() {
    for (compression, body) in bodies() {
        let twice = compression.decompress(&body.repeat(2), 20_000);
        match compression {
            Compression::Gzip | Compression::Zstd => assert_eq!(twice, Ok(content().repeat(2))),
            Compression::Snappy if body[0] == 0xff => assert_eq!(twice, Ok(content().repeat(2))),
            _ => assert!(matches!(twice, Err(OtlpError::Compressed { .. })), "{compression}"),
        }
    }
}

#[test]
fn a_stated_size_is_used_as_far_as_the_body_can_hold_it() {
    let bodies = bodies();
    for (compression, body) in [&bodies[0], &bodies[4], &bodies[6]] {
        assert_eq!(compression.expected_bytes(body), 10_000, "{compression}");
    }
    assert_eq!(Compression::Gzip.expected_bytes(&[0xff; 8]), 8 * 1032);
    let error = Compression::Snappy.decompress(&[0x80, 0x80, 0x80, 0x10], 64 << 20).unwrap_err();
    assert_eq!(error.to_string(), "the request is not valid snappy: a block of 4 bytes cannot hold 33554432 bytes");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(4318), cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_body_is_rejected_or_stays_within_the_limit(edits in vec(any::<(Index, u8)>(), 1..4)) {
        for (compression, mut body) in bodies() {
            for (at, byte) in &edits {
                *at.get_mut(&mut body) = *byte;
            }
            let limit = compression.expected_bytes(&body).min(20_000);
            prop_assert!(compression.decompress(&body, limit).map_or(0, |out| out.len()) <= limit);
        }
    }
}
