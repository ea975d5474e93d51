//! Why a template cannot be parsed or executed.

use super::{CALL_DEPTH_MAX, NESTING_MAX, SOURCE_BYTES_MAX, VALUE_DEPTH_MAX};

/// A template that is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: {name}:{line}: {cause}")]
pub struct ParseError {
    /// Name of the template or file.
    pub name: String,
    /// Line in the template, from 1.
    pub line: usize,
    /// What is wrong.
    pub cause: ParseCause,
}

/// What is wrong with the source of a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseCause {
    /// The source is longer than [`SOURCE_BYTES_MAX`].
    #[error("the template is larger than {} KiB", SOURCE_BYTES_MAX >> 10)]
    TooLarge,
    /// The source is nested deeper than [`NESTING_MAX`].
    #[error("actions and parentheses are nested more than {NESTING_MAX} levels deep")]
    TooDeep,
    /// The source does not follow the grammar.
    #[error("{problem}")]
    Syntax {
        /// The parser's description.
        problem: String,
    },
    /// A function does not exist.
    #[error("function {name:?} not defined")]
    UnknownFunction {
        /// Its name.
        name: String,
    },
    /// A variable is used outside its scope.
    #[error("undefined variable {name:?}")]
    UnknownVariable {
        /// Its name.
        name: String,
    },
    /// A source defines a template twice.
    #[error("multiple definition of template {name:?}")]
    Redefined {
        /// Its name.
        name: String,
    },
}

/// Why a template has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The template is not valid.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// The execution failed.
    #[error("template: {name}:{line}: {cause}")]
    Execute {
        /// Name of the innermost template that was running.
        name: String,
        /// Line in the source that defines it.
        line: usize,
        /// What went wrong.
        cause: ExecuteCause,
    },
}

/// Why an execution failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecuteCause {
    /// The budget of steps is used up.
    #[error("the template exceeds its limit of {steps_max} steps")]
    TooManySteps {
        /// The limit.
        steps_max: u64,
    },
    /// The output or an intermediate text is too long.
    #[error("the template produces a text of more than {bytes_max} bytes")]
    TooLong {
        /// The limit.
        bytes_max: usize,
    },
    /// The execution is nested deeper than [`CALL_DEPTH_MAX`].
    #[error("exceeded maximum template depth ({CALL_DEPTH_MAX})")]
    TooDeep,
    /// A value is nested deeper than [`VALUE_DEPTH_MAX`].
    #[error("lists and maps are nested more than {VALUE_DEPTH_MAX} levels deep")]
    ValueTooDeep,
    /// A template that is called does not exist.
    #[error("template {name:?} not defined")]
    UnknownTemplate {
        /// Its name.
        name: String,
    },
    /// A variable was never set.
    #[error("undefined variable: {name}")]
    UnknownVariable {
        /// Its name.
        name: String,
    },
    /// A value has no such field or method.
    #[error("can't evaluate field {field} in type {type_name}")]
    UnknownField {
        /// The field.
        field: String,
        /// Go's name for the type of the value.
        type_name: &'static str,
    },
    /// Something that is not a function has arguments.
    #[error("can't give argument to non-function")]
    NotFunction,
    /// `nil` stands alone.
    #[error("nil is not a command")]
    NilCommand,
    /// `range` got a value without elements.
    #[error("range can't iterate over a value of type {type_name}")]
    NotIterable {
        /// Go's name for the type of the value.
        type_name: &'static str,
    },
    /// A function got too few or too many arguments.
    #[error("wrong number of args: want {want} got {got}")]
    ArgumentCount {
        /// The nearest valid number.
        want: usize,
        /// The number given.
        got: usize,
    },
    /// An argument has the wrong type.
    #[error("wrong type for value; expected {expected}; got {got}")]
    ArgumentType {
        /// What the function takes.
        expected: &'static str,
        /// Go's name for the type of the argument.
        got: &'static str,
    },
    /// An argument has a value that the function cannot use.
    #[error("{problem}")]
    Argument {
        /// The function's description.
        problem: String,
    },
    /// A function or method failed.
    #[error("error calling {function}: {cause}")]
    Call {
        /// Its name.
        function: String,
        /// Why.
        cause: Box<ExecuteCause>,
    },
    /// The output is not HTML in which values can be escaped.
    #[error("{problem}")]
    Html {
        /// The escaper's description.
        problem: String,
    },
}

impl ExecuteCause {
    /// Returns [`Self::Argument`]. The description is cut, since it may quote a long value.
    pub(super) fn argument(problem: impl std::fmt::Display) -> Self {
        Self::Argument { problem: problem.to_string().chars().take(400).collect() }
    }
}
