//! Reads a tree into a type. The field decides what a scalar is, and every error gets the line of its value.

use crate::{Entry, Error, Kind, Node, scalar};
use serde::de::value::{SeqDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, Unexpected, Visitor};

/// Sets the line of an error that has none yet, so that the innermost value names it.
fn located<T>(line: u64, result: Result<T, Error>) -> Result<T, Error> {
    result.map_err(|error| if error.line == 0 { error.cause.at(line) } else { error })
}

impl Node {
    /// Returns the text of a scalar that may be a number; null is 0.
    fn number_text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Null => Some("0"),
            Kind::Scalar { text, is_string: false } => Some(text),
            _ => None,
        }
    }

    /// Passes the value, if it has the requested type, to the visitor.
    fn visit<'de, V: Visitor<'de>, T>(
        &self,
        value: Option<T>,
        visitor: V,
        visit: impl FnOnce(V, T) -> Result<V::Value, Error>,
    ) -> Result<V::Value, Error> {
        let found = match &self.kind {
            Kind::Null => Unexpected::Other("an empty value"),
            Kind::Scalar { text, .. } => Unexpected::Str(text),
            Kind::List(_) => Unexpected::Other("a list"),
            Kind::Mapping(_) => Unexpected::Other("a mapping"),
        };
        match value {
            Some(value) => located(self.line, visit(visitor, value)),
            None => located(self.line, Err(Error::invalid_type(found, &visitor))),
        }
    }
}

fn visit_integer<'de, V: Visitor<'de>>(visitor: V, number: i128) -> Result<V::Value, Error> {
    match (u64::try_from(number), i64::try_from(number)) {
        (Ok(number), _) => visitor.visit_u64(number),
        (_, Ok(number)) => visitor.visit_i64(number),
        _ => Err(Error::invalid_value(Unexpected::Other("a number out of range"), &visitor)),
    }
}

macro_rules! delegate {
    ($target:ident: $($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for &Node {
    type Error = Error;

    /// Guesses the type of an unquoted scalar. Types that need a scalar's text must ask for a string.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match &self.kind {
            Kind::Null => self.deserialize_unit(visitor),
            Kind::List(_) => self.deserialize_seq(visitor),
            Kind::Mapping(_) => self.deserialize_map(visitor),
            Kind::Scalar { is_string: true, .. } => self.deserialize_str(visitor),
            Kind::Scalar { text, .. } if matches!(&**text, "true" | "false") => self.deserialize_bool(visitor),
            Kind::Scalar { text, .. } if scalar::integer(text).is_some() => self.deserialize_i64(visitor),
            Kind::Scalar { text, .. } if scalar::float(text).is_some() => self.deserialize_f64(visitor),
            Kind::Scalar { .. } => self.deserialize_str(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = if self.is_null() { Some(false) } else { self.as_text().and_then(scalar::boolean) };
        self.visit(value, visitor, V::visit_bool)
    }

    /// Drops a fraction, as Prometheus does.
    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let truncated = |text| scalar::float(text).filter(|number| number.is_finite()).map(|number| number as i128);
        self.visit(self.number_text().and_then(|text| scalar::integer(text).or_else(|| truncated(text))), visitor, visit_integer)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.number_text().and_then(|text| scalar::integer(text).map(|number| number as f64).or_else(|| scalar::float(text)));
        self.visit(number, visitor, V::visit_f64)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(self.as_text(), visitor, V::visit_str)
    }

    /// A key that is present always has a value: an empty one is the zero value, not the field's default.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        located(self.line, visitor.visit_some(self))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(self.is_null().then_some(()), visitor, |visitor, ()| visitor.visit_unit())
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(self.as_list(), visitor, |visitor, items| SeqDeserializer::new(items.iter()).deserialize_any(visitor))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit(self.as_mapping(), visitor, |visitor, entries| visitor.visit_map(Entries { rest: entries.iter(), value: None }))
    }

    /// Rejects null, as Prometheus rejects an empty item in a list of rules.
    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        match self.kind {
            Kind::Mapping(_) => self.deserialize_map(visitor),
            _ => located(self.line, Err(Error::custom("expected a mapping of names to values"))),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &'static str, _: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.visit(self.as_text(), visitor, |visitor, name| visitor.visit_enum(StrDeserializer::new(name)))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        located(self.line, visitor.visit_newtype_struct(self))
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    delegate!(deserialize_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    delegate!(deserialize_f64: deserialize_f32);
    delegate!(deserialize_str: deserialize_char deserialize_string deserialize_bytes deserialize_byte_buf deserialize_identifier);
}

impl IntoDeserializer<'_, Error> for &Node {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

struct Entries<'a> {
    rest: std::slice::Iter<'a, Entry>,
    value: Option<&'a Node>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(entry) = self.rest.next() else { return Ok(None) };
        self.value = Some(&entry.value);
        located(entry.line, seed.deserialize(StrDeserializer::new(&entry.key))).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let value = self.value.take().ok_or_else(|| Error::custom("a value was read before its key"))?;
        located(value.line, seed.deserialize(value))
    }
}
