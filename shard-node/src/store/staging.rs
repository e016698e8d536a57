//! Stages lists until they are complete. A partial list is never served, and chunks of two lists never mix.
//! Two feeds may list concurrently, so several lists are staged; if each evicted the other, neither would
//! complete.

use std::collections::VecDeque;
use std::sync::Arc;

use weir_core::message::{ListChunk, ListId};
use weir_core::{Object, ResourceVersion};

use super::TREE_BYTES;

/// The most lists staged concurrently; the oldest is evicted. A mirror has one or two feeds, with one list each.
const MAX_STAGED_LISTS: usize = 4;

/// The chunks received so far of each list.
#[derive(Debug, Default)]
pub(super) struct Staging(VecDeque<StagedList>);

#[derive(Debug)]
struct StagedList {
    list: ListId,
    at: ResourceVersion,
    next_seq: u32,
    objects: Vec<Arc<Object>>,
    bytes: usize,
}

/// The result of staging a chunk.
#[derive(Debug)]
pub(super) enum StagingOutcome {
    /// More chunks are expected.
    Incomplete,
    /// The list is complete.
    Complete(Vec<Arc<Object>>),
    /// The chunk is out of sequence.
    OutOfSequence,
}

impl Staging {
    /// Adds a chunk.
    pub(super) fn add(&mut self, chunk: ListChunk) -> StagingOutcome {
        let Some(staged) = self.find_or_start(&chunk) else { return StagingOutcome::OutOfSequence };
        if chunk.seq != staged.next_seq {
            return StagingOutcome::OutOfSequence;
        }
        staged.next_seq += 1;
        staged.bytes += chunk.objects.iter().map(|object| object.size() + TREE_BYTES).sum::<usize>();
        staged.objects.extend(chunk.objects);
        if !chunk.is_last {
            return StagingOutcome::Incomplete;
        }
        let objects = std::mem::take(&mut staged.objects);
        self.0.retain(|staged| staged.list != chunk.list);
        StagingOutcome::Complete(objects)
    }

    /// The bytes that the staged objects will count against the memory limit.
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|staged| staged.bytes).sum()
    }

    /// Drops the lists that are not newer than `frontier`.
    pub(super) fn drop_up_to(&mut self, frontier: ResourceVersion) {
        self.0.retain(|staged| staged.at > frontier);
    }

    /// Finds the chunk's list, creating it for a first chunk.
    fn find_or_start(&mut self, chunk: &ListChunk) -> Option<&mut StagedList> {
        if !self.0.iter().any(|staged| staged.list == chunk.list) && chunk.seq == 0 {
            self.0.truncate(MAX_STAGED_LISTS - 1);
            self.0.push_front(StagedList {
                list: chunk.list,
                at: chunk.at,
                next_seq: 0,
                objects: Vec::new(),
                bytes: 0,
            });
        }
        self.0.iter_mut().find(|staged| staged.list == chunk.list)
    }
}
