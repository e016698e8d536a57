//! Lets a read go upstream while its review is slow, as behind an admission webhook that hangs.
//!
//! The review goes on in a task of its own, so that its decision serves later reads, and moves a watch to its mirror.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use http::request::Parts;
use tokio::sync::{Notify, oneshot};
use weir_core::request_info::RequestInfo;

use crate::auth::caller::Caller;
use crate::auth::decisions::{DecisionKey, ReviewOutcome};
use crate::auth::review::limit::ReviewPermit;
use crate::auth::{Authorizer, Permit};

/// Tells a read that its review is slow.
#[derive(Debug)]
pub(crate) struct SlowReview {
    after: Duration,
    under_way: Notify,
    queued: Notify,
}

impl SlowReview {
    /// A review is slow once it has taken this long.
    pub(crate) fn after(after: Duration) -> Self {
        Self { after, under_way: Notify::new(), queued: Notify::new() }
    }

    /// For a caller that has no other way than to wait.
    pub(in crate::auth) fn never() -> Self {
        Self::after(Duration::MAX)
    }

    /// Resolves when the read's own review is slow. A read that `may_leave_queue` also stops waiting behind the slow reviews
    /// of others.
    pub(crate) async fn until_slow(&self, may_leave_queue: impl FnOnce() -> bool) {
        tokio::select! {
            () = self.under_way.notified() => return,
            () = self.queued.notified() => {}
        }
        if !may_leave_queue() {
            self.under_way.notified().await;
        }
    }
}

impl Authorizer {
    /// Notifies `slow` once a read has waited for long behind slow reviews. A herd whose reviews are quick stays in the queue.
    pub(in crate::auth) async fn watch_queue(&self, key: DecisionKey, slow: &SlowReview) -> Infallible {
        loop {
            let is_passable = self.upstream.responds_after(slow.after).await || !self.decisions.has(key);
            if is_passable && self.limiter.are_reviews_slow(slow.after) {
                slow.queued.notify_one();
                break;
            }
        }
        pending().await
    }

    /// Runs a review, and notifies `slow` if it takes long. With a permit, which bounds their number, it goes on when
    /// this future is dropped. `None` at shutdown.
    pub(in crate::auth) async fn run_review<T: Send + 'static>(
        &self,
        key: DecisionKey,
        permit: Option<ReviewPermit>,
        slow: &SlowReview,
        review: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let result = async {
            let Some(permit) = permit else { return Some(review.await) };
            let (sender, result) = oneshot::channel();
            self.upstream.lifecycle().spawn_until_shutdown("review", async move {
                let _permit = permit;
                // The request may have been passed through.
                let _ = sender.send(review.await);
            });
            result.await.ok()
        };
        let notify = async {
            // If upstream hangs as a whole, an earlier decision serves the read, and passing it would not.
            if self.upstream.responds_after(slow.after).await || !self.decisions.has(key) {
                slow.under_way.notify_one();
            }
            pending().await
        };
        tokio::select! {
            biased;
            result = result => result,
            never = notify => never,
        }
    }

    /// Authorizes a read by a current decision or locally, without any request to upstream.
    pub(crate) async fn authorize_from_memory(&self, parts: &Parts, info: &RequestInfo) -> Option<Permit> {
        if let Some(permit) = self.authorize_without_review(parts, info).await {
            return Some(permit);
        }
        let caller = Caller::of(parts).ok()?;
        let caller_key = self.decisions.caller_key(&caller);
        let key = self.decision_key(caller_key, info);
        let verdict = self.cached_verdict(key, caller_key, &caller, info).await?;
        if verdict.reviewed != ReviewOutcome::Allowed || self.is_in_grace(verdict.at) {
            return None;
        }
        self.follow_pod_of(&caller);
        Some(self.reviewed_permit(key, caller, caller_key, info, verdict).await)
    }

    /// Authorizes a read again in the background, so that [`Self::authorize_from_memory`] finds the decision.
    pub(crate) fn authorize_again(&self, parts: &Parts, info: &RequestInfo) {
        let (this, parts, info) = (self.clone(), parts.clone(), info.clone());
        self.upstream.lifecycle().spawn_until_shutdown("review", async move {
            this.authorize(&parts, &info, &SlowReview::never()).await
        });
    }

    /// Whether weir has verified the caller's certificate, or upstream has accepted its token.
    pub(crate) fn is_accepted(&self, parts: &Parts) -> bool {
        matches!(Caller::of(parts), Ok(Caller::User(_))) || self.upstream.has_accepted(&parts.headers)
    }
}
