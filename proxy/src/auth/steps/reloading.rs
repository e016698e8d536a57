//! Lets lists and watches wait while the inputs that would decide them reload.
//!
//! A restart of all apiservers ends every watch and empties the local authorizer at the same moment. Each of a kubelet's 40 watches
//! would then cost the starting apiserver a review. So only a few reads are reviewed, which a lone client does not notice, and the
//! others wait. In a large cluster the pods take a minute, so a read that has waited for long gets 429 and comes again. Its kubelet
//! loses little, since it learns of new pods only from the same list. No permission lasts longer for this.
//!
//! A proxy of shard nodes takes up to a second to learn of such a restart, and reviews every read until then.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use weir_core::request_info::{RequestInfo, Verb};
use weir_daemon::limiter::TokenBucket;

use crate::auth::caller::Caller;
use crate::auth::decisions::{DecisionKey, DecisionSource};
use crate::auth::local::{LocalAuthorizer, Reload};
use crate::auth::{Authorizer, NoPermit, QUEUE_TIMEOUT};

/// The reads that are reviewed during a reload. The burst holds all watches of one kubelet.
const REVIEWS_PER_SECOND: u64 = 20;
const REVIEW_BURST: u64 = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(1_000 / REVIEWS_PER_SECOND);

/// The reads that wait for one [`Reload`]. Each is a request in flight, so flow control bounds their number.
#[derive(Debug)]
pub(in crate::auth) struct ReloadQueue {
    /// One permit, first in first out. Only its holder polls.
    front: Semaphore,
    reviews: Mutex<TokenBucket>,
    reloaded: Notify,
}

/// The end of a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Reloaded,
    /// It is this read's turn for a review.
    Review,
}

impl Default for ReloadQueue {
    fn default() -> Self {
        let reviews = TokenBucket::new(REVIEWS_PER_SECOND, REVIEW_BURST, Instant::now());
        Self { front: Semaphore::new(1), reviews: Mutex::new(reviews), reloaded: Notify::new() }
    }
}

impl ReloadQueue {
    async fn wait(&self, is_reloading: impl Fn() -> bool) -> Release {
        let reloaded = self.reloaded.notified();
        if !is_reloading() {
            return Release::Reloaded;
        }
        let at_front = async {
            // The semaphore is never closed.
            let _front = self.front.acquire().await;
            while is_reloading() {
                if self.take_review() {
                    return Release::Review;
                }
                sleep(POLL_INTERVAL).await;
            }
            self.reloaded.notify_waiters();
            Release::Reloaded
        };
        tokio::select! {
            biased;
            () = reloaded => Release::Reloaded,
            release = at_front => release,
        }
    }

    fn take_review(&self) -> bool {
        let now = Instant::now();
        let mut reviews = self.reviews.lock();
        let is_free = reviews.delay(now).is_none();
        reviews.take(is_free.into(), now);
        is_free
    }
}

impl Authorizer {
    /// Whether any read may have to wait.
    pub(in crate::auth) fn is_any_input_reloading(&self) -> bool {
        let now = Instant::now();
        [Reload::Rbac, Reload::Pods].into_iter().any(|reload| self.local.is_reloading(reload, now))
    }

    /// Waits until the inputs of a read are back, or it may be reviewed. A get does not wait, since its review costs upstream no
    /// more than the get would. Call it only for a credential that is known to be valid, or invented tokens could fill the queue.
    pub(in crate::auth) async fn wait_for_inputs(
        &self,
        key: DecisionKey,
        caller: &Caller,
        info: &RequestInfo,
    ) -> Result<(), NoPermit> {
        let Some(read) = self.local_attributes(info).filter(|_| info.verb != Verb::Get) else {
            return Ok(());
        };
        if self.decisions.has_verdict(key).await {
            return Ok(());
        }
        let needs_pods =
            matches!(caller, Caller::User(user) if LocalAuthorizer::needs_pods(&user.identity(), &read));
        let wait = async {
            if self.wait_for(Reload::Rbac).await == Release::Reloaded && needs_pods {
                self.wait_for(Reload::Pods).await;
            }
        };
        timeout(QUEUE_TIMEOUT, wait).await.map_err(|_| {
            self.decision_metrics.count(DecisionSource::QueueTimeout);
            NoPermit::QueueFull
        })
    }

    /// Does not wait while upstream is away, since an earlier decision then stands in for the review.
    async fn wait_for(&self, reload: Reload) -> Release {
        let is_reloading = || {
            let now = Instant::now();
            // Waiting reads count as requests, so that the other inputs are still current when this one is back.
            self.local.on_request(now);
            self.local.is_reloading(reload, now)
                && !self.upstream.is_suspect()
                && self.upstream.has_responded()
        };
        self.reload_queues[reload as usize].wait(is_reloading).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_and_a_trickle_are_reviewed_in_order_and_the_rest_leave_together() {
        let queue = ReloadQueue::default();
        let start = Instant::now();
        let end = start + Duration::from_millis(2_020);
        let wait = async |_| (queue.wait(|| Instant::now() < end).await, Instant::now());
        let releases = join_all((0..1_000).map(wait)).await;
        let reviewed = releases.iter().filter(|(release, _)| *release == Release::Review).count();
        assert!((85..=90).contains(&reviewed), "{reviewed}");
        assert!(releases[..50].iter().all(|release| *release == (Release::Review, start)));
        assert!(releases.iter().all(|(_, at)| *at <= end + POLL_INTERVAL));
    }
}
