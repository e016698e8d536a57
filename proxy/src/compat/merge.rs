//! The method names of release 0.1 in `merge`.

use crate::merge::{Merges, Output, ShardIndex};

impl Merges {
    #[doc(hidden)]
    pub fn moves(&self) -> u64 {
        self.failovers()
    }

    #[doc(hidden)]
    pub fn holes(&self) -> Vec<ShardIndex> {
        self.unavailable_shards()
    }

    #[doc(hidden)]
    pub fn ask_again(&mut self) -> Vec<Output> {
        self.retry_logs()
    }
}
