//! The arguments and results of functions and methods.

use super::budget::{Budget, Buffer, Result};
use super::execute::Environment;
use super::pattern::Patterns;
use super::time::Time;
use super::value::{Kind, ListKind};
use super::{ExecuteCause, Functions, Value, builtin, functions};

/// A name, the least and the most arguments, and the implementation.
pub(super) type Function = (&'static str, usize, usize, fn(&Call<'_>) -> Result<Value>);

/// No limit on the number of arguments.
pub(super) const ANY: usize = usize::MAX;

pub(super) fn find(name: &str, set: Functions) -> Option<&'static Function> {
    let own = if set == Functions::Prometheus { functions::PROMETHEUS } else { functions::ALERTMANAGER };
    [builtin::FUNCTIONS, functions::COMMON, own].into_iter().flatten().find(|function| function.0 == name)
}

pub(super) struct Call<'a> {
    pub(super) arguments: &'a [Value],
    /// The data with which the execution began.
    pub(super) root: &'a Value,
    pub(super) budget: &'a Budget,
    pub(super) environment: &'a Environment<'a>,
    pub(super) patterns: &'a Patterns,
}

impl<'a> Call<'a> {
    pub(super) fn run(&self, (_, least, most, function): &Function) -> Result<Value> {
        self.check_count(*least, *most)?;
        function(self)
    }

    pub(super) fn check_count(&self, least: usize, most: usize) -> Result<()> {
        let got = self.arguments.len();
        if (least..=most).contains(&got) { Ok(()) } else { Err(ExecuteCause::ArgumentCount { want: got.clamp(least, most), got }) }
    }

    /// Checks a result against the limits, and names the function in an error.
    pub(super) fn finish(&self, name: &str, result: Result<Value>) -> Result<Value> {
        let checked = result.and_then(|value| {
            value.check_depth()?;
            self.budget.check_length(value.as_text().map_or(0, str::len))?;
            Ok(value)
        });
        checked.map_err(|cause| match cause {
            ExecuteCause::TooManySteps { .. } | ExecuteCause::TooLong { .. } | ExecuteCause::ValueTooDeep => cause,
            cause => ExecuteCause::Call { function: name.to_owned(), cause: Box::new(cause) },
        })
    }

    /// Returns an argument that `convert` accepts.
    pub(super) fn typed<T>(&self, index: usize, expected: &'static str, convert: impl FnOnce(&'a Value) -> Option<T>) -> Result<T> {
        let value = self.arguments.get(index).ok_or(ExecuteCause::ArgumentCount { want: index + 1, got: self.arguments.len() })?;
        convert(value).ok_or(ExecuteCause::ArgumentType { expected, got: value.type_name() })
    }

    /// Returns a text, and charges for reading it.
    pub(super) fn text(&self, index: usize) -> Result<&'a str> {
        let text = self.typed(index, "string", Value::as_text)?;
        self.budget.bytes(text.len())?;
        Ok(text)
    }

    pub(super) fn time(&self, index: usize) -> Result<&'a Time> {
        self.typed(index, "time.Time", |value| if let Kind::Time(time) = &value.0 { Some(time) } else { None })
    }

    /// Also accepts a whole float, because Go converts a constant such as `28800e9`.
    pub(super) fn integer(&self, index: usize) -> Result<i64> {
        self.typed(index, "int", |value| match value.0 {
            Kind::Float(number) if number.fract() == 0.0 => Some(number as i64),
            _ => value.as_integer(),
        })
    }

    pub(super) fn list(&self, index: usize, kind: ListKind) -> Result<&'a [Value]> {
        self.typed(index, Value::list(kind, Vec::new()).type_name(), |value| match &value.0 {
            Kind::List(list) if list.kind == kind => Some(list.items.as_slice()),
            _ => None,
        })
    }

    /// Returns a number, or a text that is one.
    pub(super) fn float(&self, index: usize) -> Result<f64> {
        match self.typed(index, "float64", Some)?.0 {
            Kind::Float(number) => Ok(number),
            Kind::Int(number) => Ok(number as f64),
            Kind::Duration(nanoseconds) => Ok(nanoseconds as f64 / 1e9),
            Kind::Text(_) => model::number::parse_float(self.text(index)?).map_err(ExecuteCause::argument),
            _ => self.typed(index, "float64", |_| None),
        }
    }

    /// Returns the text that `write` produces.
    pub(super) fn write(&self, write: impl FnOnce(&mut Buffer<'_>) -> Result<()>) -> Result<Value> {
        let mut buffer = self.budget.buffer();
        write(&mut buffer)?;
        Ok(buffer.text.into())
    }

    /// Returns a text that is at most a few times as long as the arguments, and charges for it.
    pub(super) fn string(&self, text: impl AsRef<str>) -> Result<Value> {
        self.budget.bytes(text.as_ref().len())?;
        Ok(text.as_ref().into())
    }

    /// Returns a list, and charges for it.
    pub(super) fn collect(&self, kind: ListKind, items: impl IntoIterator<Item = Value>) -> Result<Value> {
        self.budget.steps(2)?;
        Ok(Value::list(kind, items.into_iter().map(|item| self.budget.steps(1).map(|()| item)).collect::<Result<_>>()?))
    }
}
