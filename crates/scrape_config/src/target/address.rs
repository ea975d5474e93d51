//! Writes the URL of a target with the escaping of Prometheus.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;

const fn except(mut set: AsciiSet, mut kept: &[u8]) -> AsciiSet {
    while let [first, rest @ ..] = kept {
        set = set.remove(*first);
        kept = rest;
    }
    set
}

/// A host has `@`, `?` and `#` escaped, so that an address cannot add credentials or a query to the URL.
const HOST: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.!$&'()*+,;=:[]<>\"");
const PATH: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.$&+,/:;=@");
const QUERY: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.");

pub(super) fn url(scheme: &str, host: &str, path: &str, params: &BTreeMap<&str, Vec<&str>>) -> String {
    let colon = if scheme.is_empty() { "" } else { ":" };
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    let mut url = format!("{scheme}{colon}//{}{slash}{}", utf8_percent_encode(host, HOST), utf8_percent_encode(path, PATH));
    let escaped = |text: &str| utf8_percent_encode(text, QUERY).to_string().replace("%20", "+");
    let mut separator = "?";
    for (name, values) in params {
        for value in values {
            url.extend([separator, &escaped(name), "=", &escaped(value)]);
            separator = "&";
        }
    }
    url
}
