//! Prefixes shared byte ranges with short headers, using one allocation for all headers of a batch.

use bytes::Bytes;

use super::body::Segments;

/// A batch under construction.
pub(super) struct PrefixedBatch {
    headers: Vec<u8>,
    /// Each part, with the end offset of its header in `headers`.
    parts: Vec<(usize, Bytes)>,
}

impl PrefixedBatch {
    /// Allocates for `parts` parts with headers of about `header` bytes each.
    pub(super) fn with_capacity(parts: usize, header: usize) -> Self {
        Self { headers: Vec::with_capacity(parts * header), parts: Vec::with_capacity(parts) }
    }

    /// The buffer to append the next part's header to.
    pub(super) fn header(&mut self) -> &mut Vec<u8> {
        &mut self.headers
    }

    /// Adds the part that follows the header just written.
    pub(super) fn part(&mut self, part: Bytes) {
        self.parts.push((self.headers.len(), part));
    }

    /// Appends each header and part to `to`, followed by `tail`.
    pub(super) fn push(self, tail: &'static [u8], to: &mut Segments) {
        let (headers, mut start) = (Bytes::from(self.headers), 0);
        for (end, part) in self.parts {
            to.push(headers.slice(start..end));
            to.push(part);
            to.push(Bytes::from_static(tail));
            start = end;
        }
    }
}
