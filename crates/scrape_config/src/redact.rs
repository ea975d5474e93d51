//! Hides the credentials in what is shown of targets: the user information of URLs, and values that have the name of a credential.

mod flow;

pub use flow::SecretFlow;

use crate::LabelSet;
use percent_encoding::percent_decode_str;
use std::collections::BTreeSet;

/// What replaces a credential.
pub const MASK: &str = "xxxxx";

/// The `kubectl` annotation with the last applied configuration has the environment variables of a pod.
const SECRET_PARTS: [&str; 9] =
    ["token", "secret", "password", "passwd", "credential", "apikey", "authorization", "signature", "last_applied_configuration"];
const SECRET_LAST_WORDS: [&str; 8] = ["key", "auth", "pass", "pwd", "sig", "jwt", "bearer", "community"];
/// A shorter credential is found in other labels only as their whole value.
const CONTAINED_BYTES_MIN: usize = 6;

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let last_word = name.rsplit(['_', '-', '.']).next().unwrap_or("");
    SECRET_PARTS.iter().any(|part| name.contains(part)) || SECRET_LAST_WORDS.contains(&last_word)
}

/// Labels without the prefix `__` are stored with every series, so their names do not count.
#[must_use]
pub fn is_secret_label(name: &str) -> bool {
    name.starts_with("__") && is_secret(name)
}

/// Discovery reports the presence of a label or an annotation as `true`.
fn can_be_secret(value: &str) -> bool {
    !["", "true", "false"].contains(&value)
}

fn holds_secret(name: &str, value: &str) -> bool {
    can_be_secret(value) && is_secret_label(name)
}

/// Redacts the value of a label.
fn value(name: &str, value: &str) -> String {
    if holds_secret(name, value) { MASK.to_owned() } else { text(value) }
}

/// Redacts each URL or address in `text`.
#[must_use]
pub fn text(text: &str) -> String {
    if !text.contains(['@', '%', '?']) {
        return text.to_owned();
    }
    let is_separator = |c: char| c.is_whitespace() || c == '"';
    let mut out = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let (address, query) = word.split_once('?').map_or((word, None), |(address, query)| (address, Some(query)));
        match user_information(address) {
            Some((start, end)) => out.extend([&address[..start], MASK, &address[end..]]),
            None => out.push_str(address),
        }
        for (at, pair) in query.into_iter().flat_map(|query| query.split('&')).enumerate() {
            out.push(if at == 0 { '?' } else { '&' });
            match pair.split_once('=') {
                Some((name, value)) if is_secret(name) || is_url_with_secret(value) => out.extend([name, "=", MASK]),
                _ => out.push_str(pair),
            }
        }
        out.push_str(&piece[word.len()..]);
    }
    out
}

/// Whether a parameter is itself a URL with credentials, as the `target` of a probe can be.
fn is_url_with_secret(encoded: &str) -> bool {
    let url = percent_decode_str(encoded).decode_utf8_lossy();
    let (address, query) = url.split_once('?').unwrap_or((&url, ""));
    user_information(address).is_some() || query.split('&').filter_map(|pair| pair.split_once('=')).any(|(name, _)| is_secret(name))
}

/// The start and end of the user information. Without a scheme it needs a password, and the digest of an image is no host.
fn user_information(address: &str) -> Option<(usize, usize)> {
    let start = address.find("://").map_or(0, |at| at + "://".len());
    let authority = address[start..].split('/').next()?;
    let end = authority.rfind('@').or_else(|| authority.rfind("%40"))?;
    let (user, host) = authority.split_at(end);
    (start > 0 || (user.contains(':') && !host.starts_with("@sha256:"))).then_some((start, start + end))
}

/// The credentials of one target, which relabeling can copy to labels of any name.
#[expect(missing_debug_implementations, reason = "it holds credentials")]
pub struct Secrets<'a>(BTreeSet<&'a str>);

impl<'a> Secrets<'a> {
    /// Collects the credentials in some sets of labels.
    pub fn of(sets: impl Iterator<Item = &'a LabelSet>) -> Self {
        Self(sets.flatten().filter(|(name, value)| holds_secret(name, value)).map(|(_, value)| value.as_str()).collect())
    }

    /// Redacts `set`, and also the values that contain one of the credentials.
    #[must_use]
    pub fn hide(&self, set: &LabelSet) -> LabelSet {
        let has_secret =
            |text: &str| self.0.contains(text) || self.0.iter().any(|secret| secret.len() >= CONTAINED_BYTES_MIN && text.contains(secret));
        set.iter().map(|(name, text)| (name.clone(), if has_secret(text) { MASK.to_owned() } else { value(name, text) })).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_hidden() {
        for (given, shown) in [
            ("Get \"https://me:p@ss@db/x?a=1&api_key=k\": refused", "Get \"https://xxxxx@db/x?a=1&api_key=xxxxx\": refused"),
            ("http://me:pass%40db:80/metrics", "http://xxxxx%40db:80/metrics"),
            ("me:pass@db:80", "xxxxx@db:80"),
            ("http://p/probe?module=h&target=https%3A%2F%2Fme%3Apass%40db", "http://p/probe?module=h&target=xxxxx"),
            ("http://p/probe?target=http%3A%2F%2Fdb%2F%3Ftoken%3Dt", "http://p/probe?target=xxxxx"),
        ] {
            assert_eq!(text(given), shown);
        }
        for kept in ["me@example.org", "nginx:1@sha256:ab", "http://db/@me?module=é&&x", "why? 100%"] {
            assert_eq!(text(kept), kept);
        }
    }

    #[test]
    fn a_credential_stays_hidden_under_another_name() {
        let set = |pairs: &[(&str, &str)]| pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect::<LabelSet>();
        let given = set(&[("__param_token", "hunter2"), ("__tmp", "a-hunter2"), ("key", "k")]);
        assert_eq!(Secrets::of([&given].into_iter()).hide(&given), set(&[("__param_token", MASK), ("__tmp", MASK), ("key", "k")]));
    }
}
