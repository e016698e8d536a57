//! Polls a connection's streams in wake order.
//!
//! `FuturesUnordered` cannot stop when the task's budget runs out: streams polled without budget lose their
//! position, so a list that exhausts every poll would starve a watch behind it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::coop;

/// The number of streams polled before the connection takes their frames. The connection's frame buffer never
/// shrinks, so this bounds its size.
const MAX_POLLS_PER_ROUND: usize = 16;

/// The in-flight streams of a connection.
pub(super) struct Streams {
    all: BTreeMap<u64, Stream>,
    next: u64,
    woken: Arc<Woken>,
}

struct Stream {
    future: BoxFuture<'static, ()>,
    waker: Arc<StreamWaker>,
}

struct Woken {
    /// The woken streams, each at most once.
    ids: Mutex<VecDeque<u64>>,
    connection: Waker,
}

struct StreamWaker {
    id: u64,
    is_queued: AtomicBool,
    woken: Arc<Woken>,
}

impl Streams {
    /// Creates an empty set that wakes `connection` whenever a stream needs polling.
    pub(super) fn new(connection: Waker) -> Self {
        Self { all: BTreeMap::new(), next: 0, woken: Arc::new(Woken { ids: Mutex::default(), connection }) }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn push(&mut self, future: BoxFuture<'static, ()>) {
        self.next += 1;
        let (id, woken) = (self.next, self.woken.clone());
        let waker = Arc::new(StreamWaker { id, is_queued: AtomicBool::new(false), woken });
        waker.wake_by_ref();
        self.all.insert(id, Stream { future, waker });
    }

    /// Polls up to `MAX_POLLS_PER_ROUND` woken streams while the budget lasts.
    pub(super) fn poll_woken(&mut self) {
        let count = self.woken.ids.lock().len();
        for polled in 0..count {
            if polled == MAX_POLLS_PER_ROUND || !coop::has_budget_remaining() {
                return self.woken.connection.wake_by_ref();
            }
            let Some(id) = self.woken.ids.lock().pop_front() else { return };
            let Some(Stream { future, waker }) = self.all.get_mut(&id) else { continue };
            // Swap instead of store, to synchronize with wakers that found the stream already queued.
            waker.is_queued.swap(false, Ordering::AcqRel);
            if future.poll_unpin(&mut Context::from_waker(&waker.clone().into())).is_ready() {
                self.all.remove(&id);
            }
        }
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.woken.ids.lock().push_back(self.id);
            self.woken.connection.wake_by_ref();
        }
    }
}
