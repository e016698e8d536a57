//! The task that periodically reauthorizes open watches. Its reviews are rate limited, so more watches mean a
//! longer period, not more load.
//!
//! [`Standings`] acts on the results; nothing here decides access. A review that fails, or that upstream
//! cannot decide, is retried on schedule and ends no watch before the re-check limit.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use weir_daemon::limiter::TokenBucket;

use super::Authorizer;
use super::caller::Caller;
use super::decisions::{CallerKey, DecisionKey, ReviewOutcome, ReviewResult};
use super::grants::{Asking, Lost, Standings, Step};
use super::metrics::RecheckMetrics;

/// The maximum reviews in flight. More would only queue at a slow upstream.
const MAX_UNDER_WAY: usize = 32;
/// The number of scans for expired grants per expiry period.
const LOOKS: u32 = 20;

/// The reauthorization task.
#[derive(Debug)]
pub struct Rechecks {
    authorizer: Authorizer,
    rate: NonZeroU32,
}

/// A request to upstream.
enum Work {
    /// An access review.
    Ask(Asking),
    /// A SelfSubjectReview, to identify a caller.
    Name(CallerKey, Caller),
}

// === impl Rechecks ===

impl Rechecks {
    /// Creates the task for the authorizer's watch grants, limited to `rate` reviews per second.
    pub fn new(authorizer: Authorizer, rate: NonZeroU32) -> Self {
        authorizer.rechecks.set_rate(rate);
        Self { authorizer, rate }
    }

    /// Runs until dropped.
    pub async fn run(self) {
        let mut bucket = rate_limiter(self.rate, Instant::now());
        let mut under_way = FuturesUnordered::new();
        let look_every = (self.standings().limits().unanswered / LOOKS).max(Duration::from_millis(100));
        let mut look = tokio::time::interval(look_every);
        loop {
            let wake = if under_way.len() < MAX_UNDER_WAY {
                match self.next(&mut bucket) {
                    Ok(work) => {
                        under_way.push(self.work(work));
                        continue;
                    }
                    Err(until) => until,
                }
            } else {
                None
            };
            let woken = async {
                match wake {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(()) = under_way.next() => {}
                () = self.standings().sooner() => {}
                _ = look.tick() => self.expire(),
                () = woken => {}
            }
        }
    }

    fn standings(&self) -> &Arc<Standings> {
        &self.authorizer.standings
    }

    fn metrics(&self) -> &RecheckMetrics {
        &self.authorizer.rechecks
    }

    /// The next request, or the time to wait until. `Err(None)` means that nothing is scheduled.
    fn next(&self, bucket: &mut TokenBucket) -> Result<Work, Option<Instant>> {
        let now = Instant::now();
        if let Some(delay) = bucket.delay(now) {
            return Err(Some(now + delay));
        }
        let (work, questions) = match self.standings().step(now) {
            // Identifying the caller costs a second request.
            Step::Ask(asking) if asking.is_nameless => (Work::Ask(asking), 2),
            Step::Ask(asking) => (Work::Ask(asking), 1),
            Step::Name(key, caller) => (Work::Name(key, caller), 1),
            Step::Wait(until) => return Err(Some(until)),
            Step::Idle => return Err(None),
        };
        bucket.take(questions, now);
        Ok(work)
    }

    async fn work(&self, work: Work) {
        match work {
            Work::Ask(asking) => self.ask(asking).await,
            Work::Name(key, caller) => self.name(key, &caller).await,
        }
    }

    async fn name(&self, key: CallerKey, caller: &Caller) {
        if let Some(identity) = self.authorizer.who(key, caller).await {
            self.standings().identified(key, identity);
        }
    }

    async fn ask(&self, asking: Asking) {
        let Asking { question, key, caller, review, is_nameless } = asking;
        let sent = Instant::now();
        let answer = self.authorizer.ask_unless_hung(&caller, review).await;
        let reviewed = match &answer {
            Ok(answer) => super::review::judge_recheck(answer, self.standings().is_named_by_change(question)),
            Err(reviewed) => *reviewed,
        };
        self.metrics().asked(reviewed);
        let audits = self.authorizer.audited.is_some();
        let reason = answer.ok().filter(|_| audits).and_then(|answer| super::review::reason(&answer));
        self.learn(question, ReviewResult { reviewed, reason }, sent).await;
        let (ended, lost) = self.standings().answered(question, reviewed, Instant::now());
        self.authorizer.ended(ended, lost);
        if is_nameless && reviewed == ReviewOutcome::Allowed {
            self.name(key, &caller).await;
        }
    }

    /// Caches the result for new requests. A denial only invalidates the entry, so that they get their own
    /// review.
    async fn learn(&self, question: DecisionKey, said: ReviewResult, sent: Instant) {
        let reviewed = match said.reviewed {
            ReviewOutcome::Denied => ReviewOutcome::DeniedNow,
            other => other,
        };
        self.authorizer.decisions.learn(question, ReviewResult { reviewed, ..said }, sent).await;
    }

    fn expire(&self) {
        self.authorizer.ended(self.standings().expire(Instant::now()), Lost::Unanswered);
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
