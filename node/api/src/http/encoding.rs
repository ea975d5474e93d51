//! Compressed answers: gzip or deflate.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT_ENCODING;
use tower_http::CompressionLevel;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{And, NotForContentType, Predicate, SizeAbove};

/// Answers of known size below this are sent as they are.
const COMPRESS_BYTES_MIN: u64 = 1024;

/// Compresses answers as the client reads them. Event streams are exempt, since an encoder would hold events back.
#[must_use]
pub fn compression() -> CompressionLayer<And<SizeAbove, NotForContentType>> {
    let predicate = SizeAbove::new(COMPRESS_BYTES_MIN).and(NotForContentType::SSE);
    CompressionLayer::new().quality(CompressionLevel::Fastest).compress_when(predicate)
}

/// Whether a request takes a file that is stored with gzip.
#[must_use]
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accepted.split(',').any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        parts.next() == Some("gzip") && !parts.any(|part| part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
    use axum::routing::{MethodRouter, get};
    use flate2::read::{GzDecoder, ZlibDecoder};
    use std::io::read_to_string;
    use tower::ServiceExt;

    #[tokio::test]
    async fn large_answers_are_compressed_unless_they_are_events() {
        for (accept, content_type, bytes, encoding) in [
            ("br, gzip", "application/json", 1 << 20, Some("gzip")),
            ("gzip;q=0, deflate", "application/json", 1024, Some("deflate")),
            ("identity", "application/json", 1024, None),
            ("gzip", "application/json", 1023, None),
            ("gzip", "text/event-stream", 1024, None),
        ] {
            let route: MethodRouter = get(move || async move { ([(CONTENT_TYPE, content_type)], "x".repeat(bytes)) });
            let request = Request::get("/").header(ACCEPT_ENCODING, accept).body(Body::empty()).unwrap();
            let (head, body) = route.route_layer(compression()).oneshot(request).await.unwrap().into_parts();
            assert_eq!(head.headers.get(CONTENT_ENCODING).map(|value| value.to_str().unwrap()), encoding, "{accept}");
            let body = to_bytes(body, usize::MAX).await.unwrap();
            let text = match encoding {
                Some("gzip") => read_to_string(GzDecoder::new(&body[..])),
                Some(_) => read_to_string(ZlibDecoder::new(&body[..])),
                None => read_to_string(&body[..]),
            };
            assert!(text.unwrap() == "x".repeat(bytes), "{accept}");
        }
    }

    #[test]
    fn gzip_is_accepted_unless_its_weight_is_zero() {
        for (accept, expected) in [("deflate, gzip", true), ("gzip;q=0.1", true), ("gzip; q=0.000", false), ("br", false)] {
            assert_eq!(accepts_gzip(&HeaderMap::from_iter([(ACCEPT_ENCODING, accept.parse().unwrap())])), expected, "{accept}");
        }
    }
}
