//! Labels of one series while rules change them, in the order in which Prometheus's builder keeps them: those that were there by name,
//! then those that were set, as they came. Where a rule copies several labels to one name, that order tells which of them stays.

/// The labels of a series and what was changed of them.
#[derive(Debug)]
pub struct Edited<'a> {
    /// Sorted by name.
    before: &'a [(&'a str, &'a str)],
    /// Places in `before` that do not hold any more.
    gone: Vec<usize>,
    set: Vec<(String, String)>,
}

impl<'a> Edited<'a> {
    pub(super) fn new(before: &'a [(&'a str, &'a str)]) -> Self {
        Self { before, gone: Vec::new(), set: Vec::new() }
    }

    pub(super) fn is_edited(&self) -> bool {
        !self.gone.is_empty() || !self.set.is_empty()
    }

    pub(super) fn has_set_more_than(&self, count: usize, bytes: usize) -> bool {
        self.set.len() > count || self.set.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > bytes
    }

    /// The value of a label, or the empty text.
    pub(super) fn get(&self, name: &str) -> &str {
        match self.before.iter().position(|(known, _)| *known == name) {
            Some(at) if !self.gone.contains(&at) => self.before[at].1,
            _ => self.set.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value),
        }
    }

    /// All labels, in the order of the builder.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let before = self.before.iter().enumerate().filter(|(at, _)| !self.gone.contains(at)).map(|(_, label)| *label);
        before.chain(self.set.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }

    /// Sets a label; an empty value removes it.
    pub(super) fn set(&mut self, name: &str, value: String) {
        if value.is_empty() {
            self.retain(|known| known != name);
        } else if let Some((_, known)) = self.set.iter_mut().find(|(known, _)| known == name) {
            *known = value;
        } else {
            self.retain(|known| known != name);
            self.set.push((name.to_owned(), value));
        }
    }

    /// Removes the labels whose names are not to be kept.
    pub(super) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        let Self { before, gone, set } = self;
        let lost = |(at, (name, _)): (usize, &(&str, &str))| (!keep(name) && !gone.contains(&at)).then_some(at);
        let lost: Vec<usize> = before.iter().enumerate().filter_map(lost).collect();
        gone.extend(lost);
        set.retain(|(name, _)| keep(name));
    }

    /// The labels as they are now, sorted by name.
    #[must_use]
    pub fn labels(&self) -> Vec<(&str, &str)> {
        let mut labels: Vec<_> = self.iter().collect();
        labels.sort_unstable();
        labels
    }
}
