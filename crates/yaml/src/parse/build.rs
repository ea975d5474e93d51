//! Assembles nodes from events: resolves tags, aliases and merge keys, and enforces the bounds.

use super::{DEPTH_MAX, Dialect, EXPANDED_BYTES_MAX};
use crate::{Cause, Entry, Error, Kind, Node, scalar};
use base64::Engine;
use granit_parser::{Event, ScalarStyle, Tag};
use std::collections::HashMap;
use std::sync::Arc;

/// What each value counts towards [`EXPANDED_BYTES_MAX`] besides its text: about the memory that it takes when it is deserialized.
const NODE_BYTES: usize = 64;

/// A finished value, with the cost of an alias of it.
#[derive(Clone)]
struct Built {
    node: Node,
    expanded_bytes: usize,
    depth: usize,
}

/// A list or mapping whose end has not been seen.
struct Open {
    line: u64,
    anchor: usize,
    /// Items of a list, or keys and values in turn.
    children: Vec<Node>,
    expanded_bytes_before: usize,
    children_depth: usize,
}

pub(super) struct Builder {
    dialect: Dialect,
    open: Vec<Open>,
    anchors: HashMap<usize, Built>,
    expanded_bytes: usize,
    root: Node,
}

impl Builder {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self { dialect, open: Vec::new(), anchors: HashMap::new(), expanded_bytes: 0, root: Node { line: 1, kind: Kind::Null } }
    }

    pub(super) fn finish(self) -> Node {
        self.root
    }

    pub(super) fn add(&mut self, event: Event<'_>, line: u64) -> Result<(), Error> {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let kind = resolve(&text, style, tag.as_deref()).map_err(|cause| cause.at(line))?;
                let expanded_bytes = NODE_BYTES + text.len();
                self.count(expanded_bytes, 0, line)?;
                self.attach(Built { node: Node { line, kind }, expanded_bytes, depth: 0 }, anchor);
            }
            Event::Alias(anchor) => {
                // The parser has rejected unknown anchors, so a missing one is still open.
                let mut built = self.anchors.get(&anchor).cloned().ok_or_else(|| Cause::RecursiveAlias.at(line))?;
                built.node.line = line;
                self.count(built.expanded_bytes, built.depth, line)?;
                self.attach(built, 0);
            }
            Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _) => {
                let expanded_bytes_before = self.expanded_bytes;
                self.count(NODE_BYTES, 1, line)?;
                self.open.push(Open { line, anchor, children: Vec::new(), expanded_bytes_before, children_depth: 0 });
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(Open { line, anchor, children, expanded_bytes_before, children_depth }) = self.open.pop() else { return Ok(()) };
                let is_list = matches!(event, Event::SequenceEnd);
                let kind = if is_list { Kind::List(children.into()) } else { Kind::Mapping(entries(&children, self.dialect)?.into()) };
                let expanded_bytes = self.expanded_bytes - expanded_bytes_before;
                self.attach(Built { node: Node { line, kind }, expanded_bytes, depth: children_depth + 1 }, anchor);
            }
            _ => {}
        }
        Ok(())
    }

    fn count(&mut self, expanded_bytes: usize, depth: usize, line: u64) -> Result<(), Error> {
        self.expanded_bytes += expanded_bytes;
        if self.expanded_bytes > EXPANDED_BYTES_MAX {
            return Err(Cause::TooLarge.at(line));
        }
        if self.open.len() + depth > DEPTH_MAX { Err(Cause::TooDeep.at(line)) } else { Ok(()) }
    }

    /// Adds a value to its parent. Anchor 0 is none.
    fn attach(&mut self, built: Built, anchor: usize) {
        if anchor != 0 {
            self.anchors.insert(anchor, built.clone());
        }
        match self.open.last_mut() {
            Some(parent) => {
                parent.children_depth = parent.children_depth.max(built.depth);
                parent.children.push(built.node);
            }
            None => self.root = built.node,
        }
    }
}

/// Decides from its style and tag what a scalar can be read as.
fn resolve(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Kind, Cause> {
    let string = |text: &str| Kind::Scalar { text: text.into(), is_string: true };
    let untyped = || if scalar::is_null(text) { Kind::Null } else { Kind::Scalar { text: text.into(), is_string: false } };
    let Some(tag) = tag else { return Ok(if style == ScalarStyle::Plain { untyped() } else { string(text) }) };
    let Some(name) = tag.suffix_in_namespace("tag:yaml.org,2002:") else { return Ok(string(text)) };
    let resolved = match &*name {
        "null" => scalar::is_null(text).then(untyped),
        "bool" => scalar::boolean(text).map(|_| untyped()),
        "int" => scalar::integer(text).map(|_| untyped()),
        "float" => scalar::float(text).map(|_| untyped()),
        "merge" => Some(untyped()),
        "binary" => {
            let bytes = base64::prelude::BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")).ok();
            bytes.and_then(|bytes| String::from_utf8(bytes).ok()).map(|text| string(&text))
        }
        _ => Some(string(text)),
    };
    resolved.ok_or_else(|| Cause::Tag { tag: name.into_owned() })
}

/// Makes the entries of a mapping from its keys and values.
fn entries(children: &[Node], dialect: Dialect) -> Result<Vec<Entry>, Error> {
    let mut mapping = Mapping::default();
    let mut written_lines: HashMap<&str, u64> = HashMap::new();
    for [key, value] in children.as_chunks().0 {
        let text = key.as_text().ok_or_else(|| Cause::ComplexKey.at(key.line))?;
        let is_merge = text == "<<" && matches!(key.kind, Kind::Scalar { is_string: false, .. });
        if let Some(first_line) = written_lines.insert(text, key.line)
            && !(is_merge && dialect == Dialect::Configuration)
        {
            return Err(Cause::DuplicateKey { key: text.to_owned(), first_line }.at(key.line));
        }
        if !is_merge {
            mapping.set(Entry { key: text.into(), line: key.line, value: value.clone() });
            continue;
        }
        let sources = if let Kind::List(sources) = &value.kind { sources } else { std::slice::from_ref(value) };
        // Of several merged mappings the first wins, so it is set last.
        for source in sources.iter().rev() {
            let Kind::Mapping(merged) = &source.kind else { return Err(Cause::Merge.at(source.line)) };
            let wins = |entry: &&Entry| dialect == Dialect::Configuration || !written_lines.contains_key(&*entry.key);
            merged.iter().filter(wins).for_each(|entry| mapping.set(entry.clone()));
        }
    }
    Ok(mapping.entries)
}

/// Entries in the order in which their keys were first set.
#[derive(Default)]
struct Mapping {
    entries: Vec<Entry>,
    positions: HashMap<Arc<str>, usize>,
}

impl Mapping {
    fn set(&mut self, entry: Entry) {
        let position = *self.positions.entry(Arc::clone(&entry.key)).or_insert(self.entries.len());
        match self.entries.get_mut(position) {
            Some(old) => *old = entry,
            None => self.entries.push(entry),
        }
    }
}
