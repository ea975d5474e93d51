use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::io::AsyncReadExt;

const RAW: &str = "GET /q?query=up{a=\"b\"}>0<1#c HTTP/1.1\r\nx: \"?<\r\n\r\n";
const ESCAPED: &str = "GET /q?query=up{a=%22b%22}%3E0%3C1%23c HTTP/1.1\r\nx: \"?<\r\n\r\n";

fn scanned(stream: &[u8], read_bytes: usize) -> Vec<u8> {
    let mut scanner = Scanner::default();
    stream.chunks(read_bytes).flat_map(|read| scanner.scan(read).unwrap_or_else(|| read.to_vec())).collect()
}

proptest! {
    #[test]
    fn every_query_of_a_connection_is_escaped_and_no_body(
        bodies in vec(prop_oneof![vec(any::<u8>(), 0..60), Just(RAW.as_bytes().to_vec())], 0..4),
        read_bytes in 1..200usize,
    ) {
        let stream = |get: &str| -> Vec<u8> {
            let pair = |body: &Vec<u8>| {
                [format!("POST /w HTTP/1.1\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes(), body, b"\r\n", get.as_bytes()].concat()
            };
            get.bytes().chain(bodies.iter().flat_map(pair)).collect()
        };
        prop_assert_eq!(scanned(&stream(RAW), read_bytes), stream(ESCAPED));
    }
}

#[test]
fn nothing_is_changed_after_framing_that_is_not_followed() {
    let post = |headers: &str| format!("POST /w HTTP/1.1\r\n{headers}\r\n\r\n");
    for head in [
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_owned(),
        post("Transfer-Encoding: chunked"),
        post("Upgrade: h2c"),
        post("Content-Length: 0\r\nContent-Length: 0"),
        post("Content-Length: 0, 0"),
        post("Content-Length: +0"),
        post(&format!("Content-Length: {}99", "0".repeat(40))),
    ] {
        let stream = format!("{head}{RAW}");
        assert_eq!(scanned(stream.as_bytes(), 7), stream.as_bytes(), "{head}");
    }
}

#[tokio::test]
async fn a_reader_with_a_small_buffer_gets_all_escaped_bytes() {
    let (mut stream, mut read) = (EscapedQueries::new(RAW.as_bytes()), Vec::new());
    while let Ok(byte) = stream.read_u8().await {
        read.push(byte);
    }
    assert_eq!(read, ESCAPED.as_bytes());
}
