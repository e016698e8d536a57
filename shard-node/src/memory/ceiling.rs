//! Keeps the whole process below a ceiling, including the memory that no mirror accounts for: unsent responses, sockets,
//! request bodies and warm-start copies.
//!
//! That memory comes and goes, so the ceiling costs only what no healthy client needs, and then aborts stalled responses.
//! A mirror that was abandoned for the sake of a few stalled clients would send all its clients to the apiserver. Windows
//! keep their last 75 s: a list is aborted when its revision leaves the window, and if connections are what exceeds the
//! ceiling, a shorter window frees next to nothing.
//!
//! | Holder | Buffer | In the limit | Bound of its own |
//! |---|---|---|---|
//! | mirror | objects, and lists being loaded | yes | none |
//! | mirror | window | yes | 10 minutes, and limits on its events and bytes |
//! | mirror | the feed's ring | yes | 64 MiB of events, and 512 MiB of lists |
//! | mirror | local replica | yes | `--local-replica-memory` |
//! | mirror | gzip segments | yes | a quarter of the limit for all mirrors, and at least 128 MiB |
//! | mirror | warm-start copy in progress | no | the size of the copied shard |
//! | mirror | events that wait for their definition | no | 16 MiB for each watch of the feed |
//! | interest | hub | in a proxy | 4,096 events or 8 MiB |
//! | interest | events that wait in the merge | no | the credit of each registration |
//! | watch | the chunk being sent | no | one chunk, which holds at least a whole event |
//! | watch | events read from the shards' logs | no | the replay permits; a client that takes over 2 s keeps its last read beyond them |
//! | list, or initial events | pieces of the snapshot | no | one piece for each shard, and the concurrency limits |
//! | passed watch | an incomplete event | no | 64 KiB |
//! | passed request | response data | no | the stream's HTTP/2 window, and 1 MiB read ahead for a list |
//! | passed request | copy of the body, for a retry | no | 3 MiB; 128 MiB for all bodies over 64 KiB |
//! | connection | write buffers | no | 63 KiB, and 64 KiB for each HTTP/2 stream |
//! | connection | the kernel's send buffer | no | 128 KiB unsent, and `tcp_wmem` in flight |
//! | tunnel | copy buffers | no | 8 KiB in each direction |

use std::sync::Arc;

use tracing::warn;

use super::{MemoryHolder, MemoryLimiter, ReclaimStep};
use crate::shard::cell::ShardCell;

impl<H: MemoryHolder> MemoryLimiter<H> {
    pub(super) fn enforce_ceiling(&self, cells: &[Arc<ShardCell>]) {
        let ceiling = self.ceiling;
        let measure = || (self.in_use)().saturating_sub(ceiling);
        let mut excess = measure();
        for step in [ReclaimStep::ReadStatements, ReclaimStep::Windows, ReclaimStep::CachedResponses] {
            if excess > 0 {
                if self.reclaim(step, cells, excess) > 0 {
                    self.metrics.record_reclaim(step);
                }
                // An object is free only once its last holder has dropped it.
                excess = measure();
            }
        }
        if self.pressure.set_short_of_memory(excess > 0) && excess > 0 {
            warn!(excess, ceiling, "process is short of memory; aborting stalled responses");
        }
        self.metrics.shortages.inc_by((excess > 0).into());
    }
}
