//! A body chunk made of shared byte ranges. Reading only advances a cursor, so all watchers of an event can
//! share one list of ranges.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

/// A sequence of byte ranges, read as one buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Segments {
    parts: Parts,
    /// The index of the first range with unread bytes. `offset` is the position within it.
    first: usize,
    offset: usize,
    remaining: usize,
}

/// The ranges, all non-empty.
#[derive(Clone, Debug)]
enum Parts {
    Own(Vec<Bytes>),
    Shared(Arc<[Bytes]>),
}

impl Segments {
    /// Appends a range.
    pub(crate) fn push(&mut self, part: Bytes) {
        if part.is_empty() {
            return;
        }
        self.remaining += part.len();
        match &mut self.parts {
            Parts::Own(parts) => parts.push(part),
            Parts::Shared(parts) => self.parts = Parts::Own(parts.iter().cloned().chain([part]).collect()),
        }
    }

    /// The number of unread bytes.
    pub(crate) fn len(&self) -> usize {
        self.remaining
    }

    /// Whether no unread bytes remain.
    pub(crate) fn is_empty(&self) -> bool {
        self.remaining == 0
    }

    /// The unread ranges.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Bytes> {
        self.unread().map(|(part, from)| part.slice(from..))
    }

    /// Like [`Self::parts`], without counting references.
    pub(crate) fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.unread().map(|(part, from)| &part[from..])
    }

    /// The ranges with unread bytes, each with its read offset.
    fn unread(&self) -> impl Iterator<Item = (&Bytes, usize)> {
        let parts = match &self.parts {
            Parts::Own(parts) => &parts[self.first..],
            Parts::Shared(parts) => &parts[self.first..],
        };
        parts.iter().enumerate().map(|(index, part)| (part, if index == 0 { self.offset } else { 0 }))
    }
}

impl Extend<Segments> for Segments {
    fn extend<T: IntoIterator<Item = Self>>(&mut self, others: T) {
        for other in others {
            match other.parts {
                Parts::Own(parts) if other.offset == 0 => {
                    parts.into_iter().skip(other.first).for_each(|part| self.push(part));
                }
                Parts::Own(_) | Parts::Shared(_) => other.parts().for_each(|part| self.push(part)),
            }
        }
    }
}

impl From<Bytes> for Segments {
    fn from(part: Bytes) -> Self {
        let mut segments = Self::default();
        segments.push(part);
        segments
    }
}

/// Wraps non-empty ranges, as returned by [`Segments::parts`].
impl From<Arc<[Bytes]>> for Segments {
    fn from(parts: Arc<[Bytes]>) -> Self {
        let remaining = parts.iter().map(Bytes::len).sum();
        Self { parts: Parts::Shared(parts), first: 0, offset: 0, remaining }
    }
}

impl Buf for Segments {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.slices().next().unwrap_or_default()
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while count > 0 && count >= self.chunk().len() {
            count -= self.chunk().len();
            (self.first, self.offset) = (self.first + 1, 0);
        }
        self.offset += count;
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, part) in slices.iter_mut().zip(self.slices()) {
            *slice = IoSlice::new(part);
            count += 1;
        }
        count
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let front = self.parts().next().filter(|front| front.len() >= length);
        if let Some(front) = front {
            self.advance(length);
            return front.slice(..length);
        }
        let mut copied = Vec::with_capacity(length);
        copied.put(self.take(length));
        copied.into()
    }
}

impl Default for Parts {
    fn default() -> Self {
        Self::Own(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_like_one_buffer_however_it_is_taken() {
        let mut segments = Segments::default();
        for part in ["ab", "", "cde", "f"] {
            segments.push(Bytes::from_static(part.as_bytes()));
        }
        assert_eq!(segments.remaining(), 6);
        segments.advance(1);
        let mut slices = [IoSlice::new(&[]); 8];
        assert_eq!(segments.chunks_vectored(&mut slices), 3);
        assert_eq!(segments.copy_to_bytes(3), "bcd");
        assert_eq!(segments.copy_to_bytes(2), "ef");
        assert!(segments.is_empty() && !segments.has_remaining());
    }

    #[test]
    fn readers_of_shared_parts_advance_and_append_independently() {
        let shared: Arc<[Bytes]> = ["abc", "de"].map(Bytes::from).into();
        let (mut one, mut other) = (Segments::from(shared.clone()), Segments::from(shared));
        one.advance(1);
        one.push("f".into());
        assert_eq!(one.parts().collect::<Vec<_>>(), ["bc", "de", "f"]);
        assert_eq!(other.copy_to_bytes(other.len()), "abcde");
    }
}
