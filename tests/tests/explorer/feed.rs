//! A simulated reflector around the real ring. It reads upstream's log at a random pace, backfills for late
//! subscribers, and lists when needed.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use weir_core::message::{Change, FeedMessage, ListChunk, ListId};
use weir_core::statement::{Statement, whole_revisions};
use weir_core::{History, Object, ResourceVersion, SourceId};
use weir_shard_node::{Ring, RingBounds, bytes_of, bytes_of_statement, statement_of};
use weir_tests::model::Upstream;

use crate::coverage::Coverage;

/// A ring and its simulated reflector.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) ring: Ring,
    /// Whether it reads nothing until it is repaired.
    pub(crate) has_failed: bool,
    source: SourceId,
    /// The index of the upstream history that it has verified.
    epoch: usize,
    /// The probability that a step does not notice a restore yet.
    restore_lag: f64,
    listing: Option<ListInProgress>,
    lists: u64,
    /// The position of the backfill in progress.
    backfill: Option<ResourceVersion>,
    must_list: bool,
}

#[derive(Debug)]
struct ListInProgress {
    id: ListId,
    at: ResourceVersion,
    seq: u32,
    objects: Vec<Arc<Object>>,
    /// Whether the main watch starts after this list.
    is_main: bool,
}

/// The state that a feed's step uses.
pub(crate) struct FeedContext<'a> {
    pub(crate) upstream: &'a Upstream,
    pub(crate) epoch: usize,
    /// Upstream's log starts at this revision.
    pub(crate) compacted: ResourceVersion,
    pub(crate) rng: &'a mut StdRng,
    pub(crate) coverage: &'a mut Coverage,
}

impl Feed {
    pub(crate) fn new(index: usize, bounds: RingBounds) -> Self {
        Self {
            ring: Ring::new(bounds),
            has_failed: false,
            source: SourceId(1 + index as u64),
            epoch: 0,
            restore_lag: if index == 0 { 0.7 } else { 0.99 },
            listing: None,
            lists: index as u64 * 1_000,
            backfill: None,
            must_list: false,
        }
    }

    /// Runs one step. Returns false if there was nothing to read.
    pub(crate) fn read(&mut self, context: &mut FeedContext<'_>) -> bool {
        if self.has_failed {
            return false;
        }
        let missed = self.ring.demand().history;
        if self.epoch != context.epoch && missed.is_none() && context.rng.random_bool(self.restore_lag) {
            // It is still reconnecting.
            return true;
        }
        if self.epoch != context.epoch || missed.is_some() {
            context.coverage.history_from_subscriber += usize::from(missed.is_some());
            self.start_history(context.epoch);
            return true;
        }
        if let Some(ahead) = self.ring.demand().ahead {
            let revision = context.upstream.revision();
            assert!(revision >= ahead, "a subscriber is ahead of upstream in the same history");
            self.ring.confirm_revision(revision);
        }
        let steps = [Self::read_main, Self::read_backfill, Self::read_late_list];
        let first = context.rng.random_range(0..steps.len());
        (0..steps.len()).any(|offset| steps[(first + offset) % steps.len()](self, context))
    }

    /// Replaces the connection, so later statements have a new source.
    pub(crate) fn reconnect(&mut self) {
        self.source = SourceId(self.source.0 + 10);
        self.listing = None;
        self.backfill = None;
        self.ring.disconnect();
    }

    /// Drops the connection and makes all further ones fail.
    pub(crate) fn fail(&mut self) {
        self.reconnect();
        self.has_failed = true;
    }

    /// Expires the main watch's position at every instance.
    pub(crate) fn relist(&mut self) {
        self.must_list = self.ring.position().is_some();
    }

    fn start_history(&mut self, epoch: usize) {
        self.reconnect();
        self.epoch = epoch;
        self.must_list = false;
        self.ring.start_history(History::new(epoch as u64));
    }

    /// Advances the main watch, or the list that precedes it.
    fn read_main(&mut self, context: &mut FeedContext<'_>) -> bool {
        if self.listing.as_ref().is_some_and(|list| list.is_main) {
            return self.read_page(context);
        }
        let demand = self.ring.demand();
        let position = self.ring.position();
        match position.or(demand.log) {
            Some(after) if self.must_list || after < context.compacted => {
                self.reconnect();
                self.ring.mark_expired(after);
                self.begin_list(context.upstream, true);
            }
            Some(after) if position.is_none() => {
                context.coverage.begun_with_log += 1;
                self.ring.begin(after);
            }
            Some(after) => {
                let Some(statement) = self.next_statement(after, context) else { return false };
                self.ring.push(statement);
            }
            None if demand.list => self.begin_list(context.upstream, true),
            None => return false,
        }
        true
    }

    fn read_backfill(&mut self, context: &mut FeedContext<'_>) -> bool {
        if self.ring.position().is_none() {
            return false;
        }
        let Some(after) = self.backfill else {
            let Some(after) = self.ring.demand().log else { return false };
            context.coverage.backfills += 1;
            self.ring.begin_backfill(after);
            self.backfill = Some(after);
            return true;
        };
        if after < context.compacted {
            context.coverage.backfills_expired += 1;
            self.ring.expire_backfill();
            self.backfill = None;
            return true;
        }
        let Some(statement) = self.next_statement(after, context) else {
            self.backfill = None;
            self.ring.end_backfill();
            return true;
        };
        if !self.ring.has_backfill_room(bytes_of_statement(&statement)) {
            return false;
        }
        let to = statement.to();
        self.backfill = (!self.ring.push_backfill(statement)).then_some(to);
        true
    }

    /// Advances a list for late subscribers.
    fn read_late_list(&mut self, context: &mut FeedContext<'_>) -> bool {
        if self.listing.is_some() {
            return self.listing.as_ref().is_some_and(|list| !list.is_main) && self.read_page(context);
        }
        if self.ring.position().is_none() || !self.ring.demand().list {
            return false;
        }
        context.coverage.late_lists += 1;
        self.begin_list(context.upstream, false);
        true
    }

    fn begin_list(&mut self, upstream: &Upstream, is_main: bool) {
        self.lists += 1;
        let id = ListId(self.lists);
        let at = upstream.revision();
        self.listing = Some(ListInProgress { id, at, seq: 0, objects: upstream.objects(at), is_main });
        self.ring.begin_list(id);
    }

    fn read_page(&mut self, context: &mut FeedContext<'_>) -> bool {
        let Some(list) = &mut self.listing else { return false };
        let length = list.objects.len().min(context.rng.random_range(1..=4));
        let objects = list.objects[..length].to_vec();
        let is_last = length == list.objects.len();
        let chunk = ListChunk { list: list.id, at: list.at, seq: list.seq, is_last, objects };
        if !self.ring.has_list_room(bytes_of(&FeedMessage::List(chunk.clone()))) {
            return false;
        }
        list.objects.drain(..length);
        list.seq += 1;
        self.ring.push_list(chunk);
        if let Some(ListInProgress { at, is_main: true, .. }) = self.listing.take_if(|_| is_last) {
            self.must_list = false;
            self.ring.begin(at);
        }
        true
    }

    /// The next few changes after `after`, as one statement.
    fn next_statement(
        &self,
        after: ResourceVersion,
        context: &mut FeedContext<'_>,
    ) -> Option<Statement<Change>> {
        let revision = context.upstream.revision();
        if after >= revision {
            return None;
        }
        let remaining = context.upstream.changes(after, revision);
        let changes = remaining[..whole_revisions(remaining, context.rng.random_range(1..=4))].to_vec();
        let bookmark = (changes.len() == remaining.len()).then_some(revision);
        Some(statement_of(self.source, after, changes, bookmark).expect("upstream's revisions increase"))
    }
}
