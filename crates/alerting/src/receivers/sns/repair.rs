//! Changes what SNS would reject, and lists the changes in the attribute `modified`, as Amazon Managed Service for Prometheus does.

use crate::receivers::Warning;
use crate::receivers::render::Fitted;
use std::collections::BTreeMap;

/// The limit of a message together with its attributes.
const PUBLISH_BYTES_MAX: usize = 256 << 10;
/// What the subject and the attributes `modified` and `truncated` can take.
const RESERVED_BYTES: usize = 1 << 10;
/// Leaves half of the limit to the message.
const ATTRIBUTES_BYTES_MAX: usize = PUBLISH_BYTES_MAX / 2;
const ATTRIBUTE_NAME_BYTES_MAX: usize = 256;
const SUBJECT_CHARS_MAX: usize = 100;
const SMS_BYTES_MAX: usize = 1600;
const EMPTY_MESSAGE: &str = "Error - Message should not be empty.";

/// The data type and the value of each attribute, by name.
pub(super) type Attributes = BTreeMap<String, (&'static str, String)>;

/// Collects the attributes of one request and the reasons for its changes.
#[derive(Default)]
pub(super) struct Repairs {
    attributes: Attributes,
    attribute_bytes: usize,
    reasons: Vec<String>,
}

impl Repairs {
    /// Keeps the attributes that are valid and fit. `allows_options` admits the reserved names that set options of SMS and push messages.
    /// Returns a warning for each of the others.
    pub(super) fn add_attributes(&mut self, attributes: BTreeMap<String, String>, allows_options: bool) -> Vec<Warning> {
        let (mut invalid, mut too_large) = (0, 0);
        let mut warnings = Vec::new();
        for (mut name, value) in attributes {
            let is_option = allows_options && ["AWS.SNS.", "AWS.MM."].iter().any(|prefix| name.starts_with(prefix));
            let bytes = name.len() + "String".len() + value.len();
            let (count, cause) = if !is_option && !is_attribute_name(&name) {
                (&mut invalid, "its name is not valid")
            } else if !is_attribute_value(&value) {
                (&mut invalid, "its value is empty or has a control character")
            } else if self.attribute_bytes + bytes > ATTRIBUTES_BYTES_MAX {
                (&mut too_large, "the attributes exceed 128 KiB")
            } else {
                self.attribute_bytes += bytes;
                self.attributes.insert(name, ("String", value));
                continue;
            };
            *count += 1;
            name.truncate(name.floor_char_boundary(ATTRIBUTE_NAME_BYTES_MAX));
            warnings.push(Warning::Attribute { name, cause });
        }
        for (count, cause) in
            [(invalid, "of invalid MessageAttributeKey or MessageAttributeValue"), (too_large, "of the 256 KB size limit")]
        {
            if count > 0 {
                self.reasons
                    .push(format!("MessageAttribute: Error - {count} of the message attributes have been removed because {cause}."));
            }
        }
        warnings
    }

    /// Returns a subject that SNS accepts, or `None` for a blank one.
    pub(super) fn subject(&mut self, subject: &str) -> Option<String> {
        let printable = |c: char| match c {
            ' '..='~' => c,
            _ if c.is_whitespace() || c.is_control() => ' ',
            _ => '?',
        };
        let repaired: String = subject.chars().map(printable).collect();
        if repaired != subject {
            self.reasons.push("Subject: Error - contains non-printable ASCII characters.".to_owned());
        }
        let repaired = repaired.trim_start();
        let chars = repaired.len();
        if chars > SUBJECT_CHARS_MAX {
            self.reasons.push(format!(
                "Subject: Error - Subject has been truncated from {chars} characters, because it exceeds the 100 character size limit."
            ));
        }
        (chars > 0).then(|| repaired[..chars.min(SUBJECT_CHARS_MAX)].to_owned())
    }

    /// The space that the attributes leave for the message.
    pub(super) fn message_bytes_max(&self, is_sms: bool) -> usize {
        if is_sms { SMS_BYTES_MAX } else { PUBLISH_BYTES_MAX - RESERVED_BYTES - self.attribute_bytes }
    }

    /// Returns a message that is not empty.
    pub(super) fn message(&mut self, message: Fitted, is_sms: bool) -> String {
        if message.is_shortened {
            self.attributes.insert("truncated".to_owned(), ("String", "true".to_owned()));
            let from = message.full_bytes.map(|bytes| format!(" from {} KB", bytes >> 10)).unwrap_or_default();
            let limit = if is_sms { "1600 character" } else { "256 KB" };
            self.reasons.push(format!("Message: Error - Message has been truncated{from}, because it exceeds the {limit} size limit."));
        }
        if !message.text.trim().is_empty() {
            return message.text;
        }
        self.reasons.push(format!("Message: {EMPTY_MESSAGE}"));
        EMPTY_MESSAGE.to_owned()
    }

    pub(super) fn into_attributes(mut self) -> Attributes {
        if !self.reasons.is_empty() {
            self.attributes.insert("modified".to_owned(), ("String.Array", serde_json::Value::from(self.reasons).to_string()));
        }
        self.attributes
    }
}

fn is_attribute_name(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    let is_reserved = name.split_once('.').is_some_and(|(first, _)| ["aws", "amazon"].iter().any(|own| first.eq_ignore_ascii_case(own)));
    name.len() <= ATTRIBUTE_NAME_BYTES_MAX && name.split('.').all(is_word) && !is_reserved
}

/// A value must consist of characters that XML allows.
fn is_attribute_value(value: &str) -> bool {
    !value.is_empty() && value.chars().all(|c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..))
}
