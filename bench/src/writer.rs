//! Writes to the generator's objects. Each write carries its scheduled time, from which watchers compute
//! delivery latency. Acknowledged writes update the expected state for verifying lists and watches.

mod patch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::{ObjectKey, ResourceVersion};

pub(crate) use self::patch::Patch;
pub(crate) use self::patch::micro_time;
use crate::check::{ExpectedState, Violation};
use crate::client::{ApiRequest, LoadClient, RequestError};
use crate::collection::{ResourceKind, Scope};
use crate::decode::DecodedObject;
use crate::resources::Resource;

/// A monotonic instant paired with the wall clock, for converting between them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    instant: Instant,
    nanos: u64,
}

/// Writes objects and tracks their expected state. Clones share that state.
#[derive(Clone)]
pub struct Writer(Arc<Shared>);

/// The server that the expected state has come from. It also tells whether another client has changed an object.
#[derive(Clone)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) client: LoadClient,
}

struct Shared {
    client: LoadClient,
    reference: Reference,
    kind: ResourceKind,
    /// The resource, if it is not that of `kind`.
    resource: Option<Resource>,
    keys: Vec<ObjectKey>,
    clock: Clock,
    expected: Mutex<ExpectedState>,
    in_flight: Mutex<InFlightWrites>,
    /// The lowest in-flight write number. All writes below it have finished.
    lowest: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct InFlightWrites {
    next: u64,
    numbers: BTreeSet<u64>,
}

/// Guard that marks a write as finished on drop, including on cancellation.
struct WriteGuard<'a> {
    shared: &'a Shared,
    number: u64,
}

impl Clock {
    /// Reads both clocks.
    pub(crate) fn start() -> Self {
        let nanos = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        Self { instant: Instant::now(), nanos: u64::try_from(nanos).unwrap_or(u64::MAX) }
    }

    /// The current time in nanoseconds since 1970.
    pub(crate) fn now() -> u64 {
        Self::start().nanos
    }

    /// Converts an instant to nanoseconds since 1970.
    pub(crate) fn nanos(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.instant).as_nanos();
        self.nanos.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }

    /// Time elapsed since `nanos`.
    pub(crate) fn since(&self, nanos: u64) -> Duration {
        Duration::from_nanos(self.nanos(Instant::now()).saturating_sub(nanos))
    }

    /// Whether `nanos` is at or after this clock's start.
    pub(crate) fn is_later(&self, nanos: u64) -> bool {
        nanos >= self.nanos
    }
}

impl Writer {
    /// Creates a writer for the objects in `expected`. With a `resource`, the objects are in that resource, and only
    /// named like those of their kind.
    pub(crate) fn new(
        client: LoadClient,
        reference: Reference,
        expected: ExpectedState,
        resource: Option<Resource>,
    ) -> Self {
        Self(Arc::new(Shared {
            client,
            reference,
            kind: expected.kind(),
            resource,
            keys: expected.keys(),
            clock: Clock::start(),
            expected: Mutex::new(expected),
            in_flight: Mutex::new(InFlightWrites::default()),
            lowest: watch::Sender::new(0),
        }))
    }

    /// Patches the object that `number` selects, round-robin.
    pub(crate) async fn write(&self, number: u64, due: Instant) -> Result<ResourceVersion, RequestError> {
        let shared = &*self.0;
        let key = &shared.keys[usize::try_from(number).unwrap_or_default() % shared.keys.len()];
        self.patch_object(key, Patch::Annotations, number, due).await
    }

    /// Patches one object.
    pub(crate) async fn patch_object(
        &self,
        key: &ObjectKey,
        patch: Patch,
        number: u64,
        due: Instant,
    ) -> Result<ResourceVersion, RequestError> {
        let request = patch.request(&self.object_path(key), number, self.0.clock.nanos(due));
        Ok(self.send(&request).await?.rv)
    }

    /// Creates, patches or deletes an object.
    pub(crate) async fn send(&self, request: &ApiRequest) -> Result<DecodedObject, RequestError> {
        self.track(self.0.client.fetch(request)).await
    }

    /// Runs a write by any client, and records the object in its response.
    pub(crate) async fn track(
        &self,
        write: impl Future<Output = Result<Bytes, RequestError>>,
    ) -> Result<DecodedObject, RequestError> {
        let _guard = self.0.begin();
        let body = write.await?;
        let object =
            DecodedObject::parse(&body).map_err(|error| RequestError::Unreadable(Box::new(error)))?;
        // Record the write before the guard drops, so that callers of `settled` see it.
        self.0.expected.lock().record_object(&object);
        Ok(object)
    }

    pub(crate) fn object_path(&self, key: &ObjectKey) -> String {
        self.0.resource.map_or_else(|| self.0.kind.object(key), |resource| resource.object(key))
    }

    /// The path for a list or a watch, as [`Scope::path`] has it. Another resource is always read whole.
    pub(crate) fn list_path(&self, scope: &Scope) -> String {
        self.0.resource.map_or_else(|| scope.path(self.0.kind), |resource| resource.collection("") + "?")
    }

    /// Number of writes started so far.
    pub(crate) fn started(&self) -> u64 {
        self.0.in_flight.lock().next
    }

    /// Whether the first `count` writes have finished.
    pub(crate) fn has_finished(&self, count: u64) -> bool {
        *self.0.lowest.borrow() >= count
    }

    /// Waits until every write started so far has finished.
    pub(crate) async fn settled(&self) {
        let next = self.started();
        // Cannot fail: `self` owns the sender.
        let _ = self.0.lowest.subscribe().wait_for(|lowest| *lowest >= next).await;
    }

    /// Reads the expected state.
    pub(crate) fn with_expected<T>(&self, read: impl FnOnce(&ExpectedState) -> T) -> T {
        read(&self.0.expected.lock())
    }

    /// Runs `check` against the expected state. Before reporting a missing or out-of-scope object, fetches it
    /// to see whether another client deleted or relabeled it, as the pod garbage collector does with pods on
    /// nonexistent nodes. Such objects are excluded and the check is repeated.
    pub(crate) async fn verify(
        &self,
        check: impl Fn(&ExpectedState) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        loop {
            match self.with_expected(&check) {
                Err(Violation::Lacking { key, .. } | Violation::OutOfScope { key })
                    if !self.with_expected(|expected| expected.excluded.contains(&key))
                        && self.was_replaced(&key).await =>
                {
                    self.0.expected.lock().exclude(&key);
                }
                Err(Violation::Invented { at, key }) => self.excuse_unknown(at, key).await?,
                verified => return verified,
            }
        }
    }

    /// Excludes an object that a list at `at` has and the expected state lacks, if another client has created it or has
    /// removed the generator's label.
    async fn excuse_unknown(&self, at: ResourceVersion, key: ObjectKey) -> Result<(), Violation> {
        let Ok(body) = self.get(&key).await else { return Err(Violation::Invented { at, key }) };
        let listed_at = self.with_expected(ExpectedState::listed_at);
        if DecodedObject::parse(&body).is_ok_and(|object| object.has_own_label && object.rv <= listed_at) {
            return Err(Violation::Overlooked {
                reference: self.0.reference.name.clone(),
                at: listed_at,
                key,
            });
        }
        self.0.expected.lock().exclude(&key);
        Ok(())
    }

    async fn get(&self, key: &ObjectKey) -> Result<Bytes, RequestError> {
        Box::pin(self.0.reference.client.fetch(&ApiRequest::get(self.object_path(key)))).await
    }

    /// Whether an object was deleted or its selectable attributes changed.
    async fn was_replaced(&self, key: &ObjectKey) -> bool {
        match self.get(key).await {
            Ok(body) => DecodedObject::parse(&body)
                .is_ok_and(|object| self.with_expected(|expected| expected.differs(&object))),
            Err(error) => {
                matches!(error, RequestError::Refused { status: StatusCode::NOT_FOUND, .. })
            }
        }
    }
}

impl Shared {
    fn begin(&self) -> WriteGuard<'_> {
        let mut in_flight = self.in_flight.lock();
        let number = in_flight.next;
        in_flight.next += 1;
        in_flight.numbers.insert(number);
        WriteGuard { shared: self, number }
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        let lowest = {
            let mut in_flight = self.shared.in_flight.lock();
            in_flight.numbers.remove(&self.number);
            in_flight.numbers.first().copied().unwrap_or(in_flight.next)
        };
        self.shared.lowest.send_if_modified(|known| {
            let is_higher = lowest > *known;
            *known = lowest.max(*known);
            is_higher
        });
    }
}
