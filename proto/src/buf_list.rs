//! A queue of shared byte ranges that reads as one buffer, so that objects pass through a connection by
//! reference.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes};

/// Byte ranges in order. Each is released as soon as it has been read.
#[derive(Clone, Debug, Default)]
pub struct BufList {
    /// All non-empty.
    parts: VecDeque<Bytes>,
    remaining: usize,
}

impl BufList {
    /// Appends a range.
    pub(crate) fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.remaining += part.len();
            self.parts.push_back(part);
        }
    }
}

impl From<Bytes> for BufList {
    fn from(part: Bytes) -> Self {
        let mut list = Self::default();
        list.push(part);
        list
    }
}

impl Buf for BufList {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or_default(Bytes::as_ref)
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while let Some(front) = self.parts.front_mut() {
            if count < front.len() {
                return front.advance(count);
            }
            count -= front.len();
            self.parts.pop_front();
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            *slice = IoSlice::new(part);
        }
        slices.len().min(self.parts.len())
    }

    /// Copies only bytes that span two ranges.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        if let Some(front) = self.parts.front().filter(|front| front.len() >= length) {
            let shared = front.slice(..length);
            self.advance(length);
            return shared;
        }
        let mut copied = Vec::with_capacity(length);
        copied.put(self.take(length));
        copied.into()
    }
}
