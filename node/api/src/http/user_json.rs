//! Reads JSON that may come from a file, which editors on Windows save with a byte order mark or as UTF-16.

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error};

/// The names that serde has for numbers, and what users call them.
const NUMBER_TYPES: [(&str, &str); 6] = [
    ("u32", "a whole number from 0 to 4294967295"),
    ("u64", "a whole number that is not negative"),
    ("usize", "a whole number that is not negative"),
    ("i32", "a whole number"),
    ("i64", "a whole number"),
    ("f64", "a number"),
];

/// Parses a request body as JSON.
///
/// # Errors
/// The body is not text, not JSON, or does not fit the type.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, serde_json::Error> {
    let text = yaml::decode(body).map_err(serde_json::Error::custom)?;
    let mut source = serde_json::Deserializer::from_str(&text);
    let value = read(&mut source)?;
    source.end().map(|()| value)
}

/// Reads a value, and names the field of a wrong number.
///
/// # Errors
/// The source does not fit the type.
pub(crate) fn read<'de, T: Deserialize<'de>>(source: impl Deserializer<'de, Error = serde_json::Error>) -> Result<T, serde_json::Error> {
    serde_path_to_error::deserialize(source).map_err(|error| {
        let message = error.inner().to_string();
        match NUMBER_TYPES.iter().find(|(name, _)| message.contains(&format!(", expected {name}"))) {
            Some((_, words)) => serde_json::Error::custom(format_args!("{} must be {words}", error.path())),
            None => error.into_inner(),
        }
    })
}
