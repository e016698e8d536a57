//! Prefixes shared byte ranges with short headers, using one allocation for all headers of a batch.

use bytes::Bytes;

use super::body::Segments;

/// A batch under construction.
pub(crate) struct Headed {
    heads: Vec<u8>,
    /// Each part, with the end offset of its header in `heads`.
    parts: Vec<(usize, Bytes)>,
}

// === impl Headed ===

impl Headed {
    /// Allocates for `parts` parts with headers of about `head` bytes each.
    pub(crate) fn with_capacity(parts: usize, head: usize) -> Self {
        Self { heads: Vec::with_capacity(parts * head), parts: Vec::with_capacity(parts) }
    }

    /// The buffer to append the next part's header to.
    pub(crate) fn head(&mut self) -> &mut Vec<u8> {
        &mut self.heads
    }

    /// Adds the part that follows the header just written.
    pub(crate) fn part(&mut self, part: Bytes) {
        self.parts.push((self.heads.len(), part));
    }

    /// Appends each header and part to `to`, followed by `tail`.
    pub(crate) fn push(self, tail: &'static [u8], to: &mut Segments) {
        let (heads, mut start) = (Bytes::from(self.heads), 0);
        for (end, part) in self.parts {
            to.push(heads.slice(start..end));
            to.push(part);
            to.push(Bytes::from_static(tail));
            start = end;
        }
    }
}
