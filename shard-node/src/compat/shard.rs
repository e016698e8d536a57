//! The methods of release 0.1 on a store and its shard.

use std::time::Duration;

use weir_core::message::{CountRequest, ObjectCount, ShardReadError};
use weir_core::release::ContentRelease;
use weir_core::window::Window;
use weir_core::{History, ObjectKey};

use crate::shard::MirrorShard;
use crate::shard::cell::{ShardCell, StoreStatus};
use crate::store::{Store, StoreStats, StoreTime};

impl Store {
    #[doc(hidden)]
    pub fn cut(&mut self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }

    #[doc(hidden)]
    pub fn written_by(&mut self, writer: ContentRelease) {
        self.set_writer(writer);
    }

    #[doc(hidden)]
    pub fn holdings(&self) -> StoreStats {
        self.stats()
    }
}

impl MirrorShard {
    #[doc(hidden)]
    pub fn cut(&mut self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }

    #[doc(hidden)]
    pub fn written_by(&mut self, writer: ContentRelease) {
        self.set_writer(writer);
    }
}

impl ShardCell {
    #[doc(hidden)]
    pub fn cut(&self, (min_age, now): (Duration, StoreTime), max_events: usize) -> (usize, usize) {
        let evicted = self.evict_events(min_age, now, max_events);
        (evicted.events, evicted.bytes)
    }

    #[doc(hidden)]
    pub fn written_by(&self, writer: ContentRelease) {
        self.set_writer(writer);
    }

    #[doc(hidden)]
    pub fn holdings(&self) -> StoreStats {
        self.stats()
    }

    #[doc(hidden)]
    pub fn standing(&self) -> Option<(History, Window)> {
        self.history_and_window()
    }

    #[doc(hidden)]
    pub fn outline(&self) -> StoreStatus {
        self.status()
    }

    #[doc(hidden)]
    pub fn count_piece(
        &self,
        request: &CountRequest,
    ) -> Result<(ObjectCount, Option<ObjectKey>), ShardReadError> {
        self.count_chunk(request)
    }
}
