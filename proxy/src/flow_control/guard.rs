//! The request guard: holds an admitted request's limiter permits until its response ends, and charges its
//! cost to the client.

use std::hash::BuildHasher;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use http::request::Parts;
use http_body::{Body, Frame};
use tokio::sync::OwnedSemaphorePermit;
use weir_core::interest::Interest;
use weir_core::{GroupVersionResource, Status};
use weir_upstream::BoxError;

use super::in_flight::{Full, Kind, Open};
use super::rate::Account;
use super::{Clients, Of, is_expired_watch, is_refusal};
use crate::flow_control::line::Held;
use crate::handler::read::Outcome;
use crate::request::ReadRequest;
use crate::response::body::{ProxyBody, Segments};

/// The guard of an admitted request. Its permits are released when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Guest(Arc<Inside>);

#[derive(Debug)]
struct Inside {
    clients: Clients,
    client: u64,
    is_large: bool,
    places: Option<Places>,
    interest: OnceLock<u64>,
}

/// The per-client and global limiter permits of a list or watch.
#[derive(Debug)]
pub(super) struct Places {
    pub(super) kind: Kind,
    pub(super) of_one: Arc<Open>,
    pub(super) of_all: Arc<Open>,
    pub(super) _held: [Held; 2],
}

/// The replay permits that let a lagging watch read shard logs.
pub(crate) struct Late {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

/// The byte charge for a list or for initial events. Settled on drop, however the response ends.
pub(crate) struct Bill {
    guest: Guest,
    reserved: u64,
    sent: u64,
}

/// A response body that holds its request guard.
pub struct Served {
    body: ProxyBody,
    guest: Guest,
    bill: Option<Bill>,
    /// The size of the last list chunk, counted as in flight until the connection polls again.
    under_way: u64,
}

// === impl Guest ===

impl Guest {
    pub(super) fn new((clients, client): (Clients, u64), places: Option<Places>, is_large: bool) -> Self {
        Self(Arc::new(Inside { clients, client, is_large, places, interest: OnceLock::new() }))
    }

    /// The client's key. `None` if limits are disabled.
    pub(crate) fn client(&self) -> Option<u64> {
        self.0.clients.0.limits.map(|_| self.0.client)
    }

    /// Charges a rejection or an expired watch to the client's rate limit.
    pub(crate) fn noted(&self, request: &ReadRequest, outcome: &Outcome) {
        if is_expired_watch(request, outcome) {
            self.0.clients.account(self.0.client, Account::watch_expired);
        } else if is_refusal(outcome) {
            self.0.clients.account(self.0.client, Account::refused);
        }
    }

    /// Ties the guard to a streamed response body, and charges for the bytes of a large list.
    pub(crate) fn served(self, body: ProxyBody) -> ProxyBody {
        if self.0.places.is_none() || matches!(body, ProxyBody::Full(_)) {
            return body;
        }
        let bill = self.0.is_large.then(|| self.bill());
        ProxyBody::Served(Box::new(Served { body, guest: self, bill, under_way: 0 }))
    }

    /// Starts a byte charge. It reserves the size of the client's last large list, so that concurrent lists
    /// cost as much as sequential ones.
    pub(crate) fn bill(&self) -> Bill {
        let reserved = self.0.clients.reserve(self.0.client);
        Bill { guest: self.clone(), reserved, sent: 0 }
    }

    /// Registers a watch's interest. Returns 429 if it exceeds the per-client or global limit on interests.
    pub(crate) fn watches(
        &self,
        parts: &Parts,
        (resource, interest): (&GroupVersionResource, &Interest),
    ) -> Result<(), Status> {
        let Some(Places { of_one, of_all, .. }) = &self.0.places else { return Ok(()) };
        if interest.scope.name.is_some() {
            return Ok(());
        }
        let name = self.0.clients.0.keys.hash_one((resource, interest));
        let refused = |full: Full, of: Of| self.0.clients.full(parts, full, of);
        of_one.watch(name).map_err(|full| refused(full, Of::One))?;
        if let Err(full) = of_all.watch(name) {
            of_one.unwatch(name);
            return Err(refused(full, Of::All));
        }
        // A request has at most one interest.
        let _ = self.0.interest.set(name);
        Ok(())
    }

    /// Waits for the permits to read shard logs.
    pub(crate) async fn late(&self) -> Late {
        match &self.0.places {
            Some(Places { of_one, of_all, .. }) => {
                Late { _permits: [of_one.late().await, of_all.late().await] }
            }
            None => Late { _permits: [None, None] },
        }
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        let (Some(places), Some(interest)) = (&self.places, self.interest.get()) else { return };
        places.of_one.unwatch(*interest);
        places.of_all.unwatch(*interest);
    }
}

// === impl Bill ===

impl Bill {
    /// Records bytes sent.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }
}

impl Drop for Bill {
    fn drop(&mut self) {
        let Inside { clients, client, .. } = &*self.guest.0;
        clients.paid(*client, (self.reserved, self.sent));
    }
}

// === impl Served ===

impl Served {
    /// The wrapped body.
    pub(crate) fn body(&self) -> &ProxyBody {
        &self.body
    }

    /// Polls the next frame. A new poll means that the previous frame is no longer in flight.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Segments>, BoxError>>> {
        self.takes(0);
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            let length = frame.data_ref().map_or(0, Segments::len);
            self.takes(length as u64);
            if let Some(bill) = &mut self.bill {
                bill.add(length);
            }
        }
        Poll::Ready(frame)
    }

    fn takes(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.under_way, bytes);
        if let Some(Places { kind: Kind::List, of_one, of_all, .. }) = &self.guest.0.places
            && before != bytes
        {
            of_one.moved(before, bytes);
            of_all.moved(before, bytes);
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.takes(0);
    }
}
