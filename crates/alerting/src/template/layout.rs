//! Go's time layouts, which show how the time `Mon Jan 2 15:04:05 MST 2006` is written.

use super::budget::{Buffer, Result};
use super::time::Time;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use std::sync::Arc;

const MONTHS: [&str; 12] =
    ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/// The elements of layouts. An element comes before those that it starts with.
const ELEMENTS: [&str; 33] = [
    "January",
    "Jan",
    "Monday",
    "Mon",
    "MST",
    "2006",
    "002",
    "01",
    "02",
    "03",
    "04",
    "05",
    "06",
    "15",
    "1",
    "2",
    "__2",
    "_2",
    "3",
    "4",
    "5",
    "PM",
    "pm",
    "-070000",
    "-07:00:00",
    "-0700",
    "-07:00",
    "-07",
    "Z070000",
    "Z07:00:00",
    "Z0700",
    "Z07:00",
    "Z07",
];

#[derive(Clone, Copy)]
enum Token<'a> {
    Literal(&'a str),
    Element(&'a str),
    /// A period or comma, followed by zeros for a fixed number of digits or by nines for as many as needed.
    Fraction(&'a str),
}

fn tokens(mut layout: &str) -> impl Iterator<Item = Token<'_>> {
    std::iter::from_fn(move || {
        let first = layout.chars().next()?;
        let after = &layout[first.len_utf8()..];
        let digits = if matches!(first, '.' | ',') { after.bytes().take_while(u8::is_ascii_digit).count() } else { 0 };
        let is_fraction = digits > 0 && ["0", "9"].iter().any(|digit| after[..digits].trim_start_matches(digit).is_empty());
        let element = ELEMENTS.into_iter().find(|element| {
            layout.strip_prefix(element).is_some_and(|rest| match *element {
                "Jan" | "Mon" => !rest.starts_with(|c: char| c.is_ascii_lowercase()),
                "_2" => !rest.starts_with("006"),
                _ => true,
            })
        });
        let (text, rest) = layout.split_at(if is_fraction { 1 + digits } else { element.map_or(first.len_utf8(), str::len) });
        layout = rest;
        Some(if is_fraction { Token::Fraction(text) } else { element.map_or(Token::Literal(text), Token::Element) })
    })
}

pub(super) fn month(time: &Time) -> &'static str {
    MONTHS[time.0.month() as usize - 1]
}

pub(super) fn weekday(time: &Time) -> &'static str {
    WEEKDAYS[time.0.weekday().to_sunday_zero_offset() as usize]
}

/// Formats with a layout of the caller's own.
pub(super) fn format(time: &Time, layout: &str) -> String {
    tokens(layout).map(|token| text(time, token)).collect()
}

/// Formats with a layout from a template.
pub(super) fn write(out: &mut Buffer<'_>, time: &Time, layout: &str) -> Result<()> {
    tokens(layout).try_for_each(|token| out.budget.steps(1).and_then(|()| out.push(&text(time, token))))
}

fn text(time: &Time, token: Token<'_>) -> String {
    let zoned = &time.0;
    let element = match token {
        Token::Literal(text) => return text.to_owned(),
        Token::Fraction(element) => {
            let text = format!("{}{:09}", &element[..1], zoned.subsec_nanosecond());
            let text = &text[..element.len().min(text.len())];
            return if element.ends_with('9') { text.trim_end_matches('0').trim_end_matches(['.', ',']) } else { text }.to_owned();
        }
        Token::Element(element) => element,
    };
    let number: i16 = match element {
        "January" => return month(time).to_owned(),
        "Jan" => return month(time)[..3].to_owned(),
        "Monday" => return weekday(time).to_owned(),
        "Mon" => return weekday(time)[..3].to_owned(),
        "MST" => return zoned.time_zone().to_offset_info(zoned.timestamp()).abbreviation().to_owned(),
        "PM" => return if zoned.hour() < 12 { "AM" } else { "PM" }.to_owned(),
        "pm" => return if zoned.hour() < 12 { "am" } else { "pm" }.to_owned(),
        "2006" => zoned.year(),
        "06" => zoned.year().rem_euclid(100),
        "01" | "1" => zoned.month().into(),
        "02" | "2" | "_2" => zoned.day().into(),
        "002" | "__2" => zoned.day_of_year(),
        "15" => zoned.hour().into(),
        "03" | "3" => ((zoned.hour() + 11) % 12 + 1).into(),
        "04" | "4" => zoned.minute().into(),
        "05" | "5" => zoned.second().into(),
        _ => return offset_text(zoned.offset().seconds(), element),
    };
    let width = element.len();
    if element.starts_with('_') { format!("{number:width$}") } else { format!("{number:0width$}") }
}

fn offset_text(seconds: i32, element: &str) -> String {
    if seconds == 0 && element.starts_with('Z') {
        return "Z".to_owned();
    }
    let (sign, size, colon) = (if seconds < 0 { '-' } else { '+' }, seconds.abs(), if element.contains(':') { ":" } else { "" });
    format!("{sign}{:02}{colon}{:02}{colon}{:02}", size / 3600, size / 60 % 60, size % 60)[..element.len()].to_owned()
}

/// The parts of a time that have been read, and the rest of the text.
#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    year: i32,
    month: Option<i32>,
    day: Option<i32>,
    day_of_year: Option<i32>,
    hour: i32,
    minute: i32,
    second: i32,
    nanosecond: i32,
    is_pm: Option<bool>,
    offset_seconds: i32,
}

/// Reads a time. It is in UTC unless the text has an offset.
pub(super) fn parse(layout: &str, text: &str) -> Option<Time> {
    let mut reader = Reader { rest: text, ..Reader::default() };
    for token in tokens(layout) {
        match token {
            Token::Literal(" ") if reader.rest.starts_with(' ') => reader.rest = reader.rest.trim_start_matches(' '),
            Token::Literal(literal) => reader.rest = reader.rest.strip_prefix(literal)?,
            Token::Fraction(_) => reader.fraction(),
            Token::Element(element) => reader.element(element)?,
        }
    }
    let hour = reader.is_pm.map_or(reader.hour, |is_pm| reader.hour % 12 + if is_pm { 12 } else { 0 });
    let (month, day) = (reader.month.unwrap_or(1) as i8, reader.day.unwrap_or(1) as i8);
    let mut civil =
        DateTime::new(reader.year as i16, month, day, hour as i8, reader.minute as i8, reader.second as i8, reader.nanosecond).ok()?;
    if let Some(day) = reader.day_of_year {
        civil = civil.with().day_of_year(day as i16).build().ok()?;
    }
    let zone = TimeZone::fixed(Offset::from_seconds(reader.offset_seconds).ok()?);
    civil.to_zoned_datetime(zone).ok().filter(|_| reader.rest.is_empty()).map(|zoned| Time(Arc::new(zoned)))
}

impl Reader<'_> {
    fn number(&mut self, digits_min: usize, digits_max: usize) -> Option<i32> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take(digits_max).take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        digits.parse().ok().filter(|_| digits.len() >= digits_min)
    }

    /// Reads one of `names`, or its first three letters, and returns its position from 1.
    fn name(&mut self, names: &[&str], is_short: bool) -> Option<i32> {
        let names = names.iter().map(|name| if is_short { &name[..3] } else { name });
        let (name, number) =
            names.zip(1..).find(|(name, _)| self.rest.get(..name.len()).is_some_and(|text| text.eq_ignore_ascii_case(name)))?;
        self.rest = &self.rest[name.len()..];
        Some(number)
    }

    fn fraction(&mut self) {
        if let Some(digits) = self.rest.strip_prefix(['.', ',']).filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit())) {
            self.rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
            self.nanosecond = format!("{:0<9.9}", &digits[..digits.len() - self.rest.len()]).parse().unwrap_or(0);
        }
    }

    fn element(&mut self, element: &str) -> Option<()> {
        if element.starts_with('_') {
            self.rest = self.rest.trim_start_matches(' ');
        }
        let least = if element.starts_with('0') { element.len() } else { 1 };
        match element {
            "January" | "Jan" => self.month = Some(self.name(&MONTHS, element == "Jan")?),
            "Monday" | "Mon" => self.name(&WEEKDAYS, element == "Mon").map(drop)?,
            "MST" => {
                self.rest = self.rest.strip_prefix(|c: char| c.is_ascii_uppercase())?.trim_start_matches(|c: char| c.is_ascii_uppercase())
            }
            "PM" | "pm" => self.is_pm = Some(self.name(&["AM", "PM"], false)? == 2),
            "2006" => self.year = self.number(4, 4)?,
            "06" => self.year = self.number(2, 2).map(|year| year + if year >= 69 { 1900 } else { 2000 })?,
            "01" | "1" => self.month = Some(self.number(least, 2)?),
            "02" | "2" | "_2" => self.day = Some(self.number(least, 2)?),
            "002" | "__2" => self.day_of_year = Some(self.number(least, 3)?),
            "15" | "03" | "3" => self.hour = self.number(least, 2)?,
            "04" | "4" => self.minute = self.number(least, 2)?,
            "05" | "5" => {
                self.second = self.number(least, 2)?;
                self.fraction();
            }
            _ if element.starts_with('Z') && self.rest.starts_with('Z') => self.rest = &self.rest[1..],
            _ => {
                let sign = if self.name(&["+", "-"], false)? == 1 { 1 } else { -1 };
                for unit in [3600, 60, 1].into_iter().take(element.bytes().filter(u8::is_ascii_digit).count() / 2) {
                    if unit < 3600 && element.contains(':') {
                        self.rest = self.rest.strip_prefix(':')?;
                    }
                    self.offset_seconds = self.offset_seconds.checked_add(sign * unit * self.number(2, 2)?)?;
                }
            }
        }
        Some(())
    }
}
