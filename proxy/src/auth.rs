//! Who may read what. [`authorize`] asks upstream with the caller's own token; the [`Permit`] that it makes is what the
//! handlers take, so no path serves data unchecked.
//!
//! [`authorize`]: Authorizer::authorize

mod caller;
pub mod certificate;
pub mod decisions;
mod identity;
mod metrics;
mod pending;
mod rbac;
mod recheck;
mod review;
mod standings;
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
use weir_upstream::{Client, ReviewAnswer, Upstream};

use crate::audited::Audited;

use self::caller::{Caller, CallerKey};
pub use self::decisions::DecisionLimits;
use self::decisions::{Decisions, Question, Reviewed, Said};
pub use self::identity::Identity;
use self::identity::{Identities, Unsaid};
pub use self::metrics::DecisionMetrics;
use self::metrics::{How, RecheckMetrics};
use self::pending::{Asker, Pending, Place};
pub use self::rbac::RbacReader;
pub use self::recheck::Rechecks;
use self::review::ResourceAttributes;
use self::standings::{Lost, Standings};
pub use self::standings::{Standing, StandingLimits};

/// How often it is said that reviews of users with certificates are refused: each request of theirs finds out.
const UNJUDGED_SAID_EVERY: Duration = Duration::from_secs(60);

/// Proof that upstream lets the caller read what the request asks for. Only [`Authorizer::authorize`] makes one.
#[derive(Debug)]
pub struct Permit {
    question: Question,
    /// When upstream said so.
    answered: Instant,
    caller: Caller,
    /// Why, where that is audited and known.
    reason: Option<Arc<str>>,
}

/// Why there is no permit. In every case but the last upstream is to answer the request itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPermit {
    /// No bearer token and no certificate: anonymous, or known by something that weir does not judge.
    #[error("no credential")]
    NoToken,
    /// The caller asks as somebody else, which upstream judges by rules of its own.
    #[error("impersonation")]
    Impersonation,
    /// Upstream says no.
    #[error("not allowed")]
    Denied,
    /// Upstream is away, or does not let weir ask about this caller.
    #[error("nobody to ask")]
    Unasked,
    /// Upstream was asked and did not say: it has too much to do, or is unwell.
    #[error("no decision")]
    Undecided,
    /// Too many wait to be judged. To pass them all on would be the herd that the line keeps away.
    #[error("too many reviews")]
    Crowded,
}

/// Asks upstream, remembers for a few seconds what it said, and for as long as answers go on by it what it was asked. Clones
/// share all of it.
#[derive(Clone, Debug)]
pub struct Authorizer {
    upstream: Upstream,
    decisions: Decisions,
    counted: DecisionMetrics,
    identities: Identities,
    pending: Arc<Pending>,
    /// Answers about which resources have their reasons kept.
    audited: Option<Audited>,
    standings: Arc<Standings>,
    rechecks: RecheckMetrics,
    unjudged: Arc<Unjudged>,
}

/// Says that weir may not ask about users with certificates, now and then.
#[derive(Debug, Default)]
struct Unjudged(Mutex<Option<Instant>>);

// === impl Unjudged ===

impl Unjudged {
    /// Whether reviews of such callers are refused at present. While they are, it is said again and again.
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
    /// Why upstream gave it, where that is audited and known.
    pub fn reason(&self) -> Option<Arc<str>> {
        self.reason.clone()
    }
}

// === impl Authorizer ===

impl Authorizer {
    /// Over this upstream.
    pub fn new(upstream: Upstream) -> Self {
        let counted = DecisionMetrics::default();
        Self {
            upstream,
            decisions: Decisions::new(DecisionLimits::default(), counted.clone()),
            counted,
            identities: Identities::new(),
            pending: Arc::new(Pending::new()),
            audited: None,
            standings: Arc::new(Standings::new(StandingLimits::default())),
            rechecks: RecheckMetrics::default(),
            unjudged: Arc::default(),
        }
    }

    /// The same with decisions that count for so long.
    #[must_use]
    pub fn remembering(self, limits: DecisionLimits) -> Self {
        Self { decisions: Decisions::new(limits, self.counted.clone()), ..self }
    }

    /// The same that remembers upstream's reasons where they are audited.
    #[must_use]
    pub fn explaining(self, audited: Audited) -> Self {
        Self { audited: Some(audited), ..self }
    }

    /// The same whose answers that go on are asked for again by these limits.
    #[must_use]
    pub fn rechecked(self, limits: StandingLimits) -> Self {
        Self { standings: Arc::new(Standings::new(limits)), ..self }
    }

    /// Shows the numbers.
    pub fn register(&self, registry: &mut Registry) {
        self.counted.register(registry);
        self.rechecks.register(&self.standings, registry);
    }

    /// Whether the caller may do what the request asks, as upstream would decide it. Anything but a plain yes is no.
    pub async fn authorize(&self, parts: &Parts, info: &RequestInfo) -> Result<Permit, NoPermit> {
        let caller = Caller::of(parts)?;
        let question = self.decisions.question(&(&caller, ResourceAttributes::of(info)));
        let whose = || self.decisions.caller(&caller);
        let verdict = match self.decisions.remembered(question, whose).await {
            Some(verdict) => verdict,
            None => {
                // Before the question is locked: a re-check that ends watches is not to wait behind the line.
                let _place = self.place(question, &caller, parts).boxed().await?;
                self.decisions
                    .decide((question, whose), || self.review(question, &caller, info).boxed())
                    .await
            }
        };
        match verdict.reviewed {
            Reviewed::Allowed => {
                Ok(Permit { question, answered: verdict.at, caller, reason: verdict.reason })
            }
            Reviewed::Denied | Reviewed::DeniedNow => Err(NoPermit::Denied),
            Reviewed::Undecided if !self.unjudged.covers(&caller) => Err(NoPermit::Undecided),
            Reviewed::Undecided | Reviewed::Unreachable => Err(NoPermit::Unasked),
        }
    }

    /// Whether the caller has an answer that goes on, and so is no stranger to upstream.
    pub fn has_standing(&self, parts: &Parts) -> bool {
        Caller::of(parts).is_ok_and(|caller| self.standings.has(self.decisions.caller(&caller)))
    }

    /// Reauthorizes a permit for as long as its response goes on. If the caller got a 401 after the permit was given, the
    /// grant is lost from the start.
    pub fn standing(&self, permit: &Permit, info: &RequestInfo) -> Standing {
        let Permit { question, answered, caller, .. } = permit;
        let key = self.decisions.caller(caller);
        let review = || caller.review(info);
        let mut standing =
            self.standings.add((*question, *answered), (key, caller), (review, &info.namespace));
        // Checked after the grant is registered: a concurrent 401 either is seen here or finds the grant.
        if self.decisions.is_forgotten_since(key, *answered) {
            self.ended(usize::from(standing.revoke()), Lost::Denied);
        }
        standing
    }

    /// The identity of a permit's holder; `None` where upstream does not say. During an outage it is the last known one, so
    /// that a cached decision serves an audited resource too.
    pub async fn holder(&self, permit: &Permit) -> Option<Arc<Identity>> {
        let key = self.decisions.caller(&permit.caller);
        let last_known = self.identities.last_known(key).await;
        tokio::select! {
            biased;
            identity = self.who(key, &permit.caller) => {
                identity.or_else(|| last_known.filter(|_| self.upstream.is_suspect()))
            }
            () = self.upstream.unresponsive(), if last_known.is_some() => last_known,
        }
    }

    /// A place for a review. Who was judged before needs none to learn that upstream is away, and to go on by that judgement.
    async fn place(
        &self,
        question: Question,
        caller: &Caller,
        parts: &Parts,
    ) -> Result<Option<Place<'_>>, NoPermit> {
        let has_grace = || self.upstream.is_suspect() && self.decisions.has(question);
        if has_grace() {
            return Ok(None);
        }
        let is_accepted = matches!(caller, Caller::User(_)) || self.upstream.has_accepted(&parts.headers);
        let asker = match parts.extensions.get::<Client>() {
            None => Asker::Anybody,
            Some(client) if is_accepted => Asker::Accepted(client.credential),
            Some(client) => Asker::Newcomer(client.address),
        };
        let place = tokio::select! {
            biased;
            place = self.pending.enter(asker) => place,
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

    /// Asks now. The rights of kubelets come and go with pods, so a no to one of them is not for later.
    async fn review(&self, question: Question, caller: &Caller, info: &RequestInfo) -> Said {
        let answer = match self.decisions.has(question) {
            true => self.ask_unless_hung(caller, caller.review(info)).await,
            false => self.ask(caller, caller.review(info)).await,
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(reviewed) => return Said { reviewed, reason: None },
        };
        let reviewed = review::judge(&answer);
        if reviewed != Reviewed::Denied || !answer.status.is_success() {
            let is_audited = |audited: &Audited| audited.covers(&info.group_version_resource());
            let reason = self.audited.as_ref().filter(|audited| is_audited(audited));
            return Said { reviewed, reason: reason.and_then(|_| review::reason(&answer)) };
        }
        let identity = self.who(self.decisions.caller(caller), caller).await;
        let is_node = identity.is_some_and(|identity| identity.is_node());
        Said { reviewed: if is_node { Reviewed::DeniedNow } else { reviewed }, reason: None }
    }

    async fn ask(&self, caller: &Caller, review: Bytes) -> Result<ReviewAnswer, Reviewed> {
        let answer = match caller {
            Caller::Token(token) => self.upstream.review(token, review, caller.affinity()).await,
            // Upstream sees the name only, and would go on to say yes.
            Caller::User(user) if !user.is_verified() => return Err(Reviewed::Denied),
            Caller::User(user) => self.upstream.review_subject(review, user.affinity()).await,
        };
        let answer = answer.map_err(|error| {
            debug!(error = &error as &dyn std::error::Error, "no answer to an access review");
            if self.upstream.is_away(&error) { Reviewed::Unreachable } else { Reviewed::Undecided }
        })?;
        let is_weirs_own = matches!(caller, Caller::User(_));
        if is_weirs_own && [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&answer.status) {
            self.unjudged.say(answer.status);
            return Err(Reviewed::Undecided);
        }
        if review::is_from_gateway(&answer) {
            return Err(Reviewed::Unreachable);
        }
        self.heed(caller, answer.status);
        Ok(answer)
    }

    /// Sends a review whose caller has an earlier decision to fall back on, and gives up early if upstream hangs.
    async fn ask_unless_hung(&self, caller: &Caller, review: Bytes) -> Result<ReviewAnswer, Reviewed> {
        tokio::select! {
            biased;
            answer = self.ask(caller, review) => answer,
            () = self.upstream.unresponsive() => Err(Reviewed::Unreachable),
        }
    }

    /// Upstream has said this to a credential. One that it does not know any more has nothing to stand by, whatever was asked.
    fn heed(&self, caller: &Caller, status: StatusCode) {
        if status == StatusCode::UNAUTHORIZED {
            let key = self.decisions.caller(caller);
            // Before anything ends by it: a client that comes again at once is not to hear what was said before.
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

    /// Who a caller is, asked once for as long as it is remembered.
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
