//! The selectable fields to extract from a protobuf object, as a trie of field numbers.

use crate::selector::{FieldTable, FieldValue};

/// The paths of the fields to extract.
#[derive(Clone, Debug, Default)]
pub(crate) struct NumberPaths {
    root: NumberNode,
    count: usize,
}

/// A trie node.
#[derive(Clone, Debug, Default)]
pub(super) struct NumberNode {
    /// The index and value format of each path that ends here.
    pub(super) ends: Vec<(usize, FieldValue)>,
    children: Vec<(u32, NumberNode)>,
}

impl NumberPaths {
    /// Builds the trie from a field table, keeping its order. Returns `None` if a field has no protobuf
    /// numbers.
    pub(crate) fn of(table: &FieldTable) -> Option<Self> {
        let mut root = NumberNode::default();
        for (index, field) in table.fields().iter().enumerate() {
            if field.numbers.is_empty() {
                return None;
            }
            let end = field.numbers.iter().fold(&mut root, |node, number| node.step(*number));
            end.ends.push((index, field.value));
        }
        Some(Self { root, count: table.fields().len() })
    }

    /// The number of paths.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn root(&self) -> &NumberNode {
        &self.root
    }
}

impl NumberNode {
    /// The child for this field number.
    pub(super) fn child(&self, number: u32) -> Option<&Self> {
        self.children.iter().find(|(found, _)| *found == number).map(|(_, node)| node)
    }

    /// Whether the node has children.
    pub(super) fn has_children(&self) -> bool {
        !self.children.is_empty()
    }

    fn step(&mut self, number: u32) -> &mut Self {
        let at = self.children.iter().position(|(found, _)| *found == number).unwrap_or_else(|| {
            self.children.push((number, Self::default()));
            self.children.len() - 1
        });
        &mut self.children[at].1
    }
}
