//! Writes to the generator's objects. Each write carries its scheduled time, from which watchers compute
//! delivery latency. Acknowledged writes update the expected state for verifying lists and watches.

mod patch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::{ObjectKey, ResourceVersion};

pub use self::patch::Patch;
use super::check::{Truth, Wrong};
use super::client::{Ask, Client, RequestError};
use super::collection::Kind;
use super::decode::ObjectRead;

/// A monotonic instant paired with the wall clock, for converting between them.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    instant: Instant,
    nanos: u64,
}

/// Writes objects and tracks their expected state. Clones share that state.
#[derive(Clone)]
pub struct Writer(Arc<Shared>);

struct Shared {
    client: Client,
    kind: Kind,
    keys: Vec<ObjectKey>,
    clock: Clock,
    truth: Mutex<Truth>,
    under_way: Mutex<UnderWay>,
    /// The lowest in-flight write number. All writes below it have finished.
    lowest: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct UnderWay {
    next: u64,
    numbers: BTreeSet<u64>,
}

/// Guard that marks a write as finished on drop, including on cancellation.
struct Began<'a> {
    shared: &'a Shared,
    number: u64,
}

// === impl Clock ===

impl Clock {
    /// Reads both clocks.
    pub fn start() -> Self {
        let nanos = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        Self { instant: Instant::now(), nanos: u64::try_from(nanos).unwrap_or(u64::MAX) }
    }

    /// Converts an instant to nanoseconds since 1970.
    pub fn nanos(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.instant).as_nanos();
        self.nanos.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }

    /// Time elapsed since `nanos`.
    pub fn since(&self, nanos: u64) -> Duration {
        Duration::from_nanos(self.nanos(Instant::now()).saturating_sub(nanos))
    }

    /// Whether `nanos` is at or after this clock's start.
    pub fn is_later(&self, nanos: u64) -> bool {
        nanos >= self.nanos
    }
}

// === impl Writer ===

impl Writer {
    /// Creates a writer for the objects in `truth`.
    pub fn new(client: Client, truth: Truth) -> Self {
        Self(Arc::new(Shared {
            client,
            kind: truth.kind(),
            keys: truth.keys(),
            clock: Clock::start(),
            truth: Mutex::new(truth),
            under_way: Mutex::new(UnderWay::default()),
            lowest: watch::Sender::new(0),
        }))
    }

    /// Patches the object that `number` selects, round-robin.
    pub async fn write(&self, number: u64, due: Instant) -> Result<ResourceVersion, RequestError> {
        let shared = &*self.0;
        let key = &shared.keys[usize::try_from(number).unwrap_or_default() % shared.keys.len()];
        self.write_to((key, Patch::Annotations), number, due).await
    }

    /// Patches one object.
    pub async fn write_to(
        &self,
        (key, patch): (&ObjectKey, Patch),
        number: u64,
        due: Instant,
    ) -> Result<ResourceVersion, RequestError> {
        let shared = &*self.0;
        let _began = shared.begin();
        let ask = patch.ask(&shared.kind.object(key), number, shared.clock.nanos(due));
        let body = shared.client.fetch(&ask).await?;
        let read = ObjectRead::parse(&body).map_err(|error| RequestError::Unreadable(Box::new(error)));
        let ObjectRead { rv, .. } = read?;
        // Record the write before the guard drops, so that callers of `settled` see it.
        shared.truth.lock().wrote(key, rv);
        Ok(rv)
    }

    /// Waits until every write started so far has finished.
    pub async fn settled(&self) {
        let next = self.0.under_way.lock().next;
        // Cannot fail: `self` owns the sender.
        let _ = self.0.lowest.subscribe().wait_for(|lowest| *lowest >= next).await;
    }

    /// Reads the expected state.
    pub fn with_truth<T>(&self, look: impl FnOnce(&Truth) -> T) -> T {
        look(&self.0.truth.lock())
    }

    /// Runs `check` against the expected state. Before reporting a missing or out-of-scope object, fetches it
    /// to see whether another client deleted or relabeled it, as the pod garbage collector does with pods on
    /// nonexistent nodes. Such objects are excluded and the check is repeated.
    pub async fn judge(&self, check: impl Fn(&Truth) -> Result<(), Wrong>) -> Result<(), Wrong> {
        loop {
            match self.with_truth(&check) {
                Err(Wrong::Lacking { key, .. } | Wrong::OutOfScope { key })
                    if self.is_another(&key).await =>
                {
                    self.0.truth.lock().forget(&key);
                }
                judged => return judged,
            }
        }
    }

    /// Whether an object was deleted or its selectable attributes changed.
    async fn is_another(&self, key: &ObjectKey) -> bool {
        match self.0.client.fetch(&Ask::get(self.0.kind.object(key))).await {
            Ok(body) => {
                ObjectRead::parse(&body).is_ok_and(|object| self.with_truth(|truth| truth.differs(&object)))
            }
            Err(error) => {
                matches!(error, RequestError::Refused { status: StatusCode::NOT_FOUND, .. })
            }
        }
    }
}

// === impl Shared ===

impl Shared {
    fn begin(&self) -> Began<'_> {
        let mut under_way = self.under_way.lock();
        let number = under_way.next;
        under_way.next += 1;
        under_way.numbers.insert(number);
        Began { shared: self, number }
    }
}

impl Drop for Began<'_> {
    fn drop(&mut self) {
        let lowest = {
            let mut under_way = self.shared.under_way.lock();
            under_way.numbers.remove(&self.number);
            under_way.numbers.first().copied().unwrap_or(under_way.next)
        };
        self.shared.lowest.send_if_modified(|known| {
            let is_higher = lowest > *known;
            *known = lowest.max(*known);
            is_higher
        });
    }
}

#[doc(hidden)]
pub use super::collection::{DUE_ANNOTATION, NUMBER_ANNOTATION};
