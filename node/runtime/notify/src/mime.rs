//! Encodes a mail. Line breaks and other special characters in a header value become encoded words, so a value cannot add a header.

use crate::SendError;
use alerting::receivers::{Mail, Mailbox};
use lettre::address::{Address, Envelope};
use lettre::message::header::{self, ContentTransferEncoding, ContentType, HeaderName, HeaderValue, Headers};
use lettre::message::{Mailboxes, MultiPart, SinglePart};

/// A longer value is cut, because servers limit the size of the header section.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// A longer address list may have no space at which to fold it into the lines that SMTP allows.
const LINE_BYTES_MAX: usize = 900;

/// Returns the envelope and the message.
pub(crate) fn encode(mail: &Mail) -> Result<(Envelope, Vec<u8>), SendError> {
    let mut headers = Headers::new();
    for (name, value) in &mail.headers {
        let is_address_list = matches!(name.as_str(), "From" | "To" | "Cc" | "Reply-To");
        let value = if is_address_list { value.trim() } else { value.as_str() };
        // In an address list, only the display names may be encoded, and brackets in them must be quoted.
        let is_rewritten = is_address_list && (!value.is_ascii() || value.contains('[') || value.len() > LINE_BYTES_MAX);
        match (name.as_str(), is_rewritten.then(|| mailboxes(value)).flatten()) {
            ("From", Some(list)) => headers.set(header::From::from(list)),
            ("To", Some(list)) => headers.set(header::To::from(list)),
            ("Cc", Some(list)) => headers.set(header::Cc::from(list)),
            ("Reply-To", Some(list)) => headers.set(header::ReplyTo::from(list)),
            _ => {
                let name = HeaderName::new_from_ascii(name.clone()).map_err(|_| SendError::Invalid { setting: "a header name" })?;
                headers.insert_raw(HeaderValue::new(name, value[..value.floor_char_boundary(HEADER_BYTES_MAX)].to_owned()));
            }
        }
    }
    headers.set(header::MIME_VERSION_1_0);
    headers.remove::<ContentType>();
    let mut parts = MultiPart::alternative().build();
    for (content_type, body) in [(ContentType::TEXT_PLAIN, &mail.text), (ContentType::TEXT_HTML, &mail.html)] {
        if let Some(body) = body {
            parts = parts
                .singlepart(SinglePart::builder().header(content_type).header(ContentTransferEncoding::QuotedPrintable).body(body.clone()));
        }
    }
    let mut message = headers.to_string().into_bytes();
    message.extend(parts.formatted());
    Ok((envelope(mail)?, message))
}

fn envelope(mail: &Mail) -> Result<Envelope, SendError> {
    Envelope::new(Some(address(&mail.from)), mail.to.iter().map(address).collect()).map_err(|_| SendError::Invalid { setting: "to" })
}

/// The parser has validated the address. lettre's own check refuses some that servers take.
fn address(mailbox: &Mailbox) -> Address {
    Address::new_dangerous(&mailbox.local_part, &mailbox.domain)
}

/// Returns the first addresses of a list that fit into a header.
fn mailboxes(text: &str) -> Option<Mailboxes> {
    let (mut list, mut bytes) = (Mailboxes::new(), 0);
    for mailbox in Mailbox::parse_list(text).ok()? {
        bytes += mailbox.name.len() + mailbox.local_part.len() + mailbox.domain.len() + "\"\" <@>, ".len();
        if bytes > HEADER_BYTES_MAX {
            break;
        }
        let email = address(&mailbox);
        list.push(lettre::message::Mailbox::new(Some(mailbox.name).filter(|name| !name.is_empty()), email));
    }
    Some(list)
}
