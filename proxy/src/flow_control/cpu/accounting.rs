//! Attributes a connection to a client, and so schedules it in that client's time slices and on the
//! background runtime while the client is heavy.
//!
//! A connection belongs to its source address until a request on it succeeds. Presenting a credential is not
//! enough, because each made-up token would get its own time slices.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http::request::Parts;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

use super::scheduler::{Place, Turns};
use crate::flow_control::Clients;
use crate::flow_control::cpu::{background, spawned};

/// The client of a connection. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    clients: Clients,
    client: Arc<Mutex<Client>>,
}

#[derive(Debug)]
struct Client {
    /// `None` while the connection belongs to its source address.
    key: Option<u64>,
    /// `None` if limits are disabled.
    turns: Option<Arc<Turns>>,
}

/// Attributes the connection's CPU time to this request's client if the request succeeds.
pub(crate) struct Claim {
    owner: Option<Owner>,
    key: u64,
}

/// The source of a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Voucher {
    /// A mirror, which serves only authorized callers.
    Mirror,
    /// Upstream. It serves some paths to any caller, so its response does not take a connection from another
    /// client.
    Upstream,
}

/// A future whose CPU time is charged to a connection's client.
struct Work<'a, T> {
    future: BoxFuture<'a, T>,
    owner: Owner,
    takes_turns: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    Light,
    Heavy,
}

// === impl Clients ===

impl Clients {
    /// Attributes a new connection to its source address.
    pub(crate) fn connected(&self, from: IpAddr) -> Owner {
        let client = Client { key: None, turns: self.turns(self.at(Some(from))) };
        Owner { clients: self.clone(), client: Arc::new(Mutex::new(client)) }
    }

    pub(crate) fn claim(&self, parts: &Parts) -> Claim {
        Claim { owner: parts.extensions.get().cloned(), key: self.client(parts) }
    }

    fn turns(&self, key: u64) -> Option<Arc<Turns>> {
        let limits = self.0.limits.as_ref()?;
        let new = || Arc::new(Turns::new(key, limits.turns, limits.processor, self.0.several.clone()));
        Some(self.0.state.lock().turns.get_or_insert(key, new).clone())
    }
}

// === impl Claim ===

impl Claim {
    /// Applies the claim if `status` is a success.
    pub(crate) fn settle(self, by: Voucher, status: StatusCode) {
        let Some(owner) = self.owner.filter(|_| status.is_success()) else { return };
        let mut client = owner.client.lock();
        if client.key.is_none_or(|key| key != self.key && by == Voucher::Mirror) {
            *client = Client { key: Some(self.key), turns: owner.clients.turns(self.key) };
        }
    }
}

// === impl Owner ===

impl Owner {
    /// Runs the connection's future in its client's time slices.
    pub(crate) async fn serve<T: Send + 'static>(self, future: BoxFuture<'static, T>) -> T {
        Work { future, owner: self, takes_turns: true }.run().await
    }

    /// Runs a request handler. A heavy client's time slices are far apart, so its handler moves to a spawned
    /// task once it is pending: other clients may wait on work that it started, such as an upstream
    /// connection or a shared compressed list.
    pub(crate) async fn decide<T: Send + 'static>(self, mut future: BoxFuture<'static, T>) -> T {
        let here = poll_fn(|context| match future.poll_unpin(context) {
            Poll::Pending if self.turns().is_some_and(|turns| turns.is_heavy()) => Poll::Ready(None),
            polled => polled.map(Some),
        });
        if let Some(decided) = here.await {
            return decided;
        }
        spawned::on(&Handle::current(), Work { future, owner: self, takes_turns: false }.run()).await
    }

    fn turns(&self) -> Option<Arc<Turns>> {
        self.client.lock().turns.clone()
    }
}

// === impl Work ===

impl<T: Send + 'static> Work<'static, T> {
    /// Runs the future to completion, moving it between runtimes as the client becomes heavy or light.
    async fn run(mut self) -> T {
        let Clients(shared) = self.owner.clients.clone();
        loop {
            if let Some(done) = self.run_while(Weight::Light).await {
                return done;
            }
            let _counted = self.takes_turns.then(|| shared.metrics.heavy_connection());
            let heavy = async move { self.run_while(Weight::Heavy).await.ok_or(self) };
            match Box::pin(shared.background.run(heavy)).await {
                Ok(done) => return done,
                Err(rest) => self = rest,
            }
        }
    }
}

impl<T> Work<'_, T> {
    /// Runs the future on the current runtime. Returns `None` if the client's weight changes first.
    async fn run_while(&mut self, weight: Weight) -> Option<T> {
        let mut place = None;
        poll_fn(|context| self.poll_while(weight, &mut place, context)).await
    }

    fn poll_while(
        &mut self,
        weight: Weight,
        place: &mut Option<Place>,
        context: &mut Context<'_>,
    ) -> Poll<Option<T>> {
        let Some(turns) = self.owner.turns() else { return self.future.poll_unpin(context).map(Some) };
        if turns.is_heavy() != (weight == Weight::Heavy) {
            return Poll::Ready(None);
        }
        let _turn = if self.takes_turns { ready!(turns.poll_turn(place, context)) } else { None };
        let before = processor_time();
        let polled = self.future.poll_unpin(context);
        let worked = processor_time().saturating_sub(before);
        turns.spend(worked);
        if weight == Weight::Heavy {
            // Yield while holding the time slice, or the core would go to the same client's next connection.
            background::give_way(worked);
        }
        polled.map(Some)
    }
}

/// This thread's CPU time. By wall-clock time, every client of a busy machine would be heavy.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
