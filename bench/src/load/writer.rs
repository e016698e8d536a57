//! Writes to the generator's own objects. Each write carries the time that it was due, from which watchers tell how long its
//! event took, and what was acknowledged is what lists and watches are judged by.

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
use super::reading::ObjectRead;

/// The annotation that every write changes: when it was due, in nanoseconds since 1970.
pub const DUE_ANNOTATION: &str = "bench.weir.dev/due";

/// The annotation with the number of the write: two may be due at once, and a patch that changes nothing makes no revision.
pub const NUMBER_ANNOTATION: &str = "bench.weir.dev/number";

/// Two readings of the clock at the same moment.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    instant: Instant,
    nanos: u64,
}

/// Writes. Clones are the same writer.
#[derive(Clone)]
pub struct Writer(Arc<Shared>);

struct Shared {
    client: Client,
    kind: Kind,
    keys: Vec<ObjectKey>,
    clock: Clock,
    truth: Mutex<Truth>,
    under_way: Mutex<UnderWay>,
    /// The lowest number that is under way; a write below it has come to its end.
    lowest: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct UnderWay {
    next: u64,
    numbers: BTreeSet<u64>,
}

/// Says at its end that the write is over, also if it is given up.
struct Began<'a> {
    shared: &'a Shared,
    number: u64,
}

// === impl Clock ===

impl Clock {
    /// Both now.
    pub fn start() -> Self {
        let nanos = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        Self { instant: Instant::now(), nanos: u64::try_from(nanos).unwrap_or(u64::MAX) }
    }

    /// A moment in nanoseconds since 1970.
    pub fn nanos(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.instant).as_nanos();
        self.nanos.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }

    /// How long ago that was.
    pub fn since(&self, nanos: u64) -> Duration {
        Duration::from_nanos(self.nanos(Instant::now()).saturating_sub(nanos))
    }

    /// Whether a moment lies after this reading.
    pub fn is_later(&self, nanos: u64) -> bool {
        nanos >= self.nanos
    }
}

// === impl Writer ===

impl Writer {
    /// A writer of the objects that this truth knows.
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

    /// Changes the object whose turn it is.
    pub async fn write(&self, number: u64, due: Instant) -> Result<ResourceVersion, RequestError> {
        let shared = &*self.0;
        let key = &shared.keys[usize::try_from(number).unwrap_or_default() % shared.keys.len()];
        self.write_to((key, Patch::Annotations), number, due).await
    }

    /// Changes one object.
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
        // Before the write counts as over: who waits for that finds it here.
        shared.truth.lock().wrote(key, rv);
        Ok(rv)
    }

    /// Waits until every write that has begun by now is over.
    pub async fn settled(&self) {
        let next = self.0.under_way.lock().next;
        // The sender lives as long as this.
        let _ = self.0.lowest.subscribe().wait_for(|lowest| *lowest >= next).await;
    }

    /// Looks at what is known.
    pub fn with_truth<T>(&self, look: impl FnOnce(&Truth) -> T) -> T {
        look(&self.0.truth.lock())
    }

    /// Judges an answer by what is known. An object that it lacks, or has too much, may have been deleted or labelled by
    /// somebody else, as the garbage collector of a cluster deletes pods of nodes that do not exist: the server is asked
    /// before it is blamed.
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

    /// Whether an object is gone, or is in other scopes than the one that is known.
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
