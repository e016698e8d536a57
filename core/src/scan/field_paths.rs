//! The selectable fields to extract from a JSON object, as a trie of path steps.
//!
//! A step is a key, or `[N]` for an array index. Keys may contain dots, so a path is a list of steps and
//! never a dotted string.

/// A built-in kind has at most 11 selectable fields, and a CRD may declare 8.
const MAX_PATHS: usize = 32;
/// Bounds the scanner's recursion, which is one level per step.
const MAX_STEPS: usize = 32;

/// The paths of the fields to extract.
#[derive(Clone, Debug, Default)]
pub(crate) struct FieldPaths {
    root: PathNode,
    count: usize,
}

/// An error from [`FieldPaths::new`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldPathError {
    /// There are too many paths. Each one costs a comparison per sibling key.
    #[error("more than {MAX_PATHS} field paths")]
    TooManyPaths,
    /// A path is deeper than any real schema.
    #[error("a field path has more than {MAX_STEPS} steps")]
    TooManySteps,
    /// A path has no steps, so it would name the whole object.
    #[error("a field path is empty")]
    Empty,
}

/// A trie node.
#[derive(Clone, Debug, Default)]
pub(super) struct PathNode {
    /// The indexes of the paths that end here.
    pub(super) ends: Vec<usize>,
    keys: Vec<(Box<str>, PathNode)>,
    indexes: Vec<(usize, PathNode)>,
}

impl FieldPaths {
    /// Builds the trie from paths such as `[["spec", "nodeName"], ["status", "podIPs", "[0]", "ip"]]`.
    pub(crate) fn new<P: AsRef<[S]>, S: AsRef<str>>(paths: &[P]) -> Result<Self, FieldPathError> {
        if paths.len() > MAX_PATHS {
            return Err(FieldPathError::TooManyPaths);
        }
        let mut root = PathNode::default();
        for (number, path) in paths.iter().map(AsRef::as_ref).enumerate() {
            if path.is_empty() {
                return Err(FieldPathError::Empty);
            }
            if path.len() > MAX_STEPS {
                return Err(FieldPathError::TooManySteps);
            }
            let end = path.iter().fold(&mut root, |node, step| node.step(step.as_ref()));
            end.ends.push(number);
        }
        Ok(Self { root, count: paths.len() })
    }

    /// The number of paths.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn root(&self) -> &PathNode {
        &self.root
    }
}

impl PathNode {
    /// The child for an object key.
    pub(super) fn key(&self, key: &str) -> Option<&Self> {
        self.keys.iter().find(|(name, _)| **name == *key).map(|(_, node)| node)
    }

    /// The child for an array index.
    pub(super) fn index(&self, index: usize) -> Option<&Self> {
        self.indexes.iter().find(|(found, _)| *found == index).map(|(_, node)| node)
    }

    /// Whether a path continues with an object key.
    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Whether a path continues with an array index.
    pub(super) fn has_indexes(&self) -> bool {
        !self.indexes.is_empty()
    }

    /// Calls `visit` with the index of every path that ends at or below this node.
    pub(super) fn for_each_end(&self, visit: &mut impl FnMut(usize)) {
        self.ends.iter().for_each(|&number| visit(number));
        self.keys.iter().for_each(|(_, node)| node.for_each_end(visit));
        self.indexes.iter().for_each(|(_, node)| node.for_each_end(visit));
    }

    fn step(&mut self, step: &str) -> &mut Self {
        match as_index(step) {
            Some(index) => child(&mut self.indexes, index),
            None => child(&mut self.keys, step.into()),
        }
    }
}

fn as_index(step: &str) -> Option<usize> {
    step.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
}

fn child<K: PartialEq>(children: &mut Vec<(K, PathNode)>, key: K) -> &mut PathNode {
    let at = children.iter().position(|(found, _)| *found == key).unwrap_or_else(|| {
        children.push((key, PathNode::default()));
        children.len() - 1
    });
    &mut children[at].1
}
