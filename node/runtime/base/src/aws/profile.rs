//! Reads a profile from a file in the format of `~/.aws/credentials` or `~/.aws/config`.

use super::Credentials;

const ACCESS_KEY_ID: &str = "aws_access_key_id";
const SECRET_KEY: &str = "aws_secret_access_key";
/// Settings with which the AWS CLI gets credentials from elsewhere.
const INDIRECT: [&str; 5] = ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];

/// What is wrong with a credentials file. No message quotes the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProfileError {
    /// The file has no such section.
    #[error("there is no profile [{name}]: expected the format of ~/.aws/credentials")]
    NotFound {
        /// The profile.
        name: String,
    },
    /// The profile lacks a setting.
    #[error("the profile [{name}] has no {setting}")]
    Incomplete {
        /// The profile.
        name: String,
        /// The setting.
        setting: &'static str,
    },
    /// The profile refers to another source.
    #[error("the profile [{name}] uses {setting}, which is not supported: it must contain an access key")]
    Indirect {
        /// The profile.
        name: String,
        /// The setting.
        setting: &'static str,
    },
    /// A value cannot be sent in a header.
    #[error("the access key ID or the session token in the profile [{name}] contains white space or characters other than ASCII")]
    Invalid {
        /// The profile.
        name: String,
    },
}

/// The settings of one profile. Of those with the same name, the first one counts.
pub(super) struct ProfileSettings<'a>(Vec<(&'a str, &'a str)>);

impl<'a> ProfileSettings<'a> {
    /// Reads the first section for the profile `name` in each of `files`. Returns `None` if there is none.
    pub(super) fn find(files: &[&'a str], name: &str) -> Option<Self> {
        let mut settings: Option<Vec<_>> = None;
        for text in files {
            let mut lines = text.split(['\n', '\r']).map(|line| without_comment(line).trim());
            if lines.any(|line| profile_name(line) == Some(name)) {
                let section = lines.take_while(|line| !line.starts_with('['));
                settings.get_or_insert_default().extend(section.filter_map(|line| line.split_once(['=', ':'])));
            }
        }
        settings.map(Self)
    }

    pub(super) fn get(&self, wanted: &str) -> Option<&'a str> {
        let values = self.0.iter().filter(|(key, _)| key.trim().eq_ignore_ascii_case(wanted));
        values.map(|&(_, value)| unquoted(value.trim())).find(|value| !value.is_empty())
    }
}

/// Returns the access key of the first section for the profile `name`.
pub(super) fn find(text: &str, name: &str) -> Result<Credentials, ProfileError> {
    access_key(&ProfileSettings::find(&[text], name).ok_or_else(|| ProfileError::NotFound { name: name.to_owned() })?, name)
}

pub(super) fn access_key(settings: &ProfileSettings<'_>, name: &str) -> Result<Credentials, ProfileError> {
    let name = name.to_owned();
    let get = |wanted: &str| settings.get(wanted);
    let Some(access_key_id) = get(ACCESS_KEY_ID) else {
        return Err(match INDIRECT.into_iter().find(|setting| get(setting).is_some()) {
            Some(setting) => ProfileError::Indirect { name, setting },
            None => ProfileError::Incomplete { name, setting: ACCESS_KEY_ID },
        });
    };
    let Some(secret_key) = get(SECRET_KEY) else { return Err(ProfileError::Incomplete { name, setting: SECRET_KEY }) };
    let session_token = get("aws_session_token").or_else(|| get("aws_security_token"));
    Credentials::checked(access_key_id, secret_key, session_token).ok_or(ProfileError::Invalid { name })
}

/// A comment starts with `#` or `;`, at the start of a line or after white space. It cannot be the first word of a value.
fn without_comment(line: &str) -> &str {
    let is_comment = |before: &str| before.is_empty() || (before.ends_with(char::is_whitespace) && !is_key(before));
    line.match_indices(['#', ';']).map(|(at, _)| &line[..at]).find(|before| is_comment(before)).unwrap_or(line)
}

/// Returns whether `text` is a setting up to its separator.
fn is_key(text: &str) -> bool {
    text.split_once(['=', ':']).is_some_and(|(_, value)| value.trim().is_empty())
}

/// Reads `[NAME]` and `[profile NAME]`.
fn profile_name(line: &str) -> Option<&str> {
    let name = line.strip_prefix('[')?.split_once(']')?.0.trim();
    Some(unquoted(name.strip_prefix("profile").filter(|rest| rest.starts_with(char::is_whitespace)).map_or(name, str::trim)))
}

fn unquoted(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "[other]\naws_access_key_id = X\n\n[default]\naws_access_key_id=AKIA\naws_secret_access_key = a=b/c#d \n\
                         # aws_session_token = old\n[last]\naws_session_token = t\n";

    #[test]
    fn a_profile_is_read_however_it_is_spelled() {
        let expected = Credentials::checked("AKIA", "a=b/c#d", None).unwrap();
        for (from, to) in [
            ("\n", "\n"),
            ("\n", "\r\n"),
            ("\n", "\r"),
            ("\n", "\n\t"),
            ("[default]", "[ profile  default ] ; ours"),
            ("=AKIA", ": AKIA # rotated in May"),
            ("=AKIA", " =\u{a0}\"AKIA\""),
            ("aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
            ("# aws_session_token = old", "aws_session_token ="),
        ] {
            assert_eq!(find(&PLAIN.replace(from, to), "default").as_ref(), Ok(&expected), "{to:?}");
        }
        let other = find(&PLAIN.replace("[default]", "[profile ops]").replace("# aws", "aws").replace("a=b", "#a=b"), "ops");
        assert_eq!(other.ok(), Credentials::checked("AKIA", "#a=b/c#d", Some("old")));
    }

    #[test]
    fn an_unusable_profile_is_refused_with_its_cause() {
        for (text, cause) in [
            ("Access key ID,Secret access key\nAKIA,hunter2\n", "there is no profile [default]"),
            ("[default]\naws_access_key_id=AKIA\n[b]\naws_secret_access_key=hunter2", "has no aws_secret_access_key"),
            ("[default]\naws_secret_access_key=hunter2", "has no aws_access_key_id"),
            ("[default]\nrole_arn = arn:aws:iam::1:role/a\nsource_profile = b", "uses role_arn"),
            ("[default]\naws_access_key_id=“AKIA”\naws_secret_access_key=hunter2", "other than ASCII"),
        ] {
            let error = find(text, "default").unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
    }
}
