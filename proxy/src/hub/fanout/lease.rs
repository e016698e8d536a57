//! A watch's lease on a hub, with its waker. A hub stays open while it has a lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use weir_core::ResourceVersion;
use weir_core::interest::Interest;

use super::Fanout;
use crate::hub::delivery::LagSample;
use crate::hub::relists::Relists;
use crate::hub::{Hub, Run};
use crate::merge::InterestId;
use crate::shards::Shards;

/// A hub shared by its watches.
#[derive(Debug)]
pub(super) struct HubCell {
    pub(super) id: InterestId,
    pub(super) interest: Arc<Interest>,
    pub(super) hub: Mutex<Hub>,
}

/// The waker of one watch. It stays registered with the hub, so waiting takes no lock.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) number: u64,
    pub(super) lag: LagSample,
    is_notified: AtomicBool,
    waker: AtomicWaker,
}

/// A watch's handle to a hub. Dropping the last one closes the interest.
#[derive(Debug)]
pub(crate) struct Lease {
    fanout: Arc<Fanout>,
    cell: Arc<HubCell>,
    listener: Arc<Listener>,
}

impl Listener {
    pub(super) fn new(number: u64) -> Self {
        Self { number, lag: LagSample::new(), is_notified: AtomicBool::new(false), waker: AtomicWaker::new() }
    }

    pub(super) fn wake(&self) {
        self.is_notified.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(super) fn is_notified(&self) -> bool {
        self.is_notified.load(Ordering::Acquire)
    }

    fn take_notification(&self) -> bool {
        self.is_notified.swap(false, Ordering::AcqRel)
    }
}

impl Lease {
    pub(super) fn new(fanout: &Arc<Fanout>, cell: Arc<HubCell>, listener: Arc<Listener>) -> Self {
        Self { fanout: fanout.clone(), cell, listener }
    }

    /// The revision up to which all events have been released. Call it before reading: a read to the hub's
    /// end then covers that revision.
    pub(crate) fn frontier(&self) -> ResourceVersion {
        self.fanout.frontier_of(self.cell.id)
    }

    /// Reads the hub, under its lock.
    pub(in crate::hub) fn read<T>(&mut self, read: impl FnOnce(&Hub) -> T) -> T {
        self.listener.take_notification();
        if let Some(lag) = self.listener.lag.take()
            && let Some(histogram) = self.fanout.delivery_lag.get()
        {
            histogram.observe(lag.as_secs_f64());
        }
        read(&self.cell.hub.lock())
    }

    /// Caches an encoded run for the hub's other watches.
    pub(in crate::hub) fn share(&self, run: Run) {
        self.cell.hub.lock().cache_run(run);
    }

    /// Ready when something may have been added since the last read.
    pub(in crate::hub) fn poll_changed(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.listener.take_notification() {
            return Poll::Ready(());
        }
        self.listener.waker.register(context.waker());
        if self.listener.take_notification() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Takes a new lease on the same interest, which opens a new hub if this one has ended.
    #[must_use]
    pub(crate) fn renew(&self) -> Self {
        self.fanout.follow(&self.cell.interest)
    }

    /// Whether the hub has other leases. One reference is the fan-out's own.
    pub(in crate::hub) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.cell) > 2
    }

    /// Whether the mirror is stale.
    pub(in crate::hub) fn is_stale(&self) -> bool {
        self.fanout.is_stale()
    }

    pub(in crate::hub) fn relists(&self) -> Option<&Relists> {
        self.fanout.relists.as_ref()
    }

    /// The leased interest.
    pub(crate) fn interest(&self) -> &Arc<Interest> {
        &self.cell.interest
    }

    /// The mirror's shards.
    pub(crate) fn shards(&self) -> &Shards {
        self.fanout.shards()
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.fanout.release(self.cell.id, &self.listener);
    }
}
