//! Reads alternations of literals, as dashboards build them from variables, without the general parser.

use super::literal::Expansion;

/// All texts that match, sorted and unique, if the pattern has the form `a|b|c` or `^prefix(a|b|c)suffix$`. The anchors, the prefix, the
/// suffix and the group are optional.
pub(super) fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let mut rest = pattern.strip_prefix('^').unwrap_or(pattern);
    let mut texts = choices(&mut rest);
    let is_one_branch = texts.len() == 1;
    if let Some(group) = rest.strip_prefix("(?:").or_else(|| rest.strip_prefix('(')).filter(|_| is_one_branch) {
        rest = group;
        let middles = choices(&mut rest);
        rest = rest.strip_prefix(')')?;
        let suffixes = choices(&mut rest);
        if suffixes.len() > 1 {
            return None;
        }
        let mut expansion = Expansion::new(pattern.len());
        texts = expansion.product(&texts, &middles)?;
        texts = expansion.product(&texts, &suffixes)?;
    }
    if !(rest.is_empty() || (rest == "$" && is_one_branch)) {
        return None;
    }
    texts.sort_unstable();
    texts.dedup();
    Some(texts)
}

/// Takes literals separated by `|` from `rest`, up to the first other operator.
fn choices(rest: &mut &str) -> Vec<String> {
    let (mut texts, mut text) = (Vec::new(), String::new());
    loop {
        let mut chars = rest.chars();
        match chars.next() {
            Some('|') => texts.push(std::mem::take(&mut text)),
            Some('\\') => match chars.next() {
                Some(c) if c.is_ascii_punctuation() || c == ' ' => text.push(c),
                _ => break,
            },
            None | Some('(' | ')' | '[' | '{' | '.' | '*' | '+' | '?' | '^' | '$') => break,
            Some(c) => text.push(c),
        }
        *rest = chars.as_str();
    }
    texts.push(text);
    texts
}
