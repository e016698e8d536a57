//! Whose a connection is, and so when and where it is worked on: in that client's turns, and in the background while it is heavy.
//!
//! It is its address's until somebody is given something there. To ask is not enough: anybody can make up tokens, and would have
//! new turns with each.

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

use super::Clients;
use super::turns::{Place, Turns};
use crate::http::{aside, background};

/// The client of a connection. Clones are of the same connection.
#[derive(Clone, Debug)]
pub(in crate::http) struct Owner {
    clients: Clients,
    client: Arc<Mutex<Client>>,
}

#[derive(Debug)]
struct Client {
    /// `None` while it is the address.
    key: Option<u64>,
    /// `None` where nobody is limited.
    turns: Option<Arc<Turns>>,
}

/// That of who has sent a request, to its connection.
pub(in crate::http) struct Claim {
    owner: Option<Owner>,
    key: u64,
}

/// Who has answered a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum Voucher {
    /// Against a permit.
    Mirror,
    /// It answers some paths to anybody, so that takes no connection from another client.
    Upstream,
}

/// Something that is done for an owner.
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
    /// The owner of a new connection.
    pub(in crate::http) fn connected(&self, from: IpAddr) -> Owner {
        let client = Client { key: None, turns: self.turns(self.at(Some(from))) };
        Owner { clients: self.clone(), client: Arc::new(Mutex::new(client)) }
    }

    pub(in crate::http) fn claim(&self, parts: &Parts) -> Claim {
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
    /// The request was answered so.
    pub(in crate::http) fn settle(self, by: Voucher, status: StatusCode) {
        let Some(owner) = self.owner.filter(|_| status.is_success()) else { return };
        let mut client = owner.client.lock();
        if client.key.is_none_or(|key| key != self.key && by == Voucher::Mirror) {
            *client = Client { key: Some(self.key), turns: owner.clients.turns(self.key) };
        }
    }
}

// === impl Owner ===

impl Owner {
    /// Does the work of the connection.
    pub(in crate::http) async fn serve<T: Send + 'static>(self, future: BoxFuture<'static, T>) -> T {
        Work { future, owner: self, takes_turns: true }.run().await
    }

    /// Decides about one of its requests. That of a heavy client, whose turns are far apart, goes on in a task of its own once it
    /// has to wait: others may come to wait for what it has begun, a connection to upstream or a list that is compressed for all.
    pub(in crate::http) async fn decide<T: Send + 'static>(self, mut future: BoxFuture<'static, T>) -> T {
        let here = poll_fn(|context| match future.poll_unpin(context) {
            Poll::Pending if self.turns().is_some_and(|turns| turns.is_heavy()) => Poll::Ready(None),
            polled => polled.map(Some),
        });
        if let Some(decided) = here.await {
            return decided;
        }
        aside::on(&Handle::current(), Work { future, owner: self, takes_turns: false }.run()).await
    }

    fn turns(&self) -> Option<Arc<Turns>> {
        self.client.lock().turns.clone()
    }
}

// === impl Work ===

impl<T: Send + 'static> Work<'static, T> {
    /// To its end, wherever its owner's is done.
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
    /// To its end, here; `None` where its owner's weight has changed before.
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
            // Within the turn, or the core would go to the next connection of the same client.
            background::give_way(worked);
        }
        polled.map(Some)
    }
}

/// What this thread has used. By the clock every client of a busy machine would be heavy.
fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
