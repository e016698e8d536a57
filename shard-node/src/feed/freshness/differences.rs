//! Compares upstream's content of a scope with a mirror's, one object at a time.

use weir_core::Object;

use super::scope::{ScopeContent, ScopeEntry};

/// Counts the differences between upstream's content and objects that arrive in key order.
#[derive(Debug)]
pub struct Differences<'a> {
    /// The entries behind the last object.
    entries: &'a [ScopeEntry],
    count: usize,
}

impl<'a> Differences<'a> {
    /// `None` if the content is incomplete.
    pub fn of(content: &'a ScopeContent) -> Option<Self> {
        content.is_whole.then_some(Self { entries: content.entries(), count: 0 })
    }

    /// Compares the next object.
    pub fn add(&mut self, object: &Object) {
        let missing = self.entries.iter().take_while(|entry| entry.key < *object.key()).count();
        let entry = self.entries.get(missing).filter(|entry| entry.key == *object.key());
        self.count += missing + usize::from(!entry.is_some_and(|entry| entry.matches(object)));
        self.entries = &self.entries[missing + usize::from(entry.is_some())..];
    }

    /// The objects that differ or exist on one side only, if no further one follows.
    pub fn count(&self) -> usize {
        self.count + self.entries.len()
    }
}
