//! Mail address lists (RFC 5322, section 3.4), with the obsolete forms that Alertmanager accepts.

use std::iter::Peekable;
use std::net::IpAddr;
use std::str::Chars;

const LIST_BYTES_MAX: usize = 256 << 10;

/// One address of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mailbox {
    /// The display name, with its comments. May be empty.
    pub name: String,
    /// The part before `@`, quoted if SMTP requires it.
    pub local_part: String,
    /// The domain in ASCII, or an IP address in brackets.
    pub domain: String,
}

/// Why a text is not an address list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The list is empty, or has only empty groups.
    #[error("it has no address")]
    Empty,
    /// A sender is a list of several addresses.
    #[error("it has more than one address")]
    Several,
    /// The text is too long.
    #[error("it is longer than {} KiB", LIST_BYTES_MAX >> 10)]
    TooLong,
    /// The text has a control character.
    #[error("it has a line break or another control character")]
    Control,
    /// A quoted string, a comment, a bracket or a group does not end.
    #[error("a closing `{0}` is missing")]
    Unclosed(char),
    /// An item of the list is no address.
    #[error("item {0} is neither `user@domain` nor `Name <user@domain>`; separate items with commas, and quote a name with punctuation")]
    Item(usize),
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    /// May contain dots.
    Atom(String),
    Quoted(String),
    Comment(String),
    Bracketed(String),
    Special(char),
}

impl Mailbox {
    /// Parses a list of at least one address. The members of a group count as items of the list.
    ///
    /// # Errors
    /// See [`AddressError`].
    pub fn parse_list(text: &str) -> Result<Vec<Self>, AddressError> {
        let (mut mailboxes, mut item, mut is_in_group) = (Vec::new(), Vec::new(), false);
        for token in tokens(text.trim())?.into_iter().chain([Token::Special(',')]) {
            let invalid = AddressError::Item(mailboxes.len() + 1);
            match token {
                Token::Special(':') if !is_in_group => {
                    display_name(&item).filter(|name| !name.is_empty()).ok_or(invalid)?;
                    is_in_group = true;
                }
                Token::Special(end @ (',' | ';')) => {
                    if end == ';' && !std::mem::take(&mut is_in_group) {
                        return Err(invalid);
                    }
                    if !item.iter().all(is_comment) {
                        mailboxes.push(mailbox(&item).ok_or(invalid)?);
                    }
                }
                token => {
                    item.push(token);
                    continue;
                }
            }
            item.clear();
        }
        match (is_in_group, mailboxes.is_empty()) {
            (true, _) => Err(AddressError::Unclosed(';')),
            (false, true) => Err(AddressError::Empty),
            (false, false) => Ok(mailboxes),
        }
    }

    /// Parses a list of exactly one address.
    pub(super) fn parse_single(text: &str) -> Result<Self, AddressError> {
        <[Self; 1]>::try_from(Self::parse_list(text)?).map(|[mailbox]| mailbox).map_err(|_| AddressError::Several)
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, AddressError> {
    if text.len() > LIST_BYTES_MAX {
        return Err(AddressError::TooLong);
    }
    if text.contains(|c: char| c.is_control() && c != '\t') {
        return Err(AddressError::Control);
    }
    let (mut characters, mut tokens) = (text.chars().peekable(), Vec::new());
    while let Some(first) = characters.next() {
        tokens.push(match first {
            ' ' | '\t' => continue,
            '"' => Token::Quoted(enclosed(&mut characters, '"')?),
            '(' => Token::Comment(enclosed(&mut characters, ')')?),
            '[' => Token::Bracketed(enclosed(&mut characters, ']')?),
            _ if is_atom_char(first) => {
                let rest = std::iter::from_fn(|| characters.next_if(|next| is_atom_char(*next)));
                Token::Atom(std::iter::once(first).chain(rest).collect())
            }
            _ => Token::Special(first),
        });
    }
    Ok(tokens)
}

/// Reads up to `close` and resolves backslashes. Comments nest.
fn enclosed(characters: &mut Peekable<Chars<'_>>, close: char) -> Result<String, AddressError> {
    let (mut text, mut depth) = (String::new(), 0_usize);
    while let Some(character) = characters.next() {
        match character {
            '\\' => {
                text.extend(characters.next());
                continue;
            }
            '(' if close == ')' => depth += 1,
            _ if character == close && depth == 0 => return Ok(text),
            _ if character == close => depth -= 1,
            _ => {}
        }
        text.push(character);
    }
    Err(AddressError::Unclosed(close))
}

fn is_atom_char(character: char) -> bool {
    !" \t()<>[]:;@\\,\"".contains(character)
}

fn is_dot_atom(text: &str) -> bool {
    text.split('.').all(|atom| !atom.is_empty() && atom.chars().all(|c| is_atom_char(c) && !c.is_whitespace()))
}

fn is_comment(token: &Token) -> bool {
    matches!(token, Token::Comment(_))
}

fn mailbox(item: &[Token]) -> Option<Mailbox> {
    let bracket = item.iter().position(|token| *token == Token::Special('<'));
    let (name, address) = item.split_at(bracket.unwrap_or(0));
    let address: Vec<&Token> = address.iter().filter(|token| !is_comment(token)).collect();
    let (local_part, domain) = match address[..] {
        [Token::Special('<'), local_part, Token::Special('@'), domain, Token::Special('>')] | [local_part, Token::Special('@'), domain] => {
            (local_part, domain)
        }
        _ => return None,
    };
    let name = match item.last() {
        Some(Token::Comment(comment)) if name.is_empty() => comment.clone(),
        _ => display_name(name)?,
    };
    let local_part = match local_part {
        Token::Atom(text) | Token::Quoted(text) if is_dot_atom(text) => text.clone(),
        Token::Quoted(text) if !text.is_empty() => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
        _ => return None,
    };
    let domain = match domain {
        Token::Atom(text) if is_dot_atom(text) && text.is_ascii() => text.clone(),
        // Every server takes the ASCII form, and only some offer SMTPUTF8.
        Token::Atom(text) if is_dot_atom(text) => url::Host::parse(text).ok()?.to_string(),
        Token::Bracketed(text) => match text.strip_prefix("IPv6:").unwrap_or(text).parse::<IpAddr>().ok()? {
            IpAddr::V4(address) => format!("[{address}]"),
            IpAddr::V6(address) => format!("[IPv6:{address}]"),
        },
        _ => return None,
    };
    Some(Mailbox { name, local_part, domain })
}

fn display_name(tokens: &[Token]) -> Option<String> {
    let word = |token: &Token| match token {
        Token::Atom(text) | Token::Quoted(text) => Some(text.clone()),
        Token::Comment(text) => Some(format!("({text})")),
        Token::Bracketed(text) => Some(format!("[{text}]")),
        Token::Special(_) => None,
    };
    tokens.iter().map(word).collect::<Option<Vec<_>>>().map(|words| words.join(" "))
}
