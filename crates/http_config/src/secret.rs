//! Text that must not be shown.

use std::fmt;
use std::sync::Arc;
use yaml::PLACEHOLDER;

/// Text that `Debug` hides. Cloning shares it.
#[derive(Clone, Default, PartialEq, Eq, Hash, serde::Deserialize)]
#[serde(from = "String")]
pub struct Secret(Arc<str>);

/// Writes the text itself, for messages between nodes.
impl serde::Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl Secret {
    /// Returns the text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PLACEHOLDER)
    }
}
