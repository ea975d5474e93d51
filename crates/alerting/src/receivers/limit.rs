//! The size limits of services, and cutting a text so that it stays valid.

const ELLIPSIS: char = '…';

/// How a service counts the size of a text.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unit {
    /// UTF-8 bytes.
    Bytes,
    /// UTF-16 code units. They are never fewer than characters, so they suit every service that documents characters.
    Utf16,
    /// Bytes inside a JSON string, in the larger of UTF-8 and UTF-16.
    JsonBytes,
}

/// The markup that a service parses. Telegram rejects a message whose markup is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Markup {
    /// The service accepts every text.
    None,
    Html,
    /// Telegram's `Markdown`.
    Markdown,
    /// Telegram's `MarkdownV2`.
    MarkdownV2,
}

/// The largest text that a service takes in one field. Markup counts towards the size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    pub(super) max: usize,
    pub(super) unit: Unit,
    pub(super) markup: Markup,
}

impl Limit {
    pub(super) const fn bytes(max: usize) -> Self {
        Self { max, unit: Unit::Bytes, markup: Markup::None }
    }

    pub(super) const fn chars(max: usize) -> Self {
        Self { max, unit: Unit::Utf16, markup: Markup::None }
    }

    pub(super) fn size(self, text: &str) -> usize {
        match self.unit {
            Unit::Bytes => text.len(),
            Unit::Utf16 => text.encode_utf16().count(),
            Unit::JsonBytes => text.chars().map(json_bytes).sum(),
        }
    }

    pub(super) fn allows(self, text: &str) -> bool {
        self.size(text) <= self.max
    }

    /// Returns a text that fits unchanged. A longer one loses its formatting and ends with an ellipsis.
    pub(super) fn cut(self, text: String) -> String {
        if self.allows(&text) {
            return text;
        }
        // Plain text can be cut anywhere. An element, an entity or an escape sequence cannot.
        let plain = self.markup.remove(text);
        let mut room = self.max.saturating_sub(self.size(ELLIPSIS.encode_utf8(&mut [0; 4])));
        let mut kept = String::new();
        for character in plain.chars() {
            let end = kept.len();
            self.markup.push_escaped(character, &mut kept);
            let Some(left) = room.checked_sub(self.size(&kept[end..])) else {
                kept.truncate(end);
                kept.push(ELLIPSIS);
                break;
            };
            room = left;
        }
        kept
    }
}

fn json_bytes(character: char) -> usize {
    match character {
        '"' | '\\' | '\n' | '\r' | '\t' => 4,
        ..' ' => 12,
        _ => character.len_utf8().max(2 * character.len_utf16()),
    }
}

impl Markup {
    /// Returns the text that a reader sees. Markdown's markers stay, as literal characters.
    fn remove(self, text: String) -> String {
        match self {
            Self::None => text,
            Self::Html => without_html(&text),
            Self::Markdown | Self::MarkdownV2 => {
                let (mut characters, mut plain) = (text.chars().peekable(), String::new());
                while let Some(character) = characters.next() {
                    plain.push(characters.next_if(|next| character == '\\' && self.reserves(*next)).unwrap_or(character));
                }
                plain
            }
        }
    }

    fn reserves(self, character: char) -> bool {
        match self {
            Self::None | Self::Html => false,
            Self::Markdown => "_*`[".contains(character),
            Self::MarkdownV2 => "_*[]()~`>#+-=|{}.!\\".contains(character),
        }
    }

    fn push_escaped(self, character: char, text: &mut String) {
        match (self, character) {
            (Self::Html, '<') => text.push_str("&lt;"),
            (Self::Html, '>') => text.push_str("&gt;"),
            (Self::Html, '&') => text.push_str("&amp;"),
            _ if self.reserves(character) => text.extend(['\\', character]),
            _ => text.push(character),
        }
    }
}

/// Drops tags and decodes the entities that Telegram knows.
fn without_html(html: &str) -> String {
    let mut plain = String::new();
    for (index, piece) in html.split('<').enumerate() {
        let text = if index == 0 { piece } else { piece.split_once('>').map_or(piece, |(_, text)| text) };
        let mut parts = text.split('&');
        plain.extend(parts.next());
        for part in parts {
            let decoded = part.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest)));
            let (character, rest) = decoded.unwrap_or(('&', part));
            plain.push(character);
            plain.push_str(rest);
        }
    }
    plain
}

fn entity(name: &str) -> Option<char> {
    match name {
        "lt" => Some('<'),
        "gt" => Some('>'),
        "amp" => Some('&'),
        "quot" => Some('"'),
        _ => {
            let number = name.strip_prefix('#')?;
            let code = number.strip_prefix(['x', 'X']).map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16));
            char::from_u32(code.ok()?)
        }
    }
}
