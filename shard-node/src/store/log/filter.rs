//! A Bloom filter of the terms of each log entry, so that a read skips other interests' changes without touching
//! their objects. Unlike an index, it has a fixed size and serves every label from the first read on.
//!
//! The filters of 64 entries are stored transposed in a block: word `n` holds bit `n` of each filter. Testing a
//! term against all 64 thus reads four words.
//!
//! When a kubelet resumes its watch, weir thus evaluates its selector on little more than the changes of the
//! kubelet's own pods, in one call to each shard. A Bloom filter can only show that a value is absent. So it
//! skips no change for a negation such as `app!=web`, a test for a label's presence, an empty field value or
//! a shard range.

use std::collections::VecDeque;
use std::ops::Range;

use crate::store::term::{Clause, TermHash};

/// The bits of one entry's filter: 128 bytes. An entry with 25 terms passes about one in 13,000 tests for a term
/// that it lacks, and an entry with 100 terms one in 90.
const FILTER_BITS: usize = 1_024;
const BLOCK_ENTRIES: usize = u64::BITS as usize;

/// The filters of a log's entries, oldest first.
#[derive(Debug, Default)]
pub(super) struct LogFilter {
    blocks: VecDeque<Block>,
    /// The entries of the first block that have left the log.
    popped: usize,
    len: usize,
}

#[derive(Debug)]
struct Block(Box<[u64; FILTER_BITS]>);

impl LogFilter {
    pub(super) fn bytes(&self) -> usize {
        self.blocks.len() * size_of::<[u64; FILTER_BITS]>()
    }

    /// Appends the filter of an entry.
    pub(super) fn push(&mut self, terms: &[TermHash]) {
        let offset = self.popped + self.len;
        if offset.is_multiple_of(BLOCK_ENTRIES) {
            self.blocks.push_back(Block(Box::new([0; FILTER_BITS])));
        }
        let block = &mut self.blocks[offset / BLOCK_ENTRIES];
        for bit in terms.iter().copied().flat_map(bits_of) {
            block.0[bit] |= 1 << (offset % BLOCK_ENTRIES);
        }
        self.len += 1;
    }

    /// Removes the oldest filter, which must exist.
    pub(super) fn pop(&mut self) {
        self.popped += 1;
        self.len -= 1;
        if self.len == 0 {
            *self = Self::default();
        } else if self.popped == BLOCK_ENTRIES {
            self.blocks.pop_front();
            self.popped = 0;
        }
    }

    /// Those of the log's `positions` whose entries may have a term of each clause, in order.
    pub(super) fn candidates(
        &self,
        positions: Range<usize>,
        clauses: Vec<Clause>,
    ) -> impl Iterator<Item = usize> {
        let offsets = self.popped + positions.start..self.popped + positions.end;
        let blocks = offsets.start / BLOCK_ENTRIES..offsets.end.div_ceil(BLOCK_ENTRIES);
        let passed = blocks.flat_map(move |block| {
            set_bits(self.blocks[block].with_all(&clauses)).map(move |entry| block * BLOCK_ENTRIES + entry)
        });
        passed.filter(move |offset| offsets.contains(offset)).map(|offset| offset - self.popped)
    }
}

impl Block {
    /// A mask of the entries that may satisfy all clauses.
    fn with_all(&self, clauses: &[Clause]) -> u64 {
        let with_term = |term| bits_of(term).into_iter().fold(u64::MAX, |mask, bit| mask & self.0[bit]);
        let with_any = |clause: &Clause| clause.iter().fold(0, |mask, term| mask | with_term(*term));
        clauses.iter().fold(u64::MAX, |mask, clause| mask & with_any(clause))
    }
}

/// The bits that a term sets in a filter.
fn bits_of(term: TermHash) -> [usize; 4] {
    [0, 16, 32, 48].map(|shift| (term.0 >> shift) as usize % FILTER_BITS)
}

/// The positions of the ones in `mask`, lowest first.
fn set_bits(mut mask: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = mask.trailing_zeros() as usize;
        mask &= mask.checked_sub(1)?;
        Some(lowest)
    })
}
