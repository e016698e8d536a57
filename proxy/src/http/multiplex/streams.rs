//! The streams of a connection, polled in the order in which they were woken. `FuturesUnordered` cannot stop where the task's budget
//! ends: those that it polls in vain lose their place, and a watch behind a list that uses up each poll never has its turn.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::coop;

/// Streams that are polled before the connection takes their frames. It keeps the room of as many frames as ever waited.
const IN_A_ROW: usize = 16;

/// Requests with their answers.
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
    /// Each stream once at most.
    numbers: Mutex<VecDeque<u64>>,
    connection: Waker,
}

struct StreamWaker {
    number: u64,
    is_queued: AtomicBool,
    woken: Arc<Woken>,
}

// === impl Streams ===

impl Streams {
    /// None yet. The connection is woken whenever one is to be polled.
    pub(super) fn new(connection: Waker) -> Self {
        Self {
            all: BTreeMap::new(),
            next: 0,
            woken: Arc::new(Woken { numbers: Mutex::default(), connection }),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn push(&mut self, future: BoxFuture<'static, ()>) {
        self.next += 1;
        let (number, woken) = (self.next, self.woken.clone());
        let waker = Arc::new(StreamWaker { number, is_queued: AtomicBool::new(false), woken });
        waker.wake_by_ref();
        self.all.insert(number, Stream { future, waker });
    }

    /// Polls some of those that have been woken by now, as far as the budget goes.
    pub(super) fn poll_woken(&mut self) {
        let count = self.woken.numbers.lock().len();
        for polled in 0..count {
            if polled == IN_A_ROW || !coop::has_budget_remaining() {
                return self.woken.connection.wake_by_ref();
            }
            let Some(number) = self.woken.numbers.lock().pop_front() else { return };
            let Some(Stream { future, waker }) = self.all.get_mut(&number) else { continue };
            // Not a plain store: this poll has to see what was done by those who found it queued.
            waker.is_queued.swap(false, Ordering::AcqRel);
            if future.poll_unpin(&mut Context::from_waker(&waker.clone().into())).is_ready() {
                self.all.remove(&number);
            }
        }
    }
}

// === impl StreamWaker ===

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.woken.numbers.lock().push_back(self.number);
            self.woken.connection.wake_by_ref();
        }
    }
}
