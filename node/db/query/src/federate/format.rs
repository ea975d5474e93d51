//! Content negotiation for `/federate`, and the escaping schemes for UTF-8 names.

use model::labels::{is_plain_label_name, is_plain_metric_name};
use std::borrow::Cow;

/// The format of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    pub(super) is_protobuf: bool,
    pub(super) escaping: Escaping,
}

/// How names outside the legacy character set are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Escaping {
    AllowUtf8,
    Underscores,
    Dots,
    Values,
}

/// One media range of an `Accept` header.
struct Clause<'a> {
    media_type: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';');
        let media_type = parts.next().unwrap_or_default().trim();
        let parameters = parts.filter_map(|part| part.split_once('=')).map(|(name, value)| (name.trim(), value.trim())).collect();
        Self { media_type, parameters }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(have, _)| *have == name).map(|(_, value)| *value)
    }

    fn quality(&self) -> f32 {
        self.get("q").map_or(1.0, |q| q.parse().unwrap_or(0.0))
    }
}

impl Format {
    /// Chooses delimited protobuf or the text format 0.0.4 by an `Accept` header. The default is text with underscore escaping.
    ///
    /// As in Prometheus, an `escaping` parameter also counts if it belongs to a preferred format that is not supported. Prometheus relies on
    /// this: it asks for `allow-utf-8` only with OpenMetrics and the text format 1.0.0.
    #[must_use]
    pub fn negotiate(accept: &str) -> Self {
        let mut clauses: Vec<Clause<'_>> = accept.split(',').map(Clause::parse).filter(|clause| clause.quality() > 0.0).collect();
        clauses.sort_by(|a, b| b.quality().total_cmp(&a.quality()));
        let mut escaping = Escaping::Underscores;
        for clause in clauses {
            escaping = Escaping::ALL.into_iter().find(|scheme| Some(scheme.as_str()) == clause.get("escaping")).unwrap_or(escaping);
            let is_protobuf = clause.media_type == "application/vnd.google.protobuf"
                && clause.get("proto") == Some("io.prometheus.client.MetricFamily")
                && clause.get("encoding") == Some("delimited");
            if is_protobuf || (clause.media_type == "text/plain" && matches!(clause.get("version"), None | Some("0.0.4"))) {
                return Self { is_protobuf, escaping };
            }
        }
        Self { is_protobuf: false, escaping }
    }

    /// The value of `Content-Type`.
    #[must_use]
    pub fn content_type(self) -> String {
        let media_type = if self.is_protobuf {
            "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
        } else {
            "text/plain; version=0.0.4; charset=utf-8"
        };
        format!("{media_type}; escaping={}", self.escaping.as_str())
    }
}

impl Escaping {
    const ALL: [Self; 4] = [Self::AllowUtf8, Self::Underscores, Self::Dots, Self::Values];

    fn as_str(self) -> &'static str {
        match self {
            Self::AllowUtf8 => "allow-utf-8",
            Self::Underscores => "underscores",
            Self::Dots => "dots",
            Self::Values => "values",
        }
    }

    pub(super) fn metric_name(self, name: &str) -> Cow<'_, str> {
        if self == Self::AllowUtf8 || is_plain_metric_name(name) { name.into() } else { self.escape(name, true).into() }
    }

    pub(super) fn label_name(self, name: &str) -> Cow<'_, str> {
        if self == Self::AllowUtf8 || is_plain_label_name(name) { name.into() } else { self.escape(name, false).into() }
    }

    fn escape(self, name: &str, allows_colon: bool) -> String {
        let mut out = String::from(if self == Self::Values { "U__" } else { "" });
        for (at, c) in name.char_indices() {
            let is_legacy = c.is_ascii_alphabetic() || (c.is_ascii_digit() && at > 0) || (c == ':' && allows_colon);
            match (self, c) {
                _ if is_legacy => out.push(c),
                (Self::AllowUtf8 | Self::Underscores, _) => out.push('_'),
                (Self::Dots, '.') => out.push_str("_dot_"),
                (Self::Dots, _) | (Self::Values, '_') => out.push_str("__"),
                (Self::Values, _) => out.push_str(&format!("_{:x}_", u32::from(c))),
            }
        }
        out
    }
}
