//! What can be known about matching values without running the engine.

use super::has_prefix;
use regex_syntax::hir::{Class, Dot, Hir, HirKind};

/// Members of the set of a short pattern. A longer pattern may have one for each byte of its text.
const ALTERNATIVES_MAX: usize = 256;
/// Bytes that the expansion of any pattern may write, and how many more for each byte of its text.
const EXPANSION_BYTES: usize = 1 << 20;
const EXPANSION_BYTES_PER_BYTE: usize = 64;

/// Patterns that plain text comparison decides.
#[derive(Debug)]
pub(super) enum Shape {
    /// One of these, sorted and unique.
    Set(Vec<String>),
    /// `prefix.*suffix`, or `prefix.+suffix` if the middle may not be empty.
    Around { prefix: String, suffix: String, middle_bytes_min: usize },
    /// `.*text.*`
    Contains(String),
    /// Everything else.
    Other,
}

impl Shape {
    pub(super) fn of(hir: &Hir, pattern_bytes: usize) -> Self {
        if let Some(set) = alternatives(hir, pattern_bytes) {
            return Self::Set(set);
        }
        let mut parts: Vec<&Hir> = match hir.kind() {
            HirKind::Concat(parts) => parts.iter().collect(),
            _ => vec![hir],
        };
        // Dashboards write `$pod.*`, which becomes `.*.*`.
        parts.dedup_by(|next, previous| any_text(next) == Some(AnyText::Any) && any_text(previous).is_some());
        let around = |prefix: Option<&str>, any: &Hir, suffix: Option<&str>| {
            Some(Self::Around {
                prefix: prefix?.to_owned(),
                suffix: suffix?.to_owned(),
                middle_bytes_min: usize::from(any_text(any)? == AnyText::NotEmpty),
            })
        };
        let shape = match parts[..] {
            [any] => around(Some(""), any, Some("")),
            [first, last] if any_text(last).is_some() => around(text_of(first), last, Some("")),
            [first, last] => around(Some(""), first, text_of(last)),
            [first, middle, last] if any_text(first) == Some(AnyText::Any) && any_text(last) == Some(AnyText::Any) => {
                text_of(middle).map(|text| Self::Contains(text.to_owned()))
            }
            [first, middle, last] => around(text_of(first), middle, text_of(last)),
            _ => None,
        };
        shape.unwrap_or(Self::Other)
    }

    /// The verdict on `value`, if the shape decides it.
    pub(super) fn decides(&self, value: &str) -> Option<bool> {
        match self {
            Self::Set(set) => Some(set.binary_search_by(|candidate| candidate.as_str().cmp(value)).is_ok()),
            Self::Around { prefix, suffix, middle_bytes_min } => Some(
                value.len() >= prefix.len() + suffix.len() + middle_bytes_min
                    && has_prefix(value, prefix)
                    && (suffix.is_empty() || value.ends_with(suffix.as_str())),
            ),
            Self::Contains(text) => Some(value.contains(text.as_str())),
            Self::Other => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AnyText {
    Any,
    NotEmpty,
}

/// Recognises `.*` and `.+` where the dot is any character.
fn any_text(hir: &Hir) -> Option<AnyText> {
    match hir.kind() {
        HirKind::Capture(capture) => any_text(&capture.sub),
        HirKind::Repetition(repetition) if repetition.max.is_none() && *repetition.sub == Hir::dot(Dot::AnyChar) => match repetition.min {
            0 => Some(AnyText::Any),
            1 => Some(AnyText::NotEmpty),
            _ => None,
        },
        _ => None,
    }
}

fn text_of(hir: &Hir) -> Option<&str> {
    match hir.kind() {
        HirKind::Capture(capture) => text_of(&capture.sub),
        HirKind::Literal(literal) => std::str::from_utf8(&literal.0).ok(),
        _ => None,
    }
}

/// All texts that match, sorted and unique, if they are few.
fn alternatives(hir: &Hir, pattern_bytes: usize) -> Option<Vec<String>> {
    let mut texts = Expansion::new(pattern_bytes).expand(hir)?;
    texts.sort_unstable();
    texts.dedup();
    Some(texts)
}

/// Lists the texts that a pattern matches, in time and memory proportional to the pattern's length. Its methods return `None` at a limit.
pub(super) struct Expansion {
    texts_max: usize,
    bytes_left: usize,
}

impl Expansion {
    pub(super) fn new(pattern_bytes: usize) -> Self {
        Self { texts_max: ALTERNATIVES_MAX.max(pattern_bytes), bytes_left: EXPANSION_BYTES + EXPANSION_BYTES_PER_BYTE * pattern_bytes }
    }

    fn charge(&mut self, texts: usize, bytes: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(texts.checked_mul(size_of::<String>())?.checked_add(bytes)?)?;
        (texts <= self.texts_max).then_some(())
    }

    /// Every beginning followed by every ending.
    pub(super) fn product(&mut self, beginnings: &[String], endings: &[String]) -> Option<Vec<String>> {
        let bytes = |texts: &[String], copies: usize| texts.iter().map(String::len).sum::<usize>().checked_mul(copies);
        let all_bytes = bytes(beginnings, endings.len())?.checked_add(bytes(endings, beginnings.len())?)?;
        self.charge(beginnings.len().checked_mul(endings.len())?, all_bytes)?;
        Some(beginnings.iter().flat_map(|text| endings.iter().map(move |end| [text.as_str(), end].concat())).collect())
    }

    fn expand(&mut self, hir: &Hir) -> Option<Vec<String>> {
        match hir.kind() {
            HirKind::Empty => Some(vec![String::new()]),
            HirKind::Literal(literal) => Some(vec![std::str::from_utf8(&literal.0).ok()?.to_owned()]),
            HirKind::Capture(capture) => self.expand(&capture.sub),
            HirKind::Class(Class::Unicode(class)) => {
                let size: usize = class.iter().map(|range| range.len()).sum();
                self.charge(size, size)?;
                Some(class.iter().flat_map(|r| r.start()..=r.end()).map(String::from).collect())
            }
            HirKind::Concat(parts) => parts.iter().try_fold(vec![String::new()], |texts, part| {
                let endings = self.expand(part)?;
                self.product(&texts, &endings)
            }),
            HirKind::Alternation(choices) => choices.iter().try_fold(Vec::new(), |mut texts, choice| {
                texts.extend(self.expand(choice)?);
                (texts.len() <= self.texts_max).then_some(texts)
            }),
            HirKind::Repetition(repetition) if (repetition.min, repetition.max) == (0, Some(1)) => {
                let mut texts = self.expand(&repetition.sub)?;
                texts.push(String::new());
                Some(texts)
            }
            HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) | HirKind::Repetition(_) => None,
        }
    }
}

/// What every member of a sorted set begins with.
pub(super) fn prefix_of_set(set: &[String]) -> String {
    set.first().zip(set.last()).map_or("", |(first, last)| common_prefix(first, last)).to_owned()
}

/// What every matching text begins with.
pub(super) fn prefix(hir: &Hir) -> String {
    let mut text = String::new();
    extend_prefix(hir, &mut text);
    text
}

/// Appends what must stand here; true if that is all that `hir` matches.
fn extend_prefix(hir: &Hir, text: &mut String) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Literal(literal) => match std::str::from_utf8(&literal.0) {
            Ok(literal) => {
                text.push_str(literal);
                true
            }
            Err(_) => false,
        },
        HirKind::Capture(capture) => extend_prefix(&capture.sub, text),
        HirKind::Concat(parts) => parts.iter().all(|part| extend_prefix(part, text)),
        HirKind::Alternation(choices) => {
            let mut common: Option<String> = None;
            for choice in choices {
                let begin = prefix(choice);
                common = Some(common.map_or_else(|| begin.clone(), |common| common_prefix(&common, &begin).to_owned()));
            }
            text.push_str(&common.unwrap_or_default());
            false
        }
        HirKind::Class(_) | HirKind::Look(_) | HirKind::Repetition(_) => false,
    }
}

fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let length: usize = a.chars().zip(b.chars()).take_while(|(x, y)| x == y).map(|(x, _)| x.len_utf8()).sum();
    &a[..length]
}
