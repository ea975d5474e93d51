//! Prints values as Go's package `fmt` does.

use super::budget::{Buffer, Result};
use super::value::{Kind, ListKind, MapKind};
use super::{ExecuteCause, Value, methods, time};
use model::number::DisplayGeneral;

/// The largest width or precision.
const WIDTH_MAX: usize = 10_000;

/// A verb of `printf` with its flags.
#[derive(Clone, Copy, Default)]
struct Directive {
    verb: char,
    is_left: bool,
    is_zero_padded: bool,
    is_alternate: bool,
    /// Whether structs are written with the names of their fields, as by `%+v`.
    has_field_names: bool,
    /// What precedes a number that is not negative.
    positive_sign: &'static str,
    width: usize,
    precision: Option<usize>,
}

/// Writes a value as `%v` does.
pub(super) fn write(out: &mut Buffer<'_>, value: &Value) -> Result<()> {
    match &value.0 {
        Kind::Text(text) => out.push(text),
        _ => Directive { verb: 'v', ..Directive::default() }.write(out, value),
    }
}

/// Writes values with a space between two that are not text.
pub(super) fn print(out: &mut Buffer<'_>, values: &[Value]) -> Result<()> {
    values.iter().enumerate().try_for_each(|(index, value)| {
        if index > 0 && value.as_text().is_none() && values[index - 1].as_text().is_none() {
            out.push(" ")?;
        }
        write(out, value)
    })
}

pub(super) fn printf(out: &mut Buffer<'_>, format: &str, arguments: &[Value]) -> Result<()> {
    let mut scanner = Scanner { rest: format, arguments, next: 0, is_indexed: false };
    while let Some((text, rest)) = scanner.rest.split_once('%') {
        out.push(text)?;
        scanner.rest = rest;
        let Some(directive) = scanner.directive()? else { return out.push("%!(NOVERB)") };
        if directive.verb == '%' {
            out.push("%")?;
        } else if let Some(value) = scanner.argument() {
            directive.write(out, value)?;
        } else {
            out.push(&format!("%!{}({})", directive.verb, if scanner.is_indexed { "BADINDEX" } else { "MISSING" }))?;
        }
    }
    out.push(scanner.rest)?;
    if scanner.next < arguments.len() && !scanner.is_indexed {
        out.push("%!(EXTRA ")?;
        out.join(&arguments[scanner.next..], ", ", |out, value| Directive::default().write_typed(out, value))?;
        out.push(")")?;
    }
    Ok(())
}

struct Scanner<'a> {
    rest: &'a str,
    arguments: &'a [Value],
    next: usize,
    /// Whether the format names an argument by its position.
    is_indexed: bool,
}

impl<'a> Scanner<'a> {
    fn argument(&mut self) -> Option<&'a Value> {
        self.arguments.get(self.next).inspect(|_| self.next += 1)
    }

    fn skip(&mut self, c: char) -> bool {
        self.rest.strip_prefix(c).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, is_taken: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !is_taken(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn position(&mut self) {
        if self.skip('[') {
            self.next = self.take(|c| c.is_ascii_digit()).parse::<usize>().unwrap_or(0).wrapping_sub(1);
            self.is_indexed = true;
            self.skip(']');
        }
    }

    fn size(&mut self) -> Result<i64> {
        self.position();
        let size = if self.skip('*') {
            self.argument().and_then(Value::as_integer).unwrap_or(0)
        } else {
            self.take(|c| c.is_ascii_digit())
                .bytes()
                .fold(0_i64, |size, digit| size.saturating_mul(10).saturating_add((digit - b'0').into()))
        };
        if size.unsigned_abs() > WIDTH_MAX as u64 {
            return Err(ExecuteCause::argument(format_args!("a width or precision is larger than {WIDTH_MAX}")));
        }
        Ok(size)
    }

    fn directive(&mut self) -> Result<Option<Directive>> {
        let flags = self.take(|c| "+-# 0".contains(c));
        let width = self.size()?;
        let precision = if self.skip('.') { usize::try_from(self.size()?).ok() } else { None };
        self.position();
        let Some(verb) = self.rest.chars().next() else { return Ok(None) };
        self.skip(verb);
        Ok(Some(Directive {
            verb,
            is_left: flags.contains('-') || width < 0,
            is_zero_padded: flags.contains('0'),
            is_alternate: flags.contains('#'),
            has_field_names: flags.contains('+') && verb == 'v',
            positive_sign: ["+", " "].into_iter().find(|sign| flags.contains(sign) && (*sign, verb) != ("+", 'v')).unwrap_or_default(),
            width: width.unsigned_abs() as usize,
            precision,
        }))
    }
}

impl Directive {
    fn write(self, out: &mut Buffer<'_>, value: &Value) -> Result<()> {
        let takes_text = matches!(self.verb, 'v' | 's' | 'q' | 'x' | 'X');
        match &value.0 {
            _ if self.verb == 'T' => self.pad(out, "", value.type_name()),
            Kind::Nil if self.verb == 'v' => self.pad(out, "", "<nil>"),
            Kind::Bool(value) if matches!(self.verb, 'v' | 't') => self.pad(out, "", &value.to_string()),
            Kind::Text(text) | Kind::Safe(_, text) if takes_text => self.write_text(out, text),
            Kind::Time(time) if takes_text => out.budget.steps(16).and_then(|()| self.write_text(out, &time.to_string())),
            Kind::Duration(nanoseconds) if takes_text => self.write_text(out, &time::duration_text(*nanoseconds)),
            Kind::Named(_, name) if takes_text => self.write_text(out, name),
            Kind::Histogram(histogram) if takes_text => self.write_text(out, &histogram.to_string()),
            Kind::Float(number) if "veEfFgG".contains(self.verb) => self.write_float(out, *number),
            Kind::Map(map) if map.kind == MapKind::KeyValues && takes_text => {
                self.write_pairs(out, methods::sorted_pairs(map).cloned().map(|(name, value)| (name.into(), value)))
            }
            Kind::List(list) if list.kind == ListKind::Pairs && takes_text => {
                self.write_pairs(out, list.items.iter().map(|pair| (pair.get("Name"), pair.get("Value"))))
            }
            Kind::List(list) => {
                out.push("[")?;
                out.join(&list.items, " ", |out, item| self.write(out, item))?;
                out.push("]")
            }
            Kind::Map(map) => {
                out.push(if map.is_struct() { "{" } else { "map[" })?;
                out.join(&map.entries, " ", |out, (key, value)| {
                    if !map.is_struct() {
                        self.write(out, &std::sync::Arc::clone(key).into())?;
                        out.push(":")?;
                    } else if self.has_field_names {
                        out.push(&format!("{key}:"))?;
                    }
                    self.write(out, value)
                })?;
                out.push(if map.is_struct() { "}" } else { "]" })
            }
            _ => match value.as_integer().filter(|_| "vdboxXcqU".contains(self.verb)) {
                Some(number) => self.write_integer(out, number),
                None => {
                    out.push(&format!("%!{}(", self.verb))?;
                    self.write_typed(out, value)?;
                    out.push(")")
                }
            },
        }
    }

    /// Writes `type=value`, as in Go's notes about wrong arguments.
    fn write_typed(self, out: &mut Buffer<'_>, value: &Value) -> Result<()> {
        out.push(value.type_name())?;
        if matches!(value.0, Kind::Nil) {
            return Ok(());
        }
        out.push("=")?;
        Self { verb: 'v', ..self }.write(out, value)
    }

    fn write_pairs(self, out: &mut Buffer<'_>, pairs: impl Iterator<Item = (Value, Value)>) -> Result<()> {
        let mut text = out.budget.buffer();
        text.join(pairs, ", ", |text, (name, value)| text.join([&name, &value], "=", write))?;
        self.write_text(out, &text.text)
    }

    fn write_text(self, out: &mut Buffer<'_>, text: &str) -> Result<()> {
        let text = self.precision.and_then(|count| text.char_indices().nth(count)).map_or(text, |(end, _)| &text[..end]);
        match self.verb {
            'x' => self.pad(out, "", &hex::encode(text)),
            'X' => self.pad(out, "", &hex::encode_upper(text)),
            verb if verb == 'q' || (verb == 'v' && self.is_alternate) => self.pad(out, "", &model::labels::quote(text)),
            _ => self.pad(out, "", text),
        }
    }

    fn sign(self, is_negative: bool) -> &'static str {
        if is_negative { "-" } else { self.positive_sign }
    }

    fn write_integer(self, out: &mut Buffer<'_>, number: i64) -> Result<()> {
        let size = number.unsigned_abs();
        let character = u32::try_from(number).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        let (prefix, digits) = match self.verb {
            'c' => return self.pad(out, "", &character.to_string()),
            'q' => return self.pad(out, "", &format!("{character:?}")),
            'U' => return self.pad(out, "", &format!("U+{number:04X}")),
            _ if number == 0 && self.precision == Some(0) => ("", String::new()),
            'b' => ("0b", format!("{size:b}")),
            'o' => ("0", format!("{size:o}")),
            'x' => ("0x", format!("{size:x}")),
            'X' => ("0X", format!("{size:X}")),
            _ => ("", size.to_string()),
        };
        let prefix = [self.sign(number < 0), if self.is_alternate { prefix } else { "" }].concat();
        let digits = format!("{digits:0>width$}", width = self.precision.unwrap_or(0));
        Self { is_zero_padded: self.is_zero_padded && self.precision.is_none(), ..self }.pad(out, &prefix, &digits)
    }

    fn write_float(self, out: &mut Buffer<'_>, number: f64) -> Result<()> {
        out.budget.steps(2 + self.precision.unwrap_or(0))?;
        let text = float(number, if self.verb == 'v' { 'g' } else { self.verb }, self.precision);
        let sign = if text.starts_with('+') { "+" } else { self.sign(text.starts_with('-')) };
        Self { is_zero_padded: self.is_zero_padded && number.is_finite(), ..self }.pad(out, sign, text.trim_start_matches(['+', '-']))
    }

    fn pad(self, out: &mut Buffer<'_>, sign: &str, text: &str) -> Result<()> {
        let missing = self.width.saturating_sub(sign.len() + text.chars().take(self.width).count());
        let padding = if self.is_zero_padded && !self.is_left { "0" } else { " " }.repeat(missing);
        let parts = match (self.is_left, self.is_zero_padded) {
            (true, _) => [sign, text, &padding],
            (false, true) => [sign, &padding, text],
            (false, false) => [&padding, sign, text],
        };
        parts.into_iter().filter(|part| !part.is_empty()).try_for_each(|part| out.push(part))
    }
}

/// Formats with one of the verbs `e`, `f` and `g`, in either case.
pub(super) fn float(number: f64, verb: char, precision: Option<usize>) -> String {
    if !number.is_finite() {
        return DisplayGeneral(number).to_string();
    }
    let scientific = |decimals: usize| {
        let text = format!("{number:.decimals$e}");
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        (mantissa.to_owned(), exponent.parse::<i64>().unwrap_or(0))
    };
    let trimmed = |text: String| if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text };
    let text = match (verb.to_ascii_lowercase(), precision) {
        ('f', _) => format!("{number:.*}", precision.unwrap_or(6)),
        ('e', _) => {
            let (mantissa, exponent) = scientific(precision.unwrap_or(6));
            format!("{mantissa}e{exponent:+03}")
        }
        (_, None) => DisplayGeneral(number).to_string(),
        (_, Some(digits)) => match (scientific(digits.max(1) - 1), digits.max(1) as i64) {
            ((_, exponent), digits) if (-4..digits).contains(&exponent) => {
                trimmed(format!("{number:.*}", (digits - 1 - exponent) as usize))
            }
            ((mantissa, exponent), _) => format!("{}e{exponent:+03}", trimmed(mantissa)),
        },
    };
    if verb.is_ascii_uppercase() { text.to_ascii_uppercase() } else { text }
}
