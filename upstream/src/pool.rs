//! The pooled connections to one instance, separated by credential state and class of traffic.
//!
//! hyper-util's pool puts every stream on one HTTP/2 connection, and upstream allows 100 per connection. The
//! next request, possibly a write, would have to wait for a watch to end.

pub(crate) mod class;
pub(crate) mod connections;
pub(crate) mod credential_state;
pub(crate) mod front_proxy_check;
mod room;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use hyper::client::conn::http1;
use tokio::{sync::Semaphore, time::Instant};

use self::class::Traffic;
use self::credential_state::Party;
use crate::credentials::Identity;
use crate::error::ConnectError;
use crate::forward::RequestBody;
use crate::front_proxy;
use crate::identity::ClientIdentity;
use crate::instance::Instance;
use crate::transport::{self, Purpose, Windows, Wire};

use self::connections::{Kept, Lane, lock};
use self::room::{Held, Room};

/// The concurrency limits of one pool, by class; tunnels and relayed requests count as streams. The total of
/// 16,384 is 256 HTTP/2 connections, or with HTTP/1.1 about a process's file descriptor limit. At its limit
/// an instance is skipped like an unreachable one. One client may use a quarter of each.
const MAX_WRITES: usize = 3_072;
const MAX_REVIEWS: usize = 1_024;
const MAX_STREAMED: usize = 8_192;
const MAX_READS: usize = 4_096;

/// The stream windows bound the unread bytes of a connection: 64 × 256 KiB = 16 MiB. The connection window is the largest
/// possible, because h2 allows half of it for unread small DATA frames, at 256 bytes less the payload each, and then ends the
/// connection. With 1 GiB, 64 stalled streams stay within that for any frames of 4 bytes or more; a watch event is larger.
pub(crate) const SHARED: Windows = Windows { stream: 256 << 10, connection: (1 << 31) - 1 };

/// The concurrency limit for unauthenticated clients, which is separate so that they cannot crowd out others.
const MAX_STRANGERS: usize = 1_024;

/// The timeout for waiting on a concurrent connection attempt: two connect timeouts.
const TURN_LIMIT: Duration = Duration::from_secs(10);

/// The pool of one instance. Unauthenticated requests are few and are not split by class. Unverified
/// credentials share the limits of known ones but have their own connections, because some turn out to be
/// invalid.
#[derive(Debug)]
pub(crate) struct Pool {
    known: Kinds,
    newcomers: Kinds,
    strangers: Side,
    /// HTTP/1.1 connections carry one request at a time, so the parties differ only in their limits.
    relayed: Side,
    relayed_strangers: Side,
}

/// One sub-pool for each class of traffic.
#[derive(Debug)]
struct Kinds {
    writes: Side,
    reviews: Side,
    streams: Side,
    reads: Side,
}

/// The attributes that select a request's sub-pool.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Way {
    pub(crate) party: Party,
    pub(crate) traffic: Traffic,
    /// The client, if a per-client limit applies.
    pub(crate) client: Option<ClientIdentity>,
}

/// A sub-pool: the connections for one class of requests.
#[derive(Debug)]
struct Side {
    identity: Identity,
    kept: Arc<Mutex<Kept>>,
    /// One permit: a burst of requests shares the connection that the first of them opens.
    dialling: Semaphore,
    room: Arc<Room>,
}

/// A connection with a slot reserved for one request.
enum Free {
    Lane(Arc<Lane>),
    Http1(http1::SendRequest<RequestBody>),
}

/// A permit and connection for one request, held until its response has been read or dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    wire: Wire,
    /// `None` for a connection that is not pooled.
    kept: Option<Arc<Mutex<Kept>>>,
    /// The stream slot, on an HTTP/2 connection.
    place: Option<Place>,
    /// The concurrency limiter's permit.
    _room: Held,
}

/// Counts as one stream of its connection until dropped.
#[derive(Debug)]
struct Place {
    lane: Arc<Lane>,
    kept: Arc<Mutex<Kept>>,
}

// === impl Pool ===

impl Pool {
    /// Creates an empty pool whose connections use `identity`.
    pub(crate) fn new(identity: Identity) -> Self {
        let known = Kinds {
            writes: Side::new(identity, Room::new(MAX_WRITES)),
            reviews: Side::new(identity, Room::new(MAX_REVIEWS)),
            streams: Side::new(identity, Room::new(MAX_STREAMED)),
            reads: Side::new(identity, Room::new(MAX_READS)),
        };
        let newcomers = known.beside();
        let strangers = Side::new(identity, Room::new(MAX_STRANGERS));
        let relayed = known.streams.over_http1();
        let relayed_strangers = strangers.over_http1();
        Self { known, newcomers, strangers, relayed, relayed_strangers }
    }

    /// Checks out a connection with a free slot, opening one if necessary.
    pub(crate) async fn ticket(&self, instance: &Instance, way: Way) -> Result<Ticket, ConnectError> {
        self.side(way).ticket(instance, way).await
    }

    /// Opens a new connection, for a request that has found pooled ones to be stale.
    pub(crate) async fn dial(&self, instance: &Instance, way: Way) -> Result<Ticket, ConnectError> {
        let side = self.side(way);
        let room = side.room(instance, way)?;
        Ok(side.admit(side.open(instance).await?, room))
    }

    /// Opens a dedicated connection, which no other request can cause to be closed.
    pub(crate) async fn alone(&self, instance: &Instance, way: Way) -> Result<Ticket, ConnectError> {
        self.side(way).unshared(instance, way).await
    }

    /// Opens a dedicated HTTP/1.1 connection for an upgrade request.
    pub(crate) async fn single(
        &self,
        instance: &Instance,
        (party, client): (Party, Option<ClientIdentity>),
    ) -> Result<Ticket, ConnectError> {
        self.alone(instance, Way { party, traffic: Traffic::Relayed, client }).await
    }

    /// Stops pooling connections. Requests in flight continue.
    pub(crate) fn close(&self) {
        let Self { known, newcomers, strangers, relayed, relayed_strangers } = self;
        let others = [strangers, relayed, relayed_strangers];
        known.sides().into_iter().chain(newcomers.sides()).chain(others).for_each(Side::close);
    }

    fn side(&self, way: Way) -> &Side {
        let kinds = match way.party {
            Party::Strangers if way.traffic == Traffic::Relayed => return &self.relayed_strangers,
            Party::Strangers => return &self.strangers,
            Party::Newcomers => &self.newcomers,
            Party::Known => &self.known,
        };
        match way.traffic {
            Traffic::Writes => &kinds.writes,
            Traffic::Reviews => &kinds.reviews,
            Traffic::Streams => &kinds.streams,
            Traffic::Relayed => &self.relayed,
            Traffic::Reads => &kinds.reads,
        }
    }
}

// === impl Kinds ===

impl Kinds {
    /// Separate connections under the same concurrency limits.
    fn beside(&self) -> Self {
        let [writes, reviews, streams, reads] = self.sides().map(Side::beside);
        Self { writes, reviews, streams, reads }
    }

    fn sides(&self) -> [&Side; 4] {
        let Self { writes, reviews, streams, reads } = self;
        [writes, reviews, streams, reads]
    }
}

// === impl Side ===

impl Side {
    fn new(identity: Identity, room: Arc<Room>) -> Self {
        Self { identity, kept: Arc::default(), dialling: Semaphore::new(1), room }
    }

    fn beside(&self) -> Self {
        Self::new(self.identity, self.room.clone())
    }

    /// HTTP/1.1 connections under the same concurrency limit.
    fn over_http1(&self) -> Self {
        let side = Self::new(self.identity.over_http1(), self.room.clone());
        lock(&side.kept).is_http1 = true;
        side
    }

    async fn unshared(&self, instance: &Instance, way: Way) -> Result<Ticket, ConnectError> {
        let room = self.room(instance, way)?;
        let wire = self.wire(instance).await?;
        Ok(Ticket { wire, kept: None, place: None, _room: room })
    }

    async fn ticket(&self, instance: &Instance, way: Way) -> Result<Ticket, ConnectError> {
        let room = self.room(instance, way)?;
        if let Some(lane) = self.free() {
            return Ok(self.admit(lane, room));
        }
        if lock(&self.kept).is_http1 {
            return Ok(self.admit(self.open(instance).await?, room));
        }
        let asked = Instant::now();
        // The semaphore is never closed, so only the timeout can fail.
        let turn = tokio::time::timeout(TURN_LIMIT, self.dialling.acquire()).await;
        let _turn = turn.map_err(|_| ConnectError::Timeout { instance: instance.name().to_owned() })?;
        if let Some(lane) = self.free() {
            return Ok(self.admit(lane, room));
        }
        if instance.failed_since(asked) {
            return Err(ConnectError::JustFailed { instance: instance.name().to_owned() });
        }
        Ok(self.admit(self.open(instance).await?, room))
    }

    fn room(&self, instance: &Instance, way: Way) -> Result<Held, ConnectError> {
        self.room.enter((way.client, way.party), instance)
    }

    /// Opens a connection. A front-proxy connection is verified before use.
    async fn wire(&self, instance: &Instance) -> Result<Wire, ConnectError> {
        let identity = self.identity;
        let mut wire = transport::open(
            instance,
            Purpose { identity, windows: SHARED, pings: transport::Pings::DEFAULT },
        )
        .await?;
        if identity.is_front() {
            front_proxy::prove(instance, &mut wire).await?;
        }
        Ok(wire)
    }

    async fn open(&self, instance: &Instance) -> Result<Free, ConnectError> {
        let wire = self.wire(instance).await?;
        let mut kept = lock(&self.kept);
        kept.is_http1 = matches!(wire, Wire::Http1(_));
        Ok(match wire {
            Wire::Http2(http2) => Free::Lane(kept.begin(http2)),
            Wire::Http1(sender) => Free::Http1(sender),
        })
    }

    fn admit(&self, free: Free, room: Held) -> Ticket {
        let kept = Arc::clone(&self.kept);
        let (wire, place) = match free {
            Free::Lane(lane) => {
                (Wire::Http2(lane.http2.clone()), Some(Place { lane, kept: Arc::clone(&kept) }))
            }
            Free::Http1(sender) => (Wire::Http1(sender), None),
        };
        Ticket { wire, kept: Some(kept), place, _room: room }
    }

    fn close(&self) {
        let dropped = lock(&self.kept).close();
        drop(dropped);
    }

    fn free(&self) -> Option<Free> {
        let mut kept = lock(&self.kept);
        kept.free_http2().map(Free::Lane).or_else(|| kept.free_http1().map(Free::Http1))
    }
}

// === impl Ticket ===

impl Ticket {
    pub(crate) fn wire(&mut self) -> &mut Wire {
        &mut self.wire
    }

    /// Removes the connection from the pool, because it is about to close.
    pub(crate) fn retire(&self) {
        let Some(Place { lane, kept }) = &self.place else { return };
        lock(kept).http2.retain(|other| !Arc::ptr_eq(other, lane));
        lane.http2.close();
    }

    /// Returns the connection to the pool after the response has been read. Dropping the ticket instead
    /// closes an HTTP/1.1 connection, which still has an unread response on it.
    pub(crate) fn give_back(self) {
        let (Wire::Http1(sender), Some(kept)) = (self.wire, &self.kept) else { return };
        lock(kept).give_back(sender);
    }
}

// === impl Place ===

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.kept).end(&self.lane);
    }
}

#[cfg(test)]
mod tests;
