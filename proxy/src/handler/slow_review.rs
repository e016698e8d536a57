//! Passes a read through while its review is slow.
//!
//! Reviews are also slow when the apiserver is overloaded, which is the worst time to give it the lists that a mirror could
//! serve. So a read counts as large unless it is known to be small.
//!
//! The cause may also be a hanging webhook, and weir cannot tell which it is. If no read were passed through,
//! every read would wait for that webhook's timeout. So small reads pass, and large reads pass one at a time:
//!
//! * A read of one object, or a watch without initial events, is passed through. It also leaves the queue of
//!   reviews if one review in flight is slow, and most have taken half that time.
//! * A read whose earlier response was small, or whose whole mirror is small, is passed through as a small
//!   list.
//! * Any other read needs the fallback limiter's single place for a large list. It queues for that place
//!   unless an earlier response has shown that it is large.
//!
//! A read that gets no place keeps waiting for its review. A watch that was passed through before its review
//! began asks for a new review later.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::{Interest, Scope};
use weir_core::options::WatchIntent;

use super::outcome::Outcome;
use super::verdict::{Access, Admission};
use super::{Proxy, RequestContext};
use crate::auth::{NoPermit, SlowReview};
use crate::flow_control::Rejection;
use crate::flow_control::fallback::{FallbackLimiter, FallbackPermit, ListKey, ListSize};
use crate::mirror::registry::MirrorState;
use crate::pass::Pass;

/// A mirror below both sizes has no large list.
const SMALL_MIRROR_OBJECTS: usize = 1_000;
const SMALL_MIRROR_BYTES: u64 = 2 << 20;

impl Proxy {
    /// Resolves once a read whose review is slow can be passed through. Until then the review may still decide.
    pub(super) async fn fall_back_when(
        &self,
        slow_review: &SlowReview,
        context: RequestContext<'_>,
    ) -> Outcome {
        slow_review.until_slow(|| context.is_cheap_upstream()).await;
        let fall_back = async {
            let is_small = context.is_cheap_upstream()
                || self.flow_control.fallback.known_size(ListKey::of(context.request))
                    == Some(ListSize::Small)
                || self.has_small_mirror(context).await == Some(true);
            let admission = if is_small {
                Admission::Limited(ListSize::guess(context.request))
            } else {
                Admission::PresumedLarge
            };
            let pass = Pass::SlowReview;
            self.fall_back(context, Access::Missing(NoPermit::Undecided), pass, admission).await
        };
        match Box::pin(fall_back).await {
            Ok(outcome @ Outcome::Delegate(_)) => outcome,
            Ok(_) | Err(_) => pending().await,
        }
    }

    /// Looks only at the total size, because the caller is not authorized yet. `None` without a ready mirror.
    async fn has_small_mirror(&self, context: RequestContext<'_>) -> Option<bool> {
        let RequestContext { parts, request, .. } = context;
        let id = request.choose_mirror(parts, self.mirrors.family(&request.resource))?.id;
        let state = self.mirrors.state(&id)?.borrow().clone();
        let MirrorState::Ready(mirror) = state else { return None };
        let all = Arc::new(Interest::all_of(Scope { namespace: None, name: None }));
        let total =
            mirror.shards().count_from(&all, mirror.newest()?, None, SMALL_MIRROR_OBJECTS).await.ok()?;
        Some(total.objects < SMALL_MIRROR_OBJECTS && total.list_bytes < SMALL_MIRROR_BYTES)
    }
}

impl RequestContext<'_> {
    /// Whether the read names one object, or is a watch without initial events.
    fn is_cheap_upstream(&self) -> bool {
        ListSize::guess(self.request) == ListSize::Object
            || (self.request.is_watch() && !matches!(self.watch_intent(), Some(WatchIntent::State { .. })))
    }

    /// Takes the permits of a read that may be large. It queues only while its size is unknown, so that the many small
    /// lists of a starting controller do not all wait for a webhook's timeout.
    pub(super) async fn admit_as_large(self, limiter: &FallbackLimiter) -> Result<FallbackPermit, Rejection> {
        let client = self.guard.client();
        let require_unknown = |rejection| match limiter.known_size(ListKey::of(self.request)) {
            Some(ListSize::Large) => Err(rejection),
            _ => Ok(()),
        };
        // The client never sees this rejection, so it must not reserve the next place for a retry.
        let list = match limiter.list(ListSize::Large, None) {
            Ok(list) => list,
            Err(rejection) => {
                require_unknown(rejection)?;
                let list = self.queue_list(limiter, ListSize::Large, Duration::ZERO).await?;
                require_unknown(rejection)?;
                list
            }
        };
        Ok(if self.request.is_watch() { limiter.watch(client)?.with_initial_events(list) } else { list })
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::time::{Instant, advance};

    use super::*;
    use crate::flow_control::ClientLimiter;
    use crate::flow_control::fallback::LARGE_RESPONSE_BYTES;
    use crate::request::ReadRequest;

    #[tokio::test(start_paused = true)]
    async fn only_a_rejection_that_the_client_sees_reserves_the_place_for_large_lists() {
        let list = Request::get("/api/v1/pods?resourceVersion=0").header("authorization", "Bearer token");
        let (parts, ()) = list.body(()).unwrap().into_parts();
        let request = ReadRequest::parse(&parts).unwrap();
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
                    context.admit_as_large(&limiter).await
                };
                admitted.unwrap_err();
                advance(Duration::from_secs(1)).await;
            }
            drop(in_flight);
            let other_client = Some(client.wrapping_add(1));
            assert_eq!(limiter.list(ListSize::Large, other_client).is_err(), is_seen);
        }
    }
}
