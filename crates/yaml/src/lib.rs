//! Reads YAML files with the results of Prometheus's reader. All YAML that users write goes through this crate.
//!
//! - A scalar has no type until a field asks for one. A string field gets the text as written: `007`, `no` and `1e3` stay text.
//! - An empty value is the zero value of its field (`""`, `0`, `false`, `[]`), not the field's default.
//! - Only the first document of a file is read.
//! - Aliases and merge keys are resolved. The expanded size is bounded, and an alias shares its anchor's memory.
//! - A key may occur once in a mapping.
//!
//! | module | holds |
//! |---|---|
//! | `text` | byte order marks and character encodings |
//! | `parse` | from text to a tree |
//! | `node` | the tree |
//! | `scalar` | the spellings of null, booleans and numbers |
//! | `deserialize` | from a tree to a type, through serde |
//! | [`section`] | from a mapping to settings, key by key |
//! | `hide` | a tree without its secret values |
//! | [`print`](mod@print) | from a tree to text |

mod deserialize;
mod error;
mod hide;
mod node;
mod parse;
pub mod print;
mod scalar;
pub mod section;
#[cfg(test)]
mod tests;
mod text;

pub use error::{Cause, Error};
pub use hide::{PLACEHOLDER, hide};
pub use node::{Entry, Kind, Node};
pub use parse::{Dialect, Document, parse};
pub use scalar::{boolean, whole_number};
pub use text::{decode, decode_lossy};

/// Reads the first document of a file in the [`Dialect::Configuration`] into a type.
///
/// # Errors
/// The file is not YAML, or its content does not fit the type.
pub fn from_slice<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    T::deserialize(&parse(bytes, Dialect::Configuration)?.root)
}
