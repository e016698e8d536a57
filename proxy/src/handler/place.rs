//! Takes a read's place in the fallback limiter.
//!
//! A list takes a free place, and otherwise queues. A watch takes a watch's place, and then waits for the place of a list
//! if it has initial events, or options that weir cannot read.

use std::future::pending;
use std::time::Duration;

use tokio::time::{sleep, timeout_at};
use weir_core::options::WatchIntent;

use super::RequestContext;
use crate::flow_control::Rejection;
use crate::flow_control::fallback::{FallbackLimiter, FallbackPermit, ListKey, ListSize};

/// The other way in which a read may still be served. The caller waits for it too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Alternative {
    /// There is none. A large list does not queue, but gets 429 at once.
    None,
    /// The mirror finishes loading. A list that does not take a free place waits for `delay` before it queues. A watch
    /// needs the place of a brief watch, and waits for the mirror if there is none.
    Load { takes_free_place: bool, delay: Duration },
    /// Other lists release the memory for large objects.
    Memory,
    /// A slow review ends. The read queues only while its size is unknown, so that the many small lists of a starting
    /// controller do not all wait for a webhook's timeout.
    Review,
    /// Upstream rejects the read as invalid. A list always queues, since only the queue heeds the size of an earlier
    /// response that upstream has sent after all.
    Invalid,
}

impl RequestContext<'_> {
    /// Takes all permits that the read needs upstream. A queued read waits until [`Self::wait_deadline`].
    pub(super) async fn take_place(
        self,
        limiter: &FallbackLimiter,
        size: ListSize,
        alternative: Alternative,
    ) -> Result<FallbackPermit, Rejection> {
        let Self { request, guard, .. } = self;
        if !request.is_watch() {
            return self.take_list_place(limiter, size, alternative).await;
        }
        if alternative == Alternative::Review {
            // The read may yet be served, so it holds no watch's place while it queues.
            let list = self.take_list_place(limiter, size, alternative).await?;
            return Ok(limiter.watch(guard.client())?.with_initial_events(list));
        }
        let watch = match alternative {
            Alternative::Load { .. } => match limiter.brief_watch(guard.client()) {
                Some(watch) => watch,
                None => pending().await,
            },
            _ => limiter.watch(guard.client())?,
        };
        let list = if size == ListSize::Large {
            self.queue(limiter, size, Duration::ZERO).await?
        } else if matches!(self.watch_intent(), Some(WatchIntent::State { .. }) | None) {
            // The places of watches bound these waits, so they do not count against the queue.
            let size = if request.reads_everything() { ListSize::Large } else { ListSize::guess(request) };
            self.wait_for_list(limiter, size, Duration::ZERO).await?
        } else {
            return Ok(watch);
        };
        Ok(watch.with_initial_events(list))
    }

    async fn take_list_place(
        self,
        limiter: &FallbackLimiter,
        size: ListSize,
        alternative: Alternative,
    ) -> Result<FallbackPermit, Rejection> {
        let client = self.guard.client();
        let delay = match alternative {
            Alternative::Load { takes_free_place: false, delay } => {
                return self.queue(limiter, size, delay).await;
            }
            Alternative::Invalid => return self.queue(limiter, size, Duration::ZERO).await,
            Alternative::Load { delay, .. } => delay,
            _ => Duration::ZERO,
        };
        // During a slow review the client sees no rejection, so none may reserve the next place for its retry.
        let rejection = match limiter.list(size, client.filter(|_| alternative != Alternative::Review)) {
            Ok(permit) => return Ok(permit),
            Err(rejection) => rejection,
        };
        let may_queue = || match alternative {
            Alternative::None => size != ListSize::Large,
            Alternative::Review => limiter.known_size(ListKey::of(self.request)) != Some(ListSize::Large),
            Alternative::Load { .. } | Alternative::Memory | Alternative::Invalid => true,
        };
        if !may_queue() {
            return Err(rejection);
        }
        let permit = self.queue(limiter, size, delay).await?;
        // The lists ahead may have shown this one to be large.
        may_queue().then_some(permit).ok_or(rejection)
    }

    async fn queue(
        self,
        limiter: &FallbackLimiter,
        size: ListSize,
        delay: Duration,
    ) -> Result<FallbackPermit, Rejection> {
        let _waiting = limiter.admit_to_queue(self.guard.client())?;
        self.wait_for_list(limiter, size, delay).await
    }

    async fn wait_for_list(
        self,
        limiter: &FallbackLimiter,
        size: ListSize,
        delay: Duration,
    ) -> Result<FallbackPermit, Rejection> {
        let permit = async {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            limiter.wait_for_list(size, ListKey::of(self.request), self.guard).await
        };
        timeout_at(self.wait_deadline(), permit).await.map_err(|_| limiter.reject_list())
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::time::{Instant, advance};

    use super::*;
    use crate::flow_control::fallback::LARGE_RESPONSE_BYTES;
    use crate::flow_control::{ClientLimiter, RequestGuard};
    use crate::request::ReadRequest;

    #[tokio::test(start_paused = true)]
    async fn only_a_rejection_that_the_client_sees_reserves_the_place_for_large_lists() {
        let list = Request::get("/api/v1/pods?resourceVersion=0").header("authorization", "Bearer token");
        let (parts, ()) = list.body(()).unwrap().into_parts();
        let request = ReadRequest::parse(&parts, false).unwrap();
        let guard = ClientLimiter::default().admit(&parts, &request).unwrap();
        let client = guard.client().unwrap();
        let context = RequestContext {
            parts: &parts,
            request: &request,
            guard: &guard,
            received: Instant::now(),
            load_timeout: Duration::from_secs(10),
        };
        for is_seen in [true, false] {
            let limiter = FallbackLimiter::new(50);
            limiter.record_size(ListKey::of(&request), LARGE_RESPONSE_BYTES);
            let in_flight = limiter.list(ListSize::Large, None).unwrap();
            // A client gets a reservation when it is rejected again after its Retry-After.
            for _ in 0..2 {
                let admitted = if is_seen {
                    limiter.list(ListSize::Large, Some(client))
                } else {
                    context.take_place(&limiter, ListSize::Large, Alternative::Review).await
                };
                admitted.unwrap_err();
                advance(Duration::from_secs(1)).await;
            }
            drop(in_flight);
            let other_client = Some(client.wrapping_add(1));
            assert_eq!(limiter.list(ListSize::Large, other_client).is_err(), is_seen);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn invalid_lists_go_one_at_a_time_once_upstream_has_sent_a_large_response() {
        let (parts, ()) =
            Request::get("/api/v1/pods?fieldSelector=spec.later%3Da").body(()).unwrap().into_parts();
        let request = ReadRequest::parse(&parts, false).unwrap();
        let context = RequestContext {
            parts: &parts,
            request: &request,
            guard: &RequestGuard::unlimited(),
            received: Instant::now(),
            load_timeout: Duration::from_secs(10),
        };
        for (bytes, is_admitted) in [(LARGE_RESPONSE_BYTES - 1, true), (LARGE_RESPONSE_BYTES, false)] {
            let limiter = FallbackLimiter::new(50);
            limiter.record_size(ListKey::of(&request), bytes);
            let take_place = || context.take_place(&limiter, ListSize::Small, Alternative::Invalid);
            let _in_flight = take_place().await.unwrap();
            assert_eq!(take_place().await.is_ok(), is_admitted, "{bytes} bytes");
        }
    }
}
