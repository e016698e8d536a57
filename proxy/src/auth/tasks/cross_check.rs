//! Reviews a sample of local decisions, and turns the local authorizer off if upstream disagrees.
//!
//! This catches a wrong `--upstream-authorizers`, and an instance behind a load balancer whose chain weir has
//! not seen.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::error;

use crate::auth::Authorizer;
use crate::auth::caller::Caller;
use crate::auth::chain::{Chain, Reason};
use crate::auth::identity::Identity;
use crate::auth::local::{Basis, Probe};
use crate::auth::review;
use crate::auth::review::attributes::Attributes;

/// One local decision in this many is sampled.
const SAMPLE_ONE_IN: u32 = 100;
/// The pause after each cross-check, which limits them to 5 a second.
const PAUSE: Duration = Duration::from_millis(200);
/// The time for both weir and upstream's authorizers to see a change that only one had seen.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The sample that waits for its review. A newer one replaces it.
#[derive(Debug, Default)]
pub(in crate::auth) struct CrossChecks {
    pending: Mutex<Option<Sample>>,
    offered: Notify,
}

/// A read that weir has allowed.
#[derive(Debug)]
pub(in crate::auth) struct Sample {
    pub(in crate::auth) caller: Caller,
    /// The review's request body.
    pub(in crate::auth) review: Bytes,
    pub(in crate::auth) user: Arc<Identity>,
    pub(in crate::auth) read: Attributes,
    pub(in crate::auth) basis: Basis,
}

impl CrossChecks {
    /// Offers a local decision, and builds its sample if it is chosen.
    pub(in crate::auth) fn offer(&self, sample: impl FnOnce() -> Sample) {
        if rand::random_ratio(1, SAMPLE_ONE_IN) {
            *self.pending.lock() = Some(sample());
            self.offered.notify_one();
        }
    }
}

impl Authorizer {
    /// Reviews the samples. Runs until dropped.
    pub(in crate::auth) async fn run_cross_checks(&self) {
        loop {
            self.cross_checks.offered.notified().await;
            let sample = self.cross_checks.pending.lock().take();
            if let Some(sample) = sample.filter(|_| !self.local.chain().is_none()) {
                Box::pin(self.cross_check(&sample)).await;
                sleep(PAUSE).await;
            }
        }
    }

    async fn cross_check(&self, sample: &Sample) {
        let metrics = &self.local.metrics;
        let counter = match self.upstream_allows(sample).await {
            Some(true) => &metrics.agreed,
            Some(false) if self.is_denial_repeated(sample).await => {
                error!(
                    verb = sample.read.verb,
                    group = ?sample.read.group(),
                    resource = ?sample.read.resource(),
                    "upstream denies a read that the local authorizer allowed; it is off until restart, check --upstream-authorizers"
                );
                self.local.set_chain(Chain::none(Reason::CrossCheck));
                &metrics.denied
            }
            Some(false) | None => &metrics.inconclusive,
        };
        counter.inc();
    }

    /// Whether upstream still denies the read once changes have settled, although its basis is unchanged. A
    /// catch-up rules out that the inputs lag, or are frozen by an instance that has lost etcd.
    async fn is_denial_repeated(&self, sample: &Sample) -> bool {
        let denied_at = Instant::now();
        self.local.request_probe(Probe::CatchUp);
        sleep(SETTLE_TIME).await;
        if self.upstream_allows(sample).await != Some(false) || !self.has_same_identity(sample).await {
            return false;
        }
        let now = Instant::now();
        self.local.allows_within(&sample.user, &sample.read, now - denied_at, now) == Some(sample.basis)
    }

    /// An authenticator may take a group from a token at any time.
    async fn has_same_identity(&self, sample: &Sample) -> bool {
        let caller_key = self.decisions.caller_key(&sample.caller);
        let authentication = self.authenticate(caller_key, &sample.caller, Duration::ZERO).await;
        authentication.is_ok_and(|authentication| authentication.identity.as_ref() == Some(&sample.user))
    }

    /// `None` if upstream gives no decision, which includes a 401.
    async fn upstream_allows(&self, sample: &Sample) -> Option<bool> {
        review::decision(&self.send_review(&sample.caller, sample.review.clone()).await.ok()?)
    }
}
