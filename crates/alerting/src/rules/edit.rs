//! Replaces, adds and removes single groups of a rule file, and keeps the text of the rest with its comments.
//!
//! The text is cut by lines and indentation. Each result is parsed again, so a file that cannot be cut still gets the right groups.

use super::{RuleGroup, group_to_yaml, parse_file, parse_group};
use yaml::Dialect;

/// The column of the dashes in a new file.
const INDENT_DEFAULT: usize = 2;

/// A group with the text that its author wrote. That begins with the comments directly above the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenGroup {
    /// The group.
    pub group: RuleGroup,
    /// What [`parse_group`] reads as that group.
    pub text: String,
}

impl WrittenGroup {
    /// Keeps the text if it is a block of YAML that stands on its own. JSON, or a group with an alias of another, is written anew, with
    /// its comments above it.
    #[must_use]
    pub fn new(group: RuleGroup, bytes: &[u8]) -> Self {
        let text = normalized(bytes);
        let (comments, body) = split_comments(&text);
        let body = body.strip_prefix("---\n").unwrap_or(body);
        let is_block = body.starts_with(|c: char| c.is_ascii_alphabetic());
        if is_block && reads_as(body, &group) {
            return Self { text: format!("{comments}{body}"), group };
        }
        // Text in a string can look like a comment. A copy of it does no harm.
        let inner: String = body.split_inclusive('\n').filter(|_| is_block).filter_map(comment_of).collect();
        Self { text: format!("{comments}{inner}{}", group_to_yaml(&group)), group }
    }

    /// Returns it as an item of a list whose dashes are in the column `indent`.
    fn to_item(&self, indent: usize) -> String {
        let (comments, body) = split_comments(&self.text);
        let indented = |text: &str, columns: usize| -> String {
            text.split_inclusive('\n').map(|line| if line == "\n" { line.to_owned() } else { " ".repeat(columns) + line }).collect()
        };
        format!("{}{}- {}", indented(comments, indent), " ".repeat(indent), indented(body, indent + 2).trim_start())
    }
}

/// The lines of one group in a file.
#[derive(Clone, Debug)]
struct Item {
    group: RuleGroup,
    /// The blank lines and comments before it that belong to no group.
    gap: String,
    lines: String,
}

impl Item {
    fn written(&self) -> WrittenGroup {
        let (comments, body) = split_comments(&self.lines);
        let body = body.replacen('-', " ", 1);
        let columns = body.lines().find(|line| has_content(line)).map_or(0, indent_of);
        let comments = comments.split_inclusive('\n').map(|line| line.trim_start_matches(' '));
        let body = body.split_inclusive('\n').map(|line| &line[indent_of(line).min(columns)..]);
        WrittenGroup::new(self.group.clone(), comments.chain(body).collect::<String>().as_bytes())
    }
}

/// A valid rule file, cut into its groups.
#[derive(Clone, Debug)]
pub struct EditableFile {
    head: String,
    items: Vec<Item>,
    tail: String,
    /// The column of the dashes.
    indent: usize,
    has_crlf: bool,
}

impl EditableFile {
    /// `groups` must be what [`parse_file`] reads from `bytes`.
    #[must_use]
    pub fn new(bytes: &[u8], groups: &[RuleGroup]) -> Self {
        let text = normalized(bytes);
        let file = Self::cut(&text, groups).unwrap_or_else(|| Self::rewritten(&text, groups));
        Self { has_crlf: yaml::decode_lossy(bytes).contains("\r\n"), ..file }
    }

    /// Returns `None` unless the groups are a list in block style.
    fn cut(text: &str, groups: &[RuleGroup]) -> Option<Self> {
        let (lines, document) = (Vec::from_iter(text.split_inclusive('\n')), yaml::parse(text.as_bytes(), Dialect::Standard).ok()?);
        let (mut items, mut end, mut indent) = (Vec::new(), 0, None);
        for (node, group) in document.root.get("groups")?.as_list()?.iter().zip(groups) {
            let dash = (end..lines.len().min(node.line as usize)).rfind(|at| lines[*at].split_whitespace().next() == Some("-"))?;
            let column = *indent.get_or_insert(indent_of(lines[dash]));
            let start = dash - lines[end..dash].iter().rev().take_while(|line| line.trim_start().starts_with('#')).count();
            let inner = lines[dash + 1..].iter().take_while(|line| !has_content(line) || indent_of(line) > column);
            let last = inner.enumerate().filter(|(_, line)| !line.trim().is_empty() && indent_of(line) > column).last();
            let gap = lines[end..start].concat();
            end = dash + 1 + last.map_or(0, |(at, _)| at + 1);
            items.push(Item { group: group.clone(), gap, lines: lines[start..end].concat() });
        }
        let head = std::mem::take(&mut items.first_mut()?.gap);
        Some(Self { head, items, tail: lines[end..].concat(), indent: indent?, has_crlf: false })
    }

    /// Keeps only the comments at the top of `text`.
    fn rewritten(text: &str, groups: &[RuleGroup]) -> Self {
        let head = format!("{}groups:\n", split_comments(text).0);
        let mut file = Self { head, items: Vec::new(), tail: String::new(), indent: INDENT_DEFAULT, has_crlf: false };
        groups.iter().for_each(|group| file.push(&WrittenGroup { group: group.clone(), text: group_to_yaml(group) }));
        file
    }

    /// Returns the groups in their order.
    #[must_use]
    pub fn groups(&self) -> Vec<RuleGroup> {
        self.items.iter().map(|item| item.group.clone()).collect()
    }

    /// Returns the group with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<WrittenGroup> {
        self.items.iter().find(|item| item.group.name == name).map(Item::written)
    }

    /// Whether storing `written` would change nothing.
    #[must_use]
    pub fn has(&self, written: &WrittenGroup) -> bool {
        self.get(&written.group.name).is_some_and(|known| known.group == written.group && known.text.trim() == written.text.trim())
    }

    /// Puts a group in the place of the group `name`, or else at the end.
    pub fn put(&mut self, name: &str, written: &WrittenGroup) {
        match self.items.iter_mut().find(|item| item.group.name == name) {
            Some(item) => (item.group, item.lines) = (written.group.clone(), written.to_item(self.indent)),
            None => self.push(written),
        }
    }

    fn push(&mut self, written: &WrittenGroup) {
        self.items.push(Item { group: written.group.clone(), gap: String::new(), lines: written.to_item(self.indent) });
    }

    /// Removes the group `name` with its comments.
    pub fn remove(&mut self, name: &str) {
        let Some(index) = self.items.iter().position(|item| item.group.name == name) else { return };
        let gap = self.items.remove(index).gap;
        if !gap.trim().is_empty() {
            self.items.get_mut(index).map_or(&mut self.tail, |next| &mut next.gap).insert_str(0, &gap);
        }
    }

    /// Returns the text of the file, or `None` if it has no group.
    #[must_use]
    pub fn to_yaml(&self) -> Option<String> {
        let groups = Some(self.groups()).filter(|groups| !groups.is_empty())?;
        let is_right = |text: &String| parse_file(text.as_bytes(), &|_| Ok(())).is_ok_and(|file| file.groups == groups);
        let kept = Some(self.join(|item| item.lines.clone())).filter(is_right);
        // The edit may have removed the anchor of an alias.
        let resolved = kept.or_else(|| Some(self.join(|item| item.written().to_item(self.indent))).filter(is_right));
        Some(resolved.unwrap_or_else(|| Self::rewritten(&self.head, &groups).join(|item| item.lines.clone())))
    }

    fn join(&self, lines_of: impl Fn(&Item) -> String) -> String {
        let items: String = self.items.iter().flat_map(|item| [item.gap.clone(), lines_of(item)]).collect();
        format!("{}{items}{}", self.head, self.tail).replace('\n', if self.has_crlf { "\r\n" } else { "\n" })
    }
}

/// Returns the text in UTF-8, with a line feed at the end of each line.
fn normalized(bytes: &[u8]) -> String {
    let text = yaml::decode_lossy(bytes).replace("\r\n", "\n");
    if text.is_empty() || text.ends_with('\n') { text } else { text + "\n" }
}

fn reads_as(text: &str, group: &RuleGroup) -> bool {
    parse_group(text.as_bytes(), &|_| Ok(())).is_ok_and(|read| read == *group)
}

fn comment_of(line: &str) -> Option<&str> {
    let start = if has_content(line) { line.find(" # ")? + 1 } else { line.find('#')? };
    Some(&line[start..]).filter(|comment| !comment.contains(['\r', '\u{85}', '\u{2028}', '\u{2029}']))
}

fn has_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with('#')
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Splits a text after the comments and blank lines at its top.
fn split_comments(text: &str) -> (&str, &str) {
    text.split_at(text.split_inclusive('\n').take_while(|line| !has_content(line)).map(str::len).sum())
}
