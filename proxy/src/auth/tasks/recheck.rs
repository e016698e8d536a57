//! The task that periodically reauthorizes open watches. Its reviews are rate limited, so more watches mean a
//! longer period, not more load.
//!
//! [`WatchGrants`] acts on the results; nothing here decides access. A review that fails, or that upstream
//! cannot decide, is retried on schedule and ends no watch before the re-check limit, unless upstream is unreachable
//! and the watch's grace has ended, or the review follows a denial.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use weir_daemon::limiter::TokenBucket;

use crate::auth::caller::Caller;
use crate::auth::decisions::{CallerKey, ReviewOutcome, ReviewResult};
use crate::auth::grants::{DueReview, RevocationCause, Step, WatchGrants};
use crate::auth::identity::IDENTITY_TTL;
use crate::auth::{Authorizer, review};

/// The maximum reviews in flight. More would only queue at a slow upstream.
const MAX_IN_FLIGHT: usize = 32;
/// The number of scans for expired grants per expiry period.
const EXPIRY_SCANS: u32 = 20;
/// The shortest interval of a timer.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Local grants are copied to the decision cache, for use in an outage, in one round out of this many.
/// That round evaluates even those whose inputs are unchanged, which keeps the pod index in use.
/// It visits every watch, so it is rare until an outage has begun.
const RECORD_EVERY: u64 = 12;
const RECORD_EVERY_IN_OUTAGE: u64 = 3;

/// The reauthorization task.
#[derive(Debug)]
pub struct Rechecks {
    authorizer: Authorizer,
    rate: NonZeroU32,
    /// Whether a review has found upstream unreachable since the last round.
    has_seen_outage: AtomicBool,
}

impl Rechecks {
    /// Creates the task for the authorizer's watch grants, limited to `rate` reviews per second.
    pub fn new(authorizer: Authorizer, rate: NonZeroU32) -> Self {
        authorizer.recheck_metrics.set_rate(rate);
        Self { authorizer, rate, has_seen_outage: AtomicBool::new(false) }
    }

    /// Runs until dropped.
    pub async fn run(self) {
        let cross_checks = self.authorizer.run_cross_checks();
        tokio::join!(Box::pin(self.send_reviews()), Box::pin(self.evaluate_locally()), cross_checks);
    }

    /// Checks all open watches once in each round, which notices any change of pods, service accounts,
    /// certificates and the inputs' state. RBAC changes are also evaluated as they arrive.
    async fn evaluate_locally(&self) {
        let mut rounds = tokio::time::interval(self.grants().limits().min_interval.max(MIN_INTERVAL));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_blind = false;
        for round in 0..=u64::MAX {
            rounds.tick().await;
            let upstream = &self.authorizer.upstream;
            let is_outage = upstream.is_suspect() || upstream.is_restarting();
            let mut record_every = RECORD_EVERY;
            if self.has_seen_outage.swap(false, Ordering::Relaxed) || is_outage {
                record_every = RECORD_EVERY_IN_OUTAGE;
                for (caller_key, caller) in self.grants().all_callers() {
                    self.authorizer.end_watches_without_grace(caller_key, &caller);
                    tokio::task::consume_budget().await;
                }
            }
            for caller_key in self.grants().callers(None, |_| true) {
                if round.is_multiple_of(record_every) {
                    for grant in self.authorizer.reevaluate(caller_key, None) {
                        self.authorizer.decisions.record_local_allow(grant.key, grant.allowed_at).await;
                    }
                } else if !self.authorizer.confirm_unchanged(caller_key) {
                    self.authorizer.reevaluate(caller_key, None);
                }
                tokio::task::consume_budget().await;
            }
            // Inputs that are back within a round, or with the apiserver, show what has changed meanwhile.
            let is_blind = !is_outage && self.may_miss_revocations();
            for (caller_key, caller) in self.grants().callers_in_round() {
                if is_blind && was_blind {
                    self.authorizer.hasten_all(caller_key);
                } else {
                    self.authorizer.hasten_possibly_revoked(caller_key, &caller);
                }
                tokio::task::consume_budget().await;
            }
            was_blind = is_blind;
        }
    }

    /// Whether open watches cannot rely on the inputs to show a revocation. Asks for the probes that tell.
    fn may_miss_revocations(&self) -> bool {
        if self.grants().counts().watches == 0 {
            return false;
        }
        self.authorizer.local.probe_for_watches(Instant::now());
        self.authorizer.local.may_miss_revocations(Instant::now())
    }

    async fn send_reviews(&self) {
        let mut bucket = rate_limiter(self.rate, Instant::now());
        let mut in_flight = FuturesUnordered::new();
        let scan_interval = (self.grants().limits().max_outage / EXPIRY_SCANS).max(MIN_INTERVAL);
        let mut scans = tokio::time::interval(scan_interval);
        loop {
            let mut wake_at = None;
            if in_flight.len() < MAX_IN_FLIGHT {
                let now = Instant::now();
                let step = bucket
                    .delay(now)
                    .map_or_else(|| self.grants().step(now), |delay| Step::Wait(now + delay));
                match step {
                    Step::Review(due) => {
                        // Identifying the caller costs a second request.
                        bucket.take(1 + u64::from(due.needs_identity), now);
                        in_flight.push(self.review(due).boxed());
                        continue;
                    }
                    Step::Identify(caller_key, caller) => {
                        bucket.take(1, now);
                        in_flight.push(self.identify(caller_key, caller, IDENTITY_TTL).boxed());
                        continue;
                    }
                    Step::Authenticate(caller_key, caller) => {
                        bucket.take(1, now);
                        let max_age = self.grants().limits().min_interval;
                        in_flight.push(self.identify(caller_key, caller, max_age).boxed());
                        continue;
                    }
                    Step::Wait(until) => wake_at = Some(until),
                    Step::Idle => {}
                }
            }
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => {}
                () = self.grants().rescheduled() => {}
                _ = scans.tick() => self.expire(),
                Some(()) = OptionFuture::from(wake_at.map(sleep_until)) => {}
            }
        }
    }

    fn grants(&self) -> &Arc<WatchGrants> {
        &self.authorizer.grants
    }

    /// Authenticates a caller unless that was done within `max_age`, and evaluates its watches. After a failure
    /// those of a known user rest on their grace. Reviews decide the others.
    async fn identify(&self, caller_key: CallerKey, caller: Caller, max_age: Duration) {
        if let Ok(authentication) = self.authorizer.authenticate(caller_key, &caller, max_age).await {
            self.grants().set_authentication(caller_key, authentication);
        } else if self.grants().is_identified(caller_key) {
            self.authorizer.end_watches_without_grace(caller_key, &caller);
        }
        self.authorizer.reevaluate(caller_key, None);
    }

    async fn review(&self, due: DueReview) {
        let DueReview { key, caller_key, caller, review, needs_identity } = due;
        let sent_at = Instant::now();
        let response = self.authorizer.send_review_unless_hung(&caller, review).await;
        let outcome = match &response {
            Ok(response) => review::recheck_outcome(response, self.grants().is_affected_by_change(key)),
            Err(outcome) => *outcome,
        };
        self.authorizer.recheck_metrics.count_review(outcome);
        self.has_seen_outage.fetch_or(outcome == ReviewOutcome::Unreachable, Ordering::Relaxed);
        if outcome == ReviewOutcome::Allowed {
            self.authorizer.follow_pod_of(&caller);
        }
        let is_auditing = self.authorizer.audit_policy.names_any();
        let reason = response.ok().filter(|_| is_auditing).and_then(|response| review::reason(&response));
        // A denial only invalidates the cache entry, so that new requests get their own review.
        let cached = if outcome == ReviewOutcome::Denied { ReviewOutcome::DeniedNow } else { outcome };
        self.authorizer.decisions.update(key, ReviewResult { reviewed: cached, reason }, sent_at).await;
        let (ended, cause) = self.grants().on_reviewed(key, outcome, Instant::now());
        self.authorizer.record_revoked(ended, cause);
        // The look into the cache keeps the user there, so that the watch's renewal can be audited in an outage.
        let is_cached = self.authorizer.last_user(&caller).await.is_some();
        if (needs_identity || !is_cached) && outcome == ReviewOutcome::Allowed {
            self.identify(caller_key, caller, IDENTITY_TTL).await;
        }
    }

    fn expire(&self) {
        self.authorizer.record_revoked(self.grants().expire(Instant::now()), RevocationCause::Expired);
    }
}

/// The burst is one second's worth, so an RBAC change that affects a few watches is reviewed immediately,
/// and a stream of changes costs no more than the rate.
fn rate_limiter(rate: NonZeroU32, now: Instant) -> TokenBucket {
    TokenBucket::new(rate.get().into(), rate.get().into(), now)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests allowed in the first `period` at 20 per second.
    fn requests_within(period: Duration) -> u32 {
        let start = Instant::now();
        let mut bucket = rate_limiter(NonZeroU32::new(20).unwrap(), start);
        let mut now = start;
        let mut count = 0;
        while now < start + period {
            match bucket.delay(now) {
                Some(delay) => now += delay,
                None => {
                    bucket.take(1, now);
                    count += 1;
                }
            }
        }
        count
    }

    #[test]
    fn the_burst_is_one_second_and_the_rate_holds() {
        assert_eq!(requests_within(Duration::from_millis(1)), 20);
        assert_eq!(requests_within(Duration::from_secs(10)), 20 + 200 - 1);
    }

    #[test]
    fn debt_delays_the_next_request() {
        let start = Instant::now();
        let mut bucket = rate_limiter(NonZeroU32::MIN, start);
        bucket.take(2, start);
        assert_eq!(bucket.delay(start), Some(Duration::from_secs(2)));
    }
}
