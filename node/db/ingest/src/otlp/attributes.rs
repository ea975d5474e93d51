//! Attributes as text, and the labels that they become. All buffers are reused from point to point.

use super::names::push_label_name;
use super::read::each_message;
use super::{Invalid, Stop, quoted, utf8};
use crate::decode::wire::Wire;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meta::otlp::OtlpSettings;
use meta::quotas::LABELS_KEPT_MAX;
use model::number::write_float;
use std::borrow::Cow;
use std::fmt::Write;
use std::ops::Range;

/// Encoded bytes of the attributes of one scope, point or exemplar, and of one map in an attribute.
pub(super) const ATTRIBUTES_BYTES_MAX: usize = 256 << 10;
/// Encoded bytes of the attributes of one resource, which can hold a whole command line.
const RESOURCE_BYTES_MAX: usize = 1 << 20;
/// Levels of arrays and maps in an attribute value.
pub(super) const NESTING_MAX: usize = 16;

/// Labels sorted by name, each name once.
#[derive(Debug, Default)]
pub(super) struct LabelSet {
    text: String,
    labels: Vec<(Range<usize>, Range<usize>)>,
}

impl LabelSet {
    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.labels.clear();
    }

    pub(super) fn copy_from(&mut self, other: &Self) {
        self.text.clone_from(&other.text);
        self.labels.clone_from(&other.labels);
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.labels.binary_search_by(|(known, _)| self.text[known.clone()].cmp(name))
    }

    /// Whether the label has a value.
    pub(super) fn has(&self, name: &str) -> bool {
        self.position(name).is_ok_and(|at| !self.labels[at].1.is_empty())
    }

    /// Whether any label has this value.
    pub(super) fn has_value(&self, value: &[u8]) -> bool {
        self.iter().any(|(_, known)| known.as_bytes() == value)
    }

    /// Sets a label to the concatenation of `parts`.
    pub(super) fn set(&mut self, name: &str, parts: &[&str]) {
        self.set_with(name, |text| text.extend(parts.iter().copied()));
    }

    /// Sets a label to what `write` appends.
    pub(super) fn set_with(&mut self, name: &str, write: impl FnOnce(&mut String)) {
        let position = self.position(name);
        let start = self.text.len();
        self.text.push_str(name);
        write(&mut self.text);
        let label = (start..start + name.len(), start + name.len()..self.text.len());
        match position {
            Ok(at) => self.labels[at] = label,
            Err(at) => self.labels.insert(at, label),
        }
    }

    /// The labels that have a value.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.labels.iter().filter(|(_, value)| !value.is_empty());
        labels.map(|(name, value)| (&self.text[name.clone()], &self.text[value.clone()]))
    }

    /// The memory that the labels take, here or in a row.
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + 4 * self.labels.len()
    }
}

/// The attributes of one message, in the order sent.
#[derive(Debug, Default)]
pub(super) struct Attributes<'b> {
    list: Vec<(Cow<'b, str>, Range<usize>)>,
    values: String,
    /// Label names as ranges of `names`, each with the position of its attribute.
    named: Vec<(Range<usize>, usize)>,
    names: String,
    number: Vec<u8>,
}

impl<'b> Attributes<'b> {
    /// Reads the attributes in field `number` of `message`.
    pub(super) fn read(&mut self, message: Wire<'b>, number: u32) -> Result<(), Stop> {
        self.read_up_to(message, number, ATTRIBUTES_BYTES_MAX)
    }

    /// Reads the attributes of a resource.
    pub(super) fn read_resource(&mut self, resource: Wire<'b>) -> Result<(), Stop> {
        self.read_up_to(resource, 1, RESOURCE_BYTES_MAX)
    }

    fn read_up_to(&mut self, message: Wire<'b>, number: u32, bytes_max: usize) -> Result<(), Stop> {
        self.list.clear();
        self.values.clear();
        let mut bytes = 0;
        each_message(message, number, |attribute| {
            bytes += attribute.rest().len();
            if bytes > bytes_max || self.list.len() == LABELS_KEPT_MAX {
                return Err(Invalid::TooManyAttributes { bytes_max }.into());
            }
            let ((key, value), start) = (key_value(attribute)?, self.values.len());
            self.push_value(value, 0)?;
            self.list.push((key, start..self.values.len()));
            Ok(())
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.list.iter().map(|(key, value)| (&**key, &self.values[value.clone()]))
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// Replaces `labels` with the attributes that `is_wanted` selects. Values whose keys translate to the same name are joined with `;`
    /// in the order of the keys.
    pub(super) fn join_into(
        &mut self,
        labels: &mut LabelSet,
        settings: &OtlpSettings,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), Invalid> {
        let Self { list, values, named, names, .. } = self;
        named.clear();
        names.clear();
        for (at, (key, _)) in list.iter().enumerate().filter(|(_, (key, _))| is_wanted(key)) {
            let start = names.len();
            if !push_label_name(names, key, settings) {
                return Err(Invalid::LabelName(quoted(key.as_bytes())));
            }
            named.push((start..names.len(), at));
        }
        let names = names.as_str();
        named.sort_unstable_by_key(|(name, at)| (&names[name.clone()], &*list[*at].0, *at));
        labels.clear();
        for same in named.chunk_by(|a, b| names[a.0.clone()] == names[b.0.clone()]) {
            labels.set_with(&names[same[0].0.clone()], |text| {
                let start = text.len();
                for (_, at) in same {
                    if text.len() > start {
                        text.push(';');
                    }
                    text.push_str(&values[list[*at].1.clone()]);
                }
            });
        }
        Ok(())
    }

    /// Sets a label, named after `prefix` and the key, for each attribute that `is_wanted` selects. The last of equal names wins.
    pub(super) fn set_in(
        &self,
        labels: &mut LabelSet,
        settings: &OtlpSettings,
        prefix: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), Invalid> {
        let (mut prefixed, mut name) = (String::new(), String::new());
        for (key, value) in self.iter().filter(|(key, _)| is_wanted(key)) {
            prefixed.clear();
            prefixed.extend([prefix, key]);
            name.clear();
            if !push_label_name(&mut name, &prefixed, settings) {
                return Err(Invalid::LabelName(quoted(key.as_bytes())));
            }
            labels.set(&name, &[value]);
        }
        Ok(())
    }

    /// Appends the text of a value. Arrays and maps, and everything in them, are written as JSON.
    fn push_value(&mut self, value: Wire<'b>, depth: usize) -> Result<(), Stop> {
        if depth > NESTING_MAX {
            return Err(Invalid::Nesting.into());
        }
        match AnyValue::read(value)? {
            AnyValue::Empty => self.values.push_str(if depth == 0 { "" } else { "null" }),
            AnyValue::Text(text) => self.push_text(&utf8(text), depth),
            AnyValue::Bytes(bytes) => self.push_text(&STANDARD.encode(bytes), depth),
            AnyValue::Bool(value) => self.values.push_str(if value { "true" } else { "false" }),
            AnyValue::Int(value) => _ = write!(self.values, "{value}"),
            AnyValue::Double(value) if value.is_nan() => self.push_text("NaN", depth),
            AnyValue::Double(value) if value.is_infinite() => self.push_text(if value > 0.0 { "Infinity" } else { "-Infinity" }, depth),
            AnyValue::Double(value) => self.push_double(value),
            AnyValue::Array(array) => {
                self.values.push('[');
                let mut separator = "";
                each_message(array, 1, |item| {
                    self.values.push_str(std::mem::replace(&mut separator, ","));
                    self.push_value(item, depth + 1)
                })?;
                self.values.push(']');
            }
            AnyValue::Map(map) => self.push_map(map, depth + 1)?,
        }
        Ok(())
    }

    fn push_map(&mut self, map: Wire<'b>, depth: usize) -> Result<(), Stop> {
        if map.rest().len() > ATTRIBUTES_BYTES_MAX {
            return Err(Invalid::TooManyAttributes { bytes_max: ATTRIBUTES_BYTES_MAX }.into());
        }
        let mut entries = Vec::new();
        each_message(map, 1, |entry| key_value(entry).map(|entry| entries.push(entry)))?;
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        self.values.push('{');
        for (i, (key, value)) in entries.into_iter().enumerate() {
            self.values.push_str(if i == 0 { "" } else { "," });
            self.push_text(&key, depth);
            self.values.push(':');
            self.push_value(value, depth)?;
        }
        self.values.push('}');
        Ok(())
    }

    fn push_text(&mut self, text: &str, depth: usize) {
        if depth == 0 {
            self.values.push_str(text);
        } else {
            let _ = write!(self.values, "{}", serde_json::Value::from(text));
        }
    }

    /// Writes a finite number as Go's JSON encoder does, which has no leading zero in an exponent.
    fn push_double(&mut self, value: f64) {
        self.number.clear();
        write_float(&mut self.number, value);
        if let [.., b'e', b'-', b'0', _] = self.number[..] {
            self.number.remove(self.number.len() - 2);
        }
        self.values.extend(self.number.iter().copied().map(char::from));
    }
}

fn key_value(mut attribute: Wire<'_>) -> Result<(Cow<'_, str>, Wire<'_>), Stop> {
    let (mut key, mut value) = (&[][..], Wire::new(&[]));
    while let Some((field, found)) = attribute.key()? {
        match field {
            1 => key = attribute.bytes(field, found)?,
            2 => value = attribute.message(field, found)?,
            _ => attribute.skip(field, found)?,
        }
    }
    Ok((utf8(key), value))
}

enum AnyValue<'b> {
    Empty,
    Text(&'b [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    Array(Wire<'b>),
    Map(Wire<'b>),
    Bytes(&'b [u8]),
}

impl<'b> AnyValue<'b> {
    fn read(mut wire: Wire<'b>) -> Result<Self, Stop> {
        let mut value = Self::Empty;
        while let Some((field, found)) = wire.key()? {
            match field {
                1 => value = Self::Text(wire.bytes(field, found)?),
                2 => value = Self::Bool(wire.varint_field(field, found)? != 0),
                3 => value = Self::Int(wire.varint_field(field, found)?.cast_signed()),
                4 => value = Self::Double(f64::from_bits(wire.fixed64(field, found)?)),
                5 => value = Self::Array(wire.message(field, found)?),
                6 => value = Self::Map(wire.message(field, found)?),
                7 => value = Self::Bytes(wire.bytes(field, found)?),
                _ => wire.skip(field, found)?,
            }
        }
        Ok(value)
    }
}
