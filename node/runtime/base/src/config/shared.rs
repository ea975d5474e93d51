//! The values that the nodes of a cluster compare, and their keyed hashes.

use super::settings::{self, SETTINGS};
use super::{Agreement, RootKey, Setting, value};
use ring::hmac;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The values of the settings that must or should agree, in a form that does not depend on how they were written. Some are secrets.
#[derive(Clone, Default)]
pub struct SharedSettings(Arc<BTreeMap<&'static str, String>>);

impl fmt::Debug for SharedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedSettings")
    }
}

/// The keyed hashes of one node's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprints {
    /// Identifies the key. Hashes with different keys cannot be compared.
    pub key_check: u64,
    /// Covers all hashes.
    pub digest: u64,
    /// The hash of each setting, by its key.
    pub hashes: BTreeMap<String, u64>,
}

impl SharedSettings {
    /// `text_of` returns the effective text of a setting. The root key is separate, because it can come from a file.
    pub(super) fn new(root: Option<&RootKey>, text_of: impl Fn(&'static Setting) -> String) -> Self {
        let value = |setting: &'static Setting| match root {
            Some(root) if *setting == settings::AUTH_ROOT_ACCESS_KEY => root.access_key.clone(),
            Some(root) if *setting == settings::AUTH_ROOT_SECRET_KEY => root.secret_key.expose().to_owned(),
            _ => canonical(setting, &text_of(setting)),
        };
        let compared = SETTINGS.iter().copied().filter(|setting| setting.agreement != Agreement::May);
        Self(Arc::new(compared.map(|setting| (setting.key, value(setting))).collect()))
    }

    /// Hashes each value with HMAC-SHA256. `contents` identifies what the files of some settings hold, by the key of the setting.
    #[must_use]
    pub fn fingerprints(&self, key: &[u8], contents: &BTreeMap<&str, String>) -> Fingerprints {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        let hash = |text: &str| hmac::sign(&key, text.as_bytes()).as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes);
        let mut hashes = BTreeMap::new();
        for (name, value) in &*self.0 {
            let content = contents.get(name).map_or("", String::as_str);
            hashes.insert((*name).to_owned(), hash(&format!("{name}\n{content}\n{value}")));
        }
        let all: String = hashes.values().map(|hash| hash.to_string() + ",").collect();
        Fingerprints { key_check: hash(""), digest: hash(&all), hashes }
    }
}

/// Returns the same text for all spellings of a value. Of a path, only its presence counts.
fn canonical(setting: &Setting, text: &str) -> String {
    let parsed = match setting.value_name {
        "BOOL" => value::boolean(text).ok().map(|is_on| is_on.to_string()),
        "BYTES" => value::bytes(text).ok().map(|bytes| bytes.to_string()),
        "DURATION" if text == "off" => Some(0.to_string()),
        "DURATION" => value::duration(text).ok().map(|duration| duration.as_millis().to_string()),
        "MODE" => Some(text.to_ascii_lowercase()),
        "N" => value::number(text).ok().map(|number| number.to_string()),
        "PATH" => Some(text.is_empty().to_string()),
        "URL" => Some(text.trim_end_matches('/').to_owned()),
        "A,B,C" => {
            let mut items: Vec<&str> = value::items(text).collect();
            items.sort_unstable();
            items.dedup();
            Some(items.join(","))
        }
        _ => None,
    };
    parsed.unwrap_or_else(|| text.to_owned())
}
