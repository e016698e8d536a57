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

use weir_core::interest::{Interest, Scope};
use weir_core::options::WatchIntent;

use super::outcome::Outcome;
use super::verdict::{Access, Admission, Verdict};
use super::{Proxy, RequestContext};
use crate::auth::{NoPermit, SlowReview};
use crate::flow_control::fallback::{ListKey, ListSize};
use crate::mirror::registry::MirrorState;
use crate::pass::Pass;

/// The apiserver may be overloaded, so only a mirror below both sizes is trusted to have no large list.
const SMALL_UNDER_OVERLOAD_OBJECTS: usize = 1_000;
const SMALL_UNDER_OVERLOAD_BYTES: u64 = 2 << 20;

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
            let verdict = Verdict::Pass(Pass::SlowReview, admission);
            self.conclude(context, Access::Missing(NoPermit::Undecided), verdict).await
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
        let total = mirror
            .shards()
            .count_from(&all, mirror.newest()?, None, SMALL_UNDER_OVERLOAD_OBJECTS)
            .await
            .ok()?;
        Some(total.objects < SMALL_UNDER_OVERLOAD_OBJECTS && total.list_bytes < SMALL_UNDER_OVERLOAD_BYTES)
    }
}

impl RequestContext<'_> {
    /// Whether the read names one object, or is a watch without initial events.
    fn is_cheap_upstream(&self) -> bool {
        ListSize::guess(self.request) == ListSize::Object
            || (self.request.is_watch() && !matches!(self.watch_intent(), Some(WatchIntent::State { .. })))
    }
}
