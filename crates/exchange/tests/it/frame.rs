use exchange::chunk::{Chunk, Encoding};
use exchange::frame::{FRAME_BYTES_TARGET, FrameErrorKind, FrameReader, LABELS_MAX, frames, write_series};
use proptest::collection::vec;
use proptest::prelude::*;

fn chunk(time: i64, data: Vec<u8>) -> Chunk {
    Chunk { min_time_ms: time, max_time_ms: time.saturating_add(1), encoding: Encoding::Xor, data }
}

#[test]
fn frame_has_the_layout_of_the_protocol() {
    let mut body = Vec::new();
    write_series(&mut body, 3, [("a", "b")], &[chunk(1, vec![0, 0])]);
    let message = hex::decode("0a140a060a0161120162120a080110021801220200001003").unwrap();
    assert_eq!(body, [&[24][..], &crc32c::crc32c(&message).to_be_bytes(), &message].concat());
}

#[test]
fn large_series_continues_in_further_frames() {
    let mut body = Vec::new();
    write_series(&mut body, 0, [("a", "b")], &vec![chunk(1, vec![0; FRAME_BYTES_TARGET / 2]); 5]);
    let series: Vec<_> = frames(&body).flat_map(|frame| frame.unwrap().series()).map(Result::unwrap).collect();
    assert_eq!(series.iter().map(|series| series.chunks.len()).collect::<Vec<_>>(), [2, 2, 1]);
    assert!(series.iter().all(|series| series.labels == [("a", "b")]));
}

#[test]
fn damage_is_reported_with_the_position_of_its_frame() {
    let mut body = Vec::new();
    write_series(&mut body, 0, [("a", "b")], &[chunk(1, vec![0, 0])]);
    let mut body = body.repeat(2);
    let error = |body: &[u8]| frames(body).find_map(Result::err).unwrap().to_string();
    assert_eq!(error(&body[..50]), "frame at byte 27: the stream ends within the frame");
    body[50] ^= 1;
    assert_eq!(error(&body), "frame at byte 27: checksum mismatch");
}

#[test]
fn limits_refuse_early() {
    let mut reader = FrameReader::new(1000);
    reader.push(&[0xe9, 0x07]);
    assert_eq!(reader.next_frame().unwrap_err().kind, FrameErrorKind::TooLarge { bytes: 1001, limit: 1000 });
    let mut body = Vec::new();
    write_series(&mut body, 0, vec![("", ""); LABELS_MAX + 1], &[chunk(1, vec![0, 0])]);
    assert_eq!(frames(&body).next().unwrap().unwrap().series().next().unwrap().unwrap_err().kind, FrameErrorKind::TooManyLabels);
}

proptest! {
    #![proptest_config(crate::seeded(128))]

    #[test]
    fn series_survive_any_division_of_the_stream(
        sent in vec((0u64..300, vec((".{0,5}", ".{0,70}"), 0..4), vec((any::<i64>(), vec(any::<u8>(), 2..200)), 1..4)), 0..5),
        piece in 1usize..300,
    ) {
        let (mut body, mut want) = (Vec::new(), Vec::new());
        for (index, labels, chunks) in sent {
            let chunks: Vec<_> = chunks.into_iter().map(|(time, data)| chunk(time, data)).collect();
            write_series(&mut body, index, labels.iter().map(|(name, value)| (&**name, &**value)), &chunks);
            want.push((index, labels, chunks));
        }
        let (mut reader, mut found) = (FrameReader::new(1 << 20), Vec::new());
        for piece in body.chunks(piece) {
            reader.push(piece);
            while let Some(frame) = reader.next_frame().unwrap() {
                for series in frame.series().map(Result::unwrap) {
                    let labels: Vec<_> = series.labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
                    found.push((frame.query_index().unwrap(), labels, series.chunks.iter().map(Chunk::copied).collect::<Vec<_>>()));
                }
            }
        }
        reader.finish().unwrap();
        prop_assert_eq!(found, want);
    }

    #[test]
    fn arbitrary_messages_end_with_their_first_error(message in vec(prop_oneof![0u8..0x23, any::<u8>()], 0..100)) {
        let body = [&[message.len() as u8][..], &crc32c::crc32c(&message).to_be_bytes(), &message].concat();
        let results: Vec<_> = frames(&body).next().unwrap().unwrap().series().collect();
        prop_assert!(results.iter().rev().skip(1).all(Result::is_ok));
    }
}
