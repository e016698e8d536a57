//! The per-client rate limits on rejected requests and on the bytes of large lists.

use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

use super::config::{ClientLimits, MAX_CLIENTS, RateLimit};
use super::in_flight::Limit;
use super::rejection::Rejection;

/// The token buckets of the clients that have been charged. Evicting a client resets its limits.
#[derive(Debug)]
pub(super) struct RateLimiter {
    limits: ClientLimits,
    pub(super) clients: Mutex<LruCache<u64, ClientBuckets>>,
}

#[derive(Debug)]
pub(super) struct ClientBuckets {
    rejections: TokenBucket,
    /// Expired watches that do not count as rejections.
    expired_watches: TokenBucket,
    list_bytes: TokenBucket,
    /// The size in bytes of the client's last large list.
    last_list: u64,
}

impl RateLimiter {
    pub(super) fn new(limits: ClientLimits) -> Self {
        Self { limits, clients: Mutex::new(LruCache::sparse(MAX_CLIENTS)) }
    }

    /// Fails if the client has exceeded a rate limit that applies to its request.
    pub(super) fn check(&self, client: u64, is_charged_by_bytes: bool) -> Result<(), (Limit, Rejection)> {
        let mut clients = self.clients.lock();
        let Some(buckets) = clients.get_mut(&client) else { return Ok(()) };
        let now = Instant::now();
        if let Some(delay) = buckets.rejections.delay(now) {
            return Err((Limit::RejectedRequests, Rejection::RejectedRequestRate(retry_after(delay))));
        }
        match buckets.list_bytes.delay(now).filter(|_| is_charged_by_bytes) {
            Some(delay) => Err((Limit::ListBytes, Rejection::ListByteRate(retry_after(delay)))),
            None => Ok(()),
        }
    }

    pub(super) fn charge_rejection(&self, client: u64) {
        self.update(client, |buckets, now| buckets.rejections.take(1, now));
    }

    /// Charges a watch that could not start from its resourceVersion. After a restart this happens once to
    /// every watch of the client, and must not lock it out of the lists that it needs next.
    pub(super) fn charge_expired_watch(&self, client: u64) {
        self.update(client, |buckets, now| {
            if !buckets.expired_watches.take_up_to(1, now) {
                buckets.rejections.take(1, now);
            }
        });
    }

    /// Charges the size of the client's last large list as an estimate for the next, and returns it.
    pub(super) fn reserve_bytes(&self, client: u64) -> u64 {
        self.clients.lock().get_mut(&client).map_or(0, |buckets| {
            buckets.list_bytes.take(buckets.last_list, Instant::now());
            buckets.last_list
        })
    }

    /// Refunds a reservation and charges the bytes sent, if they amount to a large list.
    pub(super) fn settle_bytes(&self, client: u64, reserved: u64, sent: u64) {
        let cost = if sent >= self.limits.large_list_bytes { sent } else { 0 };
        if cost == 0 && reserved == 0 {
            return;
        }
        self.update(client, |buckets, now| {
            buckets.list_bytes.refund(reserved, now);
            buckets.list_bytes.take(cost, now);
            if cost > 0 {
                buckets.last_list = cost;
            }
        });
    }

    fn update(&self, client: u64, change: impl FnOnce(&mut ClientBuckets, Instant)) {
        let ClientLimits { rejections, list_bytes, per_client, .. } = self.limits;
        let now = Instant::now();
        let new = || ClientBuckets {
            rejections: rejections.bucket(now),
            expired_watches: RateLimit { burst: per_client.watches.into(), ..rejections }.bucket(now),
            list_bytes: list_bytes.bucket(now),
            last_list: 0,
        };
        change(self.clients.lock().get_or_insert_mut(client, new), now);
    }
}

fn retry_after(delay: Duration) -> u32 {
    u32::try_from(delay.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX).max(1)
}
