//! Builds the tree of a file's first document from the parser's events.

mod build;
mod repair;

use crate::{Cause, Error, Node, text};
use build::Builder;
use granit_parser::{ErrorKind, Event, Parser, ScanError};

/// Levels of nested lists and mappings, also through aliases.
pub(crate) const DEPTH_MAX: usize = 128;
/// Size of a document with its aliases expanded: the bytes of all scalars, plus a fixed amount for each value.
pub(crate) const EXPANDED_BYTES_MAX: usize = 64 << 20;
/// Bytes that may be parsed again after repairs, in total.
const REPARSED_BYTES_MAX: usize = 32 << 20;

/// The two YAML readers of Prometheus. They differ in one rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// `prometheus.yml` and `alertmanager.yml`: a merge key (`<<`) overrides the keys written before it.
    Configuration,
    /// Rule files: a key that is written out overrides a merged one, wherever it is. The YAML specification says the same.
    Standard,
}

/// The first document of a file.
#[derive(Clone, Debug)]
pub struct Document {
    /// Its content; null for a file without a document.
    pub root: Node,
    /// The line from which the file has further content that was not read.
    pub ignored_from_line: Option<u64>,
}

impl Document {
    /// Returns a warning for the user if the file has further documents.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.ignored_from_line.map(|line| format!("line {line}: only the first YAML document is read, the rest of the file is ignored"))
    }
}

enum Failure {
    Syntax(ScanError),
    Content(Error),
}

/// Parses the first document of a file.
///
/// # Errors
/// The document is not YAML, has a key twice, or exceeds the bounds on nesting or alias expansion.
pub fn parse(bytes: &[u8], dialect: Dialect) -> Result<Document, Error> {
    let mut text = text::decode(bytes)?;
    text::check_printable(&text)?;
    let mut reparsed_bytes = 0;
    loop {
        let error = match first_document(&text, dialect) {
            Ok(document) => return Ok(document),
            Err(Failure::Content(error)) => return Err(error),
            Err(Failure::Syntax(error)) => error,
        };
        reparsed_bytes += text.len();
        match repair::repair(&text, &error).filter(|_| reparsed_bytes <= REPARSED_BYTES_MAX) {
            Some(repaired) => text = repaired.into(),
            None if *error.kind() == ErrorKind::RecursionLimitExceeded => return Err(Cause::TooDeep.at(error.marker().line() as u64)),
            None => return Err(Cause::Syntax { problem: error.info() }.at(error.marker().line() as u64)),
        }
    }
}

fn first_document(text: &str, dialect: Dialect) -> Result<Document, Failure> {
    let options = granit_parser::options! { bom_inside_document_as_content: true, block_scalar_eof_without_line_feed: true };
    let mut events = Parser::new_from_str_with_options(text, options);
    let mut builder = Builder::new(dialect);
    for next in events.by_ref() {
        match next.map_err(Failure::Syntax)? {
            (Event::DocumentEnd, _) => break,
            (event, span) => builder.add(event, span.start.line() as u64).map_err(Failure::Content)?,
        }
    }
    let ignored_from_line = events.find_map(|next| match next {
        Err(error) => Some(error.marker().line() as u64),
        // A trailing `---` starts a document that has one empty scalar.
        Ok((Event::Scalar(text, ..), _)) if crate::scalar::is_null(&text) => None,
        Ok((event, span)) => event.is_node().then(|| span.start.line() as u64),
    });
    Ok(Document { root: builder.finish(), ignored_from_line })
}
