use super::*;

fn answer(origins: &CorsOrigin, origin: Option<&'static str>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    apply(origins, false, origin.map(HeaderValue::from_static).as_ref(), &mut headers);
    headers
}

#[test]
fn any_origin_is_allowed_by_a_star() {
    let headers = answer(&CorsOrigin::parse(".*").unwrap(), Some("http://a.example"));
    assert_eq!(headers[VARY], "Origin");
    assert_eq!(headers[ACCESS_CONTROL_ALLOW_ORIGIN], "*");
    assert_eq!(headers[ACCESS_CONTROL_ALLOW_HEADERS], "Accept, Authorization, Content-Type, If-Match, If-None-Match, Origin");
    assert_eq!(headers[ACCESS_CONTROL_ALLOW_METHODS], "GET, POST, OPTIONS");
    assert_eq!(headers[ACCESS_CONTROL_EXPOSE_HEADERS], "Date, ETag");
}

#[test]
fn without_an_origin_only_vary_is_set() {
    let headers = answer(&CorsOrigin::parse(".*").unwrap(), None);
    assert_eq!((headers.len(), &headers[VARY]), (1, &HeaderValue::from_static("Origin")));
}

#[test]
fn a_matching_origin_is_echoed_and_another_is_not_named() {
    let origins = CorsOrigin::parse(r"https://(a|b)\.example").unwrap();
    assert_eq!(answer(&origins, Some("https://b.example"))[ACCESS_CONTROL_ALLOW_ORIGIN], "https://b.example");
    for other in ["https://c.example", "https://a.example.evil", "x https://a.example"] {
        let headers = answer(&origins, Some(other));
        assert!(!headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) && headers.contains_key(ACCESS_CONTROL_ALLOW_METHODS));
    }
}

#[test]
fn the_origin_of_a_request_is_compared_with_every_name_of_the_server() {
    for (headers, expected) in [
        (&[][..], false),
        (&[("origin", "http://Node:9480")], false),
        (&[("origin", "https://public.example")], false),
        (&[("origin", "http://proxy"), ("x-forwarded-host", "proxy, inner")], false),
        (&[("origin", "https://grafana"), ("sec-fetch-site", "same-origin")], false),
        (&[("sec-fetch-site", "none")], false),
        (&[("origin", "http://node:3000")], true),
        (&[("origin", "http://node:9480.evil")], true),
        (&[("origin", "null")], true),
        (&[("origin", "http://node:9480"), ("sec-fetch-site", "same-site")], true),
        (&[("sec-fetch-site", "cross-site")], true),
    ] {
        let request =
            headers.iter().fold(Request::post("/").header(HOST, "node:9480"), |request, (name, value)| request.header(*name, *value));
        assert_eq!(is_cross_origin(&request.body(()).unwrap(), Some("https://public.example/metrics")), expected, "{headers:?}");
    }
    let http2 = Request::post("https://node:9480/").header(ORIGIN, "https://node:9480").body(()).unwrap();
    assert!(!is_cross_origin(&http2, None));
}
