//! Authorization of reads. [`authorize`] sends upstream an access review for the caller and returns a
//! [`Permit`]. Handlers require a permit, so no path serves data unchecked.
//!
//! [`authorize`]: Authorizer::authorize

mod caller;
pub mod certificate;
pub mod decisions;
mod grants;
mod identity;
mod metrics;
mod rbac;
mod recheck;
mod review;
mod review_limit;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::StatusCode;
use http::request::Parts;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use tracing::{debug, warn};
use weir_core::request_info::RequestInfo;
use weir_upstream::{ClientIdentity, ReviewAnswer, Upstream};

use crate::audited::AuditPolicy;

use self::caller::Caller;
pub use self::decisions::DecisionLimits;
use self::decisions::{CallerKey, DecisionCache, DecisionKey, ReviewOutcome, ReviewResult};
use self::grants::{Lost, Standings};
pub use self::grants::{RecheckLimits, WatchGrant};
pub use self::identity::Identity;
use self::identity::{Identities, Unsaid};
pub use self::metrics::DecisionMetrics;
use self::metrics::{How, RecheckMetrics};
pub use self::rbac::RbacReader;
pub use self::recheck::Rechecks;
use self::review::ResourceAttributes;
use self::review_limit::{ReviewLimiter, ReviewPermit};

/// The minimum interval between warnings that weir may not create SubjectAccessReviews. Every request with a
/// client certificate would trigger one.
const UNJUDGED_SAID_EVERY: Duration = Duration::from_secs(60);

/// Proof that upstream allows the caller's read. Only [`Authorizer::authorize`] creates one.
#[derive(Debug)]
pub struct Permit {
    question: DecisionKey,
    /// When upstream made the decision.
    answered: Instant,
    caller: Caller,
    /// The review's reason, if the resource is audited.
    reason: Option<Arc<str>>,
}

/// The reason why a request has no permit. Except for `Crowded`, the request is passed through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPermit {
    /// The request has no bearer token or client certificate. It is anonymous or uses a method that weir does
    /// not handle.
    #[error("no credential")]
    NoToken,
    /// The request uses impersonation, which upstream must authorize.
    #[error("impersonation")]
    Impersonation,
    /// Upstream denied the request.
    #[error("not allowed")]
    Denied,
    /// Upstream is unreachable, or does not allow weir to review this caller.
    #[error("nobody to ask")]
    Unasked,
    /// The review was inconclusive because upstream is overloaded or failing.
    #[error("no decision")]
    Undecided,
    /// Too many reviews are queued. Passing the requests through would cause the herd that the review limiter
    /// prevents.
    #[error("too many reviews")]
    Crowded,
}

/// Sends access reviews, caches their decisions for a few seconds and tracks watch grants. Clones share the
/// state.
#[derive(Clone, Debug)]
pub struct Authorizer {
    upstream: Upstream,
    decisions: DecisionCache,
    counted: DecisionMetrics,
    identities: Identities,
    limiter: ReviewLimiter,
    /// The resources for which review reasons are kept.
    audited: Option<AuditPolicy>,
    standings: Arc<Standings>,
    rechecks: RecheckMetrics,
    unjudged: Arc<Unjudged>,
}

/// The time of the last warning that weir may not review certificate users.
#[derive(Debug, Default)]
struct Unjudged(Mutex<Option<Instant>>);

// === impl Unjudged ===

impl Unjudged {
    /// Whether `caller` is a certificate user and upstream has recently forbidden such reviews.
    fn covers(&self, caller: &Caller) -> bool {
        let is_recent = |said: Instant| said.elapsed() < 2 * UNJUDGED_SAID_EVERY;
        matches!(caller, Caller::User(_)) && self.0.lock().is_some_and(is_recent)
    }

    fn say(&self, status: StatusCode) {
        let mut said = self.0.lock();
        if said.is_none_or(|said| said.elapsed() >= UNJUDGED_SAID_EVERY) {
            *said = Some(Instant::now());
            warn!(%status, "weir may not create subjectaccessreviews, so no mirror answers users with certificates");
        }
    }
}

// === impl Permit ===

impl Permit {
    /// The review's reason, if the resource is audited and upstream gave one.
    pub fn reason(&self) -> Option<Arc<str>> {
        self.reason.clone()
    }
}

// === impl Authorizer ===

impl Authorizer {
    /// Creates an authorizer with default limits.
    pub fn new(upstream: Upstream) -> Self {
        let counted = DecisionMetrics::default();
        Self {
            upstream,
            decisions: DecisionCache::new(DecisionLimits::default(), counted.clone()),
            counted,
            identities: Identities::new(),
            limiter: ReviewLimiter::new(),
            audited: None,
            standings: Arc::new(Standings::new(RecheckLimits::default())),
            rechecks: RecheckMetrics::default(),
            unjudged: Arc::default(),
        }
    }

    /// Sets the lifetimes of cached decisions.
    #[must_use]
    pub fn with_decision_limits(self, limits: DecisionLimits) -> Self {
        Self { decisions: DecisionCache::new(limits, self.counted.clone()), ..self }
    }

    /// Keeps review reasons for the audited resources.
    #[must_use]
    pub fn with_audit_policy(self, audited: AuditPolicy) -> Self {
        Self { audited: Some(audited), ..self }
    }

    /// Sets the limits for reauthorizing watches.
    #[must_use]
    pub fn with_recheck_limits(self, limits: RecheckLimits) -> Self {
        Self { standings: Arc::new(Standings::new(limits)), ..self }
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.counted.register(registry);
        self.rechecks.register(&self.standings, registry);
    }

    /// Authorizes a request from the cache or by an access review. Only an explicit allow yields a permit.
    pub async fn authorize(&self, parts: &Parts, info: &RequestInfo) -> Result<Permit, NoPermit> {
        let caller = Caller::of(parts)?;
        let question = self.decisions.key(&(&caller, ResourceAttributes::of(info)));
        let whose = || self.decisions.caller_key(&caller);
        let verdict = match self.decisions.remembered(question, whose).await {
            Some(verdict) => verdict,
            None => {
                // Acquire the permit before locking the cache entry, so that a reauthorization does not wait
                // behind the review queue.
                let _place = self.place(question, &caller, parts).boxed().await?;
                self.decisions
                    .get_or_review(question, whose, || self.review(question, &caller, info).boxed())
                    .await
            }
        };
        match verdict.reviewed {
            ReviewOutcome::Allowed => {
                Ok(Permit { question, answered: verdict.at, caller, reason: verdict.reason })
            }
            ReviewOutcome::Denied | ReviewOutcome::DeniedNow => Err(NoPermit::Denied),
            ReviewOutcome::Undecided if !self.unjudged.covers(&caller) => Err(NoPermit::Undecided),
            ReviewOutcome::Undecided | ReviewOutcome::Unreachable => Err(NoPermit::Unasked),
        }
    }

    /// Whether the caller has a watch grant, and so is known to be authenticated.
    pub fn has_watch_grant(&self, parts: &Parts) -> bool {
        Caller::of(parts).is_ok_and(|caller| self.standings.has(self.decisions.caller_key(&caller)))
    }

    /// Reauthorizes a permit for as long as its response goes on. If the caller got a 401 after the permit
    /// was given, the grant is lost from the start.
    pub fn watch_grant(&self, permit: &Permit, info: &RequestInfo) -> WatchGrant {
        let Permit { question, answered, caller, .. } = permit;
        let key = self.decisions.caller_key(caller);
        let review = || caller.review(info);
        let mut standing =
            self.standings.add((*question, *answered), (key, caller), (review, &info.namespace));
        // Checked after the grant is registered: a concurrent 401 either is seen here or finds the grant.
        if self.decisions.is_forgotten_since(key, *answered) {
            self.ended(usize::from(standing.revoke()), Lost::Denied);
        }
        standing
    }

    /// The identity of a permit's holder. `None` if upstream does not identify it. During an outage, returns
    /// the last known identity, so that a cached decision also serves audited resources.
    pub async fn identity(&self, permit: &Permit) -> Option<Arc<Identity>> {
        let key = self.decisions.caller_key(&permit.caller);
        let last_known = self.identities.last_known(key).await;
        tokio::select! {
            biased;
            identity = self.who(key, &permit.caller) => {
                identity.or_else(|| last_known.filter(|_| self.upstream.is_suspect()))
            }
            () = self.upstream.unresponsive(), if last_known.is_some() => last_known,
        }
    }

    /// Acquires a review limiter permit. A caller with a cached decision needs none while upstream appears to
    /// be down, since it can fall back on that decision.
    async fn place(
        &self,
        question: DecisionKey,
        caller: &Caller,
        parts: &Parts,
    ) -> Result<Option<ReviewPermit>, NoPermit> {
        let has_grace = || self.upstream.is_suspect() && self.decisions.has(question);
        if has_grace() {
            return Ok(None);
        }
        let is_verified = matches!(caller, Caller::User(_)) || self.upstream.has_accepted(&parts.headers);
        let client = parts.extensions.get::<ClientIdentity>();
        let place = tokio::select! {
            biased;
            place = self.limiter.acquire(client, is_verified) => place,
            () = self.upstream.unresponsive(), if self.decisions.has(question) => None,
        };
        match place {
            None if !has_grace() => {
                self.counted.count(How::Crowded);
                Err(NoPermit::Crowded)
            }
            place => Ok(place),
        }
    }

    /// Sends an access review. A kubelet's permissions change with its pods, so its denials are not cached.
    async fn review(&self, question: DecisionKey, caller: &Caller, info: &RequestInfo) -> ReviewResult {
        let answer = match self.decisions.has(question) {
            true => self.ask_unless_hung(caller, caller.review(info)).await,
            false => self.ask(caller, caller.review(info)).await,
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(reviewed) => return ReviewResult { reviewed, reason: None },
        };
        let reviewed = review::judge(&answer);
        if reviewed != ReviewOutcome::Denied || !answer.status.is_success() {
            let is_audited = |audited: &AuditPolicy| audited.covers(&info.group_version_resource());
            let reason = self.audited.as_ref().filter(|audited| is_audited(audited));
            return ReviewResult { reviewed, reason: reason.and_then(|_| review::reason(&answer)) };
        }
        let identity = self.who(self.decisions.caller_key(caller), caller).await;
        let is_node = identity.is_some_and(|identity| identity.is_node());
        ReviewResult { reviewed: if is_node { ReviewOutcome::DeniedNow } else { reviewed }, reason: None }
    }

    async fn ask(&self, caller: &Caller, review: Bytes) -> Result<ReviewAnswer, ReviewOutcome> {
        let answer = match caller {
            Caller::Token(token) => self.upstream.review(token, review, caller.affinity()).await,
            // Upstream sees only the user name, and would keep allowing an invalid certificate.
            Caller::User(user) if !user.is_verified() => return Err(ReviewOutcome::Denied),
            Caller::User(user) => self.upstream.review_subject(review, user.affinity()).await,
        };
        let answer = answer.map_err(|error| {
            debug!(error = &error as &dyn std::error::Error, "no answer to an access review");
            if self.upstream.is_away(&error) { ReviewOutcome::Unreachable } else { ReviewOutcome::Undecided }
        })?;
        let is_weirs_own = matches!(caller, Caller::User(_));
        if is_weirs_own && [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&answer.status) {
            self.unjudged.say(answer.status);
            return Err(ReviewOutcome::Undecided);
        }
        if review::is_from_gateway(&answer) {
            return Err(ReviewOutcome::Unreachable);
        }
        self.heed(caller, answer.status);
        Ok(answer)
    }

    /// Sends a review whose caller has an earlier decision to fall back on, and gives up early if upstream
    /// hangs.
    async fn ask_unless_hung(&self, caller: &Caller, review: Bytes) -> Result<ReviewAnswer, ReviewOutcome> {
        tokio::select! {
            biased;
            answer = self.ask(caller, review) => answer,
            () = self.upstream.unresponsive() => Err(ReviewOutcome::Unreachable),
        }
    }

    /// Handles upstream's status for a credential. A 401 evicts all its decisions and revokes all its watch
    /// grants.
    fn heed(&self, caller: &Caller, status: StatusCode) {
        if status == StatusCode::UNAUTHORIZED {
            let key = self.decisions.caller_key(caller);
            // Evict before ending watches, so that a client that reconnects immediately gets no cached allow.
            self.decisions.forget(key);
            self.ended(self.standings.unknown(key), Lost::Denied);
        }
    }

    fn ended(&self, streams: usize, lost: Lost) {
        if streams > 0 {
            debug!(streams, ?lost, "rights were lost");
            self.rechecks.ended(streams, lost);
        }
    }

    /// The caller's identity, cached.
    async fn who(&self, key: CallerKey, caller: &Caller) -> Option<Arc<Identity>> {
        let token = match caller {
            Caller::Token(token) => token,
            Caller::User(user) => return Some(user.identity()),
        };
        let ask = async {
            let answer = self.upstream.who(token, caller.affinity()).await.map_err(|_| Unsaid)?;
            self.heed(caller, answer.status);
            match answer {
                answer if answer.status.is_success() => Ok(Identity::of_review(&answer.body)),
                answer if answer.status.is_client_error() && answer.status.as_u16() != 429 => Ok(None),
                _ => Err(Unsaid),
            }
        };
        self.identities.who(key, || ask.boxed()).await
    }
}

#[doc(hidden)]
pub use self::{RecheckLimits as StandingLimits, WatchGrant as Standing};
