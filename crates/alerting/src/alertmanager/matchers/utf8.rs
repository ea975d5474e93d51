//! The UTF-8 parser: names and values are words without reserved characters, or Go string literals.

use super::{MatcherSpec, is_reserved, split_operator};

pub(super) fn list(text: &str) -> Option<Vec<MatcherSpec>> {
    let text = text.trim();
    let mut rest = match text.strip_prefix('{') {
        Some(inner) => inner.strip_suffix('}')?.trim(),
        None => text,
    };
    let mut specs = Vec::new();
    while !rest.is_empty() {
        let (name, after_name) = word(rest)?;
        let (op, after_operator) = split_operator(after_name)?;
        let (value, after_value) = word(after_operator.trim_start())?;
        specs.push(MatcherSpec::new(&name, op, value));
        rest = if after_value.is_empty() { "" } else { after_value.strip_prefix(',')?.trim_start() };
    }
    Some(specs)
}

/// Returns the first word, and the rest without leading spaces.
fn word(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find(is_reserved).unwrap_or(text.len()));
        return (!word.is_empty()).then(|| (word.to_owned(), rest.trim_start()));
    };
    let (mut chars, mut bytes) = (quoted.chars(), Vec::new());
    loop {
        let c = match chars.next()? {
            '"' => return Some((String::from_utf8(bytes).ok()?, chars.as_str().trim_start())),
            '\n' => return None,
            '\\' => match chars.next()? {
                'x' => {
                    bytes.push(u8::try_from(number(&mut chars, 2, 16)?).ok()?);
                    continue;
                }
                first @ '0'..='7' => {
                    bytes.push(u8::try_from(first.to_digit(8)? * 64 + number(&mut chars, 2, 8)?).ok()?);
                    continue;
                }
                'u' => char::from_u32(number(&mut chars, 4, 16)?)?,
                'U' => char::from_u32(number(&mut chars, 8, 16)?)?,
                letter => "\x07\x08\x0c\n\r\t\x0b\\\"".chars().nth("abfnrtv\\\"".find(letter)?)?,
            },
            c => c,
        };
        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

fn number(chars: &mut std::str::Chars<'_>, digits: usize, radix: u32) -> Option<u32> {
    (0..digits).try_fold(0, |number, _| Some(number * radix + chars.next()?.to_digit(radix)?))
}
