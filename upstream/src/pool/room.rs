//! The concurrency limiter of a sub-pool, with a total and a per-client limit. Without the latter, a client
//! that never reads its responses could hold every permit indefinitely.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::error::ConnectError;
use crate::identity::ClientIdentity;
use crate::instance::Instance;
use crate::pool::credential_state::Party;

/// The per-client limit is the total divided by this.
const SHARES: usize = 4;

/// The concurrency limiter of one sub-pool.
#[derive(Debug)]
pub(super) struct Room {
    places: usize,
    taken: Mutex<Taken>,
}

/// The permits in use. The map has at most one entry per request in flight.
#[derive(Debug, Default)]
struct Taken {
    all: usize,
    by: HashMap<u64, usize>,
}

/// A permit, released on drop.
#[derive(Debug)]
pub(super) struct Held {
    room: Arc<Room>,
    client: Option<u64>,
}

// === impl Room ===

impl Room {
    /// Creates a limiter with `places` permits.
    pub(super) fn new(places: usize) -> Arc<Self> {
        Arc::new(Self { places, taken: Mutex::default() })
    }

    /// Acquires a permit or fails immediately. A request without a client is weir's own and has no per-client
    /// limit.
    pub(super) fn enter(
        self: &Arc<Self>,
        (client, party): (Option<ClientIdentity>, Party),
        instance: &Instance,
    ) -> Result<Held, ConnectError> {
        let name = || instance.name().to_owned();
        let client = client.map(|client| client.among(party));
        let mut taken = self.lock();
        if taken.all >= self.places {
            return Err(ConnectError::Full { instance: name() });
        }
        if let Some(client) = client {
            let most = self.share();
            let of_one = taken.by.entry(client).or_default();
            if *of_one >= most {
                return Err(ConnectError::Share { instance: name() });
            }
            *of_one += 1;
        }
        taken.all += 1;
        Ok(Held { room: self.clone(), client })
    }

    /// The per-client limit.
    pub(super) fn share(&self) -> usize {
        (self.places / SHARES).max(1)
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(super) fn taken(&self) -> usize {
        self.lock().all
    }
}

// === impl Held ===

impl Drop for Held {
    fn drop(&mut self) {
        let mut taken = self.room.lock();
        taken.all -= 1;
        let Some(client) = self.client else { return };
        let Some(of_one) = taken.by.get_mut(&client) else { return };
        *of_one -= 1;
        if *of_one == 0 {
            taken.by.remove(&client);
        }
    }
}
