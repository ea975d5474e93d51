//! The spellings of null, booleans and numbers that Prometheus accepts, which are those of YAML 1.1.

/// Returns whether unquoted text means "no value".
pub(crate) fn is_null(text: &str) -> bool {
    matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

/// Reads `true`, `yes`, `y`, `on` and their opposites, in any case.
#[must_use]
pub fn boolean(text: &str) -> Option<bool> {
    let is_any = |words: [&str; 4]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_any(["true", "yes", "y", "on"]) { Some(true) } else { is_any(["false", "no", "n", "off"]).then_some(false) }
}

/// Reads a number that is whole and not negative, in any spelling: `1000000`, `1_000_000`, `1e6`, `0xF4240`.
#[must_use]
pub fn whole_number(text: &str) -> Option<u64> {
    let whole = integer(text).or_else(|| float(text).filter(|number| number.fract() == 0.0).map(|number| number as i128))?;
    u64::try_from(whole).ok()
}

/// Reads an integer. It is hexadecimal after `0x`, binary after `0b`, and octal after `0o` or `0`.
pub(crate) fn integer(text: &str) -> Option<i128> {
    let text = without_separators(text)?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    let size = i128::from(u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))?);
    Some(if text.starts_with('-') { -size } else { size })
}

/// Reads a decimal number, `.inf` or `.nan`. A number that overflows, such as the commit hash `1234e567`, is text.
pub(crate) fn float(text: &str) -> Option<f64> {
    match text.strip_prefix(['+', '-']).unwrap_or(text) {
        ".inf" | ".Inf" | ".INF" => Some(if text.starts_with('-') { f64::NEG_INFINITY } else { f64::INFINITY }),
        _ if matches!(text, ".nan" | ".NaN" | ".NAN") => Some(f64::NAN),
        _ => without_separators(text)?.parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

fn without_separators(text: &str) -> Option<String> {
    text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)).then(|| text.replace('_', ""))
}
