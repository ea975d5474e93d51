//! Converts OTLP's JSON encoding to protobuf while parsing it, without building a tree.
//!
//! Numbers may be strings, IDs are hexadecimal, and unknown fields and nulls are ignored. As in the OpenTelemetry Collector, field
//! names may also be in snake case and the temporality may be a name. Text is passed on as bytes, so invalid UTF-8 and lone
//! surrogates are replaced later, as in protobuf.

mod schema;

use super::OtlpError;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use exchange::lines::without_byte_order_mark;
use schema::{Field, Kind};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use std::fmt;
use tsdb::wire::{put_bytes, put_varint, put_zigzag};

/// The length of a message is known only at its end, so it is written as a varint of fixed width.
const LENGTH_BYTES: usize = 4;
/// Bytes of the parser's message that are kept; it quotes the input.
const CAUSE_BYTES_MAX: usize = 300;
const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const BYTES: u8 = 2;

/// Converts an export request into at most `limit` bytes of protobuf; `limit` is below 256 MiB.
///
/// # Errors
/// [`OtlpError::Json`] and [`OtlpError::TooLarge`].
pub fn to_protobuf(json: &[u8], limit: usize) -> Result<Vec<u8>, OtlpError> {
    let mut out = Output { bytes: Vec::with_capacity(limit.min(json.len() / 2)), limit };
    let mut parser = serde_json::Deserializer::from_slice(without_byte_order_mark(json));
    match parser.deserialize_map(Object { out: &mut out, fields: &schema::REQUEST }).and_then(|()| parser.end()) {
        Ok(()) => Ok(out.bytes),
        Err(_) if out.bytes.len() > limit => Err(OtlpError::TooLarge { limit }),
        Err(error) => Err(OtlpError::Json { cause: cause(&error) }),
    }
}

fn cause(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if text.len() <= CAUSE_BYTES_MAX {
        return text;
    }
    format!("{}... at line {} column {}", &text[..text.floor_char_boundary(CAUSE_BYTES_MAX)], error.line(), error.column())
}

struct Output {
    bytes: Vec<u8>,
    limit: usize,
}

/// The fields of one message.
struct Object<'o> {
    out: &'o mut Output,
    fields: &'static [Field],
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with resourceMetrics")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(field) = map.next_key_seed(Name(self.fields))? {
            match field {
                Some(field) => map.next_value_seed(Value { out: self.out, field })?,
                None => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
}

/// A key, looked up among the fields of its message.
struct Name(&'static [Field]);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Option<Field>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Field>, D::Error> {
        deserializer.deserialize_bytes(self)
    }
}

impl Visitor<'_> for Name {
    type Value = Option<Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_bytes<E>(self, name: &[u8]) -> Result<Option<Field>, E> {
        let snake = |camel: &'static str| {
            camel.bytes().flat_map(|byte| byte.is_ascii_uppercase().then_some(b'_').into_iter().chain([byte.to_ascii_lowercase()]))
        };
        let exact = self.0.iter().find(|field| field.name.as_bytes() == name);
        Ok(exact.or_else(|| self.0.iter().find(|field| snake(field.name).eq(name.iter().copied()))).copied())
    }
}

/// The value of one field.
struct Value<'o> {
    out: &'o mut Output,
    field: Field,
}

impl Value<'_> {
    /// The type of the value, unless a list is expected.
    fn kind(&self) -> Option<Kind> {
        (!self.field.is_repeated).then_some(self.field.kind)
    }

    /// Writes the field's key and returns the buffer. Every field number fits a key of one byte.
    fn begin(&mut self, wire_type: u8) -> &mut Vec<u8> {
        self.out.bytes.push(self.field.number << 3 | wire_type);
        &mut self.out.bytes
    }

    /// Returns `None` if the field cannot hold the number.
    fn integer(&mut self, number: i128) -> Option<()> {
        match self.kind()? {
            Kind::Double => self.begin(FIXED64).extend((number as f64).to_le_bytes()),
            Kind::Fixed64 => self.begin(FIXED64).extend(u64::try_from(number).ok()?.to_le_bytes()),
            Kind::SignedFixed64 => self.begin(FIXED64).extend(i64::try_from(number).ok()?.to_le_bytes()),
            Kind::Unsigned | Kind::Temporality => put_varint(self.begin(VARINT), u64::try_from(number).ok()?),
            Kind::Signed => put_varint(self.begin(VARINT), i64::try_from(number).ok()?.cast_unsigned()),
            Kind::ZigZag32 => put_zigzag(self.begin(VARINT), i32::try_from(number).ok()?.into()),
            Kind::Text | Kind::Base64 | Kind::Hex | Kind::Bool | Kind::Message(_) => return None,
        }
        Some(())
    }

    fn float(&mut self, number: f64) -> Option<()> {
        match self.kind()? {
            Kind::Double => self.begin(FIXED64).extend(number.to_le_bytes()),
            _ if number.fract() == 0.0 => self.integer(number as i128)?,
            _ => return None,
        }
        Some(())
    }

    fn text(&mut self, text: &str) -> Option<()> {
        match (self.kind()?, text) {
            (Kind::Hex, _) => put_bytes(self.begin(BYTES), &hex::decode(text).ok().filter(|id| matches!(id.len(), 0 | 8 | 16))?),
            (Kind::Base64, _) => {
                let text = text.trim_end_matches('=');
                put_bytes(self.begin(BYTES), &STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()?);
            }
            (Kind::Temporality, "AGGREGATION_TEMPORALITY_UNSPECIFIED") => self.integer(0)?,
            (Kind::Temporality, "AGGREGATION_TEMPORALITY_DELTA") => self.integer(1)?,
            (Kind::Temporality, "AGGREGATION_TEMPORALITY_CUMULATIVE") => self.integer(2)?,
            (Kind::Double, _) => self.float(text.parse().ok()?)?,
            _ => match text.parse() {
                Ok(number) => self.integer(number)?,
                Err(_) => self.float(text.parse().ok()?)?,
            },
        }
        Some(())
    }

    fn finish<E: Error>(&self, written: Option<()>, found: Unexpected<'_>) -> Result<(), E> {
        written.ok_or_else(|| E::invalid_value(found, self))?;
        if self.out.bytes.len() > self.out.limit { Err(E::custom("too large")) } else { Ok(()) }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if matches!(self.kind(), Some(Kind::Text)) { deserializer.deserialize_option(self) } else { deserializer.deserialize_any(self) }
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.kind() {
            None => "a list",
            Some(Kind::Text) => "a string",
            Some(Kind::Base64) => "a base64 string",
            Some(Kind::Hex) => "an ID of 16 or 32 hexadecimal digits",
            Some(Kind::Bool) => "true or false",
            Some(Kind::Double) => "a number",
            Some(Kind::Fixed64 | Kind::Unsigned) => "an unsigned 64-bit integer",
            Some(Kind::SignedFixed64 | Kind::Signed) => "a 64-bit integer",
            Some(Kind::ZigZag32) => "a 32-bit integer",
            Some(Kind::Temporality) => "1 (delta) or 2 (cumulative)",
            Some(Kind::Message(_)) => "an object",
        };
        write!(f, "{expected} for {}", self.field.name)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E>(self) -> Result<(), E> {
        Ok(())
    }

    /// Only text fields are read as options.
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_bytes(self)
    }

    fn visit_bytes<E: Error>(mut self, text: &[u8]) -> Result<(), E> {
        put_bytes(self.begin(BYTES), text);
        self.finish(Some(()), Unexpected::Bytes(text))
    }

    fn visit_bool<E: Error>(mut self, value: bool) -> Result<(), E> {
        let written = matches!(self.kind(), Some(Kind::Bool)).then(|| self.begin(VARINT).push(value.into()));
        self.finish(written, Unexpected::Bool(value))
    }

    fn visit_i64<E: Error>(mut self, value: i64) -> Result<(), E> {
        let written = self.integer(value.into());
        self.finish(written, Unexpected::Signed(value))
    }

    fn visit_u64<E: Error>(mut self, value: u64) -> Result<(), E> {
        let written = self.integer(value.into());
        self.finish(written, Unexpected::Unsigned(value))
    }

    fn visit_f64<E: Error>(mut self, value: f64) -> Result<(), E> {
        let written = self.float(value);
        self.finish(written, Unexpected::Float(value))
    }

    fn visit_str<E: Error>(mut self, value: &str) -> Result<(), E> {
        let written = self.text(value);
        self.finish(written, Unexpected::Str(&value[..value.floor_char_boundary(CAUSE_BYTES_MAX / 3)]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if !self.field.is_repeated {
            return self.finish(None, Unexpected::Seq);
        }
        let field = Field { is_repeated: false, ..self.field };
        while list.next_element_seed(Value { out: self.out, field })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, map: A) -> Result<(), A::Error> {
        let Some(Kind::Message(fields)) = self.kind() else { return self.finish(None, Unexpected::Map) };
        self.begin(BYTES).extend([0; LENGTH_BYTES]);
        let start = self.out.bytes.len();
        Object { out: self.out, fields: fields() }.visit_map(map)?;
        let length = self.out.bytes.len() - start;
        for (i, byte) in self.out.bytes[start - LENGTH_BYTES..start].iter_mut().enumerate() {
            *byte = ((length >> (7 * i)) & 0x7f) as u8 | if i + 1 < LENGTH_BYTES { 0x80 } else { 0 };
        }
        self.finish(Some(()), Unexpected::Map)
    }
}
