//! Attributes a connection to a client, and so schedules it in that client's time slices and on the
//! background runtime while the client is heavy.
//!
//! A connection belongs to its source address until a request on it succeeds. Presenting a credential is not
//! enough, because each made-up token would get its own time slices. It then belongs to the request's
//! user, or to its credential if the user is unknown.
//!
//! A user pays for the work that it asks for. A mirror's new events, which all watchers share, are not such work: their cost
//! grows with the size of a fleet, and a heavy fleet would get them later and at a higher cost. So a poll without [`Work`] is
//! covered by its credential's rate first, and needs no time slice while the user is light. Only the excess goes to the user.
//! That still catches one credential with very many watches, or with a flood of frames that are no requests.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Method, StatusCode};
use lru::LruCache;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::runtime::Handle;
use weir_upstream::ClientIdentity;

use super::background::{self, Background};
use super::scheduler::{ACTIVE_PERIOD, ActiveClients, ClientScheduler, Ticket};
use super::{clock, spawned};
use crate::auth::certificate::has_protocol_token;
use crate::flow_control::User;
use crate::flow_control::config::{ClientLimits, MAX_CLIENTS};

/// The schedulers of all recently active clients, and the threads for the heavy ones.
#[derive(Debug)]
pub(crate) struct CpuAccounting {
    /// `None` if limits are disabled.
    limits: Option<ClientLimits>,
    active_clients: Arc<ActiveClients>,
    /// They outlive connections, so reconnecting does not reset a client's CPU usage.
    schedulers: Mutex<LruCache<u64, Arc<ClientScheduler>>>,
    background: Background,
    heavy_connections: Gauge,
}

/// The client of a connection. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionClient {
    accounting: Arc<CpuAccounting>,
    client: Arc<Mutex<ClientState>>,
}

#[derive(Debug, Default)]
struct ClientState {
    /// `None` while the connection belongs to its source address.
    key: Option<u64>,
    /// A connection that has written a Lease stays with its credential, so that a renewal never waits behind its user's fleet.
    has_written_lease: bool,
    /// `None` if limits are disabled.
    scheduler: Option<Arc<ClientScheduler>>,
    /// The scheduler of the credential, whose rate covers the polls without work. `None` like `key`.
    of_credential: Option<Arc<ClientScheduler>>,
    /// The original of the connection's guards.
    work: Work,
    /// Whether work has begun since the last poll ended. A short request begins and ends within one poll.
    has_new_work: bool,
}

/// Charges a connection's polls to its user until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Work(Arc<()>);

/// Attributes the connection's CPU time to this request's client if the request succeeds.
pub(crate) struct Attribution {
    connection: ConnectionClient,
    credential: u64,
    is_lease_write: bool,
}

/// The source of a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseSource {
    /// A mirror, which serves only authorized callers.
    Mirror,
    /// Upstream. It serves some paths to any caller, so its response does not take a connection from another
    /// client.
    Upstream,
}

/// A future whose CPU time is charged to a connection's client.
struct ChargedFuture<'a, T> {
    future: BoxFuture<'a, T>,
    connection: ConnectionClient,
    needs_slices: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientWeight {
    Light,
    Heavy,
}

/// Counts a connection as heavy until dropped.
struct HeavyConnection<'a>(&'a Gauge);

impl CpuAccounting {
    pub(crate) fn new(limits: Option<ClientLimits>, heavy_connections: Gauge) -> Self {
        Self {
            limits,
            active_clients: Arc::new(ActiveClients::new(ACTIVE_PERIOD)),
            schedulers: Mutex::new(LruCache::sparse(MAX_CLIENTS)),
            background: Background::default(),
            heavy_connections,
        }
    }

    /// Records as active the client whose time slices the request's connection uses.
    pub(crate) fn record_request(&self, parts: &Parts, credential: u64) {
        let user = parts.extensions.get().copied();
        let connection = parts.extensions.get::<ConnectionClient>();
        let key =
            connection.map_or(credential, |connection| connection.client.lock().key_for(user, credential));
        self.active_clients.record(key);
    }

    /// Attributes a new connection to its source address.
    pub(crate) fn connect(self: &Arc<Self>, address: IpAddr) -> ConnectionClient {
        let scheduler = self.scheduler(ClientIdentity::address_key(Some(address)));
        let client = ClientState { scheduler, ..ClientState::default() };
        ConnectionClient { accounting: self.clone(), client: Arc::new(Mutex::new(client)) }
    }

    fn scheduler(&self, key: u64) -> Option<Arc<ClientScheduler>> {
        let limits = self.limits.as_ref()?;
        let new = || {
            Arc::new(ClientScheduler::new(
                key,
                limits.time_slices,
                limits.cpu_time,
                self.active_clients.clone(),
            ))
        };
        Some(self.schedulers.lock().get_or_insert(key, new).clone())
    }
}

impl ClientState {
    fn key_for(&self, user: Option<User>, credential: u64) -> u64 {
        user.filter(|_| !self.has_written_lease).map_or(credential, |User(user)| user)
    }

    fn has_work(&self) -> bool {
        Arc::strong_count(&self.work.0) > 1
    }

    /// Charges a poll of the connection that has run under `scheduler`.
    fn charge(&mut self, scheduler: &ClientScheduler, had_work: bool, cpu_time: Duration) {
        let has_worked = std::mem::take(&mut self.has_new_work) || had_work;
        if has_worked || !self.of_credential.as_ref().is_some_and(|own| own.try_spend(cpu_time)) {
            scheduler.spend(cpu_time);
        }
    }
}

impl Attribution {
    /// `None` if limits are disabled, or if the request can succeed with a made-up token.
    pub(crate) fn of(parts: &Parts) -> Option<Self> {
        if parts.method == Method::OPTIONS || has_protocol_token(&parts.headers) {
            return None;
        }
        let credential = parts.extensions.get::<ClientIdentity>()?.credential;
        let is_lease_write =
            !parts.method.is_safe() && parts.uri.path().starts_with("/apis/coordination.k8s.io/");
        Some(Self { connection: parts.extensions.get().cloned()?, credential, is_lease_write })
    }

    /// Applies the attribution if `status` is a success.
    pub(crate) fn confirm(self, user: Option<User>, source: ResponseSource, status: StatusCode) {
        if !status.is_success() {
            return;
        }
        let mut client = self.connection.client.lock();
        client.has_written_lease |= self.is_lease_write;
        let key = client.key_for(user, self.credential);
        let needs_permission = source == ResponseSource::Mirror || self.is_lease_write;
        if client.key.is_none_or(|old| old != key && (needs_permission || old == self.credential)) {
            client.key = Some(key);
            client.scheduler = self.connection.accounting.scheduler(key);
            client.of_credential = self.connection.accounting.scheduler(self.credential);
        }
    }
}

impl<'a> HeavyConnection<'a> {
    fn new(gauge: &'a Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for HeavyConnection<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl ConnectionClient {
    /// Runs the connection's future in its client's time slices.
    pub(crate) async fn serve<T: Send + 'static>(self, future: BoxFuture<'static, T>) -> T {
        ChargedFuture { future, connection: self, needs_slices: true }.run().await
    }

    /// Runs a request handler. A heavy client's time slices are far apart, so its handler moves to a spawned
    /// task once it is pending: other clients may wait on work that it started, such as an upstream
    /// connection or a shared compressed list.
    pub(crate) async fn run_handler<T: Send + 'static>(self, mut future: BoxFuture<'static, T>) -> T {
        let inline = poll_fn(|context| match future.poll_unpin(context) {
            Poll::Pending if self.scheduler().is_some_and(|scheduler| scheduler.is_heavy()) => {
                Poll::Ready(None)
            }
            polled => polled.map(Some),
        });
        if let Some(output) = inline.await {
            return output;
        }
        spawned::on(&Handle::current(), ChargedFuture { future, connection: self, needs_slices: false }.run())
            .await
    }

    /// Begins work that the client has asked for: a request until its response has ended, a mirror's watch until it has caught
    /// up, or a frame of a passed watch.
    pub(crate) fn begin_work(&self) -> Work {
        let mut client = self.client.lock();
        client.has_new_work = true;
        Work(client.work.0.clone())
    }

    fn scheduler(&self) -> Option<Arc<ClientScheduler>> {
        self.client.lock().scheduler.clone()
    }
}

impl<T: Send + 'static> ChargedFuture<'static, T> {
    /// Runs the future to completion, moving it between runtimes as the client becomes heavy or light.
    async fn run(mut self) -> T {
        let accounting = self.connection.accounting.clone();
        loop {
            if let Some(done) = self.run_while(ClientWeight::Light).await {
                return done;
            }
            let _counted = self.needs_slices.then(|| HeavyConnection::new(&accounting.heavy_connections));
            let heavy = async move { self.run_while(ClientWeight::Heavy).await.ok_or(self) };
            match Box::pin(accounting.background.run(heavy)).await {
                Ok(done) => return done,
                Err(rest) => self = rest,
            }
        }
    }
}

impl<T> ChargedFuture<'_, T> {
    /// Runs the future on the current runtime. Returns `None` if the client's weight changes first.
    async fn run_while(&mut self, weight: ClientWeight) -> Option<T> {
        let mut ticket = None;
        poll_fn(|context| self.poll_while(weight, &mut ticket, context)).await
    }

    fn poll_while(
        &mut self,
        weight: ClientWeight,
        ticket: &mut Option<Ticket>,
        context: &mut Context<'_>,
    ) -> Poll<Option<T>> {
        let Some(scheduler) = self.connection.scheduler() else {
            return self.future.poll_unpin(context).map(Some);
        };
        if scheduler.is_heavy() != (weight == ClientWeight::Heavy) {
            return Poll::Ready(None);
        }
        let has_work = self.connection.client.lock().has_work();
        let _slice = if self.needs_slices && (has_work || weight == ClientWeight::Heavy) {
            ready!(scheduler.poll_slice(ticket, context))
        } else {
            // The work may have ended in another task while the connection was queued.
            *ticket = None;
            None
        };
        let (polled, cpu_time) = clock::measure(|| self.future.poll_unpin(context));
        self.connection.client.lock().charge(&scheduler, has_work, cpu_time);
        if weight == ClientWeight::Heavy {
            // Yield while holding the time slice, or the core would go to the same client's next connection.
            background::yield_after(cpu_time);
        }
        polled.map(Some)
    }
}

#[cfg(test)]
mod tests;
