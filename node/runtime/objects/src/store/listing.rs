//! Removes from the listing of a bucket what other tools have left there and cannot be an object of Flotilla.
//!
//! `object_store` fails the whole listing at a name that is not a valid path, and reports the marker of a folder as an object.

use axum::http::{Method, Request};
use object_store::path::Path;

/// The elements of objects, with the element of their name, in S3 and Google Cloud Storage, and in Azure.
const OBJECTS: [(&str, &str); 2] = [("Contents", "Key"), ("Blob", "Name")];
/// The same for folders.
const FOLDERS: [(&str, &str); 2] = [("CommonPrefixes", "Prefix"), ("BlobPrefix", "Name")];

pub(super) fn is_request<B>(request: &Request<B>) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    request.method() == Method::GET && parameters.any(|parameter| matches!(parameter, "list-type=2" | "comp=list"))
}

/// Returns a page of a listing without folder markers and invalid names.
pub(super) fn cleaned(page: &[u8]) -> String {
    // A control character can be written as a character reference. No name of Flotilla needs one.
    let is_valid = |name: &str| Path::parse(name).is_ok() && !name.starts_with('/') && !name.contains("&#");
    let is_object = |name: &str| is_valid(name) && !name.ends_with('/') && !name.ends_with("_$folder$");
    let page = OBJECTS
        .into_iter()
        .fold(String::from_utf8_lossy(page).into_owned(), |page, (element, field)| retain(&page, element, field, is_object));
    FOLDERS.into_iter().fold(page, |page, (element, field)| retain(&page, element, field, is_valid))
}

/// Removes each `element` whose `field` is not wanted.
fn retain(xml: &str, element: &str, field: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let [open, close, field_open, field_close] =
        [format!("<{element}>"), format!("</{element}>"), format!("<{field}>"), format!("</{field}>")];
    let is_unwanted = |inner: &str| {
        let name = inner.split_once(field_open.as_str()).and_then(|(_, rest)| rest.split_once(field_close.as_str()));
        name.is_some_and(|(name, _)| !is_wanted(name))
    };
    let mut pieces = xml.split(open.as_str());
    let mut kept = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.split_once(close.as_str()) {
            Some((inner, rest)) if is_unwanted(inner) => kept.push_str(rest),
            _ => kept.extend([open.as_str(), piece]),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_and_invalid_names_are_removed_and_all_else_stays() {
        let page = |objects: &[&str], folders: &[&str]| {
            let objects = objects.iter().map(|name| format!("<Contents><Key>{name}</Key></Contents><Blob><Name>{name}</Name></Blob>"));
            let folders = folders.iter().map(|name| format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"));
            format!(
                "<R><Prefix>a/</Prefix>{}<NextContinuationToken>t</NextContinuationToken></R>",
                objects.chain(folders).collect::<String>()
            )
        };
        let objects = ["a/", "a/1.0", "a//b", "a/./b", "a/Icon&#13;", "a/Icon\r", "a/3_$folder$", "a/notes &amp; more"];
        assert_eq!(cleaned(page(&objects, &["a//", "a/3/", "/"]).as_bytes()), page(&["a/1.0", "a/notes &amp; more"], &["a/3/"]));
    }
}
