//! The values that templates work with. They keep their Go types, on which methods and formatting depend.

use super::budget::Result;
use super::time::Time;
use super::{ExecuteCause, VALUE_DEPTH_MAX};
use crate::rules::{Sample, SampleValue};
use gotmpl::SafeKind;
use model::{FloatHistogram, Labels};
use std::sync::Arc;

/// The data of a template. Cloning shares the content.
#[derive(Clone, Debug, Default)]
pub struct Value(pub(super) Kind);

#[derive(Clone, Debug, Default)]
pub(super) enum Kind {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(Arc<str>),
    /// Text that HTML templates do not escape.
    Safe(SafeKind, Arc<str>),
    Time(Time),
    /// Nanoseconds.
    Duration(i64),
    /// A month or a weekday: a number that prints as a name.
    Named(i8, &'static str),
    Histogram(Arc<FloatHistogram>),
    List(Arc<List>),
    Map(Arc<Map>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListKind {
    Any,
    Strings,
    Pairs,
    Alerts,
    Samples,
}

#[derive(Debug)]
pub(super) struct List {
    pub(super) kind: ListKind,
    pub(super) items: Vec<Value>,
    depth: u8,
}

/// The type of a map or a struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MapKind {
    Any,
    Strings,
    KeyValues,
    Pair,
    Alert,
    Data,
    Sample,
    RuleData,
}

#[derive(Debug)]
pub(super) struct Map {
    pub(super) kind: MapKind,
    /// Sorted by key in a map; in the order of declaration in a struct.
    pub(super) entries: Vec<(Arc<str>, Value)>,
    depth: u8,
}

impl Map {
    pub(super) fn is_struct(&self) -> bool {
        !matches!(self.kind, MapKind::Any | MapKind::Strings | MapKind::KeyValues)
    }

    /// Returns a field of a struct, or the value of a key. A missing key has the zero value, as with `missingkey=zero`.
    pub(super) fn get(&self, key: &str) -> Option<Value> {
        if self.is_struct() {
            return self.entries.iter().find(|(name, _)| &**name == key).map(|(_, value)| value.clone());
        }
        Some(match self.entries.binary_search_by(|(name, _)| (**name).cmp(key)) {
            Ok(index) => self.entries[index].1.clone(),
            Err(_) if self.kind == MapKind::Any => Value::default(),
            Err(_) => "".into(),
        })
    }
}

fn depth_above<'a>(values: impl Iterator<Item = &'a Value>) -> u8 {
    values.map(Value::depth).max().unwrap_or(0).saturating_add(1)
}

impl Value {
    pub(super) fn list(kind: ListKind, items: Vec<Self>) -> Self {
        Self(Kind::List(Arc::new(List { kind, depth: depth_above(items.iter()), items })))
    }

    pub(super) fn map(kind: MapKind, entries: Vec<(Arc<str>, Self)>) -> Self {
        Self(Kind::Map(Arc::new(Map { kind, depth: depth_above(entries.iter().map(|(_, value)| value)), entries })))
    }

    pub(super) fn record<const N: usize>(kind: MapKind, fields: [(&str, Self); N]) -> Self {
        Self::map(kind, fields.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }

    /// `pairs` must be sorted by name.
    pub(super) fn strings_by_name<'a>(kind: MapKind, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        Self::map(kind, pairs.map(|(name, value)| (name.into(), value.into())).collect())
    }

    pub(crate) fn labels(labels: &Labels) -> Self {
        Self::strings_by_name(MapKind::Strings, labels.iter())
    }

    pub(super) fn sample(sample: &Sample) -> Self {
        Self::record(MapKind::Sample, [("Labels", Self::labels(&sample.labels)), ("Value", Self::sample_value(sample))])
    }

    /// Returns the data of an alerting rule's templates.
    pub(crate) fn alert_data(sample: &Sample, external_labels: &Self, external_url: &str) -> Self {
        let fields = [
            ("Labels", Self::labels(&sample.labels)),
            ("ExternalLabels", external_labels.clone()),
            ("ExternalURL", external_url.into()),
            ("Value", Self::sample_value(sample)),
        ];
        Self::record(MapKind::RuleData, fields)
    }

    fn sample_value(sample: &Sample) -> Self {
        match &sample.value {
            SampleValue::Float(value) => (*value).into(),
            SampleValue::Histogram(histogram) => Self(Kind::Histogram(Arc::clone(histogram))),
        }
    }

    fn depth(&self) -> u8 {
        match &self.0 {
            Kind::List(list) => list.depth,
            Kind::Map(map) => map.depth,
            _ => 0,
        }
    }

    /// Bounds the recursion of printing and dropping the value.
    pub(super) fn check_depth(&self) -> Result<()> {
        if self.depth() > VALUE_DEPTH_MAX { Err(ExecuteCause::ValueTooDeep) } else { Ok(()) }
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        if let Kind::Text(text) | Kind::Safe(_, text) = &self.0 { Some(text) } else { None }
    }

    pub(super) fn as_integer(&self) -> Option<i64> {
        match self.0 {
            Kind::Int(number) | Kind::Duration(number) => Some(number),
            Kind::Named(number, _) => Some(number.into()),
            _ => None,
        }
    }

    /// Returns a field of a struct or a value of a map, or nil.
    pub(super) fn get(&self, key: &str) -> Self {
        if let Kind::Map(map) = &self.0 { map.get(key).unwrap_or_default() } else { Self::default() }
    }

    pub(super) fn is_true(&self) -> bool {
        match &self.0 {
            Kind::Nil => false,
            Kind::Bool(value) => *value,
            Kind::Int(_) | Kind::Duration(_) | Kind::Named(..) => self.as_integer() != Some(0),
            Kind::Float(value) => *value != 0.0,
            Kind::Text(text) | Kind::Safe(_, text) => !text.is_empty(),
            Kind::Time(_) | Kind::Histogram(_) => true,
            Kind::List(list) => !list.items.is_empty(),
            Kind::Map(map) => !map.entries.is_empty(),
        }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match &self.0 {
            Kind::Nil => "<nil>",
            Kind::Bool(_) => "bool",
            Kind::Int(_) | Kind::Named(..) => "int",
            Kind::Float(_) => "float64",
            Kind::Text(_) => "string",
            Kind::Safe(SafeKind::Url, _) => "template.URL",
            Kind::Safe(..) => "template.HTML",
            Kind::Time(_) => "time.Time",
            Kind::Duration(_) => "time.Duration",
            Kind::Histogram(_) => "*histogram.FloatHistogram",
            Kind::List(list) => match list.kind {
                ListKind::Any => "[]interface {}",
                ListKind::Strings => "[]string",
                ListKind::Pairs => "template.Pairs",
                ListKind::Alerts => "template.Alerts",
                ListKind::Samples => "template.queryResult",
            },
            Kind::Map(map) => match map.kind {
                MapKind::Any => "map[string]interface {}",
                MapKind::Strings => "map[string]string",
                MapKind::KeyValues => "template.KV",
                MapKind::Pair => "template.Pair",
                MapKind::Alert => "template.Alert",
                MapKind::Data => "*template.Data",
                MapKind::Sample => "*template.sample",
                MapKind::RuleData => {
                    "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; Value interface {} }"
                }
            },
        }
    }
}

macro_rules! convert {
    ($($source:ty => $variant:ident),*) => {
        $(impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self(Kind::$variant(value.into()))
            }
        })*
    };
}

convert!(bool => Bool, i64 => Int, f64 => Float, &str => Text, String => Text, Arc<str> => Text, Time => Time);
